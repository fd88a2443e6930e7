//! Entities: durable objects with a name, which any member can call.
//!
//! You write a state type and its methods. Pogo loads the state, runs the methods one at a time, stores the result, and only
//! then replies. The `pogo` crate offers this crate as `pogo::entity`, and has the attribute of the same name.
//!
//! ```
//! # mod pogo { pub use {pogo_entity as entity, pogo_macros::entity}; }
//! # type Supervisor = pogo_runtime::Supervisor<pogo_runtime::MemoryOnly>;
//! use pogo::entity::EntityError;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Stock {
//!     items: u32,
//! }
//!
//! #[derive(Debug, PartialEq, Serialize, Deserialize)]
//! struct SoldOut;
//!
//! #[pogo::entity(kind = "stock")]
//! impl Stock {
//!     fn add(&mut self, count: u32) {
//!         self.items += count;
//!     }
//!
//!     fn take(&mut self, count: u32) -> Result<(), SoldOut> {
//!         self.items = self.items.checked_sub(count).ok_or(SoldOut)?;
//!         Ok(())
//!     }
//!
//!     fn items(&self) -> u32 {
//!         self.items
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let member = Supervisor::builder("shop").backend("memory://shop").kind(Stock::kind()).start().await?;
//! let pens: StockRef = Stock::named(&member, "pens")?;
//! pens.add(3).await?;
//! assert_eq!(pens.take(4).await, Err(EntityError::Rejected(SoldOut)));
//!
//! let mut items = pens.items().watch();
//! assert_eq!(items.next().await, Some(Ok(3)));
//! pens.take(1).await?;
//! assert_eq!(items.next().await, Some(Ok(2)));
//! # Ok(())
//! # }
//! ```
//!
//! | To | See |
//! |---|---|
//! | Define an entity, with its options, alarm and effects | The attribute `pogo::entity` |
//! | Call it, and handle errors | [`WriteCall`], [`ReadCall`], [`EntityError`] |
//! | Follow its changes | [`Watch`] |
//! | Read all entities of a kind without waking them | [`Scan`] |
//! | Use its name, its alarm or its outbox in a method | [`Context`] |
//! | List, retry, drop or cancel the items in its outbox | [`pending`] |
//! | Test a method without a cluster | [`testing`] |
//! | Change timeouts and limits | The constants of [`Entity`] |
//!
//! # Guarantees
//!
//! * A handler works on a draft. If it returns an error or panics, none of its changes are stored.
//! * A reply is sent once everything that it depends on is stored. Requests that wait together share one write.
//! * The state and the [alarm](Context::set_alarm) are stored atomically.
//! * An outdated instance gives no answer and runs no alarm handler. On gossip and libp2p, that needs `quorum=N` in the
//!   URL; see [`Consistency`].
//! * A read never changes or creates the entity.
//! * A write is applied at most once, and its caller learns the outcome even if the entity's member crashes. A
//!   [key](WriteCall::key) extends that to repeated calls.
//!
//! # Other entities and outside effects
//!
//! Pogo cannot undo a mail or a payment, and a handler may see a draft that is never stored. Therefore use
//! [`Context::send`] to change another entity exactly once, and [`Context::effect`] to call another system. Both are stored
//! with the state, and delivered afterwards.

mod arguments;
mod attempts;
mod call;
mod commits;
mod context;
mod copy_on_write;
mod definition;
mod effect;
mod entity;
mod error;
#[doc(hidden)]
pub mod expansion;
mod fields;
mod gate;
mod handlers;
mod json;
mod keys;
mod kind;
mod meter;
mod older_data;
mod outbox;
mod outgoing;
pub mod pending;
mod protocol;
mod reference;
mod relay;
mod replacement;
mod result_functions;
mod run;
mod scan;
mod space;
mod stored;
mod table;
pub mod testing;
mod time;
mod trace;
mod typed_calls;
#[doc(hidden)]
pub mod untyped;
mod warnings;
mod watch;
mod wire;

pub use pogo_core::node::Consistency;

pub use self::{
    call::{Call, EntityRef},
    context::Context,
    effect::{EffectContext, EffectId, EffectSignature, EffectWithContext},
    entity::{Entity, EntityKind},
    error::{Cause, Delivery, DeliveryError, EntityError, Never, Reply},
    handlers::{EffectFunction, Handlers, Json, ReadHandler, WriteHandler},
    outgoing::{IntoMessage, Outgoing},
    result_functions::ResultFunction,
    scan::{Scan, ScanError},
    typed_calls::{ReadCall, WriteCall},
    watch::Watch,
};
// The associated types of `EntityKind`, and their parts.
#[doc(hidden)]
pub use self::{
    error::Failure,
    stored::Stored,
    time::Time,
    watch::waiters::Version,
    wire::{Receipt, Request, Response},
};

/// The `tracing` target.
const LOG: &str = "pogo::entity";

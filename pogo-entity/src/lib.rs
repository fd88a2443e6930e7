//! Entities: durable objects, one per key, whose loop Pogo runs.
//!
//! You write a state type and one handler for each kind of request. Pogo loads the state, runs the handlers one at a
//! time, stores the result, and only then replies. The `pogo` crate offers this crate as `pogo::entity`.
//!
//! ```
//! # use pogo_core::runtime::MemoryOnly;
//! # use pogo_entity::{Context, Entity, EntityError, Handlers, Reply};
//! # type Supervisor = pogo_core::runtime::Supervisor<MemoryOnly>;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Stock {
//!     items: u32,
//! }
//!
//! #[derive(Debug, Serialize, Deserialize)]
//! struct SoldOut;
//!
//! impl Stock {
//!     async fn add(&mut self, count: u32, _: &mut Context<Self>) -> Reply<u32> {
//!         self.items += count;
//!         Ok(self.items)
//!     }
//!
//!     async fn take(&mut self, count: u32, _: &mut Context<Self>) -> Reply<(), SoldOut> {
//!         self.items = self.items.checked_sub(count).ok_or(SoldOut)?;
//!         Ok(())
//!     }
//!
//!     async fn items(&self, (): (), _: &Context<Self>) -> Reply<u32> {
//!         Ok(self.items)
//!     }
//! }
//!
//! impl Entity for Stock {
//!     const KIND: &str = "stock";
//!     type Shared = ();
//!
//!     fn handlers(on: Handlers<Self>) -> Handlers<Self> {
//!         on.write("add", Self::add).write("take", Self::take).read("items", Self::items)
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let member = Supervisor::builder("shop").backend("memory://shop").kind(Stock::kind(())).start().await?;
//! let pens = Stock::named(&member, "pens")?;
//! pens.write(Stock::add, 3).await?;
//! assert!(matches!(pens.write(Stock::take, 4).await, Err(EntityError::Rejected(SoldOut))));
//! assert_eq!(pens.read(Stock::items, ()).await?, 3);
//! # Ok(())
//! # }
//! ```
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
//!   [key](Call::key) extends that to repeated calls.
//!
//! # Other entities and outside effects
//!
//! Pogo cannot undo a mail or a payment, and a handler may see a draft that is never stored. Therefore use
//! [`Context::send`] to change another entity exactly once, and [`Context::effect`] to call another system. Both are stored
//! with the state, and delivered afterwards.
//!
//! # Mistakes that do not compile
//!
//! A request cannot go to another kind of entity:
//!
//! ```compile_fail,E0631
//! # use pogo_entity::{Context, Entity, EntityRef, Reply};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Stock;
//! # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Cart;
//! # impl Entity for Stock { const KIND: &str = "stock"; type Shared = ();
//! #     fn handlers(on: pogo_entity::Handlers<Self>) -> pogo_entity::Handlers<Self> { on } }
//! # impl Entity for Cart { const KIND: &str = "cart"; type Shared = ();
//! #     fn handlers(on: pogo_entity::Handlers<Self>) -> pogo_entity::Handlers<Self> { on } }
//! # impl Stock { async fn add(&mut self, _: u32, _: &mut Context<Self>) -> Reply<()> { Ok(()) } }
//! fn add(cart: EntityRef<Cart>) {
//!     cart.write(Stock::add, 1);
//! }
//! ```
//!
//! A handler that takes `&mut self` cannot be a read:
//!
//! ```compile_fail,E0631
//! # use pogo_entity::{Context, Entity, Handlers, Reply};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Stock;
//! # impl Stock { async fn add(&mut self, _: u32, _: &mut Context<Self>) -> Reply<()> { Ok(()) } }
//! # impl Entity for Stock { const KIND: &str = "stock"; type Shared = ();
//! fn handlers(on: Handlers<Self>) -> Handlers<Self> {
//!     on.read("add", Self::add)
//! }
//! # }
//! ```

mod attempts;
mod call;
mod commits;
mod context;
mod entity;
mod error;
mod gate;
mod handlers;
mod json;
mod keys;
mod outbox;
mod outgoing;
mod protocol;
mod relay;
mod run;
mod space;
mod stored;
mod time;
mod trace;
mod warnings;
mod wire;

pub use pogo_core::node::Consistency;

pub use self::{
    call::{Call, EntityRef},
    context::Context,
    entity::{Entity, EntityKind},
    error::{Cause, Delivery, DeliveryError, EntityError, Never, Reply},
    handlers::{EffectFunction, Handlers, Json, ReadHandler, WriteHandler},
    outgoing::{EffectId, Outgoing},
};
// The associated types of `EntityKind`, and their parts.
#[doc(hidden)]
pub use self::{
    error::Failure,
    stored::Stored,
    time::Time,
    wire::{Receipt, Request, Response},
};

/// The `tracing` target.
const LOG: &str = "pogo::entity";

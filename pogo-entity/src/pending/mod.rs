//! Lets an operator list the pending items of an entity, and drop, cancel or retry one.
//!
//! These functions need no entity type. The options `--items`, `--drop` and `--retry` of `pogo state` call them.
//!
//! ```
//! # mod pogo { pub use pogo_entity as entity; }
//! # use pogo_core::id::ChildId;
//! # type Supervisor = pogo_runtime::Supervisor<()>;
//! use pogo::entity::pending::{self, ItemError, ItemKind};
//!
//! async fn drop_mails(member: &Supervisor, shop: &ChildId) -> Result<(), ItemError> {
//!     for item in pending::items(member, shop).await? {
//!         if item.kind == ItemKind::Effect && item.name.as_deref() == Some("mail") {
//!             pending::drop_item(member, shop, &item.id).await?;
//!         }
//!     }
//!     Ok(())
//! }
//! ```

mod error;
mod item;

use std::time::Duration;

use pogo_core::{id::ChildId, invisible::Escaped};
use pogo_runtime::{CallError, ChildStateError, Supervisor, internal};
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;

pub(crate) use self::item::Place;
pub use self::{
    error::ItemError,
    item::{Item, ItemKind},
};
use crate::{
    LOG, Request, Response, protocol::channel::UniqueId, replacement, stored::Contents,
    wire::Relayed,
};

/// How long a request waits for the entity. By default, a result handler that hangs occupies it for 70 s at a time.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The result of [`drop_item`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Dropped {
    /// The item as it was before.
    pub item: Item,
    /// The name of the fork that retains the earlier checkpoint, if the entity was paused.
    pub fork: Option<String>,
}

/// Returns the stored items of an entity, without waking it. Any other child has none.
///
/// The effects are in the order of their creation, and so are the messages to each receiver.
///
/// # Errors
/// Returns [`ItemError`] if the child does not exist, or if its checkpoint cannot be read.
///
/// # Cancel safety
/// This function is cancel safe.
pub async fn items<B>(member: &Supervisor<B>, id: &ChildId) -> Result<Vec<Item>, ItemError> {
    Ok(read(&internal::detached(member), id).await?.items().map(|(_, item)| item).collect())
}

/// Drops or cancels the item with the [id](Item::id) `item`. [`ItemKind`] describes the consequences for each kind.
///
/// A running entity stores the change between two turns, and an idle one is woken for that. A paused entity stays paused.
/// Its checkpoint is replaced as in [`Supervisor::set_state`], so this member must have registered its kind. Its messages
/// can be cancelled only once it is resumed.
///
/// # Errors
/// After [`ItemError::Unknown`], the item may have been dropped. Repeating the call is safe, because no other item gets
/// that id. After any other error, nothing has changed.
///
/// # Cancel safety
/// If the future is dropped, the item may or may not be dropped.
pub async fn drop_item<B>(
    member: &Supervisor<B>,
    id: &ChildId,
    item: &str,
) -> Result<Dropped, ItemError> {
    let member = internal::detached(member);
    let (place, item) = find(&member, id, item).await?;
    if let (Place::Inbox(channel), Some(sender)) = (place, &item.sender) {
        check_sender_is_gone(&member, id, sender, channel).await?;
    }

    let fork = match request(&member, id, place, Relayed::Drop).await? {
        Reached::Running => None,
        Reached::Paused => drop_while_paused(&member, id, place).await?,
    };

    tracing::info!(target: LOG, entity = %Escaped(id), item = item.id, kind = %item.kind, "an operator has dropped or cancelled an item");
    Ok(Dropped { item, fork })
}

/// Sends the [parked message](ItemKind::ParkedMessage) with the [id](Item::id) `item` again, and returns it.
///
/// The message follows the other messages to its receiver, and gets a new id. If it fails again, it is parked again.
///
/// # Errors
/// Returns [`ItemError::Refused`] if the item is not a parked message, or if the entity is paused. After
/// [`ItemError::Unknown`], the message may have been sent. Repeating the call is safe, and sends it at most once.
///
/// # Cancel safety
/// If the future is dropped, the message may or may not be sent.
pub async fn retry_item<B>(
    member: &Supervisor<B>,
    id: &ChildId,
    item: &str,
) -> Result<Item, ItemError> {
    let member = internal::detached(member);
    let (place, item) = find(&member, id, item).await?;
    if item.kind != ItemKind::ParkedMessage {
        return Err(ItemError::refused(id, "only a parked message needs an operator's retry"));
    }

    match request(&member, id, place, Relayed::Retry).await? {
        Reached::Running => {
            tracing::info!(target: LOG, entity = %Escaped(id), item = item.id, "an operator has retried a parked message");
            Ok(item)
        }
        Reached::Paused => Err(ItemError::refused(id, "a paused entity sends nothing: resume it")),
    }
}

async fn find(
    member: &Supervisor<()>,
    id: &ChildId,
    item: &str,
) -> Result<(Place, Item), ItemError> {
    let found = read(member, id).await?.items().find(|(_, stored)| stored.id == item);
    found.ok_or_else(|| ItemError::no_item(id, item))
}

async fn read(member: &Supervisor<()>, id: &ChildId) -> Result<Contents, ItemError> {
    let state = match member.child_state(id).await {
        Ok(state) => state,
        Err(ChildStateError::NotFound { id }) => return Err(ItemError::NotFound { id }),
        Err(error) => return Err(ItemError::unavailable(id, error)),
    };

    match state.current {
        Some(current) => {
            Contents::parse(&current.state).map_err(|error| ItemError::unavailable(id, error))
        }
        None if state.is_missing => Err(ItemError::unavailable(id, "its checkpoint is missing")),
        None => Ok(Contents::EMPTY),
    }
}

/// Fails if the sender still has the channel. Without their results, its messages would be applied again.
async fn check_sender_is_gone(
    member: &Supervisor<()>,
    id: &ChildId,
    sender: &ChildId,
    channel: UniqueId,
) -> Result<(), ItemError> {
    match read(member, sender).await {
        Ok(contents) if contents.outbox.route(channel).is_some() => Err(ItemError::refused(
            id,
            format!(
                "the sender {sender:?} still exists, and could repeat its messages: resume or repair it, or delete it with \
                 `pogo stop --delete-state`"
            ),
        )),
        Ok(_) | Err(ItemError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The entity that a request has reached.
enum Reached {
    /// It has stored the change.
    Running,
    /// Nothing has changed.
    Paused,
}

async fn request(
    member: &Supervisor<()>,
    id: &ChildId,
    place: Place,
    action: fn(Place) -> Relayed,
) -> Result<Reached, ItemError> {
    let request = to_raw_value(&Request::relayed(action(place)))
        .map_err(|error| ItemError::refused(id, error))?;

    let reply = match member.call_json(id, &request, TIMEOUT).await {
        Ok(replied) => replied.reply,
        Err(CallError::Paused { .. }) => return Ok(Reached::Paused),
        Err(CallError::NotFound { id }) => return Err(ItemError::NotFound { id }),
        Err(error) if error.may_have_run() => return Err(ItemError::unknown(id, error)),
        Err(error) => return Err(ItemError::unavailable(id, error)),
    };

    match crate::json::decode(&reply) {
        Ok(Response::Ok(_)) => Ok(Reached::Running),
        Ok(Response::Missing) => Err(ItemError::no_item(id, place)),
        Ok(Response::NotApplied(failure)) => Err(ItemError::refused(id, failure.reason)),
        Ok(other) => Err(ItemError::unknown(id, other.into_failure().reason)),
        Err(error) => Err(ItemError::unknown(id, error)),
    }
}

/// Returns the name of the fork that retains the old checkpoint.
async fn drop_while_paused(
    member: &Supervisor<()>,
    id: &ChildId,
    place: Place,
) -> Result<Option<String>, ItemError> {
    // An interrupted replacement can fork the history, and a cancellation must never change a total.
    if matches!(place, Place::Message(..)) {
        let reason = "a paused entity cannot cancel a message: resume it; to hold the message back, pause its receiver first";
        return Err(ItemError::refused(id, reason));
    }

    let edit = replacement::dropping(place).map_err(|error| ItemError::refused(id, error))?;
    match internal::set_raw_state(member, id, edit.into()).await {
        Ok(replaced) => Ok(replaced.fork),
        Err(ChildStateError::NotFound { id }) => Err(ItemError::NotFound { id }),
        Err(ChildStateError::Refused { id, reason }) => Err(ItemError::Refused { id, reason }),
        Err(error) => Err(ItemError::unknown(id, error)),
    }
}

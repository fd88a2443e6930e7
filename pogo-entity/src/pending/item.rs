//! Finds the items in a checkpoint, and drops or retries one.

use std::{fmt, sync::Arc};

use pogo_core::id::ChildId;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    error::Failure,
    json::{Raw, null},
    outbox::{MARK_BYTES, Route, Target},
    protocol::{
        channel::UniqueId,
        inbox::{Generations, Row},
    },
    stored::Contents,
    time::Time,
};

/// An entry in the outbox or the inbox of an entity.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Item {
    /// Identifies the item for as long as it exists. For an effect, this is its [`EffectId`](crate::EffectId).
    pub id: String,
    /// The kind of item.
    pub kind: ItemKind,
    /// The name of the effect, or of the receiver's handler. Unconfirmed results have none.
    pub name: Option<String>,
    /// The receiver of a message.
    pub receiver: Option<ChildId>,
    /// The sender that has not confirmed the results, if it is known.
    pub sender: Option<ChildId>,
    /// The JSON of the arguments, of the parked result, or of the list of unconfirmed results.
    pub value: Arc<RawValue>,
    /// The name of the [result handler](crate::Outgoing::then).
    pub result_handler: Option<String>,
    /// The JSON of the value that the result handler receives with the result.
    pub result_handler_value: Option<Arc<RawValue>>,
    /// When a handler started the effect, in milliseconds since the Unix epoch.
    pub started_at_ms: Option<u64>,
    /// Whether the message has been cancelled, and waits for its receiver's decision.
    pub is_cancelled: bool,
    /// Why a parked message has failed. This is the start of the JSON of its [`DeliveryError`](crate::DeliveryError).
    pub error: Option<String>,
}

/// The kind of an [`Item`], which decides what [`drop_item`](super::drop_item) does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ItemKind {
    /// A message without a result. Dropping it only marks it as cancelled, and its receiver decides.
    ///
    /// If the receiver has already handled it, the result handler gets that result. Otherwise it gets a failure with
    /// [`Cause::Cancelled`](crate::Cause::Cancelled), and the message is never applied.
    Message,
    /// An effect without a result. Dropping it cancels any attempt in progress, and runs no result handler.
    Effect,
    /// A result whose handler has failed. After it is dropped, that handler never receives it.
    ParkedResult,
    /// The results that this entity stores until one sender confirms them.
    ///
    /// If they are dropped, a sender that still exists can repeat those messages. If the [sender](Item::sender) is known,
    /// that is checked first.
    UnconfirmedResults,
    /// A message that has failed, and has no result handler. It has not been applied. [`retry_item`](super::retry_item) sends it
    /// again, and dropping it deletes it.
    ParkedMessage,
}

impl fmt::Display for ItemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Message => "message",
            Self::Effect => "effect",
            Self::ParkedResult => "parked result",
            Self::ParkedMessage => "parked message",
            Self::UnconfirmedResults => "unconfirmed results",
        })
    }
}

/// The location of an item in a checkpoint. It is displayed as the item's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Place {
    /// A channel, and a position that counts from its creation.
    Message(UniqueId, u64),
    /// The channel of an effect or a parked item.
    Effect(UniqueId),
    /// The row of a sender's channel.
    Inbox(UniqueId),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message(channel, position) => write!(f, "{channel}-{position}"),
            Self::Effect(channel) => write!(f, "{channel}"),
            Self::Inbox(channel) => write!(f, "{channel}-in"),
        }
    }
}

impl Contents {
    pub(super) fn items(&self) -> impl Iterator<Item = (Place, Item)> {
        let rows = self.inbox.rows().map(|(channel, row)| item_of_row(channel, row));
        self.outbox.routes().iter().flat_map(items_of_route).chain(rows)
    }

    /// Removes an item, or marks a message as cancelled. Returns `false` if there is no such item.
    ///
    /// `generations` are those that the entity's run has issued, if any.
    pub(crate) fn drop_item(
        &mut self,
        place: Place,
        generations: Option<&mut Generations>,
    ) -> Result<bool, Failure> {
        if !self.items().any(|(stored, _)| stored == place) {
            return Ok(false);
        }

        match place {
            Place::Message(channel, position) => {
                self.reserve(MARK_BYTES)?;
                self.outbox.cancel(channel, position);
            }
            Place::Effect(channel) => self.outbox.remove(channel),
            Place::Inbox(channel) => self.inbox.drop_row(channel, generations),
        }
        Ok(true)
    }

    /// Appends a parked message to the channel of its receiver. Returns `false` if there is no such message.
    pub(crate) fn retry_item(
        &mut self,
        place: Place,
        new_id: impl FnOnce() -> UniqueId,
    ) -> Result<bool, Failure> {
        let Place::Effect(channel) = place else { return Ok(false) };
        let Some((item, parked)) = self.outbox.route(channel).and_then(Route::parked_message)
        else {
            return Ok(false);
        };
        let message = item.with_args(parked.args);

        // The limits of the outbox do not apply, because parked messages may be what fills it.
        self.reserve(parked.to.route_bytes())?;
        self.outbox.remove(channel);
        self.outbox.push(parked.to, message, new_id);
        Ok(true)
    }
}

fn items_of_route(route: &Route) -> impl Iterator<Item = (Place, Item)> {
    let Route { to, channel } = route;
    channel.items().iter().zip(channel.settled()..).map(move |(stored, position)| {
        let own_channel = Place::Effect(channel.id());
        let (kind, place, receiver) = match to {
            Target::Entity { id, .. } => {
                (ItemKind::Message, Place::Message(channel.id(), position), Some(id.clone()))
            }
            Target::Effect(_) if to.is_parked() => (ItemKind::ParkedResult, own_channel, None),
            Target::Effect(_) => (ItemKind::Effect, own_channel, None),
        };

        let mut item = Item {
            id: place.to_string(),
            kind,
            name: Some(stored.name.to_string()),
            receiver,
            sender: None,
            value: Raw::clone(&stored.args),
            result_handler: stored.then.as_ref().map(|handler| handler.name.to_string()),
            result_handler_value: stored.then.as_ref().and_then(|handler| handler.context.clone()),
            started_at_ms: stored.since.map(Time::as_millis),
            is_cancelled: stored.is_cancelled,
            error: None,
        };

        if let Some((_, parked)) = route.parked_message() {
            item.kind = ItemKind::ParkedMessage;
            item.receiver = parked.to.receiver().cloned();
            item.value = parked.args;
            item.error = Some(parked.error);
        }
        (place, item)
    })
}

fn item_of_row(channel: UniqueId, row: &Row<Raw>) -> (Place, Item) {
    let place = Place::Inbox(channel);
    let item = Item {
        id: place.to_string(),
        kind: ItemKind::UnconfirmedResults,
        name: None,
        receiver: None,
        sender: row.sender.clone(),
        value: to_raw_value(&row.results).map_or_else(|_| null(), Raw::from),
        result_handler: None,
        result_handler_value: None,
        started_at_ms: None,
        is_cancelled: false,
        error: None,
    };
    (place, item)
}

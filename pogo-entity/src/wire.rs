//! Requests and responses. They are JSON on every path, so a local call behaves like a remote one.

use std::{borrow::Cow, ops::Not, sync::Arc};

use pogo_core::{id::ChildId, spec::limits};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use serde_json::value::RawValue;

use crate::{
    Cause,
    error::Failure,
    json::{Raw, null},
    pending::Place,
    protocol::{
        channel::{Generation, Header},
        tickets::Ticket,
    },
    time::Time,
    trace::{Caller, StoredTrace},
    watch::waiters::{Version, Wait},
};

/// The limit for arguments and replies. The rest of a call's size is reserved for the other fields.
pub(crate) const VALUE_BYTES: usize = limits::CALL_BYTES - 4 * 1024;

/// A request to an entity, such as `{"name": "deposit", "args": 5, "key": "order-17"}`.
///
/// It has one of `name`, `ticketed` and `relayed`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Request {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<Cow<'static, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ticketed: Option<(Cow<'static, str>, Ticket)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) relayed: Option<Box<Relayed>>,
    /// Makes this the request of a watch. Its name is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) watch: Option<Box<Wait>>,
    #[serde(default = "null")]
    pub(crate) args: Raw,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// Another spelling of the key. It is looked up, but never stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_alias: Option<Box<str>>,
    /// The nonce of the last [`Response::Resend`], or zero. It is `None` if the caller does not know that response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) nonce: Option<Time>,
    /// Whether the caller of a read accepts an outdated value.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) stale: bool,
    #[serde(default, skip_serializing_if = "Caller::is_untraced")]
    pub(crate) trace: Caller,
}

impl Request {
    pub(crate) fn new(name: &'static str, args: Raw) -> Self {
        Self {
            name: Some(name.into()),
            ticketed: None,
            relayed: None,
            watch: None,
            args,
            key: None,
            key_alias: None,
            nonce: None,
            stale: false,
            trace: Caller::default(),
        }
    }

    pub(crate) fn relayed(body: Relayed) -> Self {
        Self { name: None, relayed: Some(Box::new(body)), ..Self::new("", null()) }
    }

    pub(crate) fn wait(wait: Wait) -> Self {
        Self { watch: Some(Box::new(wait)), ..Self::new("", null()) }
    }

    /// Returns the name of the handler.
    pub(crate) fn name(&self) -> &str {
        let ticketed_name = self.ticketed.as_ref().map(|(name, _)| name);
        ticketed_name.or(self.name.as_ref()).map_or("", |name| name)
    }

    pub(crate) fn ticket(&self) -> Option<&Ticket> {
        self.ticketed.as_ref().map(|(_, ticket)| ticket)
    }

    pub(crate) fn set_ticket(&mut self, ticket: Option<Ticket>) {
        let name = self.name.take().or_else(|| Some(self.ticketed.take()?.0));
        if ticket.is_some() {
            self.ticketed = name.zip(ticket);
        } else {
            self.name = name;
        }
    }
}

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// Adds a check to the derived function, which `remote = "Self"` has made an inherent one.
impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Self::deserialize(deserializer)? {
            Self { name: None, ticketed: None, relayed: None, .. } => {
                Err(Error::missing_field("name"))
            }
            request => Ok(request),
        }
    }
}

/// A request that concerns the inbox or the outbox. The relay of another entity gets a [`Receipt`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Relayed {
    /// Asks only for the receiver's generation.
    Probe,
    Batch(Batch),
    /// An operator drops or cancels an item.
    Drop(Place),
    /// An operator sends a parked message again.
    Retry(Place),
}

/// One attempt of a channel. Without messages, it only confirms results.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) header: Header,
    pub(crate) messages: Vec<Message>,
    /// Whether another failure of the first message's handler becomes its result.
    pub(crate) is_last_attempt: bool,
    /// The sending entity, which the receiver records for operators.
    pub(crate) sender: Option<ChildId>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) name: Cow<'static, str>,
    pub(crate) args: Raw,
    /// Whether the sender has a result handler. Otherwise the reply is not stored.
    pub(crate) wants_result: bool,
    /// Asks the receiver to store a failure, unless it has a result.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_cancelled: bool,
    /// Whether an earlier attempt may have crashed a member.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_suspect: bool,
    /// The span that has sent the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trace: Option<StoredTrace>,
}

/// The response to a request from a relay.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Receipt {
    pub(crate) generation: Generation,
    /// The stored results of the first messages.
    pub(crate) results: Vec<Raw>,
    /// Why the next message has none.
    pub(crate) failure: Option<Failure>,
}

impl Receipt {
    pub(crate) const fn new(generation: Generation) -> Self {
        Self { generation, results: Vec::new(), failure: None }
    }
}

/// An entity's response, such as `{"ok": 5}`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Response {
    /// The handler's reply.
    Ok(Arc<RawValue>),
    /// The handler's error.
    Rejected(Arc<RawValue>),
    /// A read found no entity.
    Missing,
    /// This attempt has changed nothing.
    NotApplied(Failure),
    /// The write may have been stored.
    Unknown(String),
    /// A different request with this key has been applied.
    KeyUsed,
    /// The write has been applied, and its reply is not stored.
    ReplyLost,
    /// The key may have been rejected since the request was sent. A live call sends it again with this nonce.
    Resend(Time),
    /// No attempt with this ticket is ever applied.
    Cancelled(Failure),
    /// The outcome of this ticket may have been forgotten. A new one needs a deadline after this time.
    Expired(Time),
    /// The response to a relay.
    Receipt(Box<Receipt>),
    /// The response to a watch.
    Version(Box<Version>),
}

impl Response {
    /// Describes a response that is not the one that its recipient needs.
    pub(crate) fn into_failure(self) -> Failure {
        let interrupted = |reason| Failure::temporary(Cause::Interrupted, reason);

        match self {
            Self::NotApplied(failure) | Self::Cancelled(failure) => failure,
            Self::Unknown(reason) => Failure::temporary(Cause::Unavailable, reason),
            Self::Resend(_) => {
                interrupted("it timed out before it could follow a rejection of its key")
            }
            Self::Expired(_) => interrupted("its deadline has passed on the entity's clock"),
            Self::Ok(_)
            | Self::Rejected(_)
            | Self::Missing
            | Self::KeyUsed
            | Self::ReplyLost
            | Self::Receipt(_)
            | Self::Version(_) => Failure::permanent(
                Cause::InvalidRequest,
                "its handler has a different signature in this release",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::BootId;
    use serde_json::{from_value, json};

    use super::*;
    use crate::protocol::inquiry::OpenTickets;

    #[test]
    fn request_with_a_ticket_or_a_message_has_no_name() {
        let mut request = Request::new("add", null());
        request.set_ticket(Some(OpenTickets::default().issue(
            BootId::from_random(1),
            0,
            Time::ZERO,
            Time::ZERO,
        )));
        assert_eq!(json!(request).get("name"), None);
        assert_eq!(json!(Request::relayed(Relayed::Probe)).get("name"), None);
        request.set_ticket(None);
        assert_eq!(json!(request), json!({"name": "add", "args": null}));
    }

    #[test]
    fn request_without_a_name_is_invalid() {
        assert!(
            serde_json::from_str::<Request>("{}")
                .unwrap_err()
                .to_string()
                .contains("missing field `name`")
        );
    }

    #[test]
    fn failure_from_another_release_has_the_cause_other() {
        for json in [
            json!({"reason": "", "retryable": true}),
            json!({"reason": "", "retryable": true, "cause": "new"}),
        ] {
            assert_eq!(from_value::<Failure>(json).unwrap().cause, Cause::Other);
        }
    }
}

//! The results of handlers and calls.

use pogo_runtime::CallError;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// The result of a handler. If it is an error, none of the handler's changes are stored.
pub type Reply<T, E = Never> = Result<T, E>;

/// The error type of a handler that cannot fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Never {}

/// Why a request to an entity returned no reply. `E` is the handler's own error type.
///
/// Each variant describes one call. If an earlier call with the same key was [`Unknown`](Self::Unknown), every result
/// except `Unknown` and [`NotApplied`](Self::NotApplied) settles its outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EntityError<E = Never> {
    /// The handler returned this error. Nothing has changed.
    #[error("the entity rejected the request: {0:?}")]
    Rejected(E),
    /// A read found no entity, because it was never written or has been deleted.
    #[error("the entity does not exist")]
    Missing,
    /// Nothing has changed. For example, the entity was unreachable, the handler panicked or the store is full.
    #[error("the request was not applied: {reason}")]
    #[non_exhaustive]
    NotApplied {
        /// A description of the cause.
        reason: String,
        /// Whether the cause is temporary.
        is_retryable: bool,
        /// The class of the cause.
        cause: Cause,
    },
    /// The call ended before it could learn whether the write was applied. Only a write with a [key](crate::Call::key) is
    /// safe to repeat.
    ///
    /// The call has timed out, or two members have failed while they had it. If its input has crashed them, each repetition
    /// crashes two more.
    #[error("the request may or may not have been applied: {reason}")]
    #[non_exhaustive]
    Unknown {
        /// The cause.
        reason: String,
    },
    /// An earlier write with this key has been applied, and its handler or the JSON of its argument was different.
    ///
    /// It may still be the same request, for example with a `HashSet` in another order. Do not send it with a new key.
    #[error("a write with this key has been applied, and its request was different")]
    KeyUsed,
    /// The write has been applied. Its reply did not arrive, and was too large to store.
    #[error("the write has been applied, but its reply is no longer available")]
    ReplyLost,
}

impl<E> EntityError<E> {
    /// Returns whether the write may have been applied despite this error.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::KeyUsed | Self::ReplyLost)
    }

    /// Returns whether another attempt may succeed. It is safe for a read and for a write with a key. For any other write,
    /// also check [`may_have_applied`](Self::may_have_applied).
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::NotApplied { is_retryable: true, .. })
    }

    /// Returns the cause of [`NotApplied`](Self::NotApplied), or `None` for another error.
    pub const fn cause(&self) -> Option<Cause> {
        if let Self::NotApplied { cause, .. } = self { Some(*cause) } else { None }
    }
}

/// Why a request or message was not applied.
///
/// | Cause | `is_retryable()` |
/// |---|---|
/// | `Unavailable` | Yes, unless this member has stopped or is misconfigured |
/// | `Interrupted`, `Busy`, `StoreRefused`, `KeysFull`, `OutboxFull`, `CheckpointFull` | Yes |
/// | `UnknownHandler`, which includes an unknown argument or field of an argument, and `UnknownField` | Yes |
/// | `Paused`, `TooLarge`, `InvalidValue` | No |
/// | `InvalidRequest`, which includes a handler that calls its own entity, or awaits a write without a key | No |
/// | `Panicked` | No. The panic affects no other request, and is logged and counted in `pogo_tasks_failed_total` |
/// | `TimedOut` | No. The call has timed out by then, so mainly the senders of messages see this cause |
/// | `Crashed` | No. If the input is the cause, each further call crashes two members |
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The entity's member runs another release of Pogo, and has named no cause that this one knows.
    #[default]
    Other,
    /// No current instance of the entity could be reached.
    Unavailable,
    /// A crash or a broken connection interrupted the write, and it has been cancelled.
    Interrupted,
    /// Too many requests wait for the entity.
    Busy,
    /// The entity is paused.
    Paused,
    /// The backend has refused to store the change.
    StoreRefused,
    /// The handler has panicked.
    Panicked,
    /// The entity's member has no handler of this name, for example during a rolling update.
    UnknownHandler,
    /// The API was misused, for example with an empty key or a handler that is not listed.
    InvalidRequest,
    /// An argument, reply, error or state cannot be converted to or from JSON without change.
    InvalidValue,
    /// An argument, reply, error or state exceeds its size limit.
    TooLarge,
    /// The entity cannot remember another key until one expires.
    KeysFull,
    /// The outbox has no room for the handler's messages or effects.
    OutboxFull,
    /// The state does not fit beside the keys, replies and messages that the entity must still remember.
    CheckpointFull,
    /// The handler has exceeded its [time limit](crate::Entity::HANDLER_TIMEOUT), and has been cancelled.
    TimedOut,
    /// An operator has [cancelled](crate::pending::drop_item) the message.
    Cancelled,
    /// Members have failed while they ran the handler of a read or a message. Its input may be the cause, for example of a
    /// stack overflow, so it is not repeated. A write ends as [`EntityError::Unknown`] instead.
    Crashed,
    /// The write would lose a field of the state that another release has stored. That can happen during a rolling update, or
    /// after a rollback.
    UnknownField,
}

/// The result of a [message](crate::Context::send) whose handler returns `Reply<T, E>`.
pub type Delivery<T, E = Never> = Result<T, DeliveryError<E>>;

/// Why a [message](crate::Context::send) has not been applied, and never will be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeliveryError<E = Never> {
    /// The receiver's handler returned this error.
    #[error("the receiver rejected the message: {0:?}")]
    Rejected(E),
    /// The receiver's handler has timed out, has [crashed](Cause::Crashed) its member, or has failed in several attempts,
    /// for example with a panic. A message that an operator has [cancelled](Cause::Cancelled) fails too.
    #[error("the message was not applied: {reason}")]
    #[non_exhaustive]
    Failed {
        /// A description of the cause.
        reason: String,
        /// The class of the cause.
        #[serde(deserialize_with = "known_or_other")]
        cause: Cause,
    },
}

/// Why a request was not applied, as it is sent between members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    pub(crate) reason: String,
    #[serde(rename = "retryable")]
    pub(crate) is_retryable: bool,
    #[serde(default, deserialize_with = "known_or_other")]
    pub(crate) cause: Cause,
    /// Whether the calling member is leaving or has stopped.
    #[serde(skip)]
    pub(crate) is_caller_stopping: bool,
}

fn known_or_other<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cause, D::Error> {
    Ok(Cause::deserialize(Value::deserialize(deserializer)?).unwrap_or_default())
}

impl Failure {
    pub(crate) fn permanent(cause: Cause, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_retryable: false, cause, is_caller_stopping: false }
    }

    pub(crate) fn temporary(cause: Cause, reason: impl Into<String>) -> Self {
        Self { is_retryable: true, ..Self::permanent(cause, reason) }
    }

    pub(crate) fn invalid_value(error: impl std::fmt::Display) -> Self {
        Self::permanent(Cause::InvalidValue, error.to_string())
    }

    pub(crate) fn misuse(reason: impl Into<String>) -> Self {
        Self::permanent(Cause::InvalidRequest, reason)
    }

    pub(crate) fn too_large(what: &str, len: usize, max: usize) -> Self {
        Self::permanent(
            Cause::TooLarge,
            format!("{what} is too large: {len} bytes as JSON, at most {max} are allowed"),
        )
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most errors mean that the entity was not reached"
    )]
    pub(crate) fn of_call(error: &CallError) -> Self {
        let cause = match error {
            CallError::Busy { .. } => Cause::Busy,
            CallError::Paused { .. } => Cause::Paused,
            CallError::TooLarge { .. } => Cause::TooLarge,
            CallError::OtherKind { .. } | CallError::Illegible { .. } => Cause::InvalidRequest,
            _ => Cause::Unavailable,
        };

        Self {
            reason: error.to_string(),
            is_retryable: error.is_retryable(),
            cause,
            is_caller_stopping: matches!(error, CallError::Stopped(_)),
        }
    }

    pub(crate) fn into_error<E>(self) -> EntityError<E> {
        let Self { reason, is_retryable, cause, .. } = self;
        EntityError::NotApplied { reason, is_retryable, cause }
    }
}

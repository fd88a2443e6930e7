//! Requests and responses. They are JSON on every path, so a local call behaves like a remote one.

use std::{borrow::Cow, sync::Arc};

use pogo_core::spec::limits;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::{Json, trace::Caller};

/// The limit for arguments and replies. The rest of a call's size is reserved for the other fields.
pub(crate) const VALUE_BYTES: usize = limits::CALL_BYTES - 4 * 1024;

pub(crate) type Raw = Arc<RawValue>;

/// A request to an entity, such as `{"name": "deposit", "args": 5, "key": "order-17"}`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    pub(crate) name: Cow<'static, str>,
    #[serde(default = "null")]
    pub(crate) args: Raw,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// Whether the caller of a read accepts an outdated value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stale: bool,
    #[serde(default, skip_serializing_if = "Caller::is_untraced")]
    pub(crate) trace: Caller,
}

fn null() -> Raw {
    RawValue::NULL.to_owned().into()
}

/// An entity's response, such as `{"ok": 5}`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Response {
    /// The handler's reply.
    Ok(Arc<RawValue>),
    /// The handler's error.
    Rejected(Arc<RawValue>),
    /// A read found no entity.
    Missing,
    /// Nothing has changed.
    NotApplied {
        /// The cause.
        reason: String,
        /// Whether the cause is temporary.
        retryable: bool,
    },
    /// The write may have been stored.
    Unknown(String),
}

impl Response {
    pub(crate) const fn invalid(reason: String) -> Self {
        Self::NotApplied { reason, retryable: false }
    }

    pub(crate) const fn try_again(reason: String) -> Self {
        Self::NotApplied { reason, retryable: true }
    }
}

/// Returns the JSON of `value` and the value that is read back from it. `what` names the value in an error.
pub(crate) fn round_trip<T: Json>(value: &T, what: &str, max: usize) -> Result<(Raw, T), String> {
    let json = to_raw_value(value).map_err(|e| format!("{what} cannot be written as JSON: {e}"))?;
    let len = json.get().len();
    if len > max {
        return Err(format!("{what} is too large: {len} bytes as JSON, at most {max} are allowed"));
    }
    let value = serde_json::from_str(json.get()).map_err(|error| {
        format!("{what} cannot be read back from its JSON, as happens with NaN: {error}")
    })?;
    Ok((json.into(), value))
}

//! Parsing of Redis replies.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "servers have many kinds of answers, of which few are expected"
)]

use redis::Value;

use crate::error::Failure;

/// A cursor over the elements of an array reply.
#[derive(Debug)]
pub(crate) struct Reply(std::vec::IntoIter<Value>);

impl Reply {
    /// Wraps an array or set reply. Nil is treated as empty.
    pub(crate) fn of(value: Value) -> Result<Self, Failure> {
        match value {
            Value::Array(parts) | Value::Set(parts) => Ok(Self(parts.into_iter())),
            Value::Nil => Ok(Self(Vec::new().into_iter())),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the next element, or `None` at the end.
    pub(crate) fn next(&mut self) -> Option<Value> {
        self.0.next()
    }

    pub(crate) fn number(&mut self) -> Result<i64, Failure> {
        match self.next() {
            Some(Value::Int(number)) => Ok(number),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the next element as bytes, or `None` if it is nil.
    pub(crate) fn bytes(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        bytes(self.next().unwrap_or_default())
    }

    pub(crate) fn text(&mut self) -> Result<Option<String>, Failure> {
        let bytes = self.bytes()?;
        bytes.map(|bytes| String::from_utf8(bytes).map_err(|error| unexpected(&error))).transpose()
    }
}

/// Converts a value to bytes. Returns `None` for nil.
pub(crate) fn bytes(value: Value) -> Result<Option<Vec<u8>>, Failure> {
    match value {
        Value::Nil => Ok(None),
        Value::BulkString(bytes) => Ok(Some(bytes)),
        Value::SimpleString(text) => Ok(Some(text.into_bytes())),
        Value::Okay => Ok(Some(b"OK".to_vec())),
        other => Err(unexpected(&other)),
    }
}

/// Extracts the entries from an `XREAD` reply for one stream. Returns nil if there are none.
pub(crate) fn only_stream(value: Value) -> Result<Value, Failure> {
    let entries = match value {
        Value::Map(streams) => streams.into_iter().next().map(|(_, entries)| entries),
        other => match Reply::of(other)?.next() {
            Some(stream) => {
                let mut stream = Reply::of(stream)?;
                stream.next();
                stream.next()
            }
            None => None,
        },
    };
    Ok(entries.unwrap_or_default())
}

/// A field and its value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// Converts a flat array of alternating fields and values into pairs.
pub(crate) fn pairs(value: Value) -> Result<Vec<Pair>, Failure> {
    let mut parts = Reply::of(value)?;
    let mut pairs = Vec::new();
    while let Some(field) = parts.next() {
        let field = bytes(field)?.unwrap_or_default();
        pairs.push((field, parts.bytes()?.unwrap_or_default()));
    }
    Ok(pairs)
}

/// Creates the error for a reply of an unexpected type.
fn unexpected(what: &impl std::fmt::Debug) -> Failure {
    let text: String = format!("{what:?}").chars().take(80).collect();
    Failure::Broken(format!("unexpected reply from Redis: {text}"))
}

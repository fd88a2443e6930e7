//! The record of one deploy. It is stored as a version byte, followed by its JSON in raw DEFLATE.

use std::{collections::BTreeMap, num::NonZeroUsize};

use bytes::Bytes;
use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use pogo_core::{
    id::{ChildId, MemberName, SetName},
    spec::ChildSpec,
};
use serde::{Deserialize, Serialize};

use crate::limits;

const VERSION: u8 = 1;
const COMPRESSION_LEVEL: u8 = 6;
/// The maximum size of the JSON. Specs grow when their defaults are filled in.
const MAX_JSON_BYTES: usize = 8 * limits::BODY_BYTES;

/// The changes that one `pogo apply` has made, or is about to make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deploy {
    /// Orders the deploys: the time of the first write, in Unix milliseconds. A new deploy has 0.
    #[serde(default)]
    pub(super) id: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    set: Option<SetName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rolling: Option<NonZeroUsize>,
    /// `false` while a rolling deploy is in progress, and after it was interrupted.
    pub(super) finished: bool,
    /// Empty if the deploy was too large to record.
    pub(super) changes: BTreeMap<ChildId, Change>,
}

/// A child's spec before and after a deploy. `None` means that it did not exist, or was stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) previous: Option<ChildSpec>,
    pub(super) applied: Option<ChildSpec>,
    /// The child's member before the deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) member: Option<MemberName>,
    /// The set of a stopped child, if the deploy named none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) set: Option<SetName>,
}

impl Change {
    /// Returns whether another command has replaced the deployed spec with `current`.
    pub(super) fn is_replaced_by(&self, current: &ChildSpec) -> bool {
        self.applied.as_ref().is_some_and(|it| it != current)
            && self.previous.as_ref() != Some(current)
    }
}

impl Deploy {
    /// Parses a request body.
    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        // The parser's own message could quote a secret.
        let deploy: Self = serde_json::from_slice(json).map_err(|error| {
            format!("invalid deploy record at line {}, column {}", error.line(), error.column())
        })?;
        for (id, Change { previous, applied, .. }) in &deploy.changes {
            let mut specs = previous.iter().chain(applied).peekable();
            if specs.peek().is_none() || specs.any(|spec| spec.id != *id) {
                return Err(format!("the change of {id:?} needs one or two specs with that id"));
            }
        }
        Ok(deploy)
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        // Encoding into memory cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Bytes {
        [vec![VERSION], compress_to_vec(&self.to_json(), COMPRESSION_LEVEL)].concat().into()
    }

    /// Returns the deploy and the size of its JSON, or `None` if the value has another format.
    pub(super) fn decode(value: &[u8]) -> Option<(Self, usize)> {
        let json = decompress_to_vec_with_limit(value.strip_prefix(&[VERSION])?, MAX_JSON_BYTES);
        let json = json.ok()?;
        Some((serde_json::from_slice(&json).ok()?, json.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"id": 7, "set": "shop", "rolling": 2, "finished": true, "changes":
        {"w": {"previous": null, "applied": {"id": "w", "kind": "idle", "args": 1}}}}"#;

    #[test]
    fn format_1_is_read_and_later_ones_are_not() {
        let deploy = Deploy::parse(JSON.as_bytes()).unwrap();
        let stored = |version| [vec![version], compress_to_vec(JSON.as_bytes(), 1)].concat();
        assert_eq!(Deploy::decode(&stored(1)).unwrap().0, deploy);
        assert_eq!(Deploy::decode(&deploy.encode()).unwrap().0, deploy);
        assert_eq!(Deploy::decode(&stored(2)), None);
    }

    #[test]
    fn invalid_record_is_refused_without_quoting_it() {
        for (from, to) in [(r#""id": "w""#, r#""id": "x""#), ("true", r#""secret""#)] {
            let error = Deploy::parse(JSON.replace(from, to).as_bytes()).unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}

//! The parts of an entity's checkpoint that can be read without the code of its kind.
//!
//! `pogo-entity` writes checkpoints with these constants. Backups, backends and the command line read them with these
//! functions.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

use crate::id::ChildId;

/// The format of a checkpoint that has neither an outbox nor an inbox.
pub const PLAIN: u32 = 1;
/// The format while the outbox or the inbox is in use. A reader that knows neither refuses it.
pub const WITH_MESSAGES: u32 = 2;

/// The name of the effect as which a parked result is stored. No kind has such an effect.
pub const PARKED_RESULT: &str = "(parked result)";
/// The same for a parked message. A member of 0.8.0 keeps it as an effect that it does not know.
pub const PARKED_MESSAGE: &str = "(parked message)";

/// The start of every checkpoint that an entity has written.
const PREFIX: &[u8] = br#"{"entity_format":"#;
/// The start of a checkpoint in the format [`PLAIN`].
const PLAIN_PREFIX: &[u8] = br#"{"entity_format":1,"#;

/// Returns whether an entity has written `json`. Otherwise it is the bare state of a hand-written child.
pub fn is_checkpoint(json: &[u8]) -> bool {
    json.starts_with(PREFIX)
}

/// Returns whether `json` is the checkpoint of an entity that has a state, which directly follows the format.
pub fn has_state(json: &[u8]) -> bool {
    let after_format =
        json.strip_prefix(PREFIX).and_then(|fields| fields.splitn(2, |byte| *byte == b',').nth(1));
    after_format.is_some_and(|fields| fields.starts_with(br#""state":"#))
}

/// Which parts a checkpoint has. An entity omits each of them if it is empty.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Parts {
    #[serde(rename = "entity_format")]
    _format: u32,
    /// Whether the entity has been written, and not deleted since.
    #[serde(default, deserialize_with = "is_present")]
    pub state: bool,
    /// Whether it has messages or effects to deliver.
    #[serde(default, deserialize_with = "is_present")]
    pub outbox: bool,
    /// Whether it remembers messages that it has received.
    #[serde(default, deserialize_with = "is_present")]
    pub inbox: bool,
}

impl Parts {
    /// Returns `None` unless `json` is the checkpoint of an entity.
    pub fn of(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

fn is_present<'de, D: serde::Deserializer<'de>>(value: D) -> Result<bool, D::Error> {
    IgnoredAny::deserialize(value).map(|_| true)
}

/// The messages and effects that an entity has yet to deliver.
#[derive(Debug, Default, Deserialize)]
pub struct Outbox {
    #[serde(default, rename = "outbox")]
    routes: Vec<Route>,
}

impl Outbox {
    /// Reads the outbox of a checkpoint. Any other state has an empty one.
    pub fn of(json: &[u8]) -> Self {
        if !may_have_messages(json) {
            return Self::default();
        }
        serde_json::from_slice(json).unwrap_or_default()
    }

    /// Returns whether there is nothing to deliver, and nothing is parked.
    pub const fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Returns the number of effects, without the parked items.
    pub fn effects(&self) -> usize {
        let is_effect = |name: &str| ![PARKED_RESULT, PARKED_MESSAGE].contains(&name);
        let routes = self.routes.iter();
        let effects = routes.filter(|route| route.to.effect.as_deref().is_some_and(is_effect));
        effects.map(|route| route.channel.items.len()).sum()
    }

    /// Returns whether the outbox has items, and none of them needs another entity.
    pub fn has_only_effects(&self) -> bool {
        !self.is_empty() && self.routes.iter().all(|route| route.to.effect.is_some())
    }

    /// Returns the entities that the outbox addresses.
    pub fn into_receivers(self) -> Vec<ChildId> {
        self.routes.into_iter().filter_map(|route| Some(route.to.entity?.id)).collect()
    }
}

fn may_have_messages(json: &[u8]) -> bool {
    is_checkpoint(json) && !json.starts_with(PLAIN_PREFIX)
}

#[derive(Debug, Deserialize)]
struct Route {
    to: Target,
    channel: Channel,
}

#[derive(Debug, Deserialize)]
struct Target {
    entity: Option<Receiver>,
    effect: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Receiver {
    id: ChildId,
}

#[derive(Debug, Deserialize)]
struct Channel {
    items: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Received<'a> {
    #[serde(borrow)]
    inbox: BTreeMap<String, InboxRow<'a>>,
}

#[derive(Deserialize)]
struct InboxRow<'a> {
    #[serde(borrow)]
    started_by: Option<&'a RawValue>,
}

/// Returns an entity's checkpoint without the start markers of its inbox. Any other state is returned unchanged.
///
/// An entity takes the marker of a process that is not a member for a crash, and fails the message. In a snapshot, a marker
/// usually means only that the handler was running during the save.
pub fn without_start_markers(checkpoint: &Bytes) -> Bytes {
    clear_start_markers(checkpoint).unwrap_or_else(|| checkpoint.clone())
}

/// Replaces each start marker with `null`, and copies all other bytes. Returns `None` if there is no marker.
pub(crate) fn clear_start_markers(checkpoint: &[u8]) -> Option<Bytes> {
    if !may_have_messages(checkpoint) {
        return None;
    }

    let Received { inbox } = serde_json::from_slice(checkpoint).ok()?;
    let mut markers: Vec<&str> =
        inbox.values().filter_map(|row| row.started_by.map(RawValue::get)).collect();
    if markers.is_empty() {
        return None;
    }

    // Each marker borrows from the checkpoint, so its address gives its position.
    markers.sort_unstable_by_key(|marker| marker.as_ptr().addr());
    let mut cleared = Vec::with_capacity(checkpoint.len());
    let mut copied = 0;
    for marker in markers {
        let start = marker.as_ptr().addr() - checkpoint.as_ptr().addr();
        cleared.extend_from_slice(checkpoint.get(copied..start)?);
        cleared.extend_from_slice(b"null");
        copied = start + marker.len();
    }
    cleared.extend_from_slice(checkpoint.get(copied..)?);
    Some(cleared.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(first: &str, second: &str) -> Bytes {
        let state = r#"{"z":1e400, "inbox":{"a":{"started_by":"own"}},"started_by":"own"}"#;
        let results = r#"[{"Ok":{"started_by":"own"}}]"#;
        let inbox = format!(
            r#"{{"b":{{"results":{results},"started_by":{first}}},"c":{{}},"a":{{"started_by":{second}}}}}"#
        );
        format!(r#"{{"entity_format":2,"state":{state},"inbox":{inbox},"purge":true}}"#).into()
    }

    #[test]
    fn only_the_start_markers_of_the_inbox_are_cleared() {
        let cleared = checkpoint("null", "null");
        assert_eq!(without_start_markers(&checkpoint(r#""01""#, r#""02""#)), cleared);
        assert_eq!(without_start_markers(&cleared), cleared);

        let other_state = Bytes::from_static(br#"{"inbox":{"a":{"started_by":"01"}}}"#);
        assert_eq!(without_start_markers(&other_state), other_state);
    }
}

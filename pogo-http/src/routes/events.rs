//! `/v1/events`: a snapshot followed by cluster events, as server-sent events.
//!
//! Each event is timestamped when it occurs, even if the client reads it later.

use std::{collections::BTreeSet, time::SystemTime};

use axum::{extract::State, response::Response};
use pogo_core::{
    id::{ChildId, Kind},
    node::{Ending, Event},
};
use pogo_runtime::Snapshot;
use serde::{Deserialize, Serialize};

use super::{
    extract::QueryParams,
    idle_entities::is_idle_entity,
    stream::{Encoder, json, respond},
};
use crate::{Interface, display::rfc3339, error::ApiError};

#[derive(Debug, Deserialize)]
pub(crate) struct EventsQuery {
    /// Whether snapshots include the idle entities, as they do by default.
    idle_entities: Option<bool>,
}

#[derive(Debug, Serialize)]
struct Message<'a> {
    #[serde(flatten)]
    payload: Payload<'a>,
    /// The final outcome of a removed child, if known.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    ending: Option<Ending>,
    at: String,
}

#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
enum Payload<'a> {
    Snapshot(&'a Snapshot),
    Lagged {
        missed: u64,
    },
    #[serde(untagged)]
    Event(&'a Event),
}

/// Encodes each event as a separate message.
#[derive(Debug, Default)]
struct EventEncoder {
    /// The children whose removal the client must learn of.
    listed: BTreeSet<ChildId>,
    omits_idle_entities: bool,
    entity_kinds: BTreeSet<Kind>,
}

impl Encoder for EventEncoder {
    const ENDINGS: bool = true;

    fn set_entity_kinds(&mut self, kinds: BTreeSet<Kind>) {
        self.entity_kinds = kinds;
    }

    fn begin(&mut self, mut snapshot: Snapshot) -> Vec<u8> {
        self.listed = snapshot.children.iter().map(|child| child.id.clone()).collect();
        if self.omits_idle_entities {
            snapshot.children.retain(|child| !is_idle_entity(child, &self.entity_kinds));
        }
        encode(Payload::Snapshot(&snapshot), None)
    }

    fn take(&mut self, event: &Event, ending: Option<Ending>) -> Vec<u8> {
        if should_send(&mut self.listed, event) {
            encode(Payload::Event(event), ending)
        } else {
            Vec::new()
        }
    }

    fn lag(&mut self, missed: u64) -> Vec<u8> {
        encode(Payload::Lagged { missed }, None)
    }
}

fn encode(payload: Payload<'_>, ending: Option<Ending>) -> Vec<u8> {
    json(&Message { payload, ending, at: rfc3339(SystemTime::now()) })
}

pub(crate) async fn stream(
    State(api): State<Interface>,
    QueryParams(query): QueryParams<EventsQuery>,
) -> Result<Response, ApiError> {
    let omits_idle_entities = query.idle_entities == Some(false);
    respond(&api, EventEncoder { omits_idle_entities, ..EventEncoder::default() })
}

/// Updates `listed` and returns whether to send the event. Skips `ChildGone` for a child that the
/// client has never seen, which can be emitted when a child is first created.
fn should_send(listed: &mut BTreeSet<ChildId>, event: &Event) -> bool {
    if let Event::Child(child) = event {
        listed.insert(child.id.clone());
    } else if let Event::ChildGone { id } = event {
        return listed.remove(id);
    }
    true
}

//! `/v1/events`: a snapshot followed by cluster events, as server-sent events.
//!
//! Each event is timestamped when it occurs, even if the client reads it later.

use std::{collections::BTreeSet, time::SystemTime};

use axum::{extract::State, response::Response};
use pogo_core::{
    id::ChildId,
    node::{Ending, Event},
    runtime::Snapshot,
};
use serde::Serialize;

use super::{
    Interface,
    display::rfc3339,
    error::ApiError,
    stream::{Encoder, json, respond},
};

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
    /// The children that the client currently knows about.
    listed: BTreeSet<ChildId>,
}

impl Encoder for EventEncoder {
    const ENDINGS: bool = true;

    fn begin(&mut self, snapshot: &Snapshot) -> Vec<u8> {
        self.listed = snapshot.children.iter().map(|child| child.id.clone()).collect();
        encode(Payload::Snapshot(snapshot), None)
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

pub(super) async fn stream(State(api): State<Interface>) -> Result<Response, ApiError> {
    respond(&api, EventEncoder::default())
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

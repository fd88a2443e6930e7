//! Builds the checkpoint with which an operator replaces an entity's state (R41).
//!
//! Keys, rejections, tickets, the outbox and the inbox describe what callers and other entities have already seen. They
//! stay as they are, so that a replacement repeats no write and no message, and loses none.
//!
//! A paused entity takes no requests, so its items are dropped through a replacement too.

use pogo_core::entity_format;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{
    Entity, Stored,
    fields::FieldNotes,
    json::{self, round_trip},
    pending::Place,
    space,
    stored::Contents,
};

/// Precedes the place of an item that is given instead of a state. No JSON begins like this.
const DROP_PREFIX: &[u8] = b"drop ";

/// Returns the input with which [`set`] keeps the state, and drops an item instead.
pub(crate) fn dropping(place: Place) -> serde_json::Result<Vec<u8>> {
    Ok([DROP_PREFIX, &serde_json::to_vec(&place)?].concat())
}

fn drop_item(current: Option<&[u8]>, place: &[u8]) -> Result<Vec<u8>, String> {
    let place = serde_json::from_slice(place).map_err(|error| error.to_string())?;
    let mut contents = records_of(current)?;
    if !contents.drop_item(place, None).map_err(|failure| failure.reason)? {
        return Err("it has just been delivered or dropped".to_owned());
    }
    encode::<()>(contents)
}

/// Returns the checkpoint `current` with the application's state `given`. The alarm stays.
pub(crate) fn set<E: Entity>(current: Option<&[u8]>, given: &[u8]) -> Result<Vec<u8>, String> {
    if let Some(place) = given.strip_prefix(DROP_PREFIX) {
        return drop_item(current, place);
    }

    let given: &RawValue =
        serde_json::from_slice(given).map_err(|error| undecodable::<E>(&error))?;
    if format_of(given.get().as_bytes()).is_some() {
        return Err("the new state is a whole checkpoint: give only its field `state`".to_owned());
    }

    let state: E = json::decode(given).map_err(|error| undecodable::<E>(&error))?;
    // A misspelt field would otherwise get its default.
    if let Some(field) = json::ignored_field(given, &state, E::REMOVED_FIELDS) {
        return Err(format!(
            "the kind {:?} would not store the field {field:?} of the new state: correct or remove it",
            E::KIND
        ));
    }
    let (state, _) = round_trip(&state, "the new state", space::STATE_BYTES)
        .map_err(|failure| failure.reason)?;

    let mut contents = records_of(current)?;
    contents.state = Some(state);
    contents.fields = Some(FieldNotes::new(E::REMOVED_FIELDS));
    encode::<E>(contents)
}

/// Returns the checkpoint `current` with the state and the alarm of the checkpoint `earlier`.
pub(crate) fn restore<E: Entity>(
    current: Option<&[u8]>,
    earlier: &[u8],
) -> Result<Vec<u8>, String> {
    let earlier: Stored<E> =
        pogo_core::json::decode(earlier).map_err(|error| undecodable::<E>(&error))?;

    let mut contents = records_of(current)?;
    contents.state = earlier.contents.state;
    contents.fields = earlier.contents.fields;
    contents.alarm = earlier.contents.alarm;
    encode::<E>(contents)
}

fn undecodable<E: Entity>(error: &serde_json::Error) -> String {
    format!("the kind {:?} cannot decode the new state: {error}", E::KIND)
}

fn format_of(json: &[u8]) -> Option<u32> {
    #[derive(Deserialize)]
    struct Header {
        entity_format: u32,
    }

    // A struct can also be decoded from an array.
    let header = json.starts_with(b"{").then(|| serde_json::from_slice::<Header>(json).ok())??;
    Some(header.entity_format)
}

/// Returns the contents of a checkpoint, whose state need not be valid. Only the bare state of a hand-written child has no
/// records to keep.
fn records_of(checkpoint: Option<&[u8]>) -> Result<Contents, String> {
    let Some(checkpoint) = checkpoint else { return Ok(Contents::EMPTY) };

    let format = format_of(checkpoint);
    if format > Some(entity_format::WITH_MESSAGES) {
        return Err("a newer release of Pogo has stored it: upgrade this member".to_owned());
    }

    let is_bare = format.is_none()
        && !entity_format::is_checkpoint(checkpoint)
        && serde_json::from_slice::<&RawValue>(checkpoint).is_ok();
    if is_bare {
        return Ok(Contents::EMPTY);
    }

    pogo_core::json::decode(checkpoint).map_err(|error| {
        format!(
            "its checkpoint is damaged, so its keys and messages would be lost: {error}; to accept that, delete it with \
             `pogo stop --delete-state`, and then restore a snapshot with `--revive` or create it again"
        )
    })
}

fn encode<E>(mut contents: Contents) -> Result<Vec<u8>, String> {
    contents.reserve(0).map_err(|failure| failure.reason)?;
    serde_json::to_vec(&Stored::<E>::new(contents)).map_err(|error| error.to_string())
}

//! The entry with which an operator chooses a child's state.

use bytes::Bytes;

use super::{Branch, Content, Entry, History, Life, order::Position};
use crate::{
    id::{BootId, Kind},
    record::{Record, Stamp},
};

/// How far a decision raises the clock value, so that it also outranks the checkpoints that are being written meanwhile.
const DECISION_LEAD: u64 = 1_000;

/// Returns the entry with which an operator replaces the stored entry `current`: the state of `chosen`, or no state. It outranks every
/// history that does not descend from it. Its sequence number is above `announced`.
pub(in crate::node) fn decide(
    chosen: Option<&Entry>,
    (stored, current): (Option<Stamp>, Option<&Entry>),
    (kind, life): (Kind, Life),
    (author, announced): (BootId, u64),
) -> Option<Record> {
    let [ours, theirs] =
        [chosen, current].map(|it| it.map(|it| it.history.position).unwrap_or_default());
    // A child that only hands over must not begin to inherit old state after a crash.
    let is_checkpoint = chosen.is_some()
        && chosen.into_iter().chain(current).any(|it| it.content == Content::Checkpoint);
    let position = Position {
        decisions: ours.decisions.max(theirs.decisions).saturating_add(1),
        checkpoints: ours.checkpoints.max(is_checkpoint.into()),
        term: ours.term,
        sequence: ours.sequence.max(theirs.sequence).max(announced).saturating_add(1),
    };
    let hlc = stored.map_or(0, |it| it.version.hlc).max(life.first_clock());
    let hlc = hlc.max(position.checkpoints).saturating_add(DECISION_LEAD);
    let branch = Branch::new(author, &[hlc, position.sequence]);
    let (content, history, state) = match chosen {
        Some(it) => {
            let content = if is_checkpoint { Content::Checkpoint } else { Content::Handover };
            (content, it.history.descendant(life, position, branch), it.state()?)
        }
        None => (Content::Empty, History::root(life, position, branch), Bytes::new()),
    };
    Entry::new(kind, content, history, state, chosen.and_then(|it| it.alarm), hlc).ok()?.to_record()
}

/// Returns the entry with which an operator accepts the checkpoint `current`, although the newer entry `announced` was lost.
/// It has the rank of `current`.
#[cfg(feature = "runtime")]
pub(in crate::node) fn accept(current: &Entry, author: BootId, announced: u64) -> Option<Record> {
    let History { life, position, .. } = current.history;
    let sequence = position.sequence.max(announced).saturating_add(1);
    let hlc = current.version.hlc;
    let branch = Branch::new(author, &[hlc, sequence]);
    let history = current.history.descendant(life, Position { sequence, ..position }, branch);
    let kind = current.kind.clone();
    let mut entry =
        Entry::new(kind, current.content, history, current.state()?, current.alarm, hlc).ok()?;
    entry.raise_above(Some(current.version));
    entry.to_record()
}

//! The entry with which an operator chooses a child's state.

use bytes::Bytes;

use super::{Alarm, Branch, Content, Entry, History, Life, order::Position};
use crate::{
    id::{BootId, Kind},
    record::{Record, Stamp},
};

/// How far a decision raises the clock value, so that it also outranks the checkpoints that are being written meanwhile.
const DECISION_LEAD: u64 = 1_000;

/// What an operator has chosen for a child.
#[derive(Debug)]
pub(crate) struct Decision<'a> {
    /// The entry that the decision continues, if there is one.
    pub(crate) parent: Option<&'a Entry>,
    pub(crate) content: Content,
    pub(crate) state: Bytes,
    pub(crate) alarm: Option<Alarm>,
    /// The lowest rank among decisions.
    pub(crate) min_rank: u32,
}

/// The state record that a decision replaces.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub(crate) kind: Kind,
    pub(crate) life: Life,
    /// The stamp of the record, which may be a tombstone.
    pub(crate) stored: Option<Stamp>,
    pub(crate) current: Option<&'a Entry>,
    /// The highest sequence number that a member has announced. The decision gets a higher one.
    pub(crate) announced: u64,
}

/// Returns the entry with which an operator replaces the stored entry: the state of `chosen`, or no state.
pub(crate) fn decide(chosen: Option<&Entry>, target: Target<'_>, author: BootId) -> Option<Record> {
    let decision = Decision {
        parent: chosen,
        content: chosen.map_or(Content::Empty, |entry| entry.content),
        state: chosen.map_or(Some(Bytes::new()), Entry::state)?,
        alarm: chosen.and_then(|entry| entry.alarm),
        min_rank: 0,
    };
    decision.into_record(target, author)
}

impl Decision<'_> {
    /// Returns the entry that replaces the target's. It outranks every history that does not descend from it.
    pub(crate) fn into_record(self, target: Target<'_>, author: BootId) -> Option<Record> {
        let Target { kind, life, stored, current, announced } = target;

        // A child that only hands over must not begin to inherit old state after a crash.
        let replaces_checkpoint = current.is_some_and(|entry| entry.content == Content::Checkpoint);
        let content = match self.content {
            Content::Handover if replaces_checkpoint => Content::Checkpoint,
            content @ (Content::Checkpoint
            | Content::Handover
            | Content::Empty
            | Content::Missing) => content,
        };

        let ours = self.parent.map_or_default(|parent| parent.history.position);
        let theirs = current.map_or_default(|entry| entry.history.position);
        let position = Position {
            decisions: ours.decisions.max(theirs.decisions).saturating_add(1).max(self.min_rank),
            checkpoints: ours.checkpoints.max((content == Content::Checkpoint).into()),
            term: ours.term,
            sequence: ours.sequence.max(theirs.sequence).max(announced).saturating_add(1),
        };

        let hlc = stored.map_or(0, |stamp| stamp.version.hlc).max(life.first_clock());
        let hlc = hlc.max(position.checkpoints).saturating_add(DECISION_LEAD);
        let branch = Branch::new(author, &[hlc, position.sequence]);
        let history = match self.parent {
            Some(parent) => parent.history.descendant(life, position, branch),
            None => History::root(life, position, branch),
        };

        Entry::new(kind, content, history, self.state, self.alarm, hlc).ok()?.to_record()
    }
}

/// Returns the entry with which an operator accepts the checkpoint `current`, although the newer entry `announced` was lost.
/// It has the rank of `current`.
pub(crate) fn accept(current: &Entry, author: BootId, announced: u64) -> Option<Record> {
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

//! Reads the state records that 0.2.0 and earlier releases have stored. They have a sequence number, but no history.
//!
//! A gossip member can return with such a record at any time, and a record's version hashes its bytes. The history is
//! therefore derived while decoding, and the stored record stays as it is.

use super::{
    Branch, Content, Entry, History, Life, SpecPosition, StateRecord,
    order::{Origin, Position},
};
use crate::record::{Record, Version};

/// Derives the content and history of a record without trailers.
pub(super) fn derive_history(record: &StateRecord, version: Version) -> (Content, History) {
    let content = match (record.is_checkpoint, record.absorb_by) {
        (true, _) => Content::Checkpoint,
        (false, None) => Content::Handover,
        (false, Some(_)) => Content::Empty,
    };

    // The final state of a superseded instance ranks like its predecessor, because it was not acknowledged.
    let sequence = record.lineage.get().saturating_sub(record.absorb_by.is_some().into());
    let checkpoints = if record.is_checkpoint { sequence.max(1) } else { 0 };

    // Its instance was launched after its spec version was written, and before the next start.
    let life = Life { after: None, at: SpecPosition::of(version) };
    let position = Position { checkpoints, sequence, ..Position::default() };
    let branch = Branch::new(version.author, &[version.hash]);
    (content, History { origin: Origin::Legacy, ..History::root(life, position, branch) })
}

impl Entry {
    /// Decodes a state record that a superseded instance has addressed to the surviving one.
    pub(crate) fn read_addressed(record: &Record) -> Option<Self> {
        let entry = Self::read(record)?;
        Some(if entry.has_state() { entry } else { Self { content: Content::Handover, ..entry } })
    }
}

impl History {
    /// Returns whether this history has been derived from a record without trailers.
    pub(super) fn is_derived(&self) -> bool {
        self.origin == Origin::Legacy
    }

    /// Returns whether a derived history suggests that this entry descends from `other`. The only evidence is that a
    /// descendant has a higher sequence number.
    pub(super) fn presumably_contains(&self, other: &Self) -> bool {
        let sequence = other.position.sequence;
        if self.is_derived() {
            sequence < self.position.sequence && other.life.at <= self.life.at
        } else {
            other.is_derived() && sequence <= self.last_legacy
        }
    }

    /// Returns the rank to use if either history is derived. Such a history has no term, and no real count of checkpoints.
    pub(super) fn rank_without_ancestry(&self) -> (u32, bool, u64, bool, Branch) {
        let Position { decisions, checkpoints, sequence, .. } = self.position;
        (decisions, checkpoints > 0, sequence, !self.is_derived(), self.branch)
    }
}

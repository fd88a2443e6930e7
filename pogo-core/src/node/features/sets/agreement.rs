//! Decides when a list that members declare at start-up takes effect (R36).
//!
//! Each member publishes a digest of its list. Once the digests are equal, the list is applied under the next revision.
//! An update and a rollback are therefore the same operation.

use super::{Manifest, Stored};
use crate::id::{BootId, MemberName, SetName};

/// How one member's list compares with those of the other members and with the stored one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreement {
    /// The live members that declare another list, sorted by name.
    pub dissenters: Vec<MemberName>,
    /// Whether this member's name sorts before theirs.
    pub(crate) is_first: bool,
    /// The revision of the stored list, and whether that is this member's list.
    pub stored: Option<(u64, bool)>,
}

impl Stored<'_> {
    /// Compares the list `ours` of the member `me`. Returns `None` until every member's lists are known.
    pub(in crate::node) fn agreement(
        self,
        me: BootId,
        set: &SetName,
        digest: u64,
        ours: &Manifest,
    ) -> Option<Agreement> {
        let mut dissenters = Vec::new();
        for member in self.members.iter().filter(|it| it.info.id.boot != me) {
            if !member.has_published() {
                return None;
            }
            let theirs = member.record.as_ref().and_then(|it| it.lists.get(set));
            if theirs.is_some_and(|it| *it != digest) {
                dissenters.push(member.info.id.name.clone());
            }
        }
        dissenters.sort();
        let name = self.members.name(me)?;
        Some(Agreement {
            is_first: dissenters.first().is_none_or(|it| name < it),
            dissenters,
            stored: self.manifest(set).map(|it| (it.revision, it.entries == ours.entries)),
        })
    }
}

/// What one member has done with its list.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The revision under which it has applied the list in full.
    applied: Option<u64>,
    /// Whether another list has been declared since. Across a partition, both may have had the same revision.
    is_disputed: bool,
}

impl Progress {
    /// Returns the revision under which to apply the list now, if any.
    pub fn next_revision(&mut self, agreement: &Agreement) -> Option<u64> {
        let is_agreed = agreement.dissenters.is_empty();
        self.is_disputed |= !is_agreed;
        match agreement.stored {
            // Members that never agree must not keep a new set from starting.
            None => agreement.is_first.then_some(1),
            // The member that stored the list may have failed before it wrote every child.
            Some((revision, true)) => {
                let is_needed = self.applied != Some(revision) || (is_agreed && self.is_disputed);
                is_needed.then_some(revision)
            }
            Some((revision, false)) => is_agreed.then(|| revision.saturating_add(1)),
        }
    }

    /// Records that the list was applied with this revision.
    pub const fn applied(&mut self, revision: u64) {
        *self = Self { applied: Some(revision), is_disputed: false };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreement(is_agreed: bool, stored: Option<(u64, bool)>) -> Agreement {
        let dissenters = if is_agreed { Vec::new() } else { vec!["a".parse().unwrap()] };
        Agreement { dissenters, is_first: is_agreed, stored }
    }

    #[test]
    fn new_list_waits_for_agreement_and_is_applied_once() {
        let mut progress = Progress::default();
        assert_eq!(progress.next_revision(&agreement(false, Some((4, false)))), None);
        assert_eq!(progress.next_revision(&agreement(true, Some((4, false)))), Some(5));
        progress.applied(5);
        assert_eq!(progress.next_revision(&agreement(true, Some((5, true)))), None);
    }

    #[test]
    fn list_in_effect_is_applied_again_when_a_disagreement_ends() {
        let mut progress = Progress::default();
        assert_eq!(progress.next_revision(&agreement(true, Some((4, true)))), Some(4));
        progress.applied(4);
        assert_eq!(progress.next_revision(&agreement(false, Some((4, true)))), None);
        assert_eq!(progress.next_revision(&agreement(true, Some((4, true)))), Some(4));
    }

    #[test]
    fn only_the_first_member_creates_a_disputed_set() {
        let disputed = agreement(false, None);
        assert_eq!(Progress::default().next_revision(&disputed), None);
        let first = Agreement { is_first: true, ..disputed };
        assert_eq!(Progress::default().next_revision(&first), Some(1));
    }
}

//! Decides when another list may replace the stored one under the same revision, as after a deploy (R33).

use std::{collections::BTreeMap, fmt, time::Duration};

use super::{
    Manifest, Stored,
    own_lists::{OwnLists, set_hash},
};
use crate::{
    id::{BootId, MemberName, SetName},
    node::{ListId, cluster::Member},
    time::Timestamp,
};

/// A conflict lasts if no further member has proposed a list for this long. A rolling update has then stalled.
const LASTING: Duration = Duration::from_mins(5);

/// The decision about a list that has conflicted with the stored list of its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The caller gets the conflict.
    Refuse,
    /// The list waits for these members, or for this member's own view if they include it.
    Wait(Vec<MemberName>),
    /// The list may replace the stored one.
    Apply,
}

/// A set whose callers have different lists under one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListConflict {
    /// The set's name.
    pub set: SetName,
    /// Whether the conflict has outlasted a step of a rolling update.
    pub is_lasting: bool,
    revision: u64,
    proposer: MemberName,
    dissenters: Vec<MemberName>,
}

impl fmt::Display for ListConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { set, revision, proposer, .. } = self;
        let dissenters: Vec<_> = self.dissenters.iter().map(MemberName::as_str).collect();
        write!(
            f,
            "{proposer} has another list for revision {revision} of the set {set}, which waits for {}: complete the \
             rolling update, or raise the revision",
            dissenters.join(", ")
        )
    }
}

impl Manifest {
    /// Returns the revision and the digest, which identify the list.
    pub fn id(&self) -> ListId {
        ListId { revision: self.revision, digest: self.digest() }
    }
}

impl Stored<'_> {
    /// Returns the live members that may apply another list than `list` to the set, sorted by name.
    fn dissenters(self, set: &SetName, list: ListId) -> Vec<MemberName> {
        let dissents = |member: &&Member| {
            // A member may be a caller until its record shows otherwise.
            let Some(record) = &member.record else { return true };
            record.applies.contains(&set_hash(set)) && record.proposals.get(set) != Some(&list)
        };
        let mut names: Vec<_> =
            self.members.iter().filter(dissents).map(|it| it.info.id.name.clone()).collect();
        names.sort();
        names
    }

    /// Returns whether a member other than `me` applies the set, and no caller has stored `revision` in full.
    pub(in crate::node) fn may_other_caller_store(
        self,
        me: BootId,
        set: &SetName,
        revision: u64,
    ) -> bool {
        let is_stored =
            self.manifest(set).is_some_and(|it| (it.revision, it.prunes) >= (revision, true));
        let others = self.members.active().filter(|it| it.info.id.boot != me);

        !is_stored
            && others
                .filter_map(|it| it.record.as_ref())
                .any(|it| it.applies.contains(&set_hash(set)))
    }

    fn conflicts_with(self, set: &SetName, list: ListId) -> bool {
        self.manifest(set).is_some_and(|it| it.revision == list.revision && it.id() != list)
    }

    /// Judges this process's `list`. The records that members have published before `informed_until` have arrived.
    /// `uninformed_self` is this member's name if its view may be incomplete.
    pub(in crate::node) fn verdict(
        self,
        own: &OwnLists,
        set: &SetName,
        list: ListId,
        informed_until: Timestamp,
        uninformed_self: Option<MemberName>,
    ) -> Verdict {
        let Some(latest) = own.latest.get(set).filter(|it| it.id == list) else {
            return Verdict::Refuse;
        };
        if !self.conflicts_with(set, list) {
            return Verdict::Apply;
        }
        let mut awaited = self.dissenters(set, list);
        if awaited.is_empty() {
            awaited.extend(uninformed_self);
        }
        let has_restarted =
            own.at_start.as_ref().and_then(|it| it.get(set)) == Some(&list.revision);
        if has_restarted {
            return if awaited.is_empty() { Verdict::Apply } else { Verdict::Wait(awaited) };
        }
        // This process has lost a race for the revision. The winner's manifest can arrive before the record that shows it as a caller.
        let knows_winner = latest.proposed_at.is_some_and(|it| it < informed_until);
        if knows_winner && awaited.is_empty() { Verdict::Apply } else { Verdict::Refuse }
    }

    /// Returns the sets for which a proposal waits, each with its newest proposal.
    pub(in crate::node) fn conflicts(self, now: Timestamp) -> Vec<ListConflict> {
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|it| it.proposed_at);
        let mut conflicts = BTreeMap::new();
        for member in members {
            for (set, &list) in member.record.iter().flat_map(|it| &it.proposals) {
                let dissenters = self.dissenters(set, list);
                if self.conflicts_with(set, list) && !dissenters.is_empty() {
                    let conflict = ListConflict {
                        set: set.clone(),
                        is_lasting: now.since(member.proposed_at) >= LASTING,
                        revision: list.revision,
                        proposer: member.info.id.name.clone(),
                        dissenters,
                    };
                    conflicts.insert(set, conflict);
                }
            }
        }
        conflicts.into_values().collect()
    }
}

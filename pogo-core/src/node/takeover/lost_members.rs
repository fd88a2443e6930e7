//! Rule 3: tracks the lost members, and how long each lost voter has been absent from the views of the voters.

use std::{collections::BTreeMap, time::Duration};

use super::obstacle::Obstacle;
use crate::{
    id::{BootId, MemberId, MemberName},
    membership::Role,
    mutant::is_mutated,
    node::wire::ViewRecord,
    time::Timestamp,
};

/// How long a lost member is remembered. Equal to the longest tombstone retention (R19).
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The members that are gone.
#[derive(Debug, Clone, Default, Hash)]
pub(in crate::node) struct LostMembers {
    voters: BTreeMap<BootId, Loss>,
    /// When each non-voter was lost. They may still run available children.
    non_voters: BTreeMap<MemberName, Timestamp>,
    /// The members that have left gracefully, and that a view still lists. They have stopped their children.
    left: Vec<BootId>,
    /// Whether a member was lost before this member learned its identity.
    has_unidentified: bool,
}

#[derive(Debug, Clone, Hash)]
struct Loss {
    name: MemberName,
    at: Timestamp,
    /// Whether a later process with this name has left gracefully.
    has_name_left: bool,
    /// Whether the longest wait for this voter has ended, and no view has listed it since.
    has_stopped: bool,
    /// Whether the voter cannot have received a child.
    is_childless: bool,
    /// Entry `n` is the time since which at least `n + 1` views, including this member's, have lacked the voter.
    absent_since: Vec<Timestamp>,
}

impl LostMembers {
    /// Returns the time since which `needed` views have lacked every lost voter that may still run the child. The
    /// `harmless` voters cannot run the child.
    ///
    /// Returns `Ok(None)` if no lost voter can run the child. Returns an obstacle if too few views lack a lost voter.
    pub(super) fn absent_since(
        &self,
        needed: usize,
        harmless: &[BootId],
    ) -> Result<Option<Timestamp>, Obstacle> {
        let needed = if is_mutated("loss needs no confirmation") { 1 } else { needed };
        let mut latest = None;
        for (boot, loss) in &self.voters {
            if loss.has_stopped || harmless.contains(boot) {
                continue;
            }
            let Some(since) = loss.absent_since.get(needed - 1) else {
                // The voters that still see the lost one may be giving it a quorum.
                return Err(Obstacle::LossUnconfirmed { member: loss.name.clone() });
            };
            if !loss.is_childless {
                latest = latest.max(Some(*since));
            }
        }
        Ok(latest)
    }

    /// Iterates over the names of the lost voters. A name may repeat or be in use again.
    pub(in crate::node) fn voters(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        let counts = move |loss: &&Loss| !loss.has_name_left && now.since(loss.at) < RETENTION;
        self.voters.values().filter(counts).map(|loss| &loss.name)
    }

    /// Iterates over the names of the lost non-voters. A name may be in use again.
    pub(in crate::node) fn non_voters(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        self.non_voters
            .iter()
            .filter(move |(_, at)| now.since(**at) < RETENTION)
            .map(|(name, _)| name)
    }

    /// Iterates over the names of the lost voters and non-voters.
    pub(in crate::node) fn names(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        self.voters(now).chain(self.non_voters(now))
    }

    /// Iterates over the lost voters and the members that have left. If a view lists one of them, it does not count as an
    /// unknown voter.
    pub(super) fn boots(&self) -> impl Iterator<Item = &BootId> {
        self.left.iter().chain(self.voters.keys())
    }

    pub(super) const fn has_unidentified(&self) -> bool {
        self.has_unidentified
    }

    pub(super) const fn add_unidentified(&mut self) {
        self.has_unidentified = true;
    }

    pub(super) fn add(&mut self, id: &MemberId, role: Role, now: Timestamp) {
        self.remove_non_voter(&id.name, now);
        let name = id.name.clone();
        if role == Role::NonVoter {
            self.non_voters.insert(name, now);
        } else if role == Role::Voter {
            let loss = Loss {
                name,
                at: now,
                has_name_left: false,
                has_stopped: false,
                is_childless: false,
                absent_since: Vec::new(),
            };
            self.voters.insert(id.boot, loss);
        }
    }

    pub(super) fn mark_childless(&mut self, boot: BootId) {
        self.voters.entry(boot).and_modify(|loss| loss.is_childless = true);
    }

    pub(super) fn clear_childless(&mut self) {
        self.voters.values_mut().for_each(|loss| loss.is_childless = false);
    }

    /// Removes this member's view from the counts, because it was not the view of a voter.
    pub(super) fn discount_own_view(&mut self) {
        for loss in self.voters.values_mut().filter(|it| !it.absent_since.is_empty()) {
            loss.absent_since.remove(0);
        }
    }

    pub(super) fn add_left(&mut self, boot: BootId) {
        self.left.push(boot);
    }

    pub(super) fn clear_left(&mut self) {
        self.left.clear();
    }

    /// Stops counting the name of a member that has left. The waits for earlier processes with that name continue.
    pub(super) fn retire(&mut self, id: &MemberId, now: Timestamp) {
        self.remove_non_voter(&id.name, now);
        self.voters.remove(&id.boot);
        for loss in self.voters.values_mut() {
            loss.has_name_left |= loss.name == id.name;
        }
    }

    /// Removes a voter that has returned. Returns whether it was lost.
    pub(super) fn remove(&mut self, boot: BootId) -> bool {
        self.voters.remove(&boot).is_some()
    }

    fn remove_non_voter(&mut self, name: &MemberName, now: Timestamp) {
        self.non_voters.retain(|other, at| other != name && now.since(*at) < RETENTION);
    }

    /// Applies the views of the other voters. Returns whether the number of views that lack a lost voter has changed.
    pub(super) fn count_views(&mut self, views: &[&ViewRecord], now: Timestamp) -> bool {
        self.voters.retain(|_, loss| now.since(loss.at) < RETENTION);
        self.left.retain(|boot| views.iter().any(|view| view.names(*boot)));
        let mut has_changed = false;
        for (boot, loss) in &mut self.voters {
            let listing = views.iter().filter(|view| view.names(*boot)).count();
            let lacking = 1 + views.len() - listing;
            has_changed |= lacking != loss.absent_since.len();
            // If fewer views lack the voter than before, `resize` drops the last entries. A wait that needs a dropped entry
            // restarts.
            loss.absent_since.resize(lacking, now);
            if listing > 0 && !is_mutated("relisted voter counts as stopped") {
                loss.has_stopped = false;
            }
        }
        has_changed
    }

    pub(super) fn restart_waits(&mut self) {
        for loss in self.voters.values_mut() {
            loss.absent_since.clear();
            loss.has_stopped = false;
        }
    }

    /// Records that every lost voter has stopped its quorum children.
    pub(super) fn end_waits(&mut self) {
        self.has_unidentified = false;
        for loss in self.voters.values_mut() {
            loss.has_stopped = !is_mutated("finished wait is repeated");
        }
    }
}

//! Rule 3: tracks the lost members, and how long each lost voter has been absent from the views of the voters.

use std::{collections::BTreeMap, time::Duration};

use super::{
    absence::{Absence, Progress, Witness},
    obstacle::Obstacle,
    proofs::Proof,
};
use crate::{
    id::{BootId, MemberId, MemberName},
    membership::Role,
    mutant::is_mutated,
    node::wire::{TimingRecord, ViewRecord},
    time::Timestamp,
};

/// How long a lost member is remembered. Equal to the longest tombstone retention (R19).
const RETENTION: Duration = Duration::from_hours(7 * 24);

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
    proof: Option<Proof>,
    /// The durations that the voter has published.
    timing: Option<TimingRecord>,
    absence: Absence,
}

impl LostMembers {
    /// Returns the progress of the wait for every lost voter that may still run a child. The `harmless` voters cannot run it.
    ///
    /// `progress_of` evaluates one wait. If it finds too few witnesses, this method returns an obstacle.
    pub(super) fn progress(
        &self,
        harmless: &[BootId],
        progress_of: impl Fn(&Absence, Option<TimingRecord>) -> Option<Progress>,
    ) -> Result<Progress, Obstacle> {
        let mut slowest = Progress::Over;
        for (boot, loss) in &self.voters {
            if loss.has_stopped || harmless.contains(boot) {
                continue;
            }

            let Some(progress) = progress_of(&loss.absence, loss.timing) else {
                // The voters that still see the lost one may be giving it a quorum.
                return Err(Obstacle::LossUnconfirmed { member: loss.name.clone() });
            };
            if !loss.is_childless {
                slowest = slowest.max(progress);
            }
        }
        Ok(slowest)
    }

    /// Iterates over the published windows of the lost voters that may still run children.
    pub(super) fn windows(&self) -> impl Iterator<Item = Duration> {
        let running = self.voters.values().filter(|loss| !loss.has_stopped);
        running.filter_map(|loss| Some(loss.timing?.window.get()))
    }

    pub(super) fn contains_voter(&self, boot: BootId) -> bool {
        self.voters.contains_key(&boot)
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

    pub(super) fn add(
        &mut self,
        id: &MemberId,
        role: Role,
        timing: Option<TimingRecord>,
        now: Timestamp,
    ) {
        self.remove_non_voter(&id.name, now);
        let name = id.name.clone();
        if role == Role::NonVoter {
            self.non_voters.insert(name, now);
        } else if role == Role::Voter {
            // A voter that rejoins may fail again before its record arrives.
            let timing = timing.or_else(|| self.voters.get(&id.boot)?.timing);
            let loss = Loss {
                name,
                at: now,
                has_name_left: false,
                has_stopped: false,
                is_childless: false,
                proof: None,
                timing,
                absence: Absence::default(),
            };
            self.voters.insert(id.boot, loss);
        }
    }

    pub(super) fn mark_childless(&mut self, boot: BootId) {
        self.voters.entry(boot).and_modify(|loss| loss.is_childless = true);
    }

    /// Records the first proof for a lost voter. It says nothing about another process with the same name.
    pub(super) fn add_proof(&mut self, dead: BootId, proof: Proof) {
        let Some(name) = self.voters.get(&dead).map(|loss| loss.name.clone()) else { return };

        for (boot, loss) in &mut self.voters {
            if *boot == dead || (loss.name == name && is_mutated("proof counts for a name")) {
                loss.proof.get_or_insert(proof);
            }
        }
    }

    pub(super) fn set_proof(&mut self, boot: BootId, proof: Proof) {
        self.voters.entry(boot).and_modify(|loss| loss.proof = Some(proof));
    }

    /// Returns the proofs of the voters whose wait has not ended.
    pub(super) fn unused_proofs(&self) -> Vec<(BootId, Proof)> {
        let awaited = self.voters.iter().filter(|(_, loss)| !loss.has_stopped);
        awaited.filter_map(|(boot, loss)| Some((*boot, loss.proof?))).collect()
    }

    /// Records that one lost voter runs no child.
    pub(super) fn end_wait(&mut self, boot: BootId) {
        self.voters.entry(boot).and_modify(|loss| loss.has_stopped = true);
    }

    pub(super) fn clear_childless(&mut self) {
        self.voters.values_mut().for_each(|loss| loss.is_childless = false);
    }

    /// Discards the time since which this member has been a witness, because its view was not the view of a voter.
    pub(super) fn discount_own_view(&mut self, me: BootId) {
        self.voters.values_mut().for_each(|loss| loss.absence.remove(me));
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

    /// Applies the views of the other voters, and this member's own, in which `is_live` looks. Returns whether the witnesses
    /// of a loss have changed.
    pub(super) fn count_views(
        &mut self,
        me: Witness,
        views: &[(Witness, &ViewRecord)],
        is_live: impl Fn(BootId) -> bool,
        now: Timestamp,
    ) -> bool {
        self.voters.retain(|_, loss| now.since(loss.at) < RETENTION);
        self.left.retain(|boot| views.iter().any(|(_, view)| view.names(*boot)));

        let mut has_changed = false;
        for (boot, loss) in &mut self.voters {
            let lacking = views.iter().filter(|(_, view)| !view.names(*boot));
            let mut witnesses: Vec<_> = lacking.map(|(peer, _)| *peer).collect();
            if witnesses.len() < views.len() && !is_mutated("relisted voter counts as stopped") {
                loss.has_stopped = false;
            }

            // This member answers the probes of a voter that is returning.
            if !is_live(*boot) {
                witnesses.push(me);
            }
            has_changed |= loss.absence.update(&witnesses, now);
        }
        has_changed
    }

    pub(super) fn restart_waits(&mut self) {
        for loss in self.voters.values_mut() {
            loss.absence = Absence::default();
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

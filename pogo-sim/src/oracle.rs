//! Records client requests and their outcomes, and derives the state in which each child must end.
//!
//! A change without a response may or may not have been applied. A change that was reported as not
//! applied must have no effect. Changes that overlap in time, or happen on different sides of a
//! partition, may apply in either order. The exception is a stop, which wins against a concurrent
//! replace or restart. The invariants S4, S5 and S6 check the result.
//!
//! Pauses and resumes are ordered in the same way (S26). The lists of a declared set are ordered by revision (S27).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    record::Stamp,
    spec::Exclusivity,
    time::Timestamp,
};

use crate::plan::ChildPlan;

/// The history of all changes that clients requested.
#[derive(Debug, Clone, Default)]
pub struct Oracle {
    /// The mode of children whose spec names none.
    default_mode: Exclusivity,
    changes: BTreeMap<ChildId, Vec<Change>>,
    /// The replaces and restarts among the changes. They must not create a child.
    updates: BTreeSet<(ChildId, ChangeIndex)>,
    /// The changes that affect whether a child is paused.
    toggles: BTreeMap<(ChildId, ChangeIndex), Toggle>,
    /// The result of the newest list for each child of the declared set.
    declared: BTreeMap<ChildId, Option<ChildPlan>>,
    /// The children that a client has started, replaced or stopped by id.
    manual: BTreeSet<ChildId>,
    /// The children that an application's own list or restore has written.
    copies: BTreeSet<ChildId>,
    /// The children that an outdated list of an application has written last. Members may undo that write (R34).
    outdated: BTreeSet<ChildId>,
    /// The newest spec record of each child that a member has asked the backend to delete (R19).
    collected: BTreeMap<ChildId, Stamp>,
    partitions: Vec<(Timestamp, Timestamp)>,
    losses: Vec<Timestamp>,
    spread: Duration,
    lag: Duration,
    horizon: Duration,
    /// Whether children may stay idle in steady state, because no harness calls them.
    allows_idle: bool,
    quarantines: Vec<(Timestamp, ChildId, String)>,
    waits: Vec<(Timestamp, ChildId, MemberName)>,
    /// The children that may have to wait because they ran at successive crashes (R11).
    pub(crate) suspects: BTreeSet<ChildId>,
}

/// One requested change of one child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The process that received the request.
    pub boot: BootId,
    /// The requested behaviour, or `None` to stop the child.
    pub wanted: Option<ChildPlan>,
    /// When the request was sent.
    pub asked: Timestamp,
    /// What the receiving member could know about the child at that time.
    pub heard: Heard,
    /// The outcome of the request.
    pub outcome: Outcome,
}

/// What a member could know about a child when it received a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Heard {
    /// The member could know every earlier change.
    #[default]
    All,
    /// The member could know at most this record, given as its stamp and whether it is live. Newer
    /// records existed only on unreachable members.
    UpTo(Option<(Stamp, bool)>),
}

/// The outcome of a requested change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// There is no response yet, or the response does not say whether the change was applied.
    Unknown,
    /// The change was not applied.
    Refused,
    /// The change was accepted.
    Accepted {
        /// The time of the response.
        at: Timestamp,
        /// The stamp of the child's record on the responding member.
        stamp: Option<Stamp>,
    },
}

/// The state that a child must have once the cluster has converged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// The child exists with this spec.
    Present(ChildPlan),
    /// The child does not exist.
    Absent,
    /// More than one result is valid.
    Open,
}

/// The effect of a change on whether its child is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Toggle {
    Pause,
    Resume,
    /// The change may create or remove the child, which ends a pause.
    MayReset,
    /// A restore starts the child again, and it is paused if it was when it was saved.
    Revive,
}

/// The position of a change in its child's history.
pub type ChangeIndex = usize;

impl Oracle {
    pub(crate) fn note_quarantine(&mut self, at: Timestamp, child: ChildId, reason: String) {
        self.quarantines.push((at, child, reason));
    }

    pub(crate) fn note_wait(&mut self, at: Timestamp, child: ChildId, holder: MemberName) {
        self.waits.push((at, child, holder));
    }

    /// Returns when holders have reported their children as in backoff or quarantined, oldest first.
    pub fn waits(&self) -> &[(Timestamp, ChildId, MemberName)] {
        &self.waits
    }

    /// Returns when holders have reported their children as quarantined, and why, oldest first.
    pub fn quarantines(&self) -> &[(Timestamp, ChildId, String)] {
        &self.quarantines
    }

    /// Creates an oracle. An accepted change reaches all connected members within `spread`. A
    /// change without a response takes effect within `horizon` or never.
    pub fn new(spread: Duration, horizon: Duration) -> Self {
        Self { spread, horizon, ..Self::default() }
    }

    /// Sets how long an accepted change may be unknown to other members. A change requested within
    /// that time may be ordered before it.
    #[must_use]
    pub fn lagging(self, lag: Duration) -> Self {
        Self { lag, ..self }
    }

    pub(crate) fn with_default_mode(self, default_mode: Exclusivity) -> Self {
        Self { default_mode, ..self }
    }

    /// Returns whether a spec that the child may have at rest is in quorum mode.
    pub(crate) fn may_need_quorum(&self, child: &ChildId) -> bool {
        let needs_quorum = |plan: ChildPlan| {
            matches!(plan.exclusivity.unwrap_or(self.default_mode), Exclusivity::Quorum { .. })
        };
        match self.expected(child) {
            Expected::Present(plan) => needs_quorum(plan),
            Expected::Absent | Expected::Open => {
                self.changes(child).iter().filter_map(|it| it.wanted).any(needs_quorum)
            }
        }
    }

    /// Accepts idle children in steady state.
    pub(crate) const fn allow_idle(&mut self) {
        self.allows_idle = true;
    }

    /// Returns whether children may be idle in steady state.
    pub(crate) const fn allows_idle(&self) -> bool {
        self.allows_idle
    }

    /// Records a request and returns its index.
    pub fn asked(
        &mut self,
        now: Timestamp,
        child: &ChildId,
        boot: BootId,
        wanted: Option<ChildPlan>,
    ) -> ChangeIndex {
        let changes = self.changes.entry(child.clone()).or_default();
        changes.push(Change {
            boot,
            wanted,
            asked: now,
            heard: Heard::All,
            outcome: Outcome::Unknown,
        });
        changes.len() - 1
    }

    /// Records what the member that received a request could know about the child.
    pub fn heard(&mut self, child: &ChildId, index: ChangeIndex, heard: Heard) {
        if let Some(change) = self.changes.get_mut(child).and_then(|all| all.get_mut(index)) {
            change.heard = heard;
        }
    }

    /// Returns whether "not found" is a valid response, because only unreachable members knew the
    /// child.
    pub fn may_not_know(&self, child: &ChildId, index: ChangeIndex) -> bool {
        self.changes(child).get(index).is_some_and(|change| match change.heard {
            Heard::All | Heard::UpTo(Some((_, true))) => false,
            Heard::UpTo(None | Some((_, false))) => true,
        })
    }

    /// Marks a change as a replace or restart, which loses against a concurrent stop.
    pub(crate) fn mark_update(&mut self, child: &ChildId, index: ChangeIndex) {
        self.updates.insert((child.clone(), index));
    }

    /// Records that a change affects whether its child is paused.
    pub(crate) fn mark_toggle(&mut self, child: &ChildId, index: ChangeIndex, toggle: Toggle) {
        self.toggles.insert((child.clone(), index), toggle);
    }

    pub(crate) fn is_pause_or_resume(&self, child: &ChildId, index: ChangeIndex) -> bool {
        matches!(self.toggles.get(&(child.clone(), index)), Some(Toggle::Pause | Toggle::Resume))
    }

    /// Records a start, replace or stop by id, which overrides the declared set.
    pub(crate) fn mark_manual(&mut self, child: &ChildId) {
        self.manual.insert(child.clone());
    }

    /// Records that a list of an application writes or prunes the child.
    pub(crate) fn note_listed(&mut self, child: &ChildId, is_outdated: bool) {
        if is_outdated {
            self.outdated.insert(child.clone());
        } else {
            self.outdated.remove(child);
        }
    }

    pub(crate) fn mark_copy(&mut self, child: &ChildId) {
        self.copies.insert(child.clone());
    }

    /// Returns whether the child's record need not name the member that received its request.
    pub(crate) fn may_be_copy(&self, child: &ChildId) -> bool {
        self.copies.contains(child)
    }

    /// Records what the newest list requires of each child of the declared set.
    pub(crate) fn declare(&mut self, changes: Vec<(ChildId, Option<ChildPlan>)>) {
        self.declared.extend(changes);
    }

    /// Returns whether any list of the declared set names the child.
    pub(crate) fn is_declared(&self, child: &ChildId) -> bool {
        self.declared.contains_key(child)
    }

    /// Records that a member has asked the backend to delete this spec record.
    pub(crate) fn collect(&mut self, child: ChildId, stamp: Stamp) {
        let newest = self.collected.entry(child).or_insert(stamp);
        *newest = stamp.max(*newest);
    }

    /// Returns the newest spec record of a child that may have been deleted.
    pub(crate) fn collected(&self, child: &ChildId) -> Option<Stamp> {
        self.collected.get(child).copied()
    }

    /// Returns whether a child must be paused once the cluster has converged, or `None` if both results are valid.
    ///
    /// A member that has a pause or resume combines it with a concurrent change (R32). That is certain only if the process
    /// that acknowledged it `is_alive`.
    pub(crate) fn is_paused(
        &self,
        child: &ChildId,
        is_alive: impl Fn(BootId) -> bool,
    ) -> Option<bool> {
        let changes = self.changes(child);
        let is_concurrent = |change: &Change| {
            let mut others = changes
                .iter()
                .filter(|it| it.boot != change.boot && it.outcome != Outcome::Refused);
            others.any(|it| !self.follows(it, change) && !self.follows(change, it))
        };
        let mut all = self.toggles.iter();
        if all.any(|((id, _), toggle)| id == child && *toggle == Toggle::Revive) {
            return None;
        }
        let toggles = changes.iter().enumerate().filter_map(|(index, change)| {
            let toggle = *self.toggles.get(&(child.clone(), index))?;
            let is_certain = change.outcome == Outcome::Refused
                || (toggle != Toggle::MayReset
                    && (is_alive(change.boot) || !is_concurrent(change)));
            let outcome = if is_certain { change.outcome } else { Outcome::Unknown };
            Some(Change {
                wanted: (toggle == Toggle::Pause).then(ChildPlan::default),
                outcome,
                ..*change
            })
        });
        match self.result_of(&toggles.collect::<Vec<_>>()) {
            Expected::Present(_) => Some(true),
            Expected::Absent => Some(false),
            Expected::Open => None,
        }
    }

    /// Records the outcome of a request.
    pub fn answered(&mut self, child: &ChildId, index: ChangeIndex, outcome: Outcome) {
        if let Some(change) = self.changes.get_mut(child).and_then(|all| all.get_mut(index)) {
            change.outcome = outcome;
        }
    }

    /// Records the start of a partition. It continues the previous partition if members had no time
    /// to synchronize in between.
    pub fn cut(&mut self, now: Timestamp) {
        match self.partitions.last_mut() {
            Some((_, end)) if *end == Timestamp::MAX || *end + self.spread >= now => {
                *end = Timestamp::MAX;
            }
            _ => self.partitions.push((now, Timestamp::MAX)),
        }
    }

    /// Records the end of the current partition, if there is one.
    pub fn healed(&mut self, now: Timestamp) {
        if let Some((_, end)) = self.partitions.last_mut() {
            *end = (*end).min(now);
        }
    }

    /// Records that the backend lost data. Restored records and new writes are then ordered by
    /// their stamps, not by real time.
    pub fn lost_data(&mut self, now: Timestamp) {
        self.losses.push(now);
    }

    /// Returns whether the cluster is partitioned.
    pub fn is_divided(&self) -> bool {
        self.partitions.last().is_some_and(|(_, end)| *end == Timestamp::MAX)
    }

    /// Returns whether the last partition ended at or after `since`.
    pub(crate) fn has_healed_since(&self, since: Timestamp) -> bool {
        self.partitions.last().is_some_and(|(_, end)| (since..Timestamp::MAX).contains(end))
    }

    /// Returns the spec that a restart is expected to write: the latest one that was not rejected.
    pub fn restarted(&self, child: &ChildId) -> Option<ChildPlan> {
        let changes = self.changes(child).iter().rev();
        changes.filter(|change| change.outcome != Outcome::Refused).find_map(|change| change.wanted)
    }

    /// Records the spec that a restart actually used. Its member may not have known the latest one.
    pub fn rewrote(&mut self, child: &ChildId, index: ChangeIndex, plan: ChildPlan) {
        if let Some(change) = self.changes.get_mut(child).and_then(|all| all.get_mut(index)) {
            change.wanted = Some(plan);
        }
    }

    /// Returns every child that a request has named.
    pub fn children(&self) -> impl Iterator<Item = &ChildId> {
        self.changes.keys()
    }

    /// Returns the number of children that requests have named.
    pub fn size(&self) -> u64 {
        u64::try_from(self.changes.len()).unwrap_or(u64::MAX)
    }

    /// Returns the changes of a child in request order.
    pub fn changes(&self, child: &ChildId) -> &[Change] {
        self.changes.get(child).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a stop may get "not found" despite an earlier start. The start may have been
    /// applied later, or the child may have completed.
    pub fn is_overtaken(&self, child: &ChildId, index: ChangeIndex) -> bool {
        let changes = self.changes(child);
        let Some(change) = changes.get(index) else { return false };
        let before = changes.iter().take(index).filter(|before| before.wanted.is_some());
        before.into_iter().any(|before| match before.outcome {
            Outcome::Unknown => true,
            Outcome::Accepted { at, .. } => {
                at >= change.asked || before.wanted.is_some_and(|plan| plan.may_complete())
            }
            Outcome::Refused => false,
        })
    }

    /// Returns the state that a child must have once the cluster has converged.
    pub fn expected(&self, child: &ChildId) -> Expected {
        match self.declared.get(child) {
            Some(_) if self.manual.contains(child) => return Expected::Open,
            Some(Some(plan)) if plan.may_complete() => return Expected::Open,
            Some(wanted) => return wanted.map_or(Expected::Absent, Expected::Present),
            None if self.outdated.contains(child) => return Expected::Open,
            None => {}
        }
        let changes = self.changes(child);
        // Only starts and stops decide whether a child exists, whatever updates race with them.
        if changes.iter().any(|it| it.wanted.is_none()) {
            let indexed = changes.iter().enumerate();
            let decisive = indexed.filter(|(at, _)| !self.updates.contains(&(child.clone(), *at)));
            let decisive: Vec<Change> = decisive.map(|(_, change)| change.clone()).collect();
            if let expected @ (Expected::Absent | Expected::Open) = self.result_of(&decisive) {
                return expected;
            }
        }
        self.result_of(changes)
    }

    /// Returns the result of `changes` if the last writer wins.
    fn result_of(&self, changes: &[Change]) -> Expected {
        let is_last = |(at, change): &(usize, &Change)| {
            change.outcome != Outcome::Refused && !self.is_followed(changes, *at, change)
        };
        let last: Vec<&Change> =
            changes.iter().enumerate().filter(is_last).map(|(_, change)| change).collect();
        let Some(wanted) = last.first().map(|change| change.wanted) else {
            return Expected::Absent;
        };
        let accepted = last.iter().any(|c| matches!(c.outcome, Outcome::Accepted { .. }));
        if last.iter().any(|other| other.wanted != wanted) {
            return Expected::Open;
        }
        match wanted {
            Some(plan) if accepted && !plan.may_complete() => Expected::Present(plan),
            None if accepted || changes.iter().all(|c| c.wanted.is_none()) => Expected::Absent,
            _ => Expected::Open,
        }
    }

    /// Returns whether an accepted change certainly comes after `change`, whose index is `at`.
    fn is_followed(&self, changes: &[Change], at: usize, change: &Change) -> bool {
        let later = changes
            .iter()
            .enumerate()
            .filter(|(_, later)| matches!(later.outcome, Outcome::Accepted { .. }));
        let earlier = changes.get(..at).unwrap_or_default();
        let mut later = later.map(|(place, later)| (place > at, later));
        later.any(|(asked_after, later)| {
            if later.boot == change.boot {
                asked_after && !self.may_come_after(change, later, earlier)
            } else {
                self.follows(later, change)
            }
        })
    }

    /// Returns whether an unanswered `change` may take effect after `later`. That can happen if
    /// `later` repeated an earlier request and therefore wrote nothing.
    fn may_come_after(&self, change: &Change, later: &Change, earlier: &[Change]) -> bool {
        change.outcome == Outcome::Unknown
            && later.asked <= change.asked + self.horizon
            && earlier.iter().any(|it| it.wanted == later.wanted)
    }

    /// Returns whether `later`, which went to another member, must be ordered after `change`.
    fn follows(&self, later: &Change, change: &Change) -> bool {
        let at = match change.outcome {
            Outcome::Accepted { at, .. } => at,
            Outcome::Refused => change.asked,
            Outcome::Unknown => change.asked + self.horizon,
        };
        let hidden = self
            .partitions
            .iter()
            .any(|(cut, heal)| *cut <= at + self.spread && *heal + self.spread >= later.asked);
        at + self.lag < later.asked
            && !hidden
            && !was_out_of_reach(later, change)
            && !self.was_lost_to(later, change)
    }

    /// Returns whether data loss may have hidden `change` from `later`, so that skewed clocks order
    /// the two. An unanswered change has an unknown stamp, which may be the higher one.
    fn was_lost_to(&self, later: &Change, change: &Change) -> bool {
        let Outcome::Accepted { at, stamp: below } = later.outcome else { return false };
        let is_above = match change.outcome {
            Outcome::Accepted { stamp: above, .. } => {
                above.is_some() && below.map(|it| it.version) <= above.map(|it| it.version)
            }
            Outcome::Unknown => true,
            Outcome::Refused => false,
        };
        is_above && self.losses.iter().any(|loss| change.asked <= *loss && *loss <= at)
    }
}

/// Returns whether the member that received `later` could not know of `change`, so that skewed
/// clocks order the two.
fn was_out_of_reach(later: &Change, change: &Change) -> bool {
    let Heard::UpTo(newest) = later.heard else { return false };
    match change.outcome {
        Outcome::Accepted { stamp, .. } => stamp > newest.map(|(stamp, _)| stamp),
        Outcome::Unknown => true,
        Outcome::Refused => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: BootId = BootId::from_random(1);
    const B: BootId = BootId::from_random(2);

    fn at(second: u64) -> Timestamp {
        Timestamp::from_nanos(second * 1_000_000_000)
    }

    fn child() -> ChildId {
        ChildId::new("c").unwrap()
    }

    fn change(oracle: &mut Oracle, boot: BootId, wanted: Option<ChildPlan>, from: u64, to: u64) {
        let index = oracle.asked(at(from), &child(), boot, wanted);
        let accepted = Outcome::Accepted { at: at(to), stamp: None };
        oracle.answered(&child(), index, accepted);
    }

    #[test]
    fn last_accepted_change_counts() {
        let mut oracle = Oracle::default();
        assert_eq!(oracle.expected(&child()), Expected::Absent);
        change(&mut oracle, A, Some(ChildPlan::default()), 1, 2);
        assert_eq!(oracle.expected(&child()), Expected::Present(ChildPlan::default()));
        change(&mut oracle, B, None, 3, 4);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
    }

    #[test]
    fn changes_through_one_member_are_in_order_even_when_they_overlap() {
        let mut oracle = Oracle::default();
        change(&mut oracle, A, None, 1, 4);
        change(&mut oracle, A, Some(ChildPlan::default()), 2, 3);
        assert_eq!(oracle.expected(&child()), Expected::Present(ChildPlan::default()));
    }

    #[test]
    fn concurrent_or_unanswered_changes_leave_the_outcome_open() {
        let mut oracle = Oracle::new(Duration::ZERO, Duration::from_secs(9));
        change(&mut oracle, A, Some(ChildPlan::default()), 1, 4);
        change(&mut oracle, B, None, 2, 3);
        assert_eq!(oracle.expected(&child()), Expected::Open);
        change(&mut oracle, B, None, 5, 6);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
        oracle.asked(at(7), &child(), A, Some(ChildPlan::default()));
        assert_eq!(oracle.expected(&child()), Expected::Open);
        change(&mut oracle, B, None, 17, 18);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
    }

    #[test]
    fn changes_through_two_members_are_ordered_after_the_replication_lag() {
        let lag = Duration::from_secs(2);
        let mut oracle = Oracle::new(Duration::ZERO, Duration::ZERO).lagging(lag);
        change(&mut oracle, A, Some(ChildPlan::default()), 1, 2);
        change(&mut oracle, B, None, 3, 4);
        assert_eq!(oracle.expected(&child()), Expected::Open);
        change(&mut oracle, A, None, 7, 8);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
    }

    #[test]
    fn back_to_back_partitions_leave_changes_unordered() {
        let mut oracle = Oracle::new(Duration::from_secs(1), Duration::ZERO);
        oracle.cut(at(1));
        change(&mut oracle, A, Some(ChildPlan::default()), 2, 3);
        oracle.cut(at(4));
        oracle.healed(at(5));
        oracle.cut(at(6));
        change(&mut oracle, B, None, 8, 9);
        assert_eq!(oracle.expected(&child()), Expected::Open);
        oracle.healed(at(10));
        oracle.cut(at(12));
        change(&mut oracle, A, None, 13, 14);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
    }

    #[test]
    fn stop_wins_against_a_concurrent_update_but_not_against_a_start() {
        let mut oracle = Oracle::default();
        let plan = ChildPlan::default();
        change(&mut oracle, A, Some(plan), 1, 2);
        change(&mut oracle, A, None, 3, 5);
        change(&mut oracle, B, Some(plan), 4, 6);
        assert_eq!(oracle.expected(&child()), Expected::Open);
        oracle.mark_update(&child(), 2);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
        change(&mut oracle, B, Some(plan), 7, 8);
        assert_eq!(oracle.expected(&child()), Expected::Present(plan));
    }

    #[test]
    fn restart_counts_as_a_write_of_the_spec_that_it_used() {
        let mut oracle = Oracle::default();
        let once =
            ChildPlan { restart: pogo_core::spec::Restart::Temporary, ..ChildPlan::default() };
        change(&mut oracle, A, Some(once), 1, 2);
        let refused = oracle.asked(at(3), &child(), A, Some(ChildPlan::default()));
        oracle.answered(&child(), refused, Outcome::Refused);
        assert_eq!(oracle.restarted(&child()), Some(once));
        change(&mut oracle, A, Some(ChildPlan::default()), 4, 5);
        assert_eq!(oracle.expected(&child()), Expected::Present(ChildPlan::default()));
        oracle.rewrote(&child(), 2, once);
        assert_eq!(oracle.expected(&child()), Expected::Open);
    }

    fn stamp(hlc: u64) -> Stamp {
        let version = pogo_core::record::Version::of(hlc, A, None);
        Stamp { version, stage: pogo_core::record::Stage::Live }
    }

    #[test]
    fn lost_change_that_may_return_above_a_later_one_leaves_the_outcome_open() {
        let mut oracle = Oracle::default();
        let ended = oracle.asked(at(1), &child(), A, None);
        let answer = |at, stamp| Outcome::Accepted { at, stamp: Some(stamp) };
        oracle.answered(&child(), ended, answer(at(2), stamp(15)));
        let start = oracle.asked(at(5), &child(), B, Some(ChildPlan::default()));
        oracle.answered(&child(), start, answer(at(6), stamp(5)));
        let present = Expected::Present(ChildPlan::default());
        assert_eq!(oracle.expected(&child()), present, "nothing was lost");
        oracle.lost_data(at(4));
        assert_eq!(oracle.expected(&child()), Expected::Open);
        oracle.answered(&child(), start, answer(at(6), stamp(16)));
        assert_eq!(oracle.expected(&child()), present, "the start has the higher stamp");
        oracle.answered(&child(), start, answer(at(6), stamp(15)));
        assert_eq!(oracle.expected(&child()), Expected::Open, "the tombstone returned first");
        let done = Stamp { stage: pogo_core::record::Stage::Done, ..stamp(15) };
        oracle.answered(&child(), start, answer(at(6), done));
        assert_eq!(oracle.expected(&child()), Expected::Open, "the completion returned first");
        oracle.answered(&child(), ended, Outcome::Unknown);
        assert_eq!(oracle.expected(&child()), Expected::Open, "the stop's stamp is unknown");
    }

    #[test]
    fn change_on_an_isolated_member_is_unordered() {
        let mut oracle = Oracle::default();
        let answer = |at, stamp| Outcome::Accepted { at, stamp: Some(stamp) };
        let ended = oracle.asked(at(1), &child(), A, None);
        oracle.answered(&child(), ended, answer(at(2), stamp(15)));
        let start = oracle.asked(at(5), &child(), B, Some(ChildPlan::default()));
        oracle.answered(&child(), start, answer(at(6), stamp(6)));
        let present = Expected::Present(ChildPlan::default());
        assert_eq!(oracle.expected(&child()), present);
        oracle.heard(&child(), start, Heard::UpTo(Some((stamp(5), true))));
        assert_eq!(oracle.expected(&child()), Expected::Open);
        assert!(!oracle.may_not_know(&child(), start), "the member knew the child");
        oracle.heard(&child(), start, Heard::UpTo(Some((stamp(15), false))));
        assert_eq!(oracle.expected(&child()), present, "the member had seen the stop");
        assert!(oracle.may_not_know(&child(), start));
    }

    #[test]
    fn changes_on_different_sides_of_a_partition_are_unordered() {
        let mut oracle = Oracle::default();
        change(&mut oracle, A, Some(ChildPlan::default()), 1, 2);
        oracle.cut(at(3));
        change(&mut oracle, A, None, 4, 5);
        change(&mut oracle, B, Some(ChildPlan::default()), 6, 7);
        assert_eq!(oracle.expected(&child()), Expected::Open);
        oracle.healed(at(8));
        change(&mut oracle, A, None, 9, 10);
        assert_eq!(oracle.expected(&child()), Expected::Absent);
    }
}

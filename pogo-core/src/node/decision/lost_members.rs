//! Tracks members that disappeared without leaving. They may still run quorum children, so
//! successors must wait for them (R17).

use std::{collections::BTreeMap, num::NonZeroU32, time::Duration};

use super::{exemptions::Exemptions, unknown_voters::UnknownVoters, voters::Voters};
use crate::{
    id::{BootId, MemberId, MemberName},
    membership::{DownReason, MemberStatus, Role},
    mutant::is_mutated,
    node::{
        Node, PendingReason,
        cluster::{Members, grace},
        timers::Timer,
    },
    spec::Shutdown,
    time::Timestamp,
};

/// How long a lost member is remembered. Equal to the longest tombstone retention (R19).
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The lost members, and how many peers agree that they are lost.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct LostMembers {
    /// The lost voters.
    lost: BTreeMap<BootId, Loss>,
    /// When each non-voter was lost. They may still run available children.
    non_voters: BTreeMap<MemberName, Timestamp>,
    unknown: UnknownVoters,
    /// The members that have left gracefully, and that a view still lists. They have stopped their children.
    left: Vec<BootId>,
    /// Whether a member was lost before this member learned its identity.
    has_unknown_loss: bool,
    pub(in crate::node) voters: Voters,
    pub(super) exemptions: Exemptions,
    /// The longest grace period of any quorum child that this member has seen.
    pub(super) longest_grace: Duration,
    /// Whether every takeover wait has ended. This member's view publishes that.
    pub(in crate::node) awaits_nobody: bool,
    /// Whether this process is in its first wait, so that no view which names it can be outdated.
    pub(in crate::node) is_newcomer: bool,
}

#[derive(Debug, Clone)]
struct Loss {
    name: MemberName,
    at: Timestamp,
    /// Whether a later process with this name has left gracefully.
    has_name_left: bool,
    /// Whether the longest wait for this member has ended, and no view has listed it since.
    has_stopped: bool,
    /// Entry `n` is the time since which the lost member has been absent from `n + 1` members'
    /// views.
    lacked: Vec<Timestamp>,
}

/// How long a quorum child without a holder must wait before it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    /// The child can start now.
    None,
    /// Lost members will have stopped the child by this time.
    Until(Timestamp),
    /// The wait has no known end yet, because too few members agree on the membership.
    Blocked(PendingReason),
}

impl Wait {
    /// Returns whether the wait has ended.
    pub(super) fn is_over(&self, now: Timestamp) -> bool {
        match self {
            Self::None => true,
            Self::Until(at) => *at <= now,
            Self::Blocked(_) => false,
        }
    }
}

impl LostMembers {
    /// Restarts the wait for unknown members, because this member may have missed joins.
    pub(in crate::node) fn reset_agreement(&mut self) {
        self.unknown = UnknownVoters::default();
        self.exemptions = Exemptions::default();
    }

    /// Restarts every wait, because earlier agreement was among other voters.
    pub(in crate::node) fn restart_waits(&mut self) {
        self.reset_agreement();
        for loss in self.lost.values_mut() {
            loss.lacked.clear();
            loss.has_stopped = false;
        }
    }

    /// Records that every lost or unknown voter has stopped its quorum children, so that none delays a later start.
    fn end_waits(&mut self) {
        self.has_unknown_loss = false;
        self.is_newcomer = false;
        self.exemptions = Exemptions::default();
        self.unknown.forget_sightings();
        for loss in self.lost.values_mut() {
            loss.has_stopped = true;
        }
    }

    /// Records that an unidentified member was lost. It may still run children even if the cluster
    /// looks complete.
    pub(in crate::node) const fn note_unknown_loss(&mut self) {
        self.has_unknown_loss = true;
    }

    /// Returns how long a child with this shutdown policy must wait for known lost members, other than `harmless` ones.
    pub(super) fn wait_for_lost(
        &self,
        size: NonZeroU32,
        shutdown: Shutdown,
        window: Duration,
        harmless: &[BootId],
    ) -> Wait {
        let mut last = None;
        let awaited =
            self.lost.iter().filter(|(boot, loss)| !loss.has_stopped && !harmless.contains(boot));
        for (_, loss) in awaited.filter(|_| !is_mutated("lost members are not waited for")) {
            let Some(since) = loss.lacked.get(self.voters.needed_for_takeover(size) - 1) else {
                let member = loss.name.clone();
                return Wait::Blocked(PendingReason::HolderMayRun { member });
            };
            last = last.max(Some(*since));
        }
        last.map_or(Wait::None, |since| Wait::Until(since + stopped_within(shutdown, window)))
    }

    /// Returns how long a child must wait for every member that may still run it, including unknown
    /// ones.
    pub(super) fn wait(
        &self,
        size: NonZeroU32,
        shutdown: Shutdown,
        window: Duration,
        harmless: &[BootId],
        all_are_here: bool,
    ) -> Wait {
        let wait = self.wait_for_lost(size, shutdown, window, harmless);
        if (all_are_here && self.knows_every_voter())
            || is_mutated("lost members are not waited for")
        {
            return wait;
        }
        let known = self.unknown.absent_since(self.voters.needed_for_takeover(size));
        match (wait, known.map(|it| it.map(|since| since + stopped_within(shutdown, window)))) {
            (blocked @ Wait::Blocked(_), _) => blocked,
            (_, None) => Wait::Blocked(PendingReason::NoQuorum { size }),
            (wait, Some(None)) => wait,
            (Wait::None, Some(Some(until))) => Wait::Until(until),
            (Wait::Until(lost), Some(Some(until))) => Wait::Until(lost.max(until)),
        }
    }

    /// Returns whether a cluster of the maximum size can have no unknown member. It can if a member was replaced.
    const fn knows_every_voter(&self) -> bool {
        !self.has_unknown_loss && !self.voters.is_any_missing
    }

    /// Records a graceful leave. A view that still lists the member does not restart the wait for unknown ones.
    pub(in crate::node) fn note_leave(&mut self, boot: BootId) {
        self.left.push(boot);
    }

    /// Iterates over the names of the lost voters. A name may repeat or be in use again.
    pub(in crate::node) fn names(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        let counts = move |loss: &&Loss| !loss.has_name_left && now.since(loss.at) < RETENTION;
        self.lost.values().filter(counts).map(|loss| &loss.name)
    }

    /// Iterates over the names of the lost non-voters. A name may be in use again.
    pub(in crate::node) fn non_voters(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        self.non_voters
            .iter()
            .filter(move |(_, at)| now.since(**at) < RETENTION)
            .map(|(name, _)| name)
    }

    fn clone_counts(&self) -> (UnknownVoters, Vec<usize>) {
        (self.unknown.clone(), self.lost.values().map(|loss| loss.lacked.len()).collect())
    }
}

/// Returns how long a lost member may keep running a child, with 1 % added for clock drift.
/// Saturates for unbounded grace periods.
fn stopped_within(shutdown: Shutdown, window: Duration) -> Duration {
    let within = window.saturating_add(grace(shutdown));
    within.saturating_add(within / 100)
}

/// Returns whether a member has published its view and finished joining.
fn is_found(members: &Members, boot: BootId) -> bool {
    members.get(boot).is_some_and(|it| it.view.is_some() && it.info.status != MemberStatus::Joining)
}

impl Node {
    /// Ends the wait for unknown members if there can be none, so that it does not resume after a graceful leave.
    /// Publishes whether any takeover wait remains.
    pub(in crate::node) fn update_waits(&mut self) {
        if !self.validity.uses_quorum() {
            return;
        }
        let has_no_unknown = |size| {
            (self.losses.knows_every_voter() && self.context().are_all_here(size))
                || self.have_peers_waited(size)
        };
        if self.losses.unknown.is_awaited()
            && self
                .validity
                .quorum_sizes()
                .all(|size| self.is_growing_to(size) || has_no_unknown(size))
        {
            self.losses.unknown.rule_out();
            self.children.unblock();
            self.children.notify_pending();
        }
        let shutdown = Shutdown::Grace(self.losses.longest_grace.max(grace(Shutdown::default())));
        let mut awaits_nobody =
            self.members.is_voter(self.boot) && self.validity.has_all_quorums(self.now.mono);
        for size in self.validity.quorum_sizes() {
            let wait = self.losses.wait(size, shutdown, self.validity.liveness.window, &[], false);
            awaits_nobody &= wait.is_over(self.now.mono);
            if let Wait::Until(at) = wait
                && self.now.mono < at
                && at < Timestamp::MAX
            {
                self.timers.arm_by(Timer::Validity, at);
            }
        }
        if std::mem::replace(&mut self.losses.awaits_nobody, awaits_nobody) != awaits_nobody {
            self.publisher.view_changed();
            if awaits_nobody {
                self.losses.end_waits();
            }
        }
    }

    /// Returns whether entities are changing to the quorum `size`, and the next smaller one still bounds the voters (R39).
    fn is_growing_to(&self, size: NonZeroU32) -> bool {
        let is_former = |it: NonZeroU32| {
            it.get() == size.get() - 1 && it.get() > 1 && self.losses.voters.is_majority(it)
        };
        self.session.configured_quorum() == Some(size)
            && self.validity.quorum_sizes().any(is_former)
    }

    /// Returns whether enough voters have waited for every member that was lost before this process joined.
    fn have_peers_waited(&self, size: NonZeroU32) -> bool {
        let views = self.members.voters().filter_map(|it| it.view.as_ref());
        let finished = views.filter(|it| it.quorum.awaits_nobody && it.names(self.boot));
        self.losses.is_newcomer
            && self.validity.returns() == 1
            && self.members.have_voters_agreed()
            && finished.count() + 1 >= self.losses.voters.needed_for_takeover(size).max(2)
    }

    /// Records that a member is gone. It counts as lost unless it left gracefully, or is a client.
    pub(in crate::node) fn note_lost(&mut self, member: &MemberId, role: Role, reason: DownReason) {
        let now = self.now.mono;
        self.losses
            .non_voters
            .retain(|name, at| *name != member.name && now.since(*at) < RETENTION);
        if reason == DownReason::Left {
            self.losses.lost.remove(&member.boot);
            for loss in self.losses.lost.values_mut() {
                loss.has_name_left |= loss.name == member.name;
            }
        } else if role == Role::NonVoter {
            self.losses.non_voters.insert(member.name.clone(), now);
        } else if role == Role::Voter {
            let loss = Loss {
                name: member.name.clone(),
                at: now,
                has_name_left: false,
                has_stopped: false,
                lacked: Vec::new(),
            };
            self.losses.lost.insert(member.boot, loss);
        }
        self.failures.invalidate();
        self.recount_losses();
    }

    /// Stops treating a member as lost once it has published its view and finished joining.
    ///
    /// The view follows its reports, so its children are known by then. A member that still appears
    /// to be joining may already consider itself an owner, because views from before its loss agree
    /// with its own.
    pub(in crate::node) fn note_if_found(&mut self, boot: BootId) {
        if is_found(&self.members, boot) && self.losses.lost.remove(&boot).is_some() {
            self.losses.exemptions.forget(boot);
            self.children.unblock();
        }
    }

    /// Recounts how many members agree on each loss, after a view has changed.
    pub(in crate::node) fn recount_losses(&mut self) {
        if !self.validity.uses_quorum() {
            return self.losses.left.clear();
        }
        let now = self.now.mono;
        let me = self.boot;
        let members = &self.members;
        let views = || {
            members.voters().filter(|it| it.info.id.boot != me).filter_map(|it| it.view.as_ref())
        };
        let kept = |loss: &Loss| now.since(loss.at) < RETENTION;
        self.losses.lost.retain(|_, loss| kept(loss));
        let before = self.losses.clone_counts();
        for (boot, loss) in &mut self.losses.lost {
            let lacking = views().filter(|view| !view.names(*boot)).count();
            loss.lacked.resize(lacking + 1, now);
            loss.has_stopped &= lacking == views().count();
        }
        self.losses.left.retain(|boot| views().any(|view| view.names(*boot)));
        let mut known = members.boots();
        known.extend(&self.losses.left);
        known.extend(self.losses.lost.keys());
        known.sort_unstable();
        self.losses.unknown.recount(views(), &known, |boot| is_found(members, boot), now);
        if before != self.losses.clone_counts() {
            self.children.unblock();
        }
        // The voters are counted again before the waits are updated.
        self.failures.invalidate();
    }
}

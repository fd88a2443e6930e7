//! Tracks members that disappeared without leaving. They may still run quorum children, so
//! successors must wait for them (R17).

use std::{collections::BTreeMap, num::NonZeroU32, time::Duration};

use super::voters::Voters;
use crate::{
    id::{BootId, MemberId, MemberName},
    membership::{DownReason, MemberStatus},
    mutant::is_mutated,
    node::{Node, PendingReason, cluster::grace, wire::ViewRecord},
    spec::Shutdown,
    time::Timestamp,
};

/// How long a lost member is remembered. Equal to the longest tombstone retention (R19).
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The lost members, and how many peers agree that they are lost.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct LostMembers {
    lost: BTreeMap<BootId, Loss>,
    /// Entry `n` is the time since which `n + 1` members have listed no member that is unknown
    /// here. It is `None` if the cluster has been complete since then, so that there was no unknown member.
    known: Vec<Option<Timestamp>>,
    /// The members that have left gracefully, and that a view still lists. They have stopped their children.
    left: Vec<BootId>,
    /// Whether a member was lost before this member learned its identity.
    has_unknown_loss: bool,
    pub(in crate::node) voters: Voters,
}

#[derive(Debug, Clone)]
struct Loss {
    name: MemberName,
    at: Timestamp,
    /// Whether a later process with this name has left gracefully.
    has_name_left: bool,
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
        self.known.clear();
    }

    /// Restarts every wait, because earlier agreement was among other voters.
    pub(in crate::node) fn restart_waits(&mut self) {
        self.reset_agreement();
        self.lost.values_mut().for_each(|loss| loss.lacked.clear());
    }

    /// Records that an unidentified member was lost. It may still run children even if the cluster
    /// looks complete.
    pub(in crate::node) const fn note_unknown_loss(&mut self) {
        self.has_unknown_loss = true;
    }

    /// Returns how long a child with this shutdown policy must wait for known lost members.
    pub(super) fn wait_for_lost(
        &self,
        size: NonZeroU32,
        shutdown: Shutdown,
        window: Duration,
    ) -> Wait {
        let mut last = None;
        for loss in self.lost.values().filter(|_| !is_mutated("lost members are not waited for")) {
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
        all_are_here: bool,
    ) -> Wait {
        let wait = self.wait_for_lost(size, shutdown, window);
        if (all_are_here && self.knows_every_voter())
            || is_mutated("lost members are not waited for")
        {
            return wait;
        }
        let known = self.known.get(self.voters.needed_for_takeover(size) - 1);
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

    /// Iterates over the names of the lost members. A name may repeat or be in use again.
    pub(in crate::node) fn names(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        let counts = move |loss: &&Loss| !loss.has_name_left && now.since(loss.at) < RETENTION;
        self.lost.values().filter(counts).map(|loss| &loss.name)
    }

    fn clone_counts(&self) -> (usize, Vec<usize>) {
        (self.known.len(), self.lost.values().map(|loss| loss.lacked.len()).collect())
    }
}

/// Returns how long a lost member may keep running a child, with 1 % added for clock drift.
/// Saturates for unbounded grace periods.
fn stopped_within(shutdown: Shutdown, window: Duration) -> Duration {
    let within = window.saturating_add(grace(shutdown));
    within.saturating_add(within / 100)
}

impl Node {
    /// Ends the wait for unknown members if the cluster is complete, so that it does not resume after a graceful leave.
    pub(in crate::node) fn note_if_complete(&mut self) {
        if self.losses.known.iter().any(Option::is_some)
            && self.losses.knows_every_voter()
            && self.validity.quorum_sizes().all(|size| self.context().are_all_here(size))
        {
            self.losses.known.fill(None);
            self.children.unblock();
        }
    }

    /// Records that a member is gone. It counts as lost unless it left gracefully.
    pub(in crate::node) fn note_lost(&mut self, member: &MemberId, reason: DownReason) {
        if reason == DownReason::Left {
            self.losses.lost.remove(&member.boot);
            for loss in self.losses.lost.values_mut() {
                loss.has_name_left |= loss.name == member.name;
            }
        } else {
            let (name, at) = (member.name.clone(), self.now.mono);
            let loss = Loss { name, at, has_name_left: false, lacked: Vec::new() };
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
        let is_found = self
            .members
            .get(boot)
            .is_some_and(|it| it.view.is_some() && it.info.status != MemberStatus::Joining);
        if is_found && self.losses.lost.remove(&boot).is_some() {
            self.children.unblock();
        }
    }

    /// Recounts how many members agree on each loss, after a view has changed.
    pub(in crate::node) fn recount_losses(&mut self) {
        if !self.validity.uses_quorum() {
            return self.losses.left.clear();
        }
        let now = self.now.mono;
        let (me, members) = (self.boot, &self.members);
        let views = || {
            members.voters().filter(|it| it.info.id.boot != me).filter_map(|it| it.view.as_ref())
        };
        let kept = |loss: &Loss| now.since(loss.at) < RETENTION;
        self.losses.lost.retain(|_, loss| kept(loss));
        let before = self.losses.clone_counts();
        for (boot, loss) in &mut self.losses.lost {
            let lacking = views().filter(|view| !view.names(*boot)).count();
            loss.lacked.resize(lacking + 1, now);
        }
        self.losses.left.retain(|boot| views().any(|view| view.names(*boot)));
        let mut known = members.boots();
        known.extend(&self.losses.left);
        known.sort_unstable();
        let knowing = |view: &&ViewRecord| view.is_within(&known);
        self.losses.known.resize(views().filter(knowing).count() + 1, Some(now));
        if before != self.losses.clone_counts() {
            self.children.unblock();
        }
    }
}

//! Collects the facts about a voluntary stop from the cluster state.

use super::{
    gate::Gate,
    groups::Condition,
    rule::{Announcement, Facts, Requests, Stage, StopDelay, Storage, decide},
};
use crate::{
    id::{BootId, ChildId},
    membership::Health,
    node::{
        Feature, Inspect, Node,
        child::Child,
        runs::{Local, Phase},
        wire::{Report, ReportPhase},
    },
    spec::Handover,
};

/// A child counts as broken after this many recent failures, and no longer delays its group.
const BROKEN_AFTER: u32 = 2;

/// A move that placement requires of a local instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Move {
    /// The new owner has not requested the child yet.
    Awaited,
    /// This member has requested the child.
    Requested(BootId),
    /// The successor of a start-first child is running on this member.
    Succeeded(BootId),
    /// This member is draining, and no other member is eligible.
    NobodyEligible,
}

impl Node {
    pub(super) fn stop_facts(&self, id: &ChildId, mv: Move, gate: &Gate) -> Option<Facts> {
        let local = self.children.get(id)?.local()?;
        let takes_from_group = matches!(mv, Move::Awaited | Move::Requested(_))
            && matches!(local.phase, Phase::Running { .. })
            && local.spec.handover == Handover::StopFirst;
        let group = || self.disruptions.groups.facts(id, self.announcement(id, gate));
        let has_requests = self.config.await_requests && local.run.is_some();
        Some(Facts {
            is_busy: local.is_busy,
            is_requested: mv != Move::Awaited,
            // Waiting would only prolong the time in which both instances run.
            storage: if matches!(mv, Move::Succeeded(_)) {
                Storage::Available
            } else {
                self.storage(id, local)
            },
            group: takes_from_group.then(group).flatten(),
            requests: if has_requests { gate.requests } else { Requests::Answered },
        })
    }

    fn storage(&self, id: &ChildId, local: &Local) -> Storage {
        if !local.state.needs_storing(local.run.is_some()) {
            Storage::Available
        } else if !self.can_store() || local.state.next_store_attempt() > Some(self.now.mono) {
            Storage::Failing
        } else if self.disruptions.reservations.contains(id) || self.has_store_capacity() {
            Storage::Available
        } else {
            Storage::Congested
        }
    }

    /// Returns whether the backend accepts state. Gossip does so even while a disk fails (R3).
    pub(super) fn can_store(&self) -> bool {
        let is_store = self.session.capabilities.as_ref().is_some_and(|it| it.lease_ttl.is_some());
        let is_degraded = is_store && self.session.health != Health::Healthy;
        self.session.is_live() && !is_degraded && !self.outbox.is_state_failing()
    }

    pub(super) fn has_store_capacity(&self) -> bool {
        self.disruptions.reservations.has_capacity(self.outbox.bulk_bytes())
    }

    fn announcement(&self, id: &ChildId, gate: &Gate) -> Announcement {
        if gate.stage == Stage::Waiting {
            Announcement::None
        } else if self.silent_holders(id, gate.round).next().is_some() {
            Announcement::Sent
        } else {
            Announcement::Seen
        }
    }

    /// Iterates over the other holders in a child's group that have not echoed `round`. An older release cannot echo.
    pub(super) fn silent_holders(&self, id: &ChildId, round: u64) -> impl Iterator<Item = BootId> {
        let can_echo = self.members.all_support(Feature::SafeStops);
        self.disruptions.groups.holders(id).filter(move |holder| {
            can_echo && *holder != self.boot && !self.disruptions.barrier.has_echoed(*holder, round)
        })
    }

    /// Updates a child's entry in the index of `spread` groups.
    pub(in crate::node) fn update_group(&mut self, id: &ChildId) {
        let name = self.balancer.spread_group(id);
        if name.is_some() || !self.disruptions.groups.is_empty() {
            let condition = name.and_then(|_| condition(self.children.get(id)?, self.boot));
            self.disruptions.groups.set(id, name.zip(condition));
        }
    }

    /// Updates the index for all changed children, so that no stop is decided on half of a batch of reports.
    pub(in crate::node) fn update_changed_groups(&mut self) {
        let groups = &self.disruptions.groups;
        if groups.is_empty() {
            return;
        }
        let changed = self.children.dirty().filter(|id| groups.contains(id));
        for id in changed.cloned().collect::<Vec<_>>() {
            self.update_group(&id);
        }
    }

    /// Returns the member that keeps a child although another one owns it, and the reason.
    pub(in crate::node) fn delayed_stop(&self, child: &Child) -> Option<(BootId, StopDelay)> {
        let local = child.local().filter(|it| it.is_instance());
        let local = local.map(|it| (self.boot, it.to_report(None, None)));
        let remote =
            || child.reports().find(|it| it.is_holder()).map(|it| (it.by, it.report.clone()));
        let (holder, report) = local.or_else(remote)?;
        if child.owner() == Some(holder) || self.members.keeps(holder) || child.is_temporary() {
            return None;
        }
        let (owner, id) = (child.owner(), &child.live_spec()?.0.id);
        let is_requested = |owner| self.moves.wants(id) || self.members.wants(owner, id);
        let is_awaited = report.phase == ReportPhase::Running
            && !child.has_successor(holder, self.boot)
            && owner.is_some_and(|it| !is_requested(it));
        let delay = report.stop_delay().or_else(|| is_awaited.then_some(StopDelay::MoveLimit));
        Some((holder, delay?))
    }
}

impl Child {
    /// Returns whether a member other than `holder` has an instance.
    fn has_successor(&self, holder: BootId, me: BootId) -> bool {
        (holder != me && self.local().is_some())
            || self.reports().any(|it| it.by != holder && it.is_holder())
    }
}

impl Inspect<'_> {
    /// Returns whether the local run of a child, which has no request and no busy guard, may go idle now (R32).
    pub fn may_go_idle(&self, id: &ChildId) -> bool {
        let node = self.node();
        let Some(local) = node.children.get(id).and_then(Child::local) else { return false };
        let facts = Facts {
            is_busy: local.is_busy,
            is_requested: true,
            storage: node.storage(id, local),
            // No caller needs the child, so its group loses nothing.
            group: None,
            requests: Requests::Answered,
        };
        node.members.all_support(Feature::Suspension)
            && node.children.get(id).is_some_and(|it| !it.is_alarm_due(node.now.wall))
            && decide(&facts).stage == Stage::Stopping
    }
}

/// Returns the condition of a child, or `None` if it is not expected to become ready soon.
fn condition(child: &Child, me: BootId) -> Option<Condition> {
    let local = child.local();
    if let Some(local) = local.filter(|it| matches!(it.phase, Phase::Running { .. })) {
        return Some(Condition::Ready { holder: me, is_announced: local.stop.is_announced });
    }
    if let Some(seen) = child.reports().find(|it| it.is_running()) {
        let is_announced = seen.report.stop().is_announced;
        return Some(Condition::Ready { holder: seen.by, is_announced });
    }
    let is_broken = local.is_some_and(|it| is_broken(&it.to_report(None, None)))
        || child.reports().any(|it| is_broken(&it.report));
    (!is_broken && child.owner().is_some() && !child.is_temporary()).then_some(Condition::Down)
}

fn is_broken(report: &Report) -> bool {
    let is_blocked = report.phase == ReportPhase::Starting && !report.may_be_starting();
    // A failure that is specific to its member is not counted in the report (R11).
    let is_failing = matches!(report.phase, ReportPhase::Backoff { .. }) && report.failures == 0;
    is_blocked
        || is_failing
        || report.failures >= BROKEN_AFTER
        || matches!(report.phase, ReportPhase::Quarantined { .. } | ReportPhase::Stuck)
}

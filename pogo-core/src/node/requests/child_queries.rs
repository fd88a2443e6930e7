//! Queries about a child's alarm, state and voluntary stop.

use super::listing::Inspect;
use crate::{
    history::{Target, decide},
    id::{BootId, ChildId},
    membership::{Expect, Put},
    node::{
        Node, StopDelay,
        child::{Child, stop},
        wire::{ReportPhase, state_key},
    },
    time::WallTime,
};

impl Inspect<'_> {
    /// Returns the due time of a child's alarm, if it has one.
    pub fn alarm(self, id: &ChildId) -> Option<WallTime> {
        self.numbered_alarm(id).map(|(_, at)| at)
    }

    /// Also returns the number that [`Output::AlarmDue`](crate::node::Output::AlarmDue) has for the alarm.
    pub fn numbered_alarm(self, id: &ChildId) -> Option<(u64, WallTime)> {
        let alarm = self.node().children.get(id)?.latest_alarm();
        Some((alarm.changed, alarm.at?))
    }

    /// Returns the write that lets the local instance of a child start empty, if it waits for a missing checkpoint.
    /// This is for drivers without a supervisor, which has `choose_state` instead.
    pub fn start_empty(&self, id: &ChildId) -> Option<Put> {
        let child = self.node().children.get(id)?;
        let local = child
            .local()
            .filter(|it| it.state.awaits_operator() && child.inheritance(it).is_behind)?;
        let stored = child.stored().stamp();
        let target = Target {
            kind: local.spec().kind.clone(),
            life: child.life(),
            stored,
            current: child.state_head(),
            announced: child.available_state().unwrap_or_default().get(),
        };
        let record = decide(None, target, self.node().boot)?;
        Some(Put {
            key: state_key(id),
            record,
            expect: stored.map_or(Expect::Absent, Expect::Exactly),
        })
    }

    /// Returns the children that have a retained losing state, sorted by id.
    pub fn forked_children(&self) -> Vec<ChildId> {
        let forks = self.node().forks.losses(&self.node().children, &self.node().session);
        let mut ids: Vec<_> = forks.map(|(id, _)| id.clone()).collect();
        ids.dedup();
        ids
    }

    /// Returns whether the local run of a child, which has no request and no busy guard, may go idle now (R32).
    pub fn may_go_idle(&self, id: &ChildId) -> bool {
        let child =
            self.node().children.get(id).filter(|it| !it.is_alarm_due(self.node().now.wall));
        child.is_some_and(|it| stop::may_go_idle(&self.node().member_facts(), it))
    }
}

impl Node {
    /// Returns the member that keeps a child although another one owns it, and the reason.
    pub(super) fn delayed_stop(&self, child: &Child) -> Option<(BootId, StopDelay)> {
        let local = child.local().filter(|it| it.is_instance());
        let local = local.map(|it| (self.boot, it.to_report(None, None)));
        let remote =
            || child.reports().find(|it| it.is_holder()).map(|it| (it.by, it.report.clone()));
        let (holder, report) = local.or_else(remote)?;
        if child.owner() == Some(holder) || self.members.keeps(holder) || child.is_temporary() {
            return None;
        }
        let owner = child.owner();
        let id = &child.live_spec()?.0.id;
        let is_requested = |owner| self.moves.wants(id) || self.members.wants(owner, id);
        let has_successor = (holder != self.boot && child.local().is_some())
            || child.reports().any(|it| it.by != holder && it.is_holder());
        let is_awaited = report.phase == ReportPhase::Running
            && !has_successor
            && owner.is_some_and(|it| !is_requested(it));
        let delay = report.stop_delay().or_else(|| is_awaited.then_some(StopDelay::MoveLimit));
        Some((holder, delay?))
    }
}

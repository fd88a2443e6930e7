//! Busy guards, which delay planned moves (R30).
//!
//! The node both grants guards and decides to stop runs, so a guard cannot race with a move.

use super::local::{Local, Phase};
use crate::{
    id::{BootId, ChildId, RunId},
    node::{Node, Output, cluster::Child},
    spec::Restart,
};

/// Whether a run holds a busy guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Activity {
    Idle,
    Busy,
    /// The run is busy and a move waits for it. Only this state is published, so guards cause no
    /// traffic in steady state.
    DelaysMove,
}

impl Local {
    pub(in crate::node) fn is_busy(&self) -> bool {
        self.activity != Activity::Idle
    }
}

impl Child {
    /// Returns the other member whose busy instance delays a move of this child, if any.
    pub(in crate::node) fn busy_holder(&self) -> Option<BootId> {
        self.full_reports().iter().find(|seen| seen.report.delays_move()).map(|seen| seen.by)
    }
}

impl Node {
    /// Grants a guard unless the run is stopping or about to. The stop request is then the response.
    pub(in crate::node) fn on_busy(&mut self, id: ChildId, run: RunId, number: u64) {
        let is_leaving = self.is_leaving();
        let Some(local) = self.children.get_mut(&id).and_then(Child::local_mut) else { return };
        let is_active = matches!(local.phase, Phase::Starting { .. } | Phase::Running { .. });
        // A temporary child has no successor that could do the work instead.
        let is_about_to_move = is_leaving && local.spec.restart != Restart::Temporary;
        if local.run == Some(run) && is_active && !is_about_to_move {
            local.activity = Activity::Busy;
            self.children.revisit(&id);
            self.emit(Output::BusyGranted { child: id, run, number });
        }
    }

    pub(in crate::node) fn on_idle(&mut self, id: &ChildId, run: RunId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(local) = local.filter(|local| local.run == Some(run)) else { return };
        if std::mem::replace(&mut local.activity, Activity::Idle) == Activity::DelaysMove {
            self.publisher.report_changed(id);
        }
        self.children.revisit(id);
    }

    /// Publishes that a move waits for the busy local run.
    pub(in crate::node) fn delay_move(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        child.detail_mut().note(self.now.wall, "move delayed: the child is busy");
        if let Some(local) = child.local_mut() {
            local.activity = Activity::DelaysMove;
        }
        self.publisher.report_changed(id);
        self.children.revisit(id);
    }

    /// Returns the member on which the child stays only because it is busy, if any.
    pub(in crate::node) fn delaying_member(&self, child: &Child) -> Option<BootId> {
        let is_here = child.local().is_some_and(|it| it.activity == Activity::DelaysMove);
        let holder = if is_here { Some(self.boot) } else { child.busy_holder() };
        holder.filter(|holder| child.owner() != Some(*holder))
    }
}

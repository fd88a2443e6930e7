//! The phases of a run: execute the plan, heal, converge, stay idle, and serve new requests.
//!
//! The harness adds all phases after the first. Once the faults end, the cluster must reach the
//! state acknowledged to clients and must still handle requests.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    node::StartMode,
    time::Timestamp,
};

use super::{World, clients::Action};
use crate::{
    invariant::Allowance,
    plan::{ChildPlan, Plan},
    trace_event::Fact,
};

/// The interval between convergence checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum time for a member to restart and be crashed again by the same child.
const KILLED_AGAIN: Duration = Duration::from_secs(60);
/// The number of member crashes after which a child is quarantined for the full time (R11).
const STRIKES: usize = 6;
/// The time after which the pause of an interrupted replacement ends (R41).
const HOLD_TIME: Duration = Duration::from_secs(45);
impl World {
    pub(super) fn run(&mut self, plan: &Plan) {
        self.take_plan(plan);
        self.record(Fact::Phase("run"));
        let end = plan.ops.iter().map(|(at, _)| *at).max().unwrap_or_default();
        self.run_until(Timestamp::from_start(end));
        self.heal_all();
        if self.options.profile.is_some() {
            return self.judge_recovery();
        }

        let is_at_rest = self.settle();
        self.lists.finish();
        self.running = self
            .picture
            .instances
            .iter()
            .filter_map(|(child, all)| Some((child.clone(), all.first()?.host.clone())))
            .collect();
        if is_at_rest {
            self.stay_quiet();
            self.serve();
        }
    }

    /// Runs until the cluster converges and returns whether it did. Missing the deadline is a
    /// violation, but each crash that counts towards a quarantine restarts the deadline.
    ///
    /// Convergence is not required if a child keeps crashing each member before the next one joins.
    /// No peer observes those crashes, so the child is never quarantined (R11).
    fn settle(&mut self) -> bool {
        self.record(Fact::Phase("settle"));
        let began = self.now;
        while self.violation.is_none() {
            self.run_until(self.now + CHECK_INTERVAL);
            self.boot_enough(false);
            self.readmit_members();
            self.wake_idle_children();
            self.repeat_newest_list();
            let deadline = began.max(self.last_strike) + self.settle_time();
            // There is no steady state while delayed messages may still be in flight.
            let deadline = self.picture.next_delay.map_or(deadline, |(at, _)| deadline.max(at));
            let checked = self.check_converged();
            match checked {
                Ok(()) if self.now >= self.earliest_convergence => return true,

                Err(violation) if self.now >= deadline => {
                    let allowances = Allowance::UnobservedCrashes.when(self.is_killed_unseen());
                    if self.laws.accepts(violation.law, false, allowances) {
                        return false;
                    }
                    self.violation.get_or_insert((self.now, violation));
                }
                Ok(()) | Err(_) => {}
            }
        }
        false
    }

    /// Returns the time that the cluster has to recover.
    pub(super) fn settle_time(&self) -> Duration {
        let hold = if self.replaced.is_empty() { Duration::ZERO } else { HOLD_TIME };
        self.options.settle + hold
    }

    /// Records that a child crashed its member.
    pub(super) fn note_kill(&mut self, child: &ChildId) {
        let is_seen = self.picture.hosts.values().any(|host| host.joined);
        if !is_seen {
            self.killed_unseen = Some(self.now);
        }
        if self.is_healing {
            let kills = self.kills.entry((child.clone(), is_seen)).or_default();
            *kills += 1;
            if *kills <= STRIKES {
                self.last_strike = self.now;
            }
        }
    }

    fn is_killed_unseen(&self) -> bool {
        self.killed_unseen.is_some_and(|at| self.now <= at + KILLED_AGAIN)
    }

    /// Runs the converged cluster without input, to check that nothing changes.
    fn stay_quiet(&mut self) {
        if self.violation.is_some() {
            return;
        }

        self.record(Fact::Phase("quiet"));
        self.promises.iter_mut().for_each(|promises| promises.set_settled(true));
        self.run_until(self.now + self.options.quiet);
        self.check_all_nodes();
    }

    pub(super) fn check_all_nodes(&mut self) {
        let names: Vec<MemberName> = self.hosts.keys().cloned().collect();
        for name in names {
            self.check_node(&name);
        }
    }

    /// Checks that the recovered cluster can still start and stop children (L7).
    fn serve(&mut self) {
        if self.violation.is_some() {
            return;
        }
        self.record(Fact::Phase("serve"));
        self.promises.iter_mut().for_each(|promises| promises.set_settled(false));

        let names: Vec<MemberName> = self.expected_hosts().cloned().collect();
        let fresh: Vec<(MemberName, ChildId)> = names
            .iter()
            .enumerate()
            .filter_map(|(n, name)| Some((name.clone(), ChildId::new(format!("fresh-{n}")).ok()?)))
            .collect();
        for (via, child) in &fresh {
            let children = vec![child.clone()];
            let plan = ChildPlan::default();
            self.submit(via.clone(), Action::Start { children, plan, mode: StartMode::Start });
        }
        if !self.settle() {
            return;
        }
        let vias = fresh.iter().skip(1).chain(&fresh).map(|(via, _)| via.clone());
        let others: Vec<_> = fresh.iter().map(|(_, child)| child.clone()).zip(vias).collect();
        for (child, via) in others {
            self.submit(via, Action::Terminate(child));
        }
        if self.settle() && !self.await_suspects() {
            self.settle();
        }
    }
}

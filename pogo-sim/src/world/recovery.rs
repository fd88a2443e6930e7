//! The end of a run that the promises judge: an operator repairs the cluster, waits until it has settled, and reads all states.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    node::Status,
};
use pogo_runtime::{ChildStateError, StateVersion, Supervisor};

use super::{World, clients::Action, host::RunningProcess};
use crate::{
    invariant::Violation,
    promise::{Listed, Promises, RECOVERY, Survey, UserEvent},
    trace_event::Fact,
};

/// The time between two looks of the operator.
const INTERVAL: Duration = Duration::from_millis(500);
/// The time after which the operator repeats a read.
const READ_INTERVAL: Duration = Duration::from_secs(5);

impl World {
    pub(super) fn judge_recovery(&mut self) {
        self.await_recovery();
        if self.resume_children() {
            self.await_recovery();
        }

        self.record(Fact::Phase("quiet"));
        self.promises.iter_mut().for_each(|promises| promises.set_settled(true));

        let quiet_until = self.now + self.options.quiet;
        self.await_reads();
        self.run_until(quiet_until);
        self.check_all_nodes();
    }

    /// Runs until all children have been in order for the time `quiet`, without any start.
    fn await_recovery(&mut self) {
        self.record(Fact::Phase("settle"));
        let deadline = self.now + self.settle_time() + 2 * self.options.operator_delay;
        let mut calm_since = self.now.max(self.earliest_convergence);

        while self.violation.is_none() && self.now < calm_since + self.options.quiet {
            let starts = self.stats.starts;
            self.repair_cluster();
            self.run_until(self.now + INTERVAL);

            match self.check_recovered(starts) {
                Ok(()) => {}
                Err(_) if self.now < deadline => calm_since = calm_since.max(self.now),
                Err(violation) => _ = self.violation.get_or_insert((self.now, violation)),
            }
        }
    }

    /// Resumes the paused children, so that a start shows their states. Returns whether there were any.
    fn resume_children(&mut self) -> bool {
        let Some(via) = self.hosts.keys().next().cloned() else { return false };
        let mut paused: Vec<_> = self.promises.iter().flat_map(Promises::children).collect();
        paused.retain(|child| self.survey(child).listed.contains(&Listed::Paused));

        for child in &paused {
            self.submit(via.clone(), Action::Resume(child.clone()));
        }
        !paused.is_empty()
    }

    /// Starts and uncordons every member, restarts the quarantined children, and calls the idle ones.
    fn repair_cluster(&mut self) {
        for host in self.hosts.keys().cloned().collect::<Vec<_>>() {
            self.boot(&host);
            if self.process(&host).is_some_and(|(_, up)| is_excluded(up)) {
                self.submit(host.clone(), Action::Uncordon(host));
            }
        }

        for child in self.promises.iter().flat_map(Promises::children).collect::<Vec<_>>() {
            let holder = self.hosts.iter().find(|(_, host)| {
                let listed = host.up.as_ref().and_then(|up| up.node.inspect().child(&child));
                listed.is_some_and(|child| matches!(child.status, Status::Quarantined { .. }))
            });
            if let Some(via) = holder.map(|(name, _)| name.clone()) {
                self.submit(via, Action::Restart(child));
            }
        }

        self.wake_idle_children();
    }

    /// Checks all children and requests. `starts` is the number of starts at the previous check.
    fn check_recovered(&self, starts: u64) -> Result<(), Violation> {
        let Some(promises) = &self.promises else { return Ok(()) };
        for child in promises.children() {
            promises.check_recovered(&child, &self.survey(&child))?;
        }

        let what = if self.clients.is_open() || self.clients.is_retrying() {
            "a request has not succeeded"
        } else if self.stats.starts != starts {
            "children keep starting"
        } else {
            return Ok(());
        };
        Err(Violation { law: RECOVERY, child: None, what: what.to_owned() })
    }

    fn survey(&self, child: &ChildId) -> Survey {
        let listed = self.hosts.iter().map(|(name, host)| match &host.up {
            Some(up) => listing(up, child),
            None => Listed::Unsettled(format!("{name} is down")),
        });
        let holders = self.picture.of(child).iter().map(|instance| instance.host.clone());
        let clock = self.hosts.keys().map(|host| self.clock(host).wall).min().unwrap_or_default();

        Survey { listed: listed.collect(), holders: holders.collect(), clock }
    }

    /// Reads the states of all children, and repeats the reads that have not succeeded yet.
    fn await_reads(&mut self) {
        let deadline = self.now + self.options.settle;

        while self.violation.is_none() {
            let unread: Vec<_> = self.promises.iter().flat_map(Promises::unread).collect();
            let Some(first) = unread.first() else { return };
            if self.now >= deadline {
                return self
                    .report_violation(RECOVERY, format!("the state of {first} cannot be read"));
            }

            if let Some(host) = self.hosts.keys().next().and_then(|via| self.synced_from(via)) {
                for child in unread {
                    self.read_state(&host, child);
                }
            }
            self.run_until(self.now + READ_INTERVAL);
        }
    }

    fn read_state(&mut self, host: &MemberName, child: ChildId) {
        let id = child.clone();
        let read = async move |member: Supervisor<()>| member.child_state(&id).await;

        self.run_task(host, read, move |world, result| match result {
            Ok(states) => {
                let current = states.current.as_ref().map(number_of);
                let forks = states.forks.iter().map(number_of).collect();
                world.show(&states.id, UserEvent::Read { current, forks });
            }
            Err(ChildStateError::NotFound { id }) => {
                world.show(&id, UserEvent::Read { current: None, forks: Vec::new() });
            }
            Err(error) => world.show(&child, UserEvent::ReadFailed(error.to_string())),
        });
    }
}

/// Returns the number of a state, or 0, which no state has.
fn number_of(version: &StateVersion) -> u64 {
    version.state.get().parse().unwrap_or(0)
}

/// Returns whether a member lists itself as one that gets no children.
fn is_excluded(process: &RunningProcess) -> bool {
    let members = process.node.inspect().members();
    members.iter().any(|member| member.is_me && (member.cordoned || member.probation))
}

fn listing(process: &RunningProcess, child: &ChildId) -> Listed {
    let Some(child) = process.node.inspect().child(child) else { return Listed::Absent };
    let is_waiting = child.waits_for.is_some();

    match (child.status, child.member) {
        // A replacement's pause ends by itself.
        (Status::Paused, _) if !is_waiting => Listed::Paused,
        (Status::Running, Some(member)) => Listed::Running(member),
        (status, _) => Listed::Unsettled(format!("{status:?}, waits for {:?}", child.waits_for)),
    }
}

//! Simulates an operator starting a second process with a member name that is already in use.
//!
//! The process retries its join and is rejected while the name is taken. Normally the operator
//! kills it as soon as it joins, so it never runs a node. With `stays`, it becomes a regular
//! member.

use pogo_core::{
    id::{BootId, MemberName},
    time::Now,
};

use super::{
    World,
    backend::{BackendOutput, Joiner, Session},
    boot_id,
    driver::JOIN_PAUSE,
    events::{Process, SimEvent},
    host::{Host, HostClock},
};
use crate::trace_event::Fact;

/// The maximum number of join attempts of a duplicate process.
const MAX_ATTEMPTS: u32 = 40;

/// A process that tries to join under another member's name.
#[derive(Debug)]
pub(super) struct Twin {
    name: MemberName,
    process: Process,
    boot: BootId,
    clock: HostClock,
    tries: u32,
}

impl World {
    pub(super) fn twin(&mut self, host: &MemberName, name: &MemberName) {
        if self.hosts.contains_key(host) || self.twins.contains_key(host) {
            return;
        }
        self.twins_started += 1;
        let process = Process { host: host.clone(), start: self.twins_started };
        let boot = boot_id(self.draws, host, process.start);
        let clock = self.clock_of(host).starting(self.now);
        self.backend.boot(self.now, &process, clock);
        let twin = Twin { name: name.clone(), process: process.clone(), boot, clock, tries: 0 };
        self.twins.insert(host.clone(), twin);
        self.record(Fact::Twin { host: host.clone(), name: name.clone() });
        self.twin_joins(&process);
    }

    /// Starts a regular member on a new machine under an existing member's name.
    pub(super) fn take_over(&mut self, machine: &MemberName, name: MemberName) {
        if self.hosts.contains_key(machine) || self.twins.contains_key(machine) {
            return;
        }
        let host = Host { name: name.clone(), ..Host::new(machine, self.clock_of(machine)) };
        self.hosts.insert(machine.clone(), host);
        self.record(Fact::Twin { host: machine.clone(), name });
        self.boot(machine);
    }

    pub(super) fn twin_joins(&mut self, process: &Process) {
        let Some(twin) = self.twins.get_mut(&process.host).filter(|it| it.process == *process)
        else {
            return;
        };
        twin.tries += 1;
        if twin.tries > MAX_ATTEMPTS {
            return self.end_twin(&process.host);
        }
        let clock = Now { mono: self.now, ..twin.clock.read(self.now) };
        self.sessions += 1;
        let joiner = Joiner {
            process: process.clone(),
            name: twin.name.clone(),
            session: Session(self.sessions),
            boot: twin.boot,
        };
        let metadata = self.metadata(&joiner.name);
        self.backend.join(clock, joiner, metadata);
    }

    /// Handles a backend output for a duplicate process. Returns `false` for any other process.
    pub(super) fn handle_twin_output(&mut self, process: &Process, what: &BackendOutput) -> bool {
        if self.twins.get(&process.host).is_none_or(|twin| twin.process != *process) {
            return false;
        }
        match what {
            BackendOutput::Joined(..) => self.end_twin(&process.host),
            BackendOutput::Refused(error) => {
                let host = process.host.clone();
                let why = error.to_string();
                self.record(Fact::Refused { host, why });
                self.queue.add(self.now + JOIN_PAUSE, SimEvent::TwinJoins(process.clone()));
            }
            _ => {}
        }
        true
    }

    /// Kills all processes with duplicate names.
    pub(super) fn end_twins(&mut self) {
        for host in self.twins.keys().cloned().collect::<Vec<_>>() {
            self.end_twin(&host);
        }
        let strays = self.hosts.iter().filter(|(machine, host)| **machine != host.name);
        for machine in strays.map(|(machine, _)| machine.clone()).collect::<Vec<_>>() {
            self.crash(&machine, false);
            self.hosts.remove(&machine);
        }
    }

    /// Kills the duplicate process on a machine, if there is one.
    pub(super) fn end_twin(&mut self, host: &MemberName) {
        if let Some(twin) = self.twins.remove(host) {
            self.backend.crash(self.true_clock(), &twin.process, false);
            self.record(Fact::Disturbed("the second process under a name has ended"));
        }
    }
}

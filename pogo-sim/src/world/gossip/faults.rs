//! Process and link fault injection for the gossip network.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{id::MemberName, time::Timestamp};
use pogo_gossip::engine::Input;

use super::{Endpoint, HostClock, MachineIndex, Net, Process};

impl<E: Endpoint> Net<E> {
    pub(in crate::world) fn set_cut(
        &mut self,
        now: Timestamp,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
        cut: bool,
    ) {
        self.now = now;
        for (from, to) in self.links_between(from, to) {
            if cut {
                self.link_faults.cut(from, to);
            } else {
                self.link_faults.open(from, to);
            }
        }
        self.resend_all();
    }

    pub(in crate::world) fn refuse(
        &mut self,
        now: Timestamp,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
        streams: bool,
    ) {
        self.now = now;
        for (from, to) in self.links_between(from, to) {
            self.link_faults.refuse(from, to, streams);
            self.reset_between(from, to);
        }
    }

    pub(in crate::world) fn forget(
        &mut self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
    ) {
        for (one, other) in self.links_between(from, to) {
            self.forget_between(one, other);
        }
    }

    pub(in crate::world) fn clog(
        &mut self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
        by: Duration,
    ) {
        for (from, to) in self.links_between(from, to) {
            self.link_faults.set_delay(from, to, by);
        }
    }

    pub(in crate::world) fn replace_disk(&mut self, member: &MemberName, is_empty: bool) {
        let machine = self.index(member).and_then(|it| self.machines.get_mut(it));
        if let Some(machine) = machine.filter(|it| it.running.is_none()) {
            machine.disk.truncate(if is_empty { 0 } else { machine.disk.len() / 2 });
            machine.disk_id.take_if(|_| is_empty);
        }
    }

    pub(in crate::world) fn clone_disk(&mut self, from: &MemberName, to: &MemberName) {
        let Some(original) = self.index(from).and_then(|it| self.machines.get_mut(it)) else {
            return;
        };
        if let Some(running) = &mut original.running {
            running.engine.append_changes(&mut original.disk);
        }
        let disk = original.disk.clone();
        let disk_id = original.disk_id;

        let machine = self.index(to).and_then(|it| self.machines.get_mut(it));
        if let Some(machine) = machine.filter(|it| it.running.is_none()) {
            machine.disk = disk;
            machine.disk_id = disk_id;
        }
    }

    /// Turns off tail latency and the limit on datagrams in flight.
    pub(in crate::world) const fn calm(&mut self) {
        self.sampler.tail = 0;
        self.link_faults.max = 0;
    }

    /// Ends all link faults.
    pub(in crate::world) fn heal_links(&mut self, now: Timestamp) {
        self.now = now;
        if self.link_faults.heal() {
            self.resend_all();
        }
    }

    fn links_between(
        &self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
    ) -> Vec<(MachineIndex, MachineIndex)> {
        let indices = |names: &BTreeSet<MemberName>| -> Vec<MachineIndex> {
            names.iter().filter_map(|name| self.index(name)).collect()
        };
        let to = indices(to);
        indices(from)
            .into_iter()
            .flat_map(|one| to.iter().map(move |other| (one, *other)))
            .collect()
    }

    pub(in crate::world) fn pause(&mut self, now: Timestamp, process: &Process) {
        self.now = now;
        if let Some(running) = self.running_mut(process) {
            running.lag.pause();
        }
    }

    /// Resumes a process. It handles its expired timer either before or after its buffered input,
    /// chosen at random.
    pub(in crate::world) fn resume(&mut self, now: Timestamp, process: &Process) {
        self.now = now;
        let Some(index) = self.running_at(process) else { return };
        let Some(running) = self.running_mut(process) else { return };
        let mut held = running.lag.resume();
        if self.sampler.is_timeout_first(index) {
            held.insert(0, Input::Timeout);
        } else {
            held.push(Input::Timeout);
        }
        for input in held {
            self.handle(index, input);
        }
    }

    pub(in crate::world) fn slow(&mut self, process: &Process, by: Duration) {
        if let Some(running) = self.running_mut(process) {
            running.lag.slow(by);
        }
    }

    pub(in crate::world) fn set_clock(
        &mut self,
        now: Timestamp,
        process: &Process,
        clock: HostClock,
    ) {
        self.now = now;
        let Some(index) = self.running_at(process) else { return };
        if let Some(running) = self.running_mut(process) {
            running.clock = clock;
        }
        self.handle(index, Input::Timeout);
    }
}

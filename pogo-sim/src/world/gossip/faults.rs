//! Process and link fault injection for the gossip network.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{id::MemberName, time::Timestamp};
use pogo_gossip::engine::Input;

use super::{Endpoint, HostClock, Net, Place, Process};

impl<E: Endpoint> Net<E> {
    pub(in crate::world) fn set_cut(
        &mut self,
        now: Timestamp,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
        cut: bool,
    ) {
        self.now = now;
        for (from, to) in self.lines_of(from, to) {
            if cut {
                self.lines.cut(from, to);
            } else {
                self.lines.open(from, to);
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
        for (from, to) in self.lines_of(from, to) {
            self.lines.refuse(from, to, streams);
            self.reset_between(from, to);
        }
    }

    pub(in crate::world) fn forget(
        &mut self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
    ) {
        for (one, other) in self.lines_of(from, to) {
            self.forget_between(one, other);
        }
    }

    pub(in crate::world) fn clog(
        &mut self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
        by: Duration,
    ) {
        for (from, to) in self.lines_of(from, to) {
            self.lines.set_delay(from, to, by);
        }
    }

    /// Turns off tail latency and the limit on datagrams in flight.
    pub(in crate::world) const fn calm(&mut self) {
        self.ways.tail = 0;
        self.lines.most = 0;
    }

    /// Ends all link faults.
    pub(in crate::world) fn heal_links(&mut self, now: Timestamp) {
        self.now = now;
        if self.lines.heal() {
            self.resend_all();
        }
    }

    fn lines_of(
        &self,
        from: &BTreeSet<MemberName>,
        to: &BTreeSet<MemberName>,
    ) -> Vec<(Place, Place)> {
        let places = |names: &BTreeSet<MemberName>| -> Vec<Place> {
            names.iter().filter_map(|name| self.place(name)).collect()
        };
        let to = places(to);
        places(from).into_iter().flat_map(|one| to.iter().map(move |other| (one, *other))).collect()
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
        let Some(place) = self.running_at(process) else { return };
        let Some(running) = self.running_mut(process) else { return };
        let mut held = running.lag.resume();
        if self.ways.is_timeout_first(place) {
            held.insert(0, Input::Timeout);
        } else {
            held.push(Input::Timeout);
        }
        for input in held {
            self.handle(place, input);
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
        let Some(place) = self.running_at(process) else { return };
        if let Some(running) = self.running_mut(process) {
            running.clock = clock;
        }
        self.handle(place, Input::Timeout);
    }
}

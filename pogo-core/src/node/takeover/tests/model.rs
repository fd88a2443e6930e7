//! A model of three voters and one child, around the real [`Takeover`].
//!
//! Time advances in ticks. In each tick, a voter reads what its connected peers published in the previous one, and probes
//! them. The eligible voter with the lowest name owns the child. Releases, leases and changes of the spec are not modelled.

use std::hash::{Hash, Hasher};

use super::*;

/// A voter that is not told of a failure removes the peer after this many ticks of silence, which is two windows.
const SLOW_DETECTION: u32 = 4;
const QUORUM: Requirement = Requirement::Quorum { size: TWO };

/// Something that happens to the cluster. The numbers are machines.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Crash(usize),
    /// Starts a new process, and kills the previous one if it still runs.
    Restart(usize),
    Leave(usize),
    /// Cuts a link. The first voter notices at once, and the second one late, which is the worst case.
    Cut(usize, usize),
    /// Cuts both links of a voter, which notices last.
    Isolate(usize),
    Heal(usize, usize),
    HealAll,
    /// Tells both other voters that an operator has forgotten this one.
    Forget(usize),
    /// The instance ends and the child is due again, as when it goes idle and is woken.
    Exit(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Run {
    None,
    Running,
    Stopping { until: Timestamp },
}

/// The owned records of a process.
struct Published {
    process: usize,
    status: MemberStatus,
    view: ViewRecord,
    failures: FailuresRecord,
    holds_child: bool,
}

#[derive(Clone, Hash)]
struct Peer {
    process: usize,
    silent_ticks: u32,
    holds_child: bool,
}

#[derive(Clone)]
struct Process {
    voter: Voter,
    status: MemberStatus,
    run: Run,
    peers: [Option<Peer>; 3],
}

impl Process {
    fn new(process: usize, now: Timestamp) -> Self {
        Self {
            voter: Voter::joining(process, now),
            status: MemberStatus::Joining,
            run: Run::None,
            peers: [None, None, None],
        }
    }

    fn publish(&self) -> Published {
        let Voter { me, members, takeover, cordons, .. } = &self.voter;
        let mut view = members.view(*cordons);
        view.quorum.awaits_nobody = takeover.awaits_nobody();
        let failures = members.get(boot(*me)).unwrap().failures.clone();
        Published {
            process: *me,
            status: self.status,
            view,
            failures,
            holds_child: self.run != Run::None,
        }
    }

    fn read(&mut self, machine: usize, records: &Published) {
        let &Published { process, status, holds_child, .. } = records;
        if self.peers[machine].as_ref().is_some_and(|it| it.process != process) {
            self.remove(machine, DownReason::Replaced);
        }
        self.peers[machine] = Some(Peer { process, silent_ticks: 0, holds_child });
        let voter = &mut self.voter;
        if voter.members.get(boot(process)).is_none_or(|it| it.info.status != status) {
            voter.see(process, status);
        }
        let known = voter.members.get(boot(process)).unwrap();
        let has_new_view = known.view.as_ref() != Some(&records.view);
        if known.failures != records.failures {
            *voter.failures_of(process) = records.failures.clone();
        }
        if has_new_view {
            voter.read_view(boot(process), records.view.clone());
        }
    }

    fn miss(&mut self, machine: usize) {
        let Some(peer) = &mut self.peers[machine] else { return };
        peer.silent_ticks += 1;
        if peer.silent_ticks == SLOW_DETECTION {
            self.remove(machine, DownReason::Failed);
        }
    }

    fn remove(&mut self, machine: usize, reason: DownReason) {
        let is_only_here = self.run == Run::Running && self.owns_unreported_child();
        let Some(Peer { process, .. }) = self.peers[machine].take() else { return };
        if reason != DownReason::Left {
            let only_here = Vec::from_iter(is_only_here.then(child));
            self.voter.notify(Event::VoterFailing { boot: boot(process), only_here });
        }
        self.voter.remove(process, reason);
    }

    fn owns_unreported_child(&self) -> bool {
        let eligible = self.voter.members.iter().filter(|it| it.is_candidate());
        let Some(owner) = eligible.min_by_key(|it| &it.info.id.name) else { return false };
        owner.info.id.boot == boot(self.voter.me)
            && !self.peers.iter().flatten().any(|it| it.holds_child)
    }

    fn finish_joining(&mut self) {
        if self.peers.iter().all(Option::is_none) {
            self.voter.notify(Event::UnidentifiedLoss);
        }
        self.status = MemberStatus::Active;
        self.voter.finish_joining();
    }

    fn reconcile(&mut self) {
        let voter = &mut self.voter;
        if voter.members.is_self_forgotten() && voter.cordons == 0 {
            voter.cordons = 1;
            voter.forget(voter.me);
            voter.read_view(boot(voter.me), voter.members.view(1));
        }
        let now = voter.now;
        let must_stop =
            std::mem::take(&mut voter.must_stop) || self.status == MemberStatus::Draining;
        match self.run {
            Run::Running if must_stop => self.run = Run::Stopping { until: now + TICK },
            Run::Stopping { until } if until <= now => self.end_run(),
            Run::None if self.owns_unreported_child() && self.voter.obstacle().is_none() => {
                self.run = Run::Running;
                self.voter.notify(Event::RunStarted(QUORUM));
            }
            Run::None | Run::Running | Run::Stopping { .. } => {}
        }
    }

    fn end_run(&mut self) {
        self.run = Run::None;
        self.voter.notify(Event::RunEnded(QUORUM));
    }
}

impl Hash for Process {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Voter { members, takeover, answered, .. } = &self.voter;
        (self.run, &self.peers, takeover, answered).hash(state);
        (members.have_agreed(), members.have_voters_agreed(), members.is_settling()).hash(state);
        for it in members.iter() {
            (it.info.status as u8, &it.failures.missing, &it.failures.forgotten).hash(state);
            let view = it.view.as_ref();
            view.map(|it| (it.digest, it.cordons, &it.inactive, it.quorum.awaits_nobody))
                .hash(state);
        }
    }
}

#[derive(Clone, Hash)]
pub(super) struct Cluster {
    pub(super) now: Timestamp,
    machines: [Option<Process>; 3],
    restarts: [usize; 3],
    /// Whether each link is cut. See [`link`].
    is_cut: [bool; 3],
    forgotten: Option<usize>,
}

/// Identifies the link between two machines by the third one.
const fn link(a: usize, b: usize) -> usize {
    3 - a - b
}

const fn others(machine: usize) -> [usize; 2] {
    [(machine + 1) % 3, (machine + 2) % 3]
}

impl Cluster {
    /// Returns three voters that have not met yet.
    pub(super) fn new() -> Self {
        let machines = [0, 1, 2].map(|it| Some(Process::new(it, START)));
        Self { now: START, machines, restarts: [0; 3], is_cut: [false; 3], forgotten: None }
    }

    pub(super) fn instances(&self) -> usize {
        self.machines.iter().flatten().filter(|it| it.run != Run::None).count()
    }

    /// Returns whether two voters are connected, and the third process reaches both of them or neither.
    pub(super) fn has_clean_majority(&self) -> bool {
        let votes = |it: usize| self.machines[it].is_some() && self.forgotten != Some(it);
        (0..3).any(|third| {
            let [a, b] = others(third);
            let is_clean = self.machines[third].is_none()
                || self.is_cut[link(a, third)] == self.is_cut[link(b, third)];
            votes(a) && votes(b) && !self.is_cut[link(a, b)] && is_clean
        })
    }

    pub(super) fn tick(&mut self) {
        self.now = self.now + TICK;
        let published = self.machines.each_ref().map(|it| it.as_ref().map(Process::publish));
        for (machine, process) in self.machines.iter_mut().enumerate() {
            let Some(process) = process else { continue };
            process.voter.now = self.now;
            let mut answering = Vec::new();
            for peer in others(machine) {
                let Some(records) =
                    published[peer].as_ref().filter(|_| !self.is_cut[link(machine, peer)])
                else {
                    process.miss(peer);
                    continue;
                };
                process.read(peer, records);
                if records.view.names(boot(process.voter.me)) {
                    answering.push(records.process);
                }
            }
            if process.status == MemberStatus::Joining {
                process.finish_joining();
            }
            process.voter.probe(&answering);
            process.reconcile();
        }
        let has_drained = |it: &Process| it.status == MemberStatus::Draining && it.run == Run::None;
        for machine in 0..3 {
            if self.machines[machine].as_ref().is_some_and(has_drained) {
                self.end_process(machine, DownReason::Left);
            }
        }
    }

    /// Returns the faults that can happen now.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (machine, process) in self.machines.iter().enumerate() {
            let [a, b] = others(machine);
            faults.push(Fault::Restart(machine));
            if self.is_cut[link(a, b)] {
                faults.push(Fault::Heal(a, b));
            } else {
                faults.extend([Fault::Cut(a, b), Fault::Cut(b, a)]);
            }
            let is_missed_by = |peer: usize| {
                self.machines[peer].as_ref().is_some_and(|it| it.peers[machine].is_none())
            };
            if self.forgotten.is_none() && (is_missed_by(a) || is_missed_by(b)) {
                faults.push(Fault::Forget(machine));
            }
            let Some(process) = process else { continue };
            faults.extend([Fault::Crash(machine), Fault::Isolate(machine)]);
            if process.status == MemberStatus::Active {
                faults.push(Fault::Leave(machine));
            }
            if process.run == Run::Running {
                faults.push(Fault::Exit(machine));
            }
        }
        if self.is_cut.iter().filter(|it| **it).count() > 1 {
            faults.push(Fault::HealAll);
        }
        faults
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Crash(machine) => self.end_process(machine, DownReason::Failed),
            Fault::Restart(machine) => {
                self.restarts[machine] += 1;
                let mut process = Process::new(10 * self.restarts[machine] + machine, self.now);
                if let Some(forgotten) = self.forgotten.filter(|it| *it != machine) {
                    process.voter.forget(forgotten);
                }
                self.machines[machine] = Some(process);
            }
            Fault::Leave(machine) => self.change(machine, |it| {
                it.status = MemberStatus::Draining;
                it.voter.see(it.voter.me, it.status);
            }),
            Fault::Cut(quick, slow) => {
                self.is_cut[link(quick, slow)] = true;
                self.change(quick, |it| it.remove(slow, DownReason::Failed));
            }
            Fault::Isolate(machine) => {
                for peer in others(machine) {
                    self.inject(Fault::Cut(peer, machine));
                }
            }
            Fault::Heal(a, b) => self.is_cut[link(a, b)] = false,
            Fault::HealAll => self.is_cut = [false; 3],
            Fault::Forget(machine) => {
                self.forgotten = Some(machine);
                for peer in others(machine) {
                    self.change(peer, |it| it.voter.forget(machine));
                }
            }
            Fault::Exit(machine) => self.change(machine, Process::end_run),
        }
    }

    fn change(&mut self, machine: usize, change: impl FnOnce(&mut Process)) {
        if let Some(process) = &mut self.machines[machine] {
            change(process);
            process.reconcile();
        }
    }

    fn end_process(&mut self, machine: usize, reason: DownReason) {
        self.machines[machine] = None;
        for peer in others(machine) {
            if !self.is_cut[link(machine, peer)] {
                self.change(peer, |it| it.remove(machine, reason));
            }
        }
    }
}

//! A model of three voters and one child, around the real [`Takeover`].
//!
//! Time advances in ticks. In each tick, a voter reads what its connected peers published in the previous one, and probes
//! them. The eligible voter with the lowest name owns the child. A holder releases the child to an owner that asks for it.
//! Leases and changes of the spec are not modelled.

use std::hash::{Hash, Hasher};

use super::*;
use crate::spec::Shutdown;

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
    /// `to` is the process that gets the child afterwards.
    Stopping {
        until: Timestamp,
        to: Option<usize>,
    },
    Released {
        to: usize,
        until: Timestamp,
    },
}

impl Run {
    const fn report(self) -> Report {
        match self {
            Self::None => Report::None,
            Self::Running | Self::Stopping { .. } => Report::Instance,
            Self::Released { to, .. } => Report::Release { to },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Report {
    None,
    Instance,
    Release { to: usize },
}

/// The owned records of a process.
struct Published {
    process: usize,
    status: MemberStatus,
    view: ViewRecord,
    failures: FailuresRecord,
    timing: TimingRecord,
    report: Report,
    wants_child: bool,
}

#[derive(Clone, Hash)]
struct Peer {
    process: usize,
    silent_ticks: u32,
    report: Report,
    /// When the report was read, if it is a release that this member has not used.
    released_at: Option<Timestamp>,
    wants_child: bool,
}

#[derive(Clone)]
struct Process {
    voter: Voter,
    status: MemberStatus,
    run: Run,
    peers: [Option<Peer>; 3],
    timing: TimingRecord,
    /// The process that may have taken the child after a release, and until when its report may be in transit.
    awaited: Option<(usize, Timestamp)>,
}

impl Process {
    fn new(backend: BackendTiming, process: usize, now: Timestamp) -> Self {
        Self {
            voter: Voter::joining_with(backend, process, now),
            status: MemberStatus::Joining,
            run: Run::None,
            peers: [None, None, None],
            timing: timing_record(backend),
            awaited: None,
        }
    }

    fn backend(&self) -> BackendTiming {
        self.voter.takeover.liveness().backend
    }

    /// Returns how long this process waits for the recipient of a release, or for its report.
    fn release_timeout(&self) -> Duration {
        let mode = Exclusivity::Quorum { size: TWO };
        self.voter.takeover.liveness().outlasting_a_report(mode, Duration::ZERO)
    }

    fn publish(&self) -> Published {
        let Voter { me, members, takeover, cordons, child, .. } = &self.voter;
        let mut view = members.view(*cordons);
        takeover.complete_view(&mut view);

        let may_move = !members.is_settling()
            && takeover.wait_before_move(child, self.voter.facts()).is_none();
        Published {
            process: *me,
            status: self.status,
            view,
            failures: members.get(boot(*me)).unwrap().failures.clone(),
            timing: self.timing,
            report: self.run.report(),
            wants_child: self.owner() == Some(*me) && self.is_held_elsewhere() && may_move,
        }
    }

    fn read_report(&mut self, machine: usize, report: Report) {
        let now = self.voter.now;
        let timeout = self.release_timeout();
        let Some(peer) = self.peers[machine].as_mut().filter(|peer| peer.report != report) else {
            return;
        };

        self.awaited.take_if(|(process, _)| *process == peer.process);
        if let (Report::Release { to }, Report::None) = (peer.report, report) {
            self.awaited = Some((to, now + timeout));
        }
        peer.report = report;
        peer.released_at = matches!(report, Report::Release { .. }).then_some(now);
    }

    fn read(&mut self, machine: usize, records: &Published) {
        let &Published { process, status, report, wants_child, timing, .. } = records;
        if self.peers[machine].as_ref().is_some_and(|it| it.process != process) {
            self.remove(machine, DownReason::Replaced);
        }

        let new =
            Peer { process, silent_ticks: 0, report: Report::None, released_at: None, wants_child };
        let peer = self.peers[machine].get_or_insert(new);
        peer.silent_ticks = 0;
        peer.wants_child = wants_child;
        self.read_report(machine, report);

        let voter = &mut self.voter;
        if voter.members.get(boot(process)).is_none_or(|it| it.info.status != status) {
            voter.see(process, status);
            voter.read_timing(process, timing);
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

    /// A voter that is not told of a failure removes the peer after two windows of silence.
    fn miss(&mut self, machine: usize) {
        let window = self.backend().window;
        let Some(peer) = &mut self.peers[machine] else { return };

        peer.silent_ticks += 1;
        if TICK * peer.silent_ticks == window * 2 {
            self.remove(machine, DownReason::Failed);
        }
    }

    fn remove(&mut self, machine: usize, reason: DownReason) {
        let has_no_report = self.peers.iter().flatten().all(|peer| peer.report == Report::None);
        let is_only_here =
            self.run == Run::Running && self.owner() == Some(self.voter.me) && has_no_report;

        self.read_report(machine, Report::None);
        let Some(Peer { process, .. }) = self.peers[machine].take() else { return };
        if reason != DownReason::Left {
            let only_here = Vec::from_iter(is_only_here.then(child));
            self.voter.notify(Event::VoterFailing { boot: boot(process), only_here });
        }
        self.voter.remove(process, reason);
    }

    fn owner(&self) -> Option<usize> {
        let eligible = self.voter.members.iter().filter(|member| member.is_candidate());
        let owner = eligible.min_by_key(|member| &member.info.id.name)?.info.id.boot;

        let peers = self.peers.iter().flatten().map(|peer| peer.process);
        peers.chain([self.voter.me]).find(|process| boot(*process) == owner)
    }

    fn peer(&self, process: usize) -> Option<&Peer> {
        self.peers.iter().flatten().find(|peer| peer.process == process)
    }

    fn is_held_elsewhere(&self) -> bool {
        self.peers.iter().flatten().any(|peer| peer.report == Report::Instance)
    }

    /// Applies the guards of `decision/start_blocker.rs`.
    fn may_start(&self) -> bool {
        let Voter { me, now, members, takeover, child, .. } = &self.voter;
        if self.status != MemberStatus::Active || self.is_held_elsewhere() {
            return false;
        }

        let facts = self.voter.facts();
        let timeout = self.release_timeout();
        let mut is_released_here = false;
        for peer in self.peers.iter().flatten() {
            let Report::Release { to } = peer.report else { continue };
            let Some(at) = peer.released_at else { continue };

            if to == *me {
                is_released_here |= takeover.is_release_valid(child, at, timeout, facts);
            } else if members.is_live(boot(to))
                && !members.is_draining(boot(to))
                && at + timeout > *now
            {
                return false;
            }
        }
        if is_released_here {
            return takeover.validity_obstacle(&child.id, QUORUM, facts).is_none()
                && takeover.voters().obstacle(TWO).is_none();
        }

        let awaits_report = self.awaited.is_some_and(|(process, until)| {
            process != *me && members.is_active(boot(process)) && until > *now
        });
        !awaits_report && self.owner() == Some(*me) && self.voter.obstacle().is_none()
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
        self.awaited.take_if(|(_, until)| *until <= now);
        let has_lost_quorum = std::mem::take(&mut voter.must_stop);
        self.advance_run(has_lost_quorum);
        if self.run == Run::None && self.may_start() {
            self.run = Run::Running;
            self.voter.notify(Event::RunStarted(QUORUM));
            // A release is used only once.
            self.peers.iter_mut().flatten().for_each(|peer| peer.released_at = None);
        }
    }

    fn advance_run(&mut self, has_lost_quorum: bool) {
        let now = self.voter.now;
        let recipient = self.owner().and_then(|owner| self.peer(owner));
        let is_moving = self.status == MemberStatus::Draining
            || recipient.is_some_and(|owner| owner.wants_child);

        let stop_after_loss = now + self.backend().grace_after_loss(Shutdown::Grace(TICK));
        self.run = match self.run {
            Run::Running if has_lost_quorum => Run::Stopping { until: stop_after_loss, to: None },
            Run::Running if is_moving => {
                Run::Stopping { until: now + TICK, to: recipient.map(|owner| owner.process) }
            }
            Run::Stopping { until, to } if has_lost_quorum => {
                Run::Stopping { until: until.min(stop_after_loss), to }
            }
            Run::Released { to, until }
                if until <= now
                    || self.peer(to).is_none_or(|peer| peer.report == Report::Instance) =>
            {
                Run::None
            }
            run @ (Run::None | Run::Running | Run::Stopping { .. } | Run::Released { .. }) => run,
        };

        if let Run::Stopping { until, to } = self.run
            && until <= now
        {
            self.end_run();
            // The timeout begins when the peers can read the release.
            let until = now + TICK + self.release_timeout();
            self.run = to.map_or(Run::None, |to| Run::Released { to, until });
        }
    }

    fn end_run(&mut self) {
        self.run = Run::None;
        self.voter.notify(Event::RunEnded(QUORUM));

        // The author of a used release may have taken the child back.
        let used = Report::Release { to: self.voter.me };
        if let Some(author) = self.peers.iter().flatten().find(|peer| peer.report == used) {
            self.awaited = Some((author.process, self.voter.now + self.release_timeout()));
        }
    }
}

impl Hash for Process {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Voter { members, takeover, answered, .. } = &self.voter;
        (self.run, self.awaited, &self.peers, takeover, answered).hash(state);
        (members.have_agreed(), members.have_voters_agreed(), members.is_settling()).hash(state);
        for it in members.iter() {
            (it.info.status as u8, &it.failures.missing, &it.failures.forgotten).hash(state);
            let view = it.view.as_ref();
            view.map(|it| {
                (it.digest, it.cordons, &it.inactive, it.quorum.awaits_nobody, it.quorum.losses)
            })
            .hash(state);
        }
    }
}

#[derive(Clone, Hash)]
pub(super) struct Cluster {
    pub(super) now: Timestamp,
    backends: [BackendTiming; 3],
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
    pub(super) fn new(backends: [BackendTiming; 3]) -> Self {
        let machines = [0, 1, 2].map(|it| Some(Process::new(backends[it], it, START)));
        Self {
            now: START,
            backends,
            machines,
            restarts: [0; 3],
            is_cut: [false; 3],
            forgotten: None,
        }
    }

    /// Returns a time that exceeds every takeover wait.
    pub(super) fn longest_wait(&self) -> Duration {
        let windows = self.backends.iter().map(|backend| backend.preset_window);
        windows.max().unwrap() + 2 * TICK
    }

    pub(super) fn instances(&self) -> usize {
        self.machines.iter().flatten().filter(|it| it.run.report() == Report::Instance).count()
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
                let mut process = Process::new(
                    self.backends[machine],
                    10 * self.restarts[machine] + machine,
                    self.now,
                );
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

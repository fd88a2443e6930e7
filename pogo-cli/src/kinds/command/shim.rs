//! The shim: a small process between the agent and one program, which ensures that none of the
//! program's processes outlive the run.
//!
//! The shim is a subreaper, so even orphaned and daemonised processes remain its descendants. It
//! exits when none are left. If the control socket closes, for example because the agent was
//! killed, the shim kills all its descendants. It also stops them if the lease or quorum deadline
//! passes.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read as _},
    os::{fd::AsFd as _, unix::process::CommandExt as _},
    process::{Command, Stdio},
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, getpid, kill_process_group, set_child_subreaper, setsid,
        test_kill_process_group, wait,
    },
};
use tokio::{
    net::UnixStream,
    signal::unix::{Signal as Signals, SignalKind, signal},
    time::{Instant, sleep_until},
};

use super::{
    cgroup::ControlGroup,
    control_socket::{ControlSocket, Instruction},
    process_tree::{self, ProcessInfo},
    reexec, run_lock,
    shim_protocol::{LaunchRequest, ShimStatus},
    stop::{Stop, StopTarget},
    watchdog::uptime,
};

/// The shim's name in process listings. Its command line mentions neither the agent nor the
/// program, so killing those by name spares the shim.
const NAME: &str = "keeper";
/// How long the process group may take to exit after the stop signal before the shim scans for descendants
/// outside it.
const TERM_SCAN_DELAY: Duration = Duration::from_millis(250);
/// How long the process group may take to exit after SIGKILL before the shim scans. Only a lack of
/// CPU time makes it this slow.
const KILL_SCAN_DELAY: Duration = Duration::from_secs(1);
/// Initial time between process scans. It doubles up to `MAX_SCAN_INTERVAL`.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(10);
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the shim: reads the launch request from standard input, starts the program, and returns
/// when all its processes have exited.
pub(super) fn run() -> io::Result<()> {
    let mut agent = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let child_exits = signal(SignalKind::child())?;
        ignore_signals()?;
        fs::write("/proc/self/comm", NAME)?;
        // Start a new session, so that Ctrl-C in the agent's terminal reaches only the agent.
        setsid()?;
        set_child_subreaper(Some(getpid()))?;
        // If the agent has already exited, there is nothing to start.
        let Ok(request) = LaunchRequest::read(agent.by_ref()) else { return Ok(()) };
        agent.set_nonblocking(true)?;
        let mut agent = ControlSocket::new(UnixStream::from_std(agent)?, request.deadline);
        let _lock = tokio::select! {
            lock = run_lock::wait(&request.lock) => lock,
            _ = agent.escalation(Instruction::Run) => None,
        };
        // Never start a program that was stopped, or whose deadline passed, in the meantime.
        if agent.instruction(uptime()) != Instruction::Run {
            agent.send(&ShimStatus::Gone);
            return Ok(());
        }
        let group = ControlGroup::of(std::process::id()).and_then(ControlGroup::make);
        match start(&request) {
            Ok(program) => {
                let group = group.as_ref();
                let stop = request.stop;
                let shim =
                    Shim { agent, program, has_ended: false, group, stop, stage: Stage::Running };
                shim.supervise(child_exits).await;
            }
            Err(error) => {
                agent.send(&ShimStatus::Refused(format!("cannot start a process: {error}")));
            }
        }
        if let Some(group) = group {
            group.remove();
        }
        Ok(())
    })
}

/// Ignores signals sent to a whole service or session. They are meant for the program, and the shim
/// must outlive it.
fn ignore_signals() -> io::Result<()> {
    use SignalKind as Kind;
    for kind in [Kind::terminate(), Kind::interrupt(), Kind::hangup(), Kind::quit()] {
        drop(signal(kind)?);
    }
    for kind in [Kind::user_defined1(), Kind::user_defined2(), Kind::alarm()] {
        drop(signal(kind)?);
    }
    Ok(())
}

/// Starts the program in a new process group and returns its process id.
fn start(request: &LaunchRequest) -> io::Result<i32> {
    if let Some(most) = request.open_files {
        crate::agent::open_files::limit(most)?;
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg(reexec::EXEC_ARG).arg(std::process::id().to_string());
    command.arg(request.user.as_deref().unwrap_or_default());
    command.arg(&request.program).args(&request.args);
    if let Some(dir) = &request.dir {
        command.current_dir(dir);
    }
    // The program inherits the shim's stdout and stderr, which the agent reads.
    let program = command.stdin(Stdio::null()).process_group(0).spawn()?;
    i32::try_from(program.id()).map_err(io::Error::other)
}

/// Supervises a running program and its descendants.
#[derive(Debug)]
struct Shim<'a> {
    agent: ControlSocket,
    /// The program's process id, which is also its process group id.
    program: i32,
    has_ended: bool,
    group: Option<&'a ControlGroup>,
    stop: Stop,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Running,
    /// Only the program's own process has been sent the stop signal.
    StoppingMain,
    /// All processes are being asked to stop.
    Terminating(Termination),
    /// The program has been sent SIGKILL.
    Killing(ScanBackoff),
}

impl Shim<'_> {
    /// Follows the agent's instructions and the deadline until all descendants have exited.
    async fn supervise(mut self, mut child_exits: Signals) {
        while self.reap() {
            if self.has_ended && matches!(self.stage, Stage::StoppingMain) {
                self.stage = Stage::Terminating(Termination::new(Signal::TERM, None));
            }
            let scan = self.next_scan();
            let current = match self.stage {
                Stage::Running => Instruction::Run,
                Stage::StoppingMain | Stage::Terminating(_) => Instruction::Terminate,
                Stage::Killing(_) => Instruction::Kill,
            };
            tokio::select! {
                _ = child_exits.recv() => {}
                instruction = self.agent.escalation(current) => match instruction {
                    Instruction::Run => {}
                    Instruction::Terminate => self.terminate(),
                    Instruction::Kill => self.kill(),
                },
                () = sleep_until(scan.unwrap_or_else(Instant::now)), if scan.is_some() => {
                    self.scan();
                }
            }
        }
        self.agent.send(&ShimStatus::Gone);
    }

    /// Reaps exited child processes. Returns true if any are still running.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) => {
                    if self.program == process.as_raw_pid() && !self.has_ended {
                        self.has_ended = true;
                        self.agent.send(&ShimStatus::Ended(status.as_raw()));
                    }
                }
                Ok(None) => return true,
                Err(Errno::INTR) => {}
                Err(_) => return false,
            }
        }
    }

    fn terminate(&mut self) {
        if !matches!(self.stage, Stage::Running) {
            return;
        }
        if self.has_ended && self.reap() {
            self.agent.send(&ShimStatus::Leftovers);
        }
        let signal = self.stop.signal.into();
        self.stage = match self.stop.target {
            StopTarget::All => Stage::Terminating(Termination::new(signal, self.signal(signal))),
            StopTarget::Main => {
                if !self.has_ended {
                    process_tree::signal(self.program, signal);
                }
                Stage::StoppingMain
            }
        };
    }

    fn kill(&mut self) {
        if let Some(group) = self.group {
            group.kill();
        }
        self.signal(Signal::KILL);
        self.agent.send(&ShimStatus::Killed);
        self.stage = Stage::Killing(ScanBackoff::new(KILL_SCAN_DELAY));
    }

    /// Signals the program's process group, which is cheap and usually reaches every descendant.
    /// Returns the group id on success. Does nothing after the leader has exited, because the id
    /// may have been reused.
    fn signal(&self, signal: Signal) -> Option<i32> {
        let group = Pid::from_raw(self.program).filter(|_| !self.has_ended)?;
        kill_process_group(group, signal).is_ok().then_some(self.program)
    }

    /// Returns when to scan next for descendants that the group signal missed.
    fn next_scan(&self) -> Option<Instant> {
        let scans = match &self.stage {
            Stage::Running | Stage::StoppingMain => return None,
            Stage::Terminating(termination) => &termination.scans,
            Stage::Killing(scans) => scans,
        };
        let group = Pid::from_raw(self.program)?;
        let is_there = !self.has_ended || test_kill_process_group(group).is_ok();
        Some(scans.next(is_there))
    }

    fn scan(&mut self) {
        let all = process_tree::descendants(getpid().as_raw_pid());
        match &mut self.stage {
            Stage::Running | Stage::StoppingMain => {}
            Stage::Terminating(termination) => termination.signal_remaining(&all),
            Stage::Killing(scans) => {
                for process in &all {
                    process_tree::signal(process.id, Signal::KILL);
                }
                scans.back_off();
            }
        }
    }
}

/// Exponential backoff for process scans, because hundreds of shims may be scanning at once.
#[derive(Debug)]
struct ScanBackoff {
    last: Instant,
    pause: Duration,
    /// Minimum delay of a scan while the process group still exists.
    group_delay: Duration,
}

impl ScanBackoff {
    fn new(group_delay: Duration) -> Self {
        Self { last: Instant::now(), pause: Duration::ZERO, group_delay }
    }

    /// Returns the time of the next scan. It is sooner once the group has exited, because all
    /// remaining processes are outside it.
    fn next(&self, group_is_there: bool) -> Instant {
        self.last + if group_is_there { self.pause.max(self.group_delay) } else { self.pause }
    }

    fn back_off(&mut self) {
        self.pause = (self.pause * 2).clamp(MIN_SCAN_INTERVAL, MAX_SCAN_INTERVAL);
        self.last = Instant::now();
    }
}

/// Tracks which processes were asked to stop. Each gets one signal, because some programs treat a
/// second one as a forced exit.
#[derive(Debug)]
struct Termination {
    signal: Signal,
    /// The process group that was signalled as a whole.
    group: Option<i32>,
    /// The time of that signal, in the unit of [`process_tree::ProcessInfo::start_time`].
    at: u64,
    signalled: BTreeSet<i32>,
    scans: ScanBackoff,
}

impl Termination {
    fn new(signal: Signal, group: Option<i32>) -> Self {
        let at = u64::try_from(uptime().as_millis() / 10).unwrap_or_default();
        // If the group could not be signalled, scan immediately.
        let group_delay = group.map_or(Duration::ZERO, |_| TERM_SCAN_DELAY);
        Self { signal, group, at, signalled: BTreeSet::new(), scans: ScanBackoff::new(group_delay) }
    }

    /// Sends the signal to processes that have not received it. A process started after the first
    /// signal is probably doing cleanup, and is spared until its parent exits.
    fn signal_remaining(&mut self, all: &[ProcessInfo]) {
        let me = getpid().as_raw_pid();
        for process in all {
            let is_old = process.start_time <= self.at;
            let was_signalled = is_old && self.group == Some(process.group);
            if !was_signalled
                && (is_old || process.parent == me)
                && self.signalled.insert(process.id)
            {
                process_tree::signal(process.id, self.signal);
            }
        }
        self.scans.back_off();
    }
}

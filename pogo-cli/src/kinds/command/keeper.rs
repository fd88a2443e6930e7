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
    control::{ControlSocket, Instruction},
    parts,
    tree::{self, Member},
    turn,
    watchdog::uptime,
    words::{Order, Word},
};

/// The shim's name in process listings. Its command line mentions neither the agent nor the
/// program, so killing those by name spares the shim.
const NAME: &str = "keeper";
/// How long the process group may take to exit after SIGTERM before the shim scans for descendants
/// outside it.
const ENDS_WITHIN: Duration = Duration::from_millis(250);
/// How long the process group may take to exit after SIGKILL before the shim scans. Only a lack of
/// CPU time makes it this slow.
const DIES_WITHIN: Duration = Duration::from_secs(1);
/// Initial time between process scans. It doubles up to `SELDOM`.
const SOON: Duration = Duration::from_millis(10);
const SELDOM: Duration = Duration::from_secs(1);

/// Runs the shim: reads the launch request from standard input, starts the program, and returns
/// when all its processes have exited.
pub(super) fn keep() -> io::Result<()> {
    let mut agent = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let ends = signal(SignalKind::child())?;
        turn_a_deaf_ear()?;
        fs::write("/proc/self/comm", NAME)?;
        // Start a new session, so that Ctrl-C in the agent's terminal reaches only the agent.
        setsid()?;
        set_child_subreaper(Some(getpid()))?;
        // If the agent has already exited, there is nothing to start.
        let Ok(order) = Order::read(agent.by_ref()) else { return Ok(()) };
        agent.set_nonblocking(true)?;
        let mut agent = ControlSocket::new(UnixStream::from_std(agent)?, order.deadline);
        let _turn = tokio::select! {
            turn = turn::wait(&order.turn) => turn,
            _ = agent.escalation(Instruction::Run) => None,
        };
        // Never start a program that was stopped, or whose deadline passed, in the meantime.
        if agent.instruction(uptime()) != Instruction::Run {
            agent.send(&Word::Gone);
            return Ok(());
        }
        let group = ControlGroup::of(std::process::id()).and_then(ControlGroup::make);
        match start(&order) {
            Ok(program) => {
                let group = group.as_ref();
                let keeper = Keeper { agent, program, has_ended: false, group, stage: Stage::Runs };
                keeper.stay(ends).await;
            }
            Err(error) => agent.send(&Word::Refused(format!("cannot start a process: {error}"))),
        }
        if let Some(group) = group {
            group.remove();
        }
        Ok(())
    })
}

/// Ignores signals sent to a whole service or session. They are meant for the program, and the shim
/// must outlive it.
fn turn_a_deaf_ear() -> io::Result<()> {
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
fn start(order: &Order) -> io::Result<i32> {
    if let Some(most) = order.open_files {
        crate::agent::open_files::limit(most)?;
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg(parts::BECOME).arg(std::process::id().to_string());
    command.arg(order.user.as_deref().unwrap_or_default());
    command.arg(&order.program).args(&order.args);
    if let Some(dir) = &order.dir {
        command.current_dir(dir);
    }
    // The program inherits the shim's stdout and stderr, which the agent reads.
    let program = command.stdin(Stdio::null()).process_group(0).spawn()?;
    i32::try_from(program.id()).map_err(io::Error::other)
}

/// Supervises a running program and its descendants.
#[derive(Debug)]
struct Keeper<'a> {
    agent: ControlSocket,
    /// The program's process id, which is also its process group id.
    program: i32,
    has_ended: bool,
    group: Option<&'a ControlGroup>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Runs,
    /// The program has been sent SIGTERM.
    Ends(Ending),
    /// The program has been sent SIGKILL.
    Dies(Looks),
}

impl Keeper<'_> {
    /// Follows the agent's instructions and the deadline until all descendants have exited.
    async fn stay(mut self, mut ends: Signals) {
        while self.reap() {
            let look = self.next_look();
            let current = match self.stage {
                Stage::Runs => Instruction::Run,
                Stage::Ends(_) => Instruction::Terminate,
                Stage::Dies(_) => Instruction::Kill,
            };
            tokio::select! {
                _ = ends.recv() => {}
                instruction = self.agent.escalation(current) => match instruction {
                    Instruction::Run => {}
                    Instruction::Terminate => self.terminate(),
                    Instruction::Kill => self.kill(),
                },
                () = sleep_until(look.unwrap_or_else(Instant::now)), if look.is_some() => {
                    self.look();
                }
            }
        }
        self.agent.send(&Word::Gone);
    }

    /// Reaps exited child processes. Returns true if any are still running.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) => {
                    if self.program == process.as_raw_pid() && !self.has_ended {
                        self.has_ended = true;
                        self.agent.send(&Word::Ended(status.as_raw()));
                    }
                }
                Ok(None) => return true,
                Err(Errno::INTR) => {}
                Err(_) => return false,
            }
        }
    }

    fn terminate(&mut self) {
        if matches!(self.stage, Stage::Runs) {
            self.stage = Stage::Ends(Ending::new(self.signal(Signal::TERM)));
        }
    }

    fn kill(&mut self) {
        if let Some(group) = self.group {
            group.kill();
        }
        self.signal(Signal::KILL);
        self.stage = Stage::Dies(Looks::new(DIES_WITHIN));
    }

    /// Signals the program's process group, which is cheap and usually reaches every descendant.
    /// Returns the group id on success. Does nothing after the leader has exited, because the id
    /// may have been reused.
    fn signal(&self, signal: Signal) -> Option<i32> {
        let group = Pid::from_raw(self.program).filter(|_| !self.has_ended)?;
        kill_process_group(group, signal).is_ok().then_some(self.program)
    }

    /// Returns when to scan next for descendants that the group signal missed.
    fn next_look(&self) -> Option<Instant> {
        let looks = match &self.stage {
            Stage::Runs => return None,
            Stage::Ends(ending) => &ending.looks,
            Stage::Dies(looks) => looks,
        };
        let group = Pid::from_raw(self.program)?;
        let is_there = !self.has_ended || test_kill_process_group(group).is_ok();
        Some(looks.next(is_there))
    }

    fn look(&mut self) {
        let all = tree::below(getpid().as_raw_pid());
        match &mut self.stage {
            Stage::Runs => {}
            Stage::Ends(ending) => ending.ask(&all),
            Stage::Dies(looks) => {
                for member in &all {
                    tree::signal(member.id, Signal::KILL);
                }
                looks.put_off();
            }
        }
    }
}

/// Exponential backoff for process scans, because hundreds of shims may be scanning at once.
#[derive(Debug)]
struct Looks {
    last: Instant,
    pause: Duration,
    /// Minimum delay of a scan while the process group still exists.
    patience: Duration,
}

impl Looks {
    fn new(patience: Duration) -> Self {
        Self { last: Instant::now(), pause: Duration::ZERO, patience }
    }

    /// Returns the time of the next scan. It is sooner once the group has exited, because all
    /// remaining processes are outside it.
    fn next(&self, group_is_there: bool) -> Instant {
        self.last + if group_is_there { self.pause.max(self.patience) } else { self.pause }
    }

    fn put_off(&mut self) {
        self.pause = (self.pause * 2).clamp(SOON, SELDOM);
        self.last = Instant::now();
    }
}

/// Tracks which processes were sent SIGTERM. Each gets it once, because some programs treat a
/// second one as a forced exit.
#[derive(Debug)]
struct Ending {
    /// The process group that was signalled as a whole.
    group: Option<i32>,
    /// The time of that signal, in the unit of [`tree::Member::began`].
    at: u64,
    asked: BTreeSet<i32>,
    looks: Looks,
}

impl Ending {
    fn new(group: Option<i32>) -> Self {
        let at = u64::try_from(uptime().as_millis() / 10).unwrap_or_default();
        // If the group could not be signalled, scan immediately.
        let patience = group.map_or(Duration::ZERO, |_| ENDS_WITHIN);
        Self { group, at, asked: BTreeSet::new(), looks: Looks::new(patience) }
    }

    /// Sends SIGTERM to processes that have not received it. A process started after the first
    /// signal is probably doing cleanup, and is spared until its parent exits.
    fn ask(&mut self, all: &[Member]) {
        let me = getpid().as_raw_pid();
        for member in all {
            let is_old = member.began <= self.at;
            let was_asked = is_old && self.group == Some(member.group);
            if !was_asked && (is_old || member.parent == me) && self.asked.insert(member.id) {
                tree::signal(member.id, Signal::TERM);
            }
        }
        self.looks.put_off();
    }
}

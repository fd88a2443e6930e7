//! The keeper of one program: a small process that stands between an agent and what it runs, so that
//! nothing of it outlives its run.
//!
//! Whatever a program starts stays below its keeper, also what its parent forgot or gave a session of
//! its own, for orphans become the keeper's children. So the keeper knows when nothing is left, and
//! ends then. The agent's end of the line closes when the agent is killed, too: then the keeper kills
//! all that is below it, as often as it takes.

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

/// What processes list it as. Its line of arguments names no program and no agent either, so that
/// whoever kills these by name does not kill their keeper.
const NAME: &str = "keeper";
/// How long the program's group may take to end before the keeper looks for others, who know nothing yet.
const ENDS_WITHIN: Duration = Duration::from_millis(250);
/// The same after it was killed: what takes that long waits for a processor.
const DIES_WITHIN: Duration = Duration::from_secs(1);
/// Between looks: ever more seldom.
const SOON: Duration = Duration::from_millis(10);
const SELDOM: Duration = Duration::from_secs(1);

/// Keeps the program that the agent names on standard input; returns when nothing of it is left.
pub(super) fn keep() -> io::Result<()> {
    let mut agent = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let ends = signal(SignalKind::child())?;
        turn_a_deaf_ear()?;
        fs::write("/proc/self/comm", NAME)?;
        // Ctrl-C at the agent's terminal is for the agent alone.
        setsid()?;
        set_child_subreaper(Some(getpid()))?;
        // An agent that is gone already wants nothing any more.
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

/// Signals that reach a whole service, or a whole session, are for the program to heed.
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

/// Starts the program in a group of its own.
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
    // Its outputs are those of its keeper, which the agent reads.
    let program = command.stdin(Stdio::null()).process_group(0).spawn()?;
    i32::try_from(program.id()).map_err(io::Error::other)
}

/// A program that was started, with all that came of it.
#[derive(Debug)]
struct Keeper<'a> {
    agent: ControlSocket,
    /// The process that was started, and the group that it leads.
    program: i32,
    has_ended: bool,
    group: Option<&'a ControlGroup>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Runs,
    /// It was asked to end.
    Ends(Ending),
    /// Nobody waits for it any more.
    Dies(Looks),
}

impl Keeper<'_> {
    /// Does what the agent says until nothing is left.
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

    /// Buries who has ended; whether anybody is left.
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

    /// Signals the program's process group, which nearly always is all there is, and costs little. Returns
    /// the group, if it can be signalled: once its first process has ended its number may be another's.
    fn signal(&self, signal: Signal) -> Option<i32> {
        let group = Pid::from_raw(self.program).filter(|_| !self.has_ended)?;
        kill_process_group(group, signal).is_ok().then_some(self.program)
    }

    /// When to look for those whom a signal to the group did not reach.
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

/// When to look for what is below the keeper: hundreds of keepers may want to at once.
#[derive(Debug)]
struct Looks {
    last: Instant,
    pause: Duration,
    /// How long the group may take to end before others are looked for.
    patience: Duration,
}

impl Looks {
    fn new(patience: Duration) -> Self {
        Self { last: Instant::now(), pause: Duration::ZERO, patience }
    }

    /// Where the group has gone and somebody is left, that is whom to look for.
    fn next(&self, group_is_there: bool) -> Instant {
        self.last + if group_is_there { self.pause.max(self.patience) } else { self.pause }
    }

    fn put_off(&mut self) {
        self.pause = (self.pause * 2).clamp(SOON, SELDOM);
        self.last = Instant::now();
    }
}

/// Who was asked to end: everybody once, as some programs take a second time for impatience.
#[derive(Debug)]
struct Ending {
    /// The group that was asked as a whole.
    group: Option<i32>,
    /// When it was, as [`tree::Member::began`] counts.
    at: u64,
    asked: BTreeSet<i32>,
    looks: Looks,
}

impl Ending {
    fn new(group: Option<i32>) -> Self {
        let at = u64::try_from(uptime().as_millis() / 10).unwrap_or_default();
        // Where no group could be asked the others are looked for at once.
        let patience = group.map_or(Duration::ZERO, |_| ENDS_WITHIN);
        Self { group, at, asked: BTreeSet::new(), looks: Looks::new(patience) }
    }

    /// Asks those who were not. Whoever began later does what its parent wants done before the end, and
    /// is left alone until that has gone.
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

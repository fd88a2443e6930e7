//! A program under way, as its agent sees it: a line to its keeper.

use std::{
    io::{self, Read as _},
    net::Shutdown,
    os::{fd::AsFd as _, unix::process::ExitStatusExt as _},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use pogo::{ChildContext, Exit, http::Pen};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::UnixStream,
    process::Command,
    task::JoinSet,
    time::timeout,
};

use super::{
    DeadlineExpired, Memory, Settings,
    orphans::{self, Keeper},
    parts::KEEP,
    scribe::Scribe,
    set_environment, turn,
    watchdog::{Deadline, Renewal},
    words::{Control, Order, Word},
};

/// How long dropping one may take until its keeper has killed everything. A keeper that gets no time on a
/// busy machine kills it later.
const KILLED_WITHIN: Duration = Duration::from_millis(50);

/// How long the last lines may take, once nobody is left who could write.
const COPIED_WITHIN: Duration = Duration::from_secs(1);

/// A program and all that it started; what is left is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Process {
    keeper: Keeper,
    /// Writes down what it says, until nobody can say anything any more.
    copies: JoinSet<()>,
    line: Lines<BufReader<UnixStream>>,
    is_gone: bool,
    /// Present if the program is strict or needs a quorum.
    renewal: Option<Renewal>,
}

impl Process {
    /// Starts it; that the program cannot be run shows only as its exit.
    pub(super) async fn start(
        scribe: &Scribe,
        settings: &Settings,
        cx: &ChildContext<Memory>,
    ) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut agent = UnixStream::from_std(ours)?;
        let mut keeper = orphans::start(command(settings, cx, theirs.into()))?;
        let mut copies = JoinSet::new();
        let (stdout, stderr) = keeper.outputs();
        if let Some(stdout) = stdout {
            copies.spawn(scribe.clone().copy(Pen::Stdout, stdout));
        }
        if let Some(stderr) = stderr {
            copies.spawn(scribe.clone().copy(Pen::Stderr, stderr));
        }
        let deadline = Deadline::of(cx).await.map_err(io::Error::other)?;
        let order = Order {
            turn: turn::name(scribe.child().as_str(), settings),
            program: settings.program.clone(),
            args: settings.args.clone(),
            dir: settings.dir.clone(),
            user: settings.user.clone(),
            open_files: crate::agent::open_files::given(),
            deadline,
        };
        agent.write_all(&order.to_bytes()?).await?;
        let renew = |_| Renewal::start(cx.clone(), agent.as_fd().try_clone_to_owned()?);
        let renewal = deadline.map(renew).transpose()?;
        Ok(Self { keeper, copies, line: BufReader::new(agent).lines(), is_gone: false, renewal })
    }

    /// Asks all of it to end.
    pub(super) fn terminate(&mut self) {
        Control::Terminate.send(self.stream());
    }

    /// Waits for the end of the program itself; what it started may live on.
    ///
    /// # Cancel safety
    /// May be dropped and called again until it has answered.
    pub(super) async fn exit(&mut self) -> Exit {
        match self.next_word().await {
            Some(Word::Ended(status)) => {
                let status = ExitStatus::from_raw(status);
                // It says "exit status: 3" or "signal: 9 (SIGKILL)".
                if status.success() { Ok(()) } else { Err(status.to_string().into()) }
            }
            Some(Word::Expired) => Err(DeadlineExpired.into()),
            Some(Word::Refused(why)) => Err(why.into()),
            Some(Word::Gone) | None => {
                let status = self.keeper.end().await?;
                Err(format!("its keeper ended before it: {status}").into())
            }
        }
    }

    /// Waits until nothing of it is left.
    ///
    /// # Cancel safety
    /// May be dropped and called again.
    pub(super) async fn gone(&mut self) {
        self.wait_for_end().await;
        // What it said last is still on its way.
        let copied = async { while self.copies.join_next().await.is_some() {} };
        drop(timeout(COPIED_WITHIN, copied).await);
    }

    async fn wait_for_end(&mut self) {
        while !self.is_gone {
            match self.next_word().await {
                Some(Word::Gone) => {
                    drop(self.keeper.end().await);
                    self.is_gone = true;
                }
                Some(Word::Ended(_) | Word::Refused(_) | Word::Expired) => {}
                None => {
                    // Killed by somebody, or it had nothing to keep.
                    drop(self.keeper.end().await);
                    self.keeper.end_rest().await;
                    self.is_gone = true;
                }
            }
        }
    }

    async fn next_word(&mut self) -> Option<Word> {
        let line = self.line.next_line().await.ok()??;
        serde_json::from_str(&line).ok()
    }

    fn stream(&mut self) -> &UnixStream {
        self.line.get_ref().get_ref()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.renewal = None;
        // They end with the last that could write, whoever waits for that.
        self.copies.detach_all();
        if self.is_gone {
            return;
        }
        // Without a handle to wait with, the line closes a moment later all the same.
        let Ok(line) = self.stream().as_fd().try_clone_to_owned() else { return };
        let mut line = std::os::unix::net::UnixStream::from(line);
        let waits = line
            .shutdown(Shutdown::Write)
            .and_then(|()| line.set_nonblocking(false))
            .and_then(|()| line.set_read_timeout(Some(KILLED_WITHIN)));
        if waits.is_ok() {
            drop(line.read_to_end(&mut Vec::new()));
        }
    }
}

fn command(settings: &Settings, cx: &ChildContext<Memory>, line: std::os::fd::OwnedFd) -> Command {
    // This very program, also where its file was replaced meanwhile.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("keeper")
        .arg(KEEP)
        .stdin(Stdio::from(line))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    set_environment(&mut command, settings, cx.token());
    command
}

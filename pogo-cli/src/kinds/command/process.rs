//! The agent's handle to a running program, which it controls through the program's shim.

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
    process::{ChildStderr, ChildStdout, Command},
    task::JoinSet,
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    DeadlineExpired, Environment, ScheduleState, Settings,
    orphans::{self, Shim},
    output_capture::OutputCapture,
    reexec::SHIM_ARG,
    run_lock,
    shim_protocol::{Control, LaunchRequest, ShimStatus},
    termination::Cleanup,
    watchdog::{Deadline, start_renewal},
};

/// How long `drop` blocks while the shim kills the program. On a busy machine the shim may finish
/// later.
const KILL_TIMEOUT: Duration = Duration::from_millis(50);

/// How long to wait for remaining output after all processes have exited.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

/// A running program and its descendants. Dropping it kills them all.
#[derive(Debug)]
pub(super) struct Process {
    shim: Shim,
    /// Tasks that capture stdout and stderr until the pipes close.
    copies: JoinSet<()>,
    socket: Lines<BufReader<UnixStream>>,
    cleanup: Cleanup,
    /// Present if the program is strict or needs a quorum.
    renewal: Option<AbortOnDropHandle<()>>,
}

impl Process {
    /// Starts the program under a shim. A failure to execute it is reported by [`Self::exit`].
    pub(super) async fn spawn(
        settings: &Settings,
        environment: &Environment,
        cx: &ChildContext<ScheduleState>,
    ) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut agent = UnixStream::from_std(ours)?;
        let shim = orphans::start(command(environment, theirs.into()))?;
        let deadline = Deadline::of(cx).await.map_err(io::Error::other)?;
        let request = LaunchRequest {
            lock: run_lock::name(cx.id().as_str(), settings),
            program: settings.program.clone(),
            args: settings.args.clone(),
            dir: settings.dir.clone(),
            user: settings.user.clone(),
            stop: settings.stop(),
            open_files: crate::agent::open_files::given(),
            deadline,
        };
        agent.write_all(&request.to_bytes()?).await?;
        let renew = |_| start_renewal(cx.clone(), agent.as_fd().try_clone_to_owned()?);
        let renewal = deadline.map(renew).transpose()?;
        Ok(Self {
            shim,
            copies: JoinSet::new(),
            socket: BufReader::new(agent).lines(),
            cleanup: Cleanup::default(),
            renewal,
        })
    }

    /// Returns the process id of the shim, from which the program's processes descend.
    pub(super) const fn id(&self) -> i32 {
        self.shim.id()
    }

    /// Takes the program's stdout and stderr pipes. The program blocks unless they are read.
    pub(super) fn outputs(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        self.shim.outputs()
    }

    /// Copies the program's output to `capture`.
    pub(super) fn capture(&mut self, capture: &OutputCapture) {
        let (stdout, stderr) = self.outputs();
        if let Some(stdout) = stdout {
            self.copies.spawn(capture.clone().copy(Pen::Stdout, stdout));
        }
        if let Some(stderr) = stderr {
            self.copies.spawn(capture.clone().copy(Pen::Stderr, stderr));
        }
    }

    /// Asks the shim to send the program's stop signal.
    pub(super) fn terminate(&mut self) {
        Control::Terminate.send(self.stream());
    }

    /// Waits until the program exits or its deadline expires. Its descendants may still be running.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Do not call it again after it has returned.
    pub(super) async fn exit(&mut self) -> Exit {
        match self.next_status().await {
            Some(ShimStatus::Ended(status)) => {
                let status = ExitStatus::from_raw(status);
                // The text is, for example, "exit status: 3" or "signal: 9 (SIGKILL)".
                if status.success() { Ok(()) } else { Err(status.to_string().into()) }
            }
            Some(ShimStatus::Expired | ShimStatus::Killed) => Err(DeadlineExpired.into()),
            Some(ShimStatus::Refused(why)) => Err(why.into()),
            Some(ShimStatus::Gone | ShimStatus::Leftovers) | None => {
                let status = self.shim.end().await?;
                Err(format!("the program's supervising process exited unexpectedly: {status}")
                    .into())
            }
        }
    }

    /// Waits until the program and all its descendants have exited.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn gone(&mut self) {
        self.wait_for_end().await;
        // The last output may still be in the pipes.
        let copied = async { while self.copies.join_next().await.is_some() {} };
        drop(timeout(OUTPUT_TIMEOUT, copied).await);
    }

    pub(super) const fn cleanup(&self) -> Cleanup {
        self.cleanup
    }

    async fn wait_for_end(&mut self) {
        while !self.cleanup.is_complete {
            match self.next_status().await {
                Some(ShimStatus::Gone) => {
                    drop(self.shim.end().await);
                    self.cleanup.is_complete = true;
                }
                Some(ShimStatus::Leftovers) => self.cleanup.had_leftovers = true,
                Some(ShimStatus::Killed) => self.cleanup.was_fenced = true,
                Some(ShimStatus::Ended(_) | ShimStatus::Refused(_) | ShimStatus::Expired) => {}
                None => {
                    // The shim was killed, or could not start the program.
                    drop(self.shim.end().await);
                    self.shim.kill_descendants().await;
                    self.cleanup.is_complete = true;
                }
            }
        }
    }

    async fn next_status(&mut self) -> Option<ShimStatus> {
        let line = self.socket.next_line().await.ok()??;
        serde_json::from_str(&line).ok()
    }

    fn stream(&mut self) -> &UnixStream {
        self.socket.get_ref().get_ref()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.renewal = None;
        // Keep capturing output until the pipes close.
        self.copies.detach_all();
        if self.cleanup.is_complete {
            return;
        }
        // If the socket cannot be duplicated, skip the wait. Closing it still makes the shim kill
        // the program.
        let Ok(socket) = self.stream().as_fd().try_clone_to_owned() else { return };
        let mut socket = std::os::unix::net::UnixStream::from(socket);
        let waits = socket
            .shutdown(Shutdown::Write)
            .and_then(|()| socket.set_nonblocking(false))
            .and_then(|()| socket.set_read_timeout(Some(KILL_TIMEOUT)));
        if waits.is_ok() {
            drop(socket.read_to_end(&mut Vec::new()));
        }
    }
}

fn command(environment: &Environment, socket: std::os::fd::OwnedFd) -> Command {
    // This path names the running binary even if an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("keeper")
        .arg(SHIM_ARG)
        .stdin(Stdio::from(socket))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    environment.apply(&mut command);
    command
}

//! Runs a program on systems other than Linux, which have no shim. The program gets a process
//! group, and the group is killed when its leader exits.

use std::{io, process::Stdio};

use pogo::{ChildContext, Exit, http::Pen};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};

use super::{
    Environment, ScheduleState, Settings, output_capture::OutputCapture, stop::Stop,
    termination::Cleanup,
};

/// A running program. Dropping it kills the rest of its process group.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    group: Group,
    stop: Stop,
}

impl Process {
    /// Starts the program. A failure to execute it is reported by [`Self::exit`].
    #[expect(clippy::unused_async, reason = "the Linux version is async")]
    pub(super) async fn spawn(
        settings: &Settings,
        environment: &Environment,
        _cx: &ChildContext<ScheduleState>,
    ) -> io::Result<Self> {
        let mut command = command(settings)?;
        environment.apply(&mut command);
        if let Some(dir) = &settings.dir {
            command.current_dir(dir);
        }
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.kill_on_drop(true).spawn()?;
        let group = Group::of(&child);
        Ok(Self { child, group, stop: settings.stop() })
    }

    /// Returns the program's process id, or 0 once it has exited.
    pub(super) fn id(&self) -> i32 {
        self.child.id().map_or(0, u32::cast_signed)
    }

    /// Takes the program's stdout and stderr pipes. The program blocks unless they are read.
    pub(super) fn outputs(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Copies the program's output to `capture`.
    pub(super) fn capture(&mut self, capture: &OutputCapture) {
        // These tasks end when the last writer closes the pipe.
        if let Some(stdout) = self.child.stdout.take() {
            tokio::spawn(capture.clone().copy(Pen::Stdout, stdout));
        }
        if let Some(stderr) = self.child.stderr.take() {
            tokio::spawn(capture.clone().copy(Pen::Stderr, stderr));
        }
    }

    /// Sends the program's stop signal.
    pub(super) fn terminate(&self) {
        self.group.terminate(self.stop, self.child.id().is_some());
    }

    /// Waits for the program to exit and returns its result.
    pub(super) async fn exit(&mut self) -> Exit {
        let status = self.child.wait().await?;
        // The text is, for example, "exit status: 3" or "signal: 9 (SIGKILL)".
        if status.success() { Ok(()) } else { Err(status.to_string().into()) }
    }

    pub(super) fn cleanup(&self) -> Cleanup {
        Cleanup { is_complete: self.child.id().is_none(), ..Cleanup::default() }
    }

    /// Waits for the program to exit. The rest of the group is killed on drop.
    pub(super) async fn gone(&mut self) {
        drop(self.child.wait().await);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.group.kill();
    }
}

#[cfg(unix)]
fn command(settings: &Settings) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(super::reexec::EXEC_ARG).arg(std::process::id().to_string());
    command.arg(settings.user.as_deref().unwrap_or_default());
    command.arg(&settings.program).args(&settings.args);
    command.stdin(Stdio::null()).process_group(0);
    Ok(command)
}

#[cfg(not(unix))]
#[expect(clippy::unnecessary_wraps, reason = "the Unix version can fail")]
fn command(settings: &Settings) -> io::Result<Command> {
    let mut command = Command::new(&settings.program);
    command.args(&settings.args).stdin(Stdio::null());
    Ok(command)
}

/// A process group, identified by the process id of its leader.
#[cfg(unix)]
#[derive(Debug)]
struct Group(Option<rustix::process::Pid>);

#[cfg(unix)]
impl Group {
    fn of(child: &Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Self(id.and_then(rustix::process::Pid::from_raw))
    }

    fn terminate(&self, stop: Stop, has_leader: bool) {
        match (stop.target, self.0.filter(|_| has_leader)) {
            (super::stop::StopTarget::All, _) => self.signal(stop.signal.into()),
            (super::stop::StopTarget::Main, Some(leader)) => {
                // An error means that the process has already exited.
                let _ = rustix::process::kill_process(leader, stop.signal.into());
            }
            (super::stop::StopTarget::Main, None) => self.signal(rustix::process::Signal::TERM),
        }
    }

    fn kill(&self) {
        self.signal(rustix::process::Signal::KILL);
    }

    fn signal(&self, signal: rustix::process::Signal) {
        if let Some(group) = self.0 {
            // An error means that the group has already exited.
            let _ = rustix::process::kill_process_group(group, signal);
        }
    }
}

/// Placeholder for systems without process groups. There, dropping the handle kills only the
/// program itself.
#[cfg(not(unix))]
#[derive(Debug)]
struct Group;

#[cfg(not(unix))]
#[expect(clippy::unused_self, reason = "the Unix version uses it")]
impl Group {
    fn of(_: &Child) -> Self {
        Self
    }

    fn terminate(&self, _: Stop, _: bool) {}

    fn kill(&self) {}
}

//! A process and what it starts, on systems where no keeper can find all of that: one group, which ends
//! with its first process.

use std::{io, process::Stdio};

use pogo::{ChildContext, Exit, http::Pen};
use tokio::process::{Child, Command};

use super::{Memory, Settings, scribe::Scribe, set_environment};

/// A process under way; what is left of its group is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    group: Group,
}

impl Process {
    /// Starts it; that the program cannot be run shows only as its exit.
    #[expect(clippy::unused_async, reason = "elsewhere it waits")]
    pub(super) async fn start(
        scribe: &Scribe,
        settings: &Settings,
        cx: &ChildContext<Memory>,
    ) -> io::Result<Self> {
        let mut command = command(settings)?;
        set_environment(&mut command, settings, cx.token());
        if let Some(dir) = &settings.dir {
            command.current_dir(dir);
        }
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        // They end with the last that could write.
        if let Some(stdout) = child.stdout.take() {
            tokio::spawn(scribe.clone().copy(Pen::Stdout, stdout));
        }
        if let Some(stderr) = child.stderr.take() {
            tokio::spawn(scribe.clone().copy(Pen::Stderr, stderr));
        }
        let group = Group::of(&child);
        Ok(Self { child, group })
    }

    /// Asks it to end.
    pub(super) fn terminate(&self) {
        self.group.terminate();
    }

    /// Waits for its end.
    pub(super) async fn exit(&mut self) -> Exit {
        let status = self.child.wait().await?;
        // It says "exit status: 3" or "signal: 9 (SIGKILL)".
        if status.success() { Ok(()) } else { Err(status.to_string().into()) }
    }

    /// Waits for its end; what is left of the group goes as this is dropped.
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
    command.arg(super::parts::BECOME).arg(std::process::id().to_string());
    command.arg(settings.user.as_deref().unwrap_or_default());
    command.arg(&settings.program).args(&settings.args);
    command.stdin(Stdio::null()).process_group(0);
    Ok(command)
}

#[cfg(not(unix))]
fn command(settings: &Settings) -> io::Result<Command> {
    let mut command = Command::new(&settings.program);
    command.args(&settings.args).stdin(Stdio::null());
    Ok(command)
}

/// A process group by the id of its first process.
#[cfg(unix)]
#[derive(Debug)]
struct Group(Option<rustix::process::Pid>);

#[cfg(unix)]
impl Group {
    fn of(child: &Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Self(id.and_then(rustix::process::Pid::from_raw))
    }

    fn terminate(&self) {
        self.signal(rustix::process::Signal::TERM);
    }

    fn kill(&self) {
        self.signal(rustix::process::Signal::KILL);
    }

    fn signal(&self, signal: rustix::process::Signal) {
        if let Some(group) = self.0 {
            // Where nothing of it is left there is nobody to tell.
            let _ = rustix::process::kill_process_group(group, signal);
        }
    }
}

/// Where there are no groups the process itself is killed as its handle is dropped.
#[cfg(not(unix))]
#[derive(Debug)]
struct Group;

#[cfg(not(unix))]
impl Group {
    fn of(_: &Child) -> Self {
        Self
    }

    fn terminate(&self) {}

    fn kill(&self) {}
}

//! Spawns, signals and reaps one agent process.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
    sync::{Arc, OnceLock},
    thread,
    time::{Duration, Instant},
};

use pogo_http::clock::monotonic;
use serde::Deserialize;
use tokio::{sync::oneshot, task::spawn_blocking, time::timeout};

use super::{FleetError, client::TOKEN};

/// The parameters for spawning an agent.
#[derive(Debug)]
pub(super) struct Launch<'a> {
    pub(super) program: &'a Path,
    pub(super) name: &'a str,
    pub(super) url: &'a str,
    /// Additional command-line arguments.
    pub(super) flags: &'a [String],
    pub(super) http: SocketAddr,
    pub(super) spans: PathBuf,
    pub(super) log: PathBuf,
    pub(super) timeout: Duration,
}

/// A running agent process, killed on drop.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) name: String,
    pub(super) http: SocketAddr,
    pub(super) spans: PathBuf,
    log: PathBuf,
    child: Option<Child>,
    /// When the process's exit was detected, if it has exited.
    pub(super) ended: Arc<OnceLock<Duration>>,
}

/// The time at which a process was killed, on the machine's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Killed {
    /// The time just before the signal was sent. The process's runs count as ended at this time.
    pub at: Duration,
    /// The time after the signal was sent, when the process no longer executes. Under load, this
    /// may be sampled after other members have already taken over.
    pub over_at: Duration,
}

#[derive(Deserialize)]
struct Ready {
    event: String,
    http: SocketAddr,
}

/// Number of log lines to include in an error.
const TAIL: usize = 20;

impl Process {
    /// Spawns an agent and waits for its ready line.
    pub(super) async fn start(launch: Launch<'_>) -> Result<Self, FleetError> {
        let mut child = spawn(&launch)
            .map_err(|source| FleetError::Spawn { program: launch.program.to_owned(), source })?;
        let stdout = child.stdout.take();
        let ended = Arc::default();
        let mut process = Self {
            name: launch.name.to_owned(),
            http: launch.http,
            spans: launch.spans,
            log: launch.log,
            child: Some(child),
            ended: Arc::clone(&ended),
        };
        let ready = stdout.map(|stdout| listen(stdout, ended));
        let heard = async {
            match ready {
                Some(ready) => ready.await.ok(),
                None => None,
            }
        };
        match timeout(launch.timeout, heard).await {
            Ok(Some(http)) => {
                process.http = http;
                Ok(process)
            }
            Ok(None) => Err(process.failure("exited before it was ready")),
            Err(_) => Err(process.failure("timed out before it was ready")),
        }
    }

    /// Returns the process id.
    pub(super) fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Kills the process as `kill -9` does, and reaps it.
    pub(super) async fn kill(mut self) -> io::Result<Killed> {
        let child = self.child.take();
        // Use a separate thread, so that other tasks cannot delay the timestamps.
        let reaped = spawn_blocking(move || {
            let at = monotonic();
            let Some(mut child) = child else { return Ok(Killed { at, over_at: at }) };
            child.kill()?;
            let over_at = monotonic();
            child.wait()?;
            Ok(Killed { at, over_at })
        });
        reaped.await.map_err(io::Error::other)?
    }

    /// Pauses or resumes the process.
    #[cfg(unix)]
    pub(super) fn freeze(&self, is_frozen: bool) -> io::Result<()> {
        use rustix::process::{Pid, Signal, kill_process};
        let child = self.child.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(kill_process(
            Pid::from_child(child),
            if is_frozen { Signal::STOP } else { Signal::CONT },
        )?)
    }

    #[cfg(not(unix))]
    #[expect(clippy::unused_self, reason = "the Unix version uses it")]
    pub(super) fn freeze(&self, _: bool) -> io::Result<()> {
        Err(io::Error::other("pausing a process is not supported on this platform"))
    }

    /// Requests a graceful shutdown, and kills the process if it does not exit in time.
    pub(super) async fn stop(mut self, within: Duration) {
        let child = self.child.take();
        let stopped = spawn_blocking(move || child.map(|child| end(child, within)));
        // This fails only if the runtime is shutting down.
        drop(stopped.await);
    }

    /// Builds an error that includes the last lines of the agent's log.
    pub(super) fn failure(&self, what: &'static str) -> FleetError {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let tail = lines.iter().skip(lines.len().saturating_sub(TAIL)).copied();
        FleetError::Agent {
            name: self.name.clone(),
            what,
            log: tail.collect::<Vec<_>>().join("\n"),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Ignore errors: the process may already have exited.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

fn spawn(launch: &Launch<'_>) -> io::Result<Child> {
    let log = File::create(&launch.log)?;
    File::create(&launch.spans)?;
    let mut command = Command::new(launch.program);
    command
        .args(["agent", "--json", "--until-stdin-closes", "--http", &launch.http.to_string()])
        .args(["--name", launch.name, "--backend", launch.url])
        .args(launch.flags)
        .arg("--spans")
        .arg(&launch.spans)
        // The pipe closes when this process exits for any reason, which stops the agent.
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log);
    // Do not inherit settings meant for the user's own agent.
    for (variable, _) in env::vars_os() {
        let is_setting = variable.to_str().is_some_and(|name| name.starts_with("POGO_"));
        if is_setting && variable != "POGO_LOG" {
            command.env_remove(variable);
        }
    }
    command.envs(TOKEN.as_ref().map(|token| ("POGO_HTTP_TOKEN", token.expose())));
    // The cluster ends with the command, so it needs no durable backend.
    command.env(pogo_backend::Waiver::Loss.variable(), "yes");
    // Use a new process group, so that Ctrl-C reaches only this process.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command.spawn()
}

/// Returns a receiver for the HTTP address in the agent's ready line. Discards later output and
/// sets `ended` when stdout closes.
fn listen(stdout: ChildStdout, ended: Arc<OnceLock<Duration>>) -> oneshot::Receiver<SocketAddr> {
    let (sender, receiver) = oneshot::channel();
    thread::spawn(move || {
        let mut sender = Some(sender);
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            let ready = serde_json::from_str(&line).ok().filter(|it: &Ready| it.event == "ready");
            if let Some((ready, sender)) = ready.and_then(|ready| Some((ready, sender.take()?))) {
                // The receiver may have timed out.
                let _ = sender.send(ready.http);
            }
        }
        ended.get_or_init(monotonic);
    });
    receiver
}

fn end(mut child: Child, within: Duration) {
    drop(child.stdin.take());
    let deadline = Instant::now() + within;
    while Instant::now() < deadline {
        match child.try_wait() {
            Ok(None) => thread::sleep(Duration::from_millis(5)),
            Ok(Some(_)) => return,
            Err(_) => break,
        }
    }
    drop(child.kill());
    drop(child.wait());
}

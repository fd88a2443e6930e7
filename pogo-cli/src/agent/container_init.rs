//! A minimal init process, for running as PID 1 in a container.
//!
//! PID 1 inherits all orphaned processes and has no default signal handlers. Pogo therefore
//! re-executes itself as a child, while the parent forwards signals and reaps zombies. The parent
//! exits with the agent, which stops the container.

#[cfg(target_os = "linux")]
use std::{
    io::{self, IsTerminal as _},
    process::{Command, ExitCode},
};

#[cfg(target_os = "linux")]
use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitOptions, kill_process, wait},
};
#[cfg(target_os = "linux")]
use tokio::signal::unix::{SignalKind, signal};

/// If this process is PID 1, runs the program as a child and returns its exit code.
///
/// Returns `None` if this is not PID 1 or the child cannot be spawned. The caller then runs the
/// program directly.
#[cfg(target_os = "linux")]
pub(crate) fn stand_in() -> Option<ExitCode> {
    if std::process::id() != 1 {
        return None;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { supervise().await.ok() })
}

/// Returns `None`: the init process is only needed on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) const fn stand_in() -> Option<std::process::ExitCode> {
    None
}

#[cfg(target_os = "linux")]
async fn supervise() -> io::Result<ExitCode> {
    // This process has the same environment as the agent, including its tokens.
    super::privacy::protect()?;
    let mut child_exits = signal(SignalKind::child())?;
    let mut signals = vec![
        (signal(SignalKind::terminate())?, Signal::TERM),
        (signal(SignalKind::hangup())?, Signal::HUP),
        (signal(SignalKind::user_defined1())?, Signal::USR1),
        (signal(SignalKind::user_defined2())?, Signal::USR2),
    ];
    // A terminal signals both processes. Forwarding would look like a second Ctrl-C.
    let interrupt = signal(SignalKind::interrupt())?;
    let quit = signal(SignalKind::quit())?;
    if !io::stdin().is_terminal() {
        signals.extend([(interrupt, Signal::INT), (quit, Signal::QUIT)]);
    }
    let mut args = std::env::args_os();
    let mut command = Command::new("/proc/self/exe");
    if let Some(name) = args.next() {
        std::os::unix::process::CommandExt::arg0(&mut command, name);
    }
    let child = Pid::from_child(&command.args(args).spawn()?);
    loop {
        if let Some(code) = reap(child) {
            return Ok(code);
        }
        let signals = signals.iter_mut().map(|(listener, signal)| {
            Box::pin(async {
                listener.recv().await;
                *signal
            })
        });
        tokio::select! {
            _ = child_exits.recv() => {}
            (signal, ..) = futures_util::future::select_all(signals) => {
                // If the child has just exited, the next iteration reaps it.
                let _ = kill_process(child, signal);
            }
        }
    }
}

/// Reaps all exited processes. Returns the exit code once `child` has exited.
#[cfg(target_os = "linux")]
fn reap(child: Pid) -> Option<ExitCode> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((ended, status))) if ended == child => {
                // Follow the shell convention of 128 plus the signal number.
                let code =
                    status.exit_status().or_else(|| Some(128 + status.terminating_signal()?));
                return Some(
                    code.and_then(|it| u8::try_from(it).ok())
                        .map_or(ExitCode::FAILURE, ExitCode::from),
                );
            }
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Ok(None) => return None,
            Err(_) => return Some(ExitCode::FAILURE),
        }
    }
}

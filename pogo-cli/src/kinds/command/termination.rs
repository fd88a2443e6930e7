//! Reports how Pogo ended a program's processes, in the program's output and the agent's log.
//!
//! A run is aborted by dropping its future, so the report is written on drop. That covers every path to a kill.

use futures_util::FutureExt as _;
use pogo::{ChildContext, Exit, Shutdown, StopReason, http::Pen};
use tokio::time::Instant;

use super::{Process, ScheduleState, has_expired, output_capture::OutputCapture};

/// What is known about the end of a program's processes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cleanup {
    /// All processes have exited.
    pub(super) is_complete: bool,
    /// Processes outlived the program, and were asked to stop.
    pub(super) had_leftovers: bool,
    /// The shim sent SIGKILL at the lease or quorum deadline.
    pub(super) was_fenced: bool,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Running,
    Signalled(Instant),
    /// The program exited by itself.
    Exited {
        is_success: bool,
    },
}

/// A [`Process`] that reports a forced end when it is dropped.
pub(super) struct ReportedProcess<'a> {
    process: Process,
    capture: &'a OutputCapture,
    cx: &'a ChildContext<ScheduleState>,
    stage: Stage,
}

impl<'a> ReportedProcess<'a> {
    pub(super) const fn new(
        process: Process,
        capture: &'a OutputCapture,
        cx: &'a ChildContext<ScheduleState>,
    ) -> Self {
        Self { process, capture, cx, stage: Stage::Running }
    }

    /// See [`Process::exit`].
    pub(super) async fn exit(&mut self) -> Exit {
        let exit = self.process.exit().await;
        self.stage = if has_expired(&exit) {
            Stage::Signalled(Instant::now())
        } else {
            Stage::Exited { is_success: exit.is_ok() }
        };
        exit
    }

    /// See [`Process::terminate`].
    pub(super) fn terminate(&mut self) {
        if matches!(self.stage, Stage::Running) {
            self.stage = Stage::Signalled(Instant::now());
        }
        self.process.terminate();
    }

    /// See [`Process::gone`].
    pub(super) async fn gone(&mut self) {
        self.process.gone().await;
    }

    fn report_leftovers(&self, is_success: bool) {
        let verb = if self.process.cleanup().is_complete { "stopped" } else { "killed" };
        let text = format!("{verb} the processes that the program left running when it exited");
        if is_success {
            self.capture.warn(&format!("{text}: a program must stay in the foreground"));
        } else {
            self.capture.write(Pen::Pogo, text);
        }
    }
}

impl Drop for ReportedProcess<'_> {
    fn drop(&mut self) {
        let cleanup = self.process.cleanup();
        let cause = stop_cause(self.cx);
        let warn = |why: &str| self.capture.warn(&format!("killed with SIGKILL{cause}: {why}"));
        match self.stage {
            Stage::Exited { is_success } if cleanup.had_leftovers => {
                self.report_leftovers(is_success);
            }
            _ if cleanup.was_fenced => warn("it was still running at the lease or quorum deadline"),
            Stage::Exited { .. } => {}
            _ if cleanup.is_complete => {}
            _ if self.cx.grace_period() == Shutdown::Immediate => {
                let text = format!("killed with SIGKILL{cause}: the spec has no grace period");
                self.capture.write(Pen::Pogo, text);
            }
            Stage::Signalled(at) => warn(&format!(
                "it was still running when its grace period ended, {:.1?} after the stop signal",
                at.elapsed()
            )),
            Stage::Running => warn("no time was left for a grace period"),
        }
    }
}

/// Returns why the child was asked to stop, in parentheses after a space. It is empty without a stop request.
pub(super) fn stop_cause(cx: &ChildContext<ScheduleState>) -> String {
    let cause = match tokio::task::unconstrained(cx.stopping()).now_or_never() {
        Some(StopReason::Moving { to }) => return format!(" (moving to {to})"),
        Some(StopReason::Terminated) => "child removed",
        Some(StopReason::Replaced) => "spec replaced",
        Some(StopReason::Draining) => "member draining",
        Some(StopReason::OwnershipLost) => "lease or quorum lost",
        Some(StopReason::Superseded) => "superseded by another instance",
        Some(StopReason::Restarted) => "restart or start timeout",
        Some(StopReason::SupervisorStopped) => "agent shutting down",
        Some(StopReason::Paused) => "paused",
        Some(_) | None => return String::new(),
    };
    format!(" ({cause})")
}

//! Keeps the shim of a strict or quorum program informed of the lease or quorum deadline.
//!
//! A frozen agent cannot stop its programs, and other members will start them again. The shim therefore stops the
//! program at the deadline, unless the agent has extended it.

use std::{io, os::fd::OwnedFd, sync::LazyLock, time::Duration};

use pogo::{ChildContext, Stopped};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

use super::{ScheduleState, shim_protocol::Control};

/// Minimum time between two renewals.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// Renewals have their own thread, so that an agent that is merely busy does not lose its programs.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("pogo-watchdog").enable_time().build()
});

/// When the shim must stop its program. Both times are absolute values of [`uptime`], so a delayed message cannot
/// extend them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deadline {
    pub(super) terminate_at: Duration,
    pub(super) kill_at: Duration,
}

impl Deadline {
    /// Returns the run's current deadline, or `None` if it has none.
    pub(super) async fn of(cx: &ChildContext<ScheduleState>) -> Result<Option<Self>, Stopped> {
        let now = uptime();
        Ok(cx.stop_deadline().await?.map(|left| Self {
            terminate_at: now.saturating_add(left.stop_in),
            kill_at: now.saturating_add(left.kill_in),
        }))
    }

    /// Applies a renewal. A renewal never brings the deadline forward.
    pub(super) fn extend(&mut self, renewed: Self) {
        self.terminate_at = self.terminate_at.max(renewed.terminate_at);
        self.kill_at = self.kill_at.max(renewed.kill_at);
    }
}

/// Returns the time since boot. All processes share this clock, and it keeps running during suspend.
pub(super) fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Sends a shim's deadlines to `socket`, which must be non-blocking, until the handle is dropped.
pub(super) fn start_renewal(
    cx: ChildContext<ScheduleState>,
    socket: OwnedFd,
) -> io::Result<AbortOnDropHandle<()>> {
    let runtime = RUNTIME
        .as_ref()
        .map_err(|error| io::Error::other(format!("cannot start the watchdog thread: {error}")))?;
    let task = runtime.spawn(async move {
        while let Ok(Some(deadline)) = Deadline::of(&cx).await {
            Control::Renew(deadline).send(&socket);
            let left = deadline.terminate_at.saturating_sub(uptime());
            sleep((left / 4).max(MIN_INTERVAL)).await;
        }
    });
    Ok(AbortOnDropHandle::new(task))
}

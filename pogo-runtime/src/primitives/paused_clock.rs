//! A clock that follows the paused clock of a test's tokio runtime.

use std::time::Duration;

use pogo_backend::SystemClock;
use pogo_core::time::{Clock, Now, Timestamp, WallTime};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::Instant,
};

/// Tokio's clock counts as paused if it does not advance in this much real time.
const OBSERVATION: Duration = Duration::from_micros(50);

/// Begins at the system's time of day, and then advances with tokio's clock.
#[derive(Debug)]
pub(crate) struct PausedClock {
    runtime: Handle,
    start: Instant,
    start_wall: WallTime,
}

impl PausedClock {
    /// Returns `None` unless the clock of the current runtime is paused. Tokio has no method that tells this.
    pub(crate) fn of_current_runtime() -> Option<Self> {
        let runtime = Handle::try_current().ok()?;
        if runtime.runtime_flavor() != RuntimeFlavor::CurrentThread {
            return None;
        }

        let start = Instant::now();
        let system = SystemClock::start_now();
        while system.now().mono.since(Timestamp::ZERO) < OBSERVATION {
            std::hint::spin_loop();
        }

        start.elapsed().is_zero().then(|| Self { runtime, start, start_wall: system.now().wall })
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Now {
        // On another thread, tokio would return the real time.
        let _entered = self.runtime.enter();
        let elapsed = self.start.elapsed();

        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let wall = WallTime::from_millis(self.start_wall.as_millis().saturating_add(millis));
        Now { mono: Timestamp::from_start(elapsed), wall }
    }
}

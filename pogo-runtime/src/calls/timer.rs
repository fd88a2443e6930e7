//! The timer for call timeouts.
//!
//! It has its own runtime. The caller's clock jumps ahead if a test has paused it, and the driver's
//! runtime stops with its supervisor.

use std::{
    sync::{OnceLock, mpsc},
    thread,
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    time::{Sleep, sleep},
};

/// The process-wide real-time timer runtime. Its thread starts with the first call.
static REAL_TIME: OnceLock<Option<Handle>> = OnceLock::new();

/// A source of timeouts. The default uses real time.
#[derive(Debug, Default)]
pub(crate) struct CallTimer(Option<Handle>);

impl CallTimer {
    /// Creates a timer that uses the clock of the given runtime, which must outlive all calls.
    pub(crate) const fn by(clock: Handle) -> Self {
        Self(Some(clock))
    }

    /// Returns a future that resolves after `time`.
    pub(crate) fn sleep(&self, time: Duration) -> Sleep {
        let clock = self.0.as_ref().or_else(|| REAL_TIME.get_or_init(start_thread).as_ref());
        // Fall back to the caller's clock if the timer thread could not be started.
        let _clock = clock.map(Handle::enter);
        sleep(time)
    }
}

fn start_thread() -> Option<Handle> {
    let (sender, receiver) = mpsc::channel();
    let clock = thread::Builder::new().name("pogo-clock".to_owned()).spawn(move || {
        let Ok(runtime) = Builder::new_current_thread().enable_time().build() else { return };
        // The receiver is waiting, so this cannot fail.
        drop(sender.send(runtime.handle().clone()));
        runtime.block_on(std::future::pending::<()>());
    });
    clock.ok().and_then(|_| receiver.recv().ok())
}

//! Lets a member finish its shutdown after `main` has returned (R23).
//!
//! Dropping the last handle only requests the shutdown, and the end of the process would cut it short. The drop cannot wait
//! for the driver, because it may run on the only thread that can end the runs. An `atexit` hook waits instead. By then,
//! `#[tokio::main]` has dropped its tasks and finished its blocking work.
//!
//! The hook decides nothing. The node still releases a claim only after its run has exited, and a member that has not left in
//! time counts as crashed.

use std::{
    cell::Cell,
    ffi::c_int,
    process,
    sync::{Mutex, Once, PoisonError, TryLockError},
    thread,
    time::Duration,
};

use pogo_backend::SystemClock;
use pogo_core::time::Clock;

use crate::{
    LOG,
    primitives::{detached_log::log_detached, fifo_watch},
};

/// The longest wait for all members together. The manual promises less than 2 s.
const EXIT_TIMEOUT: Duration = Duration::from_millis(1900);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The longest time for which the drop of a handle waits for its log message.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);

/// The drivers that were told to shut down because their last handle was dropped.
static LEAVING: Mutex<Vec<DriverThread>> = Mutex::new(Vec::new());

thread_local! {
    /// Whether a panic outside any task has dropped a handle on this thread. It has no destructor, so the hook can read it.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

// SAFETY: This is the signature of `atexit` in ISO C, whose library `std` links on every supported platform. The function only
// stores a pointer to code, which stays valid: a dynamic library runs its hooks before it is unloaded.
#[expect(unsafe_code, reason = "the standard library has no hook for the end of the process")]
unsafe extern "C" {
    safe fn atexit(hook: extern "C" fn()) -> c_int;
}

/// A driver thread for which the exit of the process can wait.
#[derive(Debug, Clone)]
pub(crate) struct DriverThread {
    /// The process that has the thread. A forked child inherits this value, but not the thread.
    process: u32,
    /// Closes when the thread has finished.
    ready: fifo_watch::Receiver<bool>,
}

impl DriverThread {
    pub(crate) fn new(ready: fifo_watch::Receiver<bool>) -> Self {
        Self { process: process::id(), ready }
    }

    /// Makes the exit of the process wait for the thread, unless a panic is dropping the member's last handle.
    pub(super) fn await_at_exit(self) {
        static INSTALLED: Once = Once::new();
        if thread::panicking() || !self.is_running() {
            return;
        }

        // Hooks run in reverse order. A late one precedes the clean-up of C libraries that the backend may still need.
        INSTALLED.call_once(|| {
            if atexit(wait_for_drivers) != 0 {
                log_in_drop(|| {
                    tracing::warn!(target: LOG, "cannot install the exit hook; await `leave` before `main` returns");
                });
            }
        });

        let mut leaving = LEAVING.lock().unwrap_or_else(PoisonError::into_inner);
        leaving.retain(Self::is_running);
        leaving.push(self);
    }

    fn is_running(&self) -> bool {
        self.process == process::id() && self.ready.has_changed().is_ok()
    }
}

/// Logs from the drop of a handle, which may be in a thread-local value.
pub(super) fn log_in_drop(log: impl FnOnce() + Send + 'static) {
    log_detached(LOG_TIMEOUT, log);
}

/// A part of every handle that notices a panic of `main`.
///
/// The last handle cannot notice it alone. If a task has that handle, a worker thread drops it, and that thread is not panicking.
#[derive(Debug)]
pub(super) struct PanicDetector;

impl Drop for PanicDetector {
    fn drop(&mut self) {
        // The runtime catches the panic of a task, even if the task runs on the main thread.
        if thread::panicking() && tokio::task::try_id().is_none() {
            HAS_PANICKED.set(true);
        }
    }
}

/// Runs on the thread that ends the process. It must not log, because a subscriber's thread-local values are already destroyed.
#[expect(clippy::disallowed_methods, reason = "the exiting thread has no runtime")]
extern "C" fn wait_for_drivers() {
    if HAS_PANICKED.get() {
        return;
    }

    let clock = SystemClock::start_now();
    let deadline = clock.now().mono + EXIT_TIMEOUT;
    while is_any_driver_running() && clock.now().mono < deadline {
        thread::sleep(POLL_INTERVAL);
    }
}

/// Never blocks, because a forked child may have inherited the lock from a thread that it does not have.
fn is_any_driver_running() -> bool {
    let leaving = match LEAVING.try_lock() {
        Ok(leaving) => leaving,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return true,
    };
    leaving.iter().any(DriverThread::is_running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forked_child_does_not_wait_for_a_thread_of_its_parent() {
        let ready = fifo_watch::Sender::new(true);
        let own = DriverThread::new(ready.subscribe());
        let inherited = DriverThread { process: own.process + 1, ..own.clone() };
        assert!(own.is_running() && !inherited.is_running());

        drop(ready);
        assert!(!own.is_running());
    }
}

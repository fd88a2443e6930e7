//! Logs from a thread that must not call the application's subscriber.
//!
//! A subscriber can block, and it panics once its thread-local values have been destroyed. In the destructor of another
//! thread-local value, that panic aborts the process.

use std::{sync::mpsc, thread, time::Duration};

/// Calls `log` on a new thread, and waits for at most `timeout`. The message is lost if no thread can be started.
pub(crate) fn log_detached(timeout: Duration, log: impl FnOnce() + Send + 'static) {
    let (logging, finished) = mpsc::channel::<()>();
    drop(thread::Builder::new().name("pogo-log".to_owned()).spawn(move || {
        log();
        drop(logging);
    }));

    let _disconnected = finished.recv_timeout(timeout);
}

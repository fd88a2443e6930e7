//! Waits until the operating system asks this process to stop.

use std::{future::Future, io, process};

use tokio_util::sync::CancellationToken;

use crate::LOG;

/// Returns whether the kernel discards a stop signal for which this process has no handler, as it does for the first
/// process of a container.
pub(crate) fn are_signals_discarded() -> bool {
    cfg!(unix) && process::id() == 1
}

/// Installs the signal handlers, and cancels `request` at the first signal for as long as the current runtime runs.
pub(crate) fn forward_stop_signal(request: CancellationToken) {
    match stop_signal() {
        Ok(signal) => drop(tokio::spawn(async move {
            signal.await;
            request.cancel();
        })),
        Err(error) => {
            tracing::warn!(target: LOG, %error, "cannot install the signal handlers; a SIGTERM during the start is lost");
        }
    }
}

#[cfg(unix)]
pub(super) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

#[cfg(windows)]
pub(super) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

    let mut interrupt = ctrl_c()?;
    let mut terminate = ctrl_break()?;
    let mut close = ctrl_close()?;
    let mut shutdown = ctrl_shutdown()?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = close.recv() => {}
            _ = shutdown.recv() => {}
        }
    })
}

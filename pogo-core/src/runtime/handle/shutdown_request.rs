//! Waits until the operating system or an operator asks this member to stop.

use std::{future::Future, io};

use super::supervisor::Supervisor;

impl<B> Supervisor<B> {
    /// Returns a future that resolves on SIGTERM or Ctrl-C, or when the supervisor has [`stopped`](Self::stopped), for
    /// example after an operator's drain. Call [`drain_and_shutdown`](Self::drain_and_shutdown) next.
    ///
    /// On Windows, Ctrl-Break, closing the console and a system shutdown take the place of SIGTERM.
    ///
    /// This call installs the signal handlers, so these signals no longer end the process, even after the future is
    /// dropped. The future does not keep the member alive.
    ///
    /// # Errors
    /// Fails if the operating system refuses a signal handler. The supervisor keeps running.
    ///
    /// # Panics
    /// Panics unless it is called within a tokio runtime that has I/O enabled, such as that of `#[tokio::main]`.
    ///
    /// # Cancel safety
    /// A signal is lost if it arrives while no such future exists. To wait in a `select!` loop, create and pin the
    /// future before the loop.
    ///
    /// # Examples
    /// ```
    /// # async fn example<B>(supervisor: pogo_core::runtime::Supervisor<B>) -> std::io::Result<()> {
    /// supervisor.shutdown_requested().await?;
    /// supervisor.drain_and_shutdown(supervisor.drain_timeout()).await;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("SIGTERM", "ctrl_c", "signal"))]
    pub fn shutdown_requested(&self) -> impl Future<Output = io::Result<()>> + Send + use<B> {
        let signal = stop_signal();
        let stopped = self.stopped();
        async move {
            let signal = signal?;
            tokio::select! {
                () = signal => {}
                () = stopped => {}
            }
            Ok(())
        }
    }
}

#[cfg(unix)]
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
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
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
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

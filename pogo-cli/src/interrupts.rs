//! Signal listeners for Ctrl-C, SIGTERM and SIGHUP.

use std::io;

use tokio::signal;

/// Listens for Ctrl-C and SIGTERM. Signals that arrive between calls to `next` are not lost.
#[derive(Debug)]
pub(crate) struct Interrupts {
    #[cfg(unix)]
    signals: [signal::unix::Signal; 2],
    #[cfg(windows)]
    signals: [signal::windows::CtrlC; 1],
}

impl Interrupts {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// Fails if a signal handler cannot be registered.
    #[cfg(unix)]
    pub(crate) fn listen() -> io::Result<Self> {
        use signal::unix::{SignalKind, signal};
        Ok(Self { signals: [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?] })
    }

    /// Installs the signal handlers.
    ///
    /// # Errors
    /// Fails if a signal handler cannot be registered.
    #[cfg(windows)]
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self { signals: [signal::windows::ctrl_c()?] })
    }

    /// Waits for the next Ctrl-C or SIGTERM.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) {
        self.next_number().await;
    }

    /// Like [`Self::next`], and returns the signal's number.
    pub(crate) async fn next_number(&mut self) -> u8 {
        const SIGINT: u8 = 2;
        const SIGTERM: u8 = 15;
        let waits = self.signals.iter_mut().map(|signal| Box::pin(signal.recv()));
        let (_, index, _) = futures_util::future::select_all(waits).await;
        if index == 0 { SIGINT } else { SIGTERM }
    }
}

/// Listens for SIGHUP, which requests a configuration reload. Never fires on non-Unix platforms.
#[derive(Debug)]
pub(crate) struct Hangups {
    #[cfg(unix)]
    signal: signal::unix::Signal,
}

impl Hangups {
    /// Installs the handler, so that SIGHUP no longer terminates the process.
    ///
    /// # Errors
    /// Fails if a signal handler cannot be registered.
    #[cfg_attr(not(unix), expect(clippy::unnecessary_wraps, reason = "it can fail on Unix"))]
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            #[cfg(unix)]
            signal: signal::unix::signal(signal::unix::SignalKind::hangup())?,
        })
    }

    /// Waits for SIGHUP. Returns immediately if one arrived since the last call.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) {
        #[cfg(unix)]
        if self.signal.recv().await.is_some() {
            return;
        }
        std::future::pending::<()>().await;
    }
}

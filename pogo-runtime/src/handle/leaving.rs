//! Waiting for the end of a member, and leaving the cluster.

use std::{
    future::{Future, IntoFuture, pending},
    io,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use pogo_core::node::DrainReport;
use tokio_util::sync::CancellationToken;

use super::{members::request_drain, stop_signal::stop_signal, supervisor::Supervisor};
use crate::{error::Stopped, messages::command::Command};

/// # Leave the cluster
impl<B> Supervisor<B> {
    /// Runs until SIGTERM, Ctrl-C or an operator's drain. Then moves this member's children elsewhere, leaves the cluster
    /// and waits until the supervisor has exited.
    ///
    /// This is [`shutdown_requested`](Self::shutdown_requested) followed by [`leave`](Self::leave). The call installs the
    /// signal handlers, so these signals no longer end the process. The future keeps the member alive.
    ///
    /// # Errors
    /// Fails as [`shutdown_requested`](Self::shutdown_requested) does, and then does not leave.
    ///
    /// # Panics
    /// Panics unless it is called within a tokio runtime that has I/O enabled, such as that of `#[tokio::main]`.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel a drain that has begun. A signal is lost if it arrives while no such future
    /// exists.
    ///
    /// # Examples
    /// ```
    /// # async fn example<B>(supervisor: pogo_runtime::Supervisor<B>) -> std::io::Result<()> {
    /// supervisor.run_until_shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn run_until_shutdown(&self) -> impl Future<Output = io::Result<()>> + Send + use<B> {
        let requested = self.shutdown_requested();
        let leaving = self.leave();
        async move {
            requested.await?;
            leaving.await;
            Ok(())
        }
    }

    /// Returns a future that resolves on SIGTERM or Ctrl-C, or when the supervisor has [`stopped`](Self::stopped), for
    /// example after an operator's drain. Finish the application's own work next, and then [`leave`](Self::leave).
    ///
    /// Once the future has resolved, scheduled jobs leave new runs to the member that takes them over.
    ///
    /// On Windows, Ctrl-Break, closing the console and a system shutdown take the place of SIGTERM.
    ///
    /// This call installs the signal handlers, so these signals no longer end the process, even after the future is
    /// dropped. The future does not keep the member alive.
    ///
    /// # Errors
    /// Fails if the operating system refuses a signal handler. The supervisor keeps running.
    ///
    /// Also fails if the member has [started before its join](crate::Builder::start), and that join has failed.
    /// The supervisor has then stopped.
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
    /// # async fn example<B>(supervisor: pogo_runtime::Supervisor<B>) -> std::io::Result<()> {
    /// supervisor.shutdown_requested().await?;
    /// // Stop accepting requests here.
    /// supervisor.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("SIGTERM", "ctrl_c", "signal"))]
    pub fn shutdown_requested(&self) -> impl Future<Output = io::Result<()>> + Send + use<B> {
        let signal = stop_signal();
        let stopped = self.stopped();
        let facts = Arc::clone(&self.inner.facts);

        async move {
            let signal = signal?;
            let earlier_signal = async {
                match facts.start.stop_request.get() {
                    Some(request) => request.cancelled().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = signal => {}
                () = earlier_signal => {}
                () = stopped => {}
            }
            facts.shutdown.cancel();

            facts.start.refusal().map_or(Ok(()), |error| Err(io::Error::other(error)))
        }
    }

    /// Moves this member's children elsewhere, leaves the cluster and waits until the supervisor has exited.
    ///
    /// Children that have not moved after the [`drain_timeout`](Self::drain_timeout) are stopped, with their grace
    /// period. Change that time with [`within`](Leaving::within). If a drain is already in progress, the call waits for it.
    ///
    /// Resolves to the [`DrainReport`]. That is `None` if there was no drain, because the member had not joined, had already
    /// stopped or had been evicted. The supervisor has exited in either case.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel a drain that has begun.
    #[doc(alias("drain_and_shutdown", "graceful_shutdown"))]
    pub fn leave(&self) -> Leaving {
        Leaving { member: self.over(), within: self.drain_timeout() }
    }

    /// Returns the default timeout of [`leave`](Self::leave), which suits the backend: 30 s with the `wan`
    /// preset of gossip and libp2p, and 10 s with the other presets and built-in backends.
    pub fn drain_timeout(&self) -> Duration {
        self.inner.drain_timeout
    }

    /// Stops the local children without a drain, leaves the cluster and waits until the supervisor has exited.
    ///
    /// Other members take over the children. The call waits neither for that nor for
    /// [busy](crate::ChildContext::busy) children. Further calls wait for the same shutdown.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the shutdown.
    pub async fn shutdown(&self) {
        // Sending fails only if the driver has already exited.
        drop(self.inner.commands.send(Command::Shutdown));
        self.stopped().await;
    }

    /// Returns a future that resolves when the supervisor has exited for any reason, for example
    /// because an operator drained this member. The future does not keep the member alive.
    ///
    /// # Cancel safety
    /// The future is cancel safe.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<B> {
        let mut ready = self.inner.ready.clone();
        async move { while ready.changed().await.is_ok() {} }
    }
}

/// Records that `member` is about to leave, as [`Supervisor::shutdown_requested`] does after a signal.
pub fn begin_shutdown<B>(member: &Supervisor<B>) {
    member.inner.facts.shutdown.cancel();
}

/// Returns a token that is cancelled once `member` is about to leave.
pub fn shutdown_token<B>(member: &Supervisor<B>) -> CancellationToken {
    member.inner.facts.shutdown.child_token()
}

/// A departure from the cluster that has not begun yet. Await it to [leave](Supervisor::leave).
#[derive(Debug)]
#[must_use = "the member does not leave until this is awaited"]
pub struct Leaving {
    member: Supervisor<()>,
    within: Duration,
}

impl Leaving {
    /// Sets how long the children may take to move.
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }
}

impl IntoFuture for Leaving {
    type Output = Option<DrainReport>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { member, within } = self;
        Box::pin(async move {
            begin_shutdown(&member);
            if member.inner.router.pending_join().is_some() {
                member.shutdown().await;
                return None;
            }

            let report = match member.me().await {
                Ok(me) => request_drain(&member, &me.id.name, within).await.ok().flatten(),
                Err(Stopped) => None,
            };
            member.shutdown().await;
            report
        })
    }
}

//! Simulates a paused process for a manually driven node.
//!
//! All members of a simulated cluster share one runtime. To pause one member, every poll of its
//! runs passes through a gate that can be closed.

use std::{
    pin::Pin,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Blocks the polling of futures while the simulated process is paused.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    is_closed: AtomicBool,
    /// Tasks to wake when the gate opens.
    waiting: Mutex<Vec<Waker>>,
}

impl Gate {
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn open(&self) {
        self.is_closed.store(false, Ordering::Release);
        let waiting = std::mem::take(&mut *self.waiting());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Wraps a future so that it is polled only while the gate is open.
    pub(super) const fn pass<F>(&self, future: F) -> Gated<'_, F> {
        Gated { gate: self, future }
    }

    /// Returns true if the gate is closed, and in that case registers `waker` for when it opens.
    fn holds(&self, waker: &Waker) -> bool {
        if !self.is_closed.load(Ordering::Acquire) {
            return false;
        }
        self.waiting().push(waker.clone());
        // Check again: the gate may have opened before the waker was registered.
        self.is_closed.load(Ordering::Acquire)
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn waiting(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The future returned by [`Gate::pass`].
#[derive(Debug)]
pub(super) struct Gated<'a, F> {
    gate: &'a Gate,
    future: F,
}

impl<F: Future + Unpin> Future for Gated<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if self.gate.holds(cx.waker()) {
            return Poll::Pending;
        }
        Pin::new(&mut self.future).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn paused_run_resumes_when_the_gate_opens() {
        let gate = Arc::<Gate>::default();
        gate.close();
        let its = Arc::clone(&gate);
        let mut run = tokio::spawn(async move { its.pass(std::future::ready(7)).await });
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert_eq!((&mut run).now_or_never().map(Result::ok), None);
        gate.open();
        assert_eq!(run.await.unwrap(), 7);
    }
}

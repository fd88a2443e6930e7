//! What holds the runs of a process that stands still, where its node is driven by hand.
//!
//! A stopped process polls nothing. Runs in a simulated cluster share a runtime with those of other members, so
//! each of their polls goes through here.

use std::{
    pin::Pin,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Open, unless the process stands still.
#[derive(Debug, Default)]
pub(super) struct Gate {
    is_closed: AtomicBool,
    /// Who wants to be polled once it is open again.
    waiting: Mutex<Vec<Waker>>,
}

impl Gate {
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(super) fn open(&self) {
        self.is_closed.store(false, Ordering::Release);
        let waiting = std::mem::take(&mut *self.waiting());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// A future that is polled only while this is open.
    pub(super) const fn pass<F>(&self, future: F) -> Gated<'_, F> {
        Gated { gate: self, future }
    }

    /// Whether it is closed; the waker hears when it is no more.
    fn holds(&self, waker: &Waker) -> bool {
        if !self.is_closed.load(Ordering::Acquire) {
            return false;
        }
        self.waiting().push(waker.clone());
        // It may have been opened meanwhile, by somebody who did not see the waker.
        self.is_closed.load(Ordering::Acquire)
    }

    /// What a panic left behind is still whole: all is changed in single steps.
    fn waiting(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// See [`Gate::pass`].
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
    async fn run_of_a_process_that_stands_still_goes_on_with_it() {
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

//! A `watch` channel that wakes its receivers in the order in which they began to wait.
//!
//! Tokio's channel wakes them in random order, so the same seed would not give the same simulated run. Use this one if
//! several tasks can wait for one value.

use std::{ops::Deref, sync::Arc};

use tokio::sync::{
    Notify,
    watch::{self, error::RecvError},
};

#[derive(Debug, Clone, Default)]
pub(crate) struct Sender<T> {
    values: watch::Sender<T>,
    // Declared after `values`, so that the receivers find the channel closed.
    waiters: NotifyOnDrop,
}

#[derive(Debug, Clone, Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { values: watch::Sender::new(value), waiters: NotifyOnDrop::default() }
    }

    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { values: self.values.subscribe(), waiters: Some(Arc::clone(&self.waiters.0)) }
    }

    /// Replaces the value, even if there is no receiver.
    pub(crate) fn send(&self, value: T) {
        self.values.send_replace(value);
        self.waiters.0.notify_waiters();
    }

    /// Wakes the receivers if `modify` returns `true`.
    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        if self.values.send_if_modified(modify) {
            self.waiters.0.notify_waiters();
        }
    }

    pub(crate) fn borrow(&self) -> watch::Ref<'_, T> {
        self.values.borrow()
    }

    /// Returns whether there is no receiver.
    pub(crate) fn is_closed(&self) -> bool {
        self.values.is_closed()
    }

    /// Waits until there is no receiver.
    pub(crate) async fn closed(&self) {
        self.values.closed().await;
    }
}

/// Its methods behave like those of tokio's receiver, and are cancel safe.
#[derive(Debug, Clone)]
pub(crate) struct Receiver<T> {
    values: watch::Receiver<T>,
    /// `None` if the application has supplied a channel of its own.
    waiters: Option<Arc<Notify>>,
}

impl<T> Receiver<T> {
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        while let Some(waiters) = &self.waiters {
            // Created before the check, so that a concurrent change is not missed.
            let notified = waiters.notified();
            if !matches!(self.values.has_changed(), Ok(false)) {
                break;
            }
            notified.await;
        }
        self.values.changed().await
    }

    pub(crate) async fn wait_for(&mut self, is_met: impl Fn(&T) -> bool) -> Result<(), RecvError> {
        while !is_met(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }

    pub(crate) fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.values.borrow_and_update()
    }

    pub(crate) fn mark_changed(&mut self) {
        self.values.mark_changed();
    }
}

impl<T> Deref for Receiver<T> {
    type Target = watch::Receiver<T>;

    fn deref(&self) -> &Self::Target {
        &self.values
    }
}

impl<T> From<watch::Receiver<T>> for Receiver<T> {
    fn from(values: watch::Receiver<T>) -> Self {
        Self { values, waiters: None }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn change_and_close_wake_the_receivers_in_order() {
        for is_changed in [true, false] {
            let sender = Sender::new(false);
            let mut tasks = JoinSet::new();
            for number in 0..20 {
                let mut receiver = sender.subscribe();
                tasks.spawn(async move { (number, receiver.wait_for(|it| *it).await.is_ok()) });
            }
            yield_now().await;
            if is_changed {
                sender.send(true);
            } else {
                drop(sender);
            }
            let expected: Vec<_> = (0..20).map(|number| (number, is_changed)).collect();
            assert_eq!(tasks.join_all().await, expected);
        }
    }
}

//! What the mailbox contributes to a run's health: whether it hangs, and whether it keeps losing calls (R37).

use std::sync::{Arc, Weak};

use tokio::time::sleep;

use super::{Mailbox, losses};
use crate::child::run::Run;

impl Mailbox {
    pub(crate) fn is_hung(&self) -> bool {
        self.lock().responsiveness.is_hung
    }

    pub(crate) fn has_sustained_losses(&self) -> bool {
        self.lock().losses.are_sustained()
    }

    /// Returns whether the run has ever looked for a request.
    pub(crate) fn has_reader(&self) -> bool {
        self.lock().responsiveness.has_begun()
    }

    pub(crate) fn has_served(&self) -> bool {
        self.lock().responsiveness.has_served
    }

    /// Counts requests that were refused or have timed out.
    pub(super) fn count_losses(&self, run: &Arc<Run>, lost: usize) {
        if lost == 0 {
            return;
        }

        let begins_series = {
            let queue = &mut *self.lock();
            queue.is_serving() && queue.losses.record(lost, queue.last)
        };

        if begins_series {
            run.runtime.spawn(watch_losses(Arc::downgrade(run)));
        }
    }
}

/// Ends each period of a series of losses, and publishes the changes of the run's health.
async fn watch_losses(run: Weak<Run>) {
    loop {
        sleep(losses::PERIOD).await;
        let Some(run) = run.upgrade().filter(|run| !run.is_over()) else { return };

        let mut queue = run.mailbox.lock();
        let were_sustained = queue.losses.are_sustained();
        let received = queue.last;
        queue.losses.end_period(received);
        let are_sustained = queue.losses.are_sustained();
        let is_over = !queue.losses.is_in_series();
        drop(queue);

        match (were_sustained, are_sustained) {
            (false, true) => run.report_losses(),
            (true, false) => run.publish_health(),
            (false, false) | (true, true) => {}
        }

        if is_over {
            return;
        }
    }
}

//! What a run tells others about itself: its health, and why it left a request unanswered (R37).

use std::fmt;

use super::{
    mailbox::responsiveness::HUNG_AFTER,
    reason::shorten,
    run::{Control, Run},
};
use crate::messages::{notice::Notice, problem::Topic};

const BLOCKING_REASON: &str = "the child does not yield, and blocks its member's runtime: move blocking work to \
                               `cx.spawn_blocking`";
const LOSSES_REASON: &str = "calls keep timing out or being refused as busy: the child gets more requests than it can \
                             serve, or its handlers or its store are slow";

/// Receives the panic that ended a run, or `None` if the run continues or ended otherwise.
type CauseCallback = Box<dyn FnOnce(Option<&str>) + Send>;

#[derive(Default)]
pub(super) struct Condition {
    /// The reason that the child gave to `set_unhealthy`.
    unhealthy: Option<String>,
    /// Whether the run does not yield while its runtime is blocked.
    is_blocking: bool,
    panic: Option<String>,
    callbacks: Vec<CauseCallback>,
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Condition").field("panic", &self.panic).finish_non_exhaustive()
    }
}

/// Callbacks that must be invoked after the run's lock is released.
#[derive(Default)]
#[must_use = "callers are waiting"]
pub(super) struct Explanations(Vec<CauseCallback>, Option<String>);

impl Explanations {
    /// Takes the waiting callbacks, and records the `panic` that has ended the run, if any.
    pub(super) fn take(control: &mut Control, panic: Option<String>) -> Self {
        if panic.is_none() && !control.has_rare() {
            return Self::default();
        }

        let condition = &mut control.rare().condition;
        condition.panic.clone_from(&panic);
        Self(std::mem::take(&mut condition.callbacks), panic)
    }

    pub(super) fn deliver(self) {
        for callback in self.0 {
            callback(self.1.as_deref());
        }
    }
}

impl Run {
    /// Finds out why the run has dropped a reply handle. A panic drops the handle before its message is
    /// known, so `callback` waits for the end of the run's current poll.
    pub(crate) fn explain_loss(&self, callback: impl FnOnce(Option<&str>) + Send + 'static) {
        let mut known = Explanations::default();
        self.update(|control| {
            let is_over = control.is_over;
            let condition = &mut control.rare().condition;
            if is_over {
                known = Explanations(vec![Box::new(callback)], condition.panic.clone());
            } else {
                condition.callbacks.push(Box::new(callback));
            }
        });

        known.deliver();
    }

    pub(super) fn report_health(&self, unhealthy: Option<String>) {
        self.control().rare().condition.unhealthy = unhealthy.map(shorten);
        self.publish_health();
    }

    /// Logs and publishes that the run hangs.
    pub(super) fn report_hang(&self) {
        self.report(Topic::Hung, 1, hang_reason());
        self.publish_health();
    }

    /// Logs and publishes that the run keeps losing calls.
    pub(super) fn report_losses(&self) {
        self.report(Topic::Overloaded, 1, LOSSES_REASON.to_owned());
        self.publish_health();
    }

    /// Publishes whether the run blocks its runtime.
    pub(crate) fn report_blocking(&self, is_blocking: bool) {
        self.control().rare().condition.is_blocking = is_blocking;
        self.publish_health();
    }

    pub(super) fn publish_health(&self) {
        let mut control = self.control();
        let condition = &control.rare().condition;
        let blocking = condition.is_blocking.then(|| BLOCKING_REASON.to_owned());
        let hang = self.mailbox.is_hung().then(hang_reason);
        let own = condition.unhealthy.clone();
        let losses = || self.mailbox.has_sustained_losses().then(|| LOSSES_REASON.to_owned());
        let unhealthy = blocking.or(hang).or(own).or_else(losses);

        // Send while holding the lock, so that the latest state arrives last.
        self.notify(Notice::Health(self.start.run, unhealthy));
        drop(control);
    }
}

fn hang_reason() -> String {
    format!(
        "calls time out, and the child has not read a request for over {HUNG_AFTER:?}: a handler hangs, or waits for a \
         child that waits for this one"
    )
}

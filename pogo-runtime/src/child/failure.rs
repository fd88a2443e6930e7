//! Failures that a child reports without ending, and those that it attributes to its customer (R11).

use std::{error::Error, iter::successors};

use super::{context::ChildContext, definition::ChildError, reason::error_text, run::Run};
use crate::messages::notice::Notice;

/// An error whose cause lies with the customer that a worker serves, such as a revoked token or an unreachable webhook.
///
/// The worker restarts with the usual backoff, and the error is its [`last_failure`](pogo_core::node::ChildInfo::last_failure). However,
/// the cluster stays healthy. The worker is neither moved nor quarantined, and it raises no alert and halts no deploy.
///
/// Do not wrap the errors of your own database in it, because they can show that a member or a release is broken.
///
/// # Examples
/// ```
/// # use pogo_runtime::{CustomerError, Exit};
/// # async fn post(url: &str) -> std::io::Result<()> { Ok(()) }
/// async fn deliver(url: &str) -> Exit {
///     post(url).await.map_err(CustomerError::new)?;
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct CustomerError {
    text: String,
    source: CustomerMark,
}

/// The source of every [`CustomerError`]. A wrapper such as `anyhow` hides the type of an error, but not that of its source.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the cause lies with the customer")]
pub(super) struct CustomerMark;

impl CustomerError {
    /// Attributes an error or a message to the customer.
    pub fn new(error: impl Into<ChildError>) -> Self {
        Self { text: error_text(&*error.into()), source: CustomerMark }
    }
}

/// Returns whether `error` is a [`CustomerError`], or has one among its sources.
pub fn is_customers(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |&error| error.source()).any(<dyn Error>::is::<CustomerMark>)
}

impl Run {
    pub(super) fn report_failure(&self, error: &ChildError) {
        let reason = error_text(&**error);
        self.notify(Notice::Failure {
            run: self.start.run,
            reason,
            is_customers: is_customers(&**error),
        });
    }
}

/// # Report a failure
impl<S> ChildContext<S> {
    /// Makes `error` the child's [`last_failure`](pogo_core::node::ChildInfo::last_failure), although the run continues.
    ///
    /// This affects neither the child's health nor its backoff. Each report is sent to all members, so do not report every retry.
    pub fn report_failure(&self, error: impl Into<ChildError>) {
        self.run.report_failure(&error.into());
    }
}

//! Declares a scheduled function with one call.

use std::sync::Arc;

use futures_util::FutureExt;
use pogo_core::runtime::{Backends, Builder, IntoExit};

use crate::{Run, Schedule};

/// Adds [`cron`](Self::cron) to the supervisor's builder. `pogo::prelude` imports it.
pub trait BuilderExt {
    /// Calls `job` once per due time in the cluster. Every member makes the same call.
    ///
    /// The job is the [singleton](Builder::singleton) `name`, which calls [`Schedule::run`]. Pass that name to
    /// [`Builder::configure`], [`history`](crate::history) or [`trigger`](crate::trigger).
    #[must_use]
    fn cron<F, Fut>(self, name: &str, schedule: Schedule, job: F) -> Self
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static;
}

impl<B: Backends> BuilderExt for Builder<B> {
    fn cron<F, Fut>(self, name: &str, schedule: Schedule, job: F) -> Self
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
    {
        let shared = Arc::new((schedule, job));
        self.singleton(name, move |cx| {
            let shared = Arc::clone(&shared);
            async move {
                let (schedule, job) = &*shared;
                schedule.run(&cx, |run| job(run).map(IntoExit::into_exit)).await
            }
        })
    }
}

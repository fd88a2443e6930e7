//! Declares a scheduled function with one call.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::FutureExt;
use pogo_core::invisible::Escaped;
use pogo_runtime::{
    Backends, Builder, ChildContext, ChildError, CustomerError, Exit, IntoExit, Job, internal,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Run, Schedule, ScheduleError, ScheduleState, driver::LOG};

/// Adds [`cron`](Self::cron) and its other forms to the supervisor's builder. `pogo::prelude` imports it.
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

    /// Like [`cron`](Self::cron), with a schedule for each row that `load` returns. A row is a key and an expression.
    ///
    /// Each row has the child `<name>/<key>`, and [`Run::key`] tells `job` which row is due. The query runs at each `interval`,
    /// with the rules of [`Builder::declare_from`].
    ///
    /// | Event | Result |
    /// |---|---|
    /// | An expression changes | An active run gets up to an hour to finish. The new schedule then applies |
    /// | An expression is invalid | The row has no runs. The error is logged, and is the child's last failure, as a [`CustomerError`] |
    /// | A row disappears | Its active run is asked to stop |
    /// | The row returns | It keeps its history, and does not catch up on the due times that it has missed meanwhile |
    #[must_use]
    fn cron_from<K, E, Rows, F, Fut>(
        self,
        name: impl AsRef<str>,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
        job: F,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<(K, String)>, E>> + Send + 'static,
        K: fmt::Display,
        E: Into<ChildError>,
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static;

    /// The general form of [`cron`](Self::cron) and [`cron_from`](Self::cron_from), for a [`Job`] with settings.
    ///
    /// `schedule` returns the schedule of each child, as in `|row| Ok(Schedule::new(&row.expression)?.attempts(3))`.
    #[must_use]
    fn scheduled_job<T, F, Fut>(
        self,
        job: Job<T>,
        schedule: impl Fn(&T) -> Result<Schedule, ScheduleError> + Send + Sync + 'static,
        function: F,
    ) -> Self
    where
        T: DeserializeOwned + Send + 'static,
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static;
}

impl<B: Backends> BuilderExt for Builder<B> {
    fn cron<F, Fut>(self, name: &str, schedule: Schedule, job: F) -> Self
    where
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
    {
        self.scheduled_job(Job::singleton(name), move |()| Ok(schedule.clone()), job)
    }

    fn cron_from<K, E, Rows, F, Fut>(
        self,
        name: impl AsRef<str>,
        interval: Duration,
        load: impl Fn() -> Rows + Send + Sync + 'static,
        job: F,
    ) -> Self
    where
        Rows: Future<Output = Result<Vec<(K, String)>, E>> + Send + 'static,
        K: fmt::Display,
        E: Into<ChildError>,
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
    {
        let load_rows = move || {
            let loading = load();
            async move {
                let pairs = loading.await.map_err(Into::<ChildError>::into)?;
                let to_row =
                    |(key, schedule): (K, String)| ScheduledRow { key: key.to_string(), schedule };
                Ok::<_, ChildError>(pairs.into_iter().map(to_row).collect::<Vec<_>>())
            }
        };

        let rows = Job::for_rows(name, interval, load_rows);
        self.scheduled_job(rows, |row| Schedule::new(&row.schedule), job)
    }

    fn scheduled_job<T, F, Fut>(
        self,
        job: Job<T>,
        schedule: impl Fn(&T) -> Result<Schedule, ScheduleError> + Send + Sync + 'static,
        function: F,
    ) -> Self
    where
        T: DeserializeOwned + Send + 'static,
        F: Fn(Run) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoExit> + Send + 'static,
    {
        let function = Arc::new(function);
        self.job_with_state(internal::with_schedule(job), move |row, cx| {
            let function = Arc::clone(&function);
            let schedule = schedule(&row);
            async move {
                match schedule {
                    Ok(schedule) => {
                        schedule.run(&cx, |run| function(run).map(IntoExit::into_exit)).await
                    }
                    Err(error) => await_correction(&cx, error).await,
                }
            }
        })
    }
}

/// The arguments of a child of `cron_from`.
#[derive(Serialize, Deserialize)]
struct ScheduledRow {
    key: String,
    schedule: String,
}

impl fmt::Display for ScheduledRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

/// Reports an invalid expression, and waits. A restart would not help, and an edit of the row replaces the child.
async fn await_correction(cx: &ChildContext<ScheduleState>, error: ScheduleError) -> Exit {
    let reason = error.to_string();
    tracing::warn!(target: LOG, child = %Escaped(cx.id()), reason, "the schedule is invalid, so it has no runs");
    cx.report_failure(CustomerError::new(error));

    cx.ready();
    cx.stopping().await;
    Ok(())
}

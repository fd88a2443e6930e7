//! Performs the I/O for the [`Machine`]: timers, checkpoints, the job, logs, metrics and status.

use std::{
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use pogo_core::{
    invisible::Escaped,
    node::{Signal, StopReason},
};
use pogo_runtime::{
    BusyGuard, ChildContext, CustomerError, Exit,
    internal::{self, schedule_meter},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    Outcome, Run, RunRecord, Schedule, ScheduleState,
    machine::{End, Machine, Now, Status},
    metrics,
    record::{from_millis, rfc3339, to_millis},
};

pub(crate) const LOG: &str = "pogo::schedule";
/// The delay before a rejected checkpoint is written again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a stopping child waits for its last checkpoint before it hands the state over instead.
const FINAL_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);

type Context = ChildContext<ScheduleState>;

struct Driver<'a> {
    schedule: &'a Schedule,
    cx: &'a Context,
    machine: Machine<'a>,
    /// A problem with the spec, which is reported if there is no other.
    warning: Option<String>,
    published: Option<(Status, Option<String>)>,
    stop: Option<StopReason>,
    /// Resolves when the member begins to shut down, and is then removed.
    shutdown: Option<BoxFuture<'a, ()>>,
    signals: Option<watch::Receiver<Vec<Signal>>>,
    /// Delays planned moves from before a run is prepared until its outcome is stored.
    guard: Option<BusyGuard>,
    guard_request: Option<BoxFuture<'a, Result<BusyGuard, StopReason>>>,
    checkpoint: Option<BoxFuture<'a, ()>>,
    job: Option<BoxFuture<'a, End>>,
    run: Option<Run>,
}

enum Wake {
    Ended(End),
    Stop(StopReason),
    Shutdown,
    Stored,
    Guard(BusyGuard),
    Triggers(Vec<u64>),
    Timer,
}

/// Runs the schedule until the child is asked to stop.
pub(crate) async fn run<F>(
    schedule: &Schedule,
    cx: &Context,
    warning: Option<String>,
    mut job: impl FnMut(Run) -> F + Send,
) -> Exit
where
    F: Future<Output = Exit> + Send,
{
    if let Some(warning) = &warning {
        tracing::warn!(target: LOG, child = %Escaped(cx.id()), "{warning}");
    }
    let schedule = &schedule.for_child(cx.id());
    let start = Instant::now();
    let wall = || schedule.clock.as_ref().map_or_else(|| cx.now(), |clock| clock());
    // Times are stored in milliseconds.
    let now = || Now { wall: from_millis(to_millis(wall())), mono: start.elapsed() };
    let mut state = cx.inherited()?.unwrap_or_default();
    if let Some(returned_at) = returned_at(cx, &state).await {
        state.skip_absence(returned_at, to_millis(wall()));
    }
    let machine = Machine::resume(schedule, cx.grace_period(), state, now());
    let mut driver = Driver {
        schedule,
        cx,
        machine,
        warning,
        published: None,
        stop: None,
        shutdown: cx
            .supervisor()
            .ok()
            .map(|member| internal::shutdown_token(&member).cancelled_owned().boxed()),
        signals: None,
        guard: None,
        guard_request: None,
        checkpoint: None,
        job: None,
        run: None,
    };
    driver.report();
    cx.ready();
    // Without a supervisor, there are no triggers.
    if let Ok(supervisor) = cx.supervisor()
        && let Ok(signals) = internal::signals(&supervisor).await
    {
        driver.signals.insert(signals).mark_changed();
    }
    while driver.stop.is_none() || driver.job.is_some() {
        driver.start_requests();
        let wake = driver.wait().await;
        driver.machine.set_shutdown(cx.grace_period());
        driver.machine.advance(now());
        driver.handle(wake);
        if let Some(due) = driver.machine.launch() {
            let run =
                driver.run.insert(Run::new(due, driver.machine.attempt(), cx.clone())).clone();
            // The closure may panic before it returns its future.
            let future = catch_unwind(AssertUnwindSafe(|| job(run.clone())));
            let future = async { future.unwrap_or_else(|panic| resume_unwind(panic)).await };
            driver.job = Some(Box::pin(run.execute(future)));
        }
        driver.report();
    }
    driver.save().await
}

impl Driver<'_> {
    fn start_requests(&mut self) {
        if let Some(state) = self.machine.take_checkpoint() {
            self.checkpoint = Some(Box::pin(store(self.cx, state)));
        }
        if !self.machine.is_active() && self.machine.is_stored() {
            // Each run takes a new guard, so that the child can move between consecutive runs.
            self.guard = None;
        }
        if self.machine.wants_to_start() && self.guard.is_none() && self.guard_request.is_none() {
            self.guard_request = Some(Box::pin(self.cx.busy()));
        }
    }

    async fn wait(&mut self) -> Wake {
        tokio::select! {
            // A finished run must not count as interrupted, and a stop must precede a launch.
            biased;
            end = complete(&mut self.job) => Wake::Ended(end),
            reason = self.cx.stopping(), if self.stop.is_none() => Wake::Stop(reason),
            () = complete(&mut self.shutdown) => Wake::Shutdown,
            () = complete(&mut self.checkpoint) => Wake::Stored,
            guard = complete(&mut self.guard_request) => guard.map_or_else(Wake::Stop, Wake::Guard),
            Some(raised) = triggers(self.cx, self.signals.as_mut()) => Wake::Triggers(raised),
            () = sleep(self.machine.timeout()) => Wake::Timer,
        }
    }

    fn handle(&mut self, wake: Wake) {
        match wake {
            Wake::Ended(end) => self.finish(end),
            Wake::Stop(reason) => {
                self.machine.stop(describe(&reason));
                self.stop = Some(reason);
            }
            Wake::Shutdown => self.machine.defer_runs(),
            Wake::Stored => self.machine.checkpoint_stored(),
            Wake::Guard(guard) => {
                self.guard = Some(guard);
                self.machine.prepare(self.cx.member());
            }
            Wake::Triggers(raised) => self.machine.trigger(&raised),
            Wake::Timer => {}
        }
        match (self.machine.grace_left(), &self.run) {
            // A child that stops must store its state now. Its own run then waits for the closures.
            (Some(Duration::ZERO), Some(run)) if run.has_closures() && self.stop.is_none() => {
                run.cancel();
                self.machine.cancel();
            }
            (Some(Duration::ZERO), _) => self.finish(End::Stopped),
            (Some(_), Some(run)) => run.request_stop(),
            _ => {}
        }
    }

    fn finish(&mut self, end: End) {
        // The job may add output when it is dropped.
        self.job = None;
        match &end {
            End::Failed(reason) => self.cx.report_failure(reason.as_str()),
            End::FailedForCustomer(reason) => {
                self.cx.report_failure(CustomerError::new(reason.as_str()));
            }
            End::Completed | End::Interrupted(_) | End::Stopped => {}
        }

        let output = self.run.take().map(|run| run.output().drain(..).collect());
        self.machine.finish(end, output.unwrap_or_default());
    }

    /// Logs and counts the changes of runs, and publishes the status and health if they have changed.
    fn report(&mut self) {
        self.count_ended_runs();
        for run in self.machine.events.drain(..) {
            log(self.cx, &run);
            if let Ok(member) = self.cx.supervisor() {
                metrics::record_change(
                    schedule_meter(&member),
                    &run,
                    self.schedule.planned_start(&run),
                );
            }
            (self.schedule.observer)(&run);
        }
        let current =
            (self.machine.status(), self.machine.problem().or_else(|| self.warning.clone()));
        if self.published.as_ref() == Some(&current) {
            return;
        }
        let (status, problem) = self.published.insert(current);
        if let Err(error) = self.cx.set_status(status) {
            tracing::warn!(target: LOG, child = %Escaped(self.cx.id()), %error, "cannot publish the status");
        }
        match problem {
            Some(problem) => self.cx.set_unhealthy(problem.as_str()),
            None => self.cx.set_healthy(),
        }
    }

    /// Adds the ended runs to the metrics. A member that leaves may not be scraped again, so it passes them to the successor.
    fn count_ended_runs(&mut self) {
        let Ok(member) = self.cx.supervisor() else { return };
        let is_leaving = self.shutdown.is_none()
            || matches!(
                self.stop,
                Some(
                    StopReason::Moving { .. }
                        | StopReason::Draining
                        | StopReason::SupervisorStopped
                )
            );
        if is_leaving {
            return;
        }

        for (outcome, runs) in self.machine.take_uncounted() {
            metrics::record_ends(schedule_meter(&member), outcome, runs);
        }
    }

    /// Stores the final state. A checkpoint is preferred, because it is stored even if the grace period ends first.
    async fn save(self) -> Exit {
        if self.machine.is_stored() || self.stop == Some(StopReason::Terminated) {
            return Ok(());
        }
        let state = self.machine.state();
        let is_owner =
            !matches!(self.stop, Some(StopReason::OwnershipLost | StopReason::Superseded));
        if timeout(FINAL_CHECKPOINT_TIMEOUT, self.cx.checkpoint(&state)).await.is_err() && is_owner
        {
            self.cx.hand_over(&state)?;
        }
        Ok(())
    }
}

/// Returns when a list has brought back the child with `state`, in Unix milliseconds.
async fn returned_at(cx: &Context, state: &ScheduleState) -> Option<u64> {
    let member = cx.supervisor().ok().filter(|_| !state.schedule.is_empty())?;
    let id = cx.id().clone();

    let time = internal::inspect(&member, move |node| node.returned_at(&id)).await.ok()??;
    Some(time.as_millis())
}

/// Waits for the future in `slot` and removes it. Never resolves if there is none.
async fn complete<T>(slot: &mut Option<BoxFuture<'_, T>>) -> T {
    let Some(future) = slot else { return pending().await };
    let output = future.await;
    *slot = None;
    output
}

/// Waits until the signals change, and returns those for this child.
async fn triggers(
    cx: &Context,
    signals: Option<&mut watch::Receiver<Vec<Signal>>>,
) -> Option<Vec<u64>> {
    let signals = signals?;
    signals.changed().await.ok()?;
    let raised = signals.borrow_and_update();
    Some(raised.iter().filter(|it| it.child == *cx.id()).map(|it| it.number).collect())
}

/// Stores a checkpoint. A rejection is retried, because failing the child would abort its run.
async fn store(cx: &Context, state: ScheduleState) {
    let mut is_logged = false;
    while let Err(error) = cx.checkpoint(&state).await {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(target: LOG, child = %Escaped(cx.id()), %error, "the schedule is blocked");
        }
        sleep(RETRY_DELAY).await;
    }
}

fn log(cx: &Context, run: &RunRecord) {
    let child = cx.id();
    let due = rfc3339(run.due);
    let took_ms = run.took_ms;
    let trigger = run.trigger.as_deref();
    let count = run.last_due.and(Some(run.count));
    if let Some(reason) = run.reason.as_deref() {
        tracing::warn!(target: LOG, child = %Escaped(child), %due, trigger, count, took_ms, reason, "scheduled run {}", run.outcome);
    } else if run.outcome == Outcome::Succeeded {
        tracing::info!(target: LOG, child = %Escaped(child), %due, trigger, took_ms, "scheduled run succeeded");
    }
}

const fn describe(reason: &StopReason) -> &'static str {
    match reason {
        StopReason::Replaced => "the job was replaced",
        StopReason::Paused => "the job was paused",
        StopReason::Restarted => "the job was restarted",
        StopReason::Moving { .. } | StopReason::Draining => "its member was drained",
        StopReason::SupervisorStopped => "its member was shut down",
        StopReason::OwnershipLost => "its member lost its lease or quorum",
        StopReason::Superseded => "another instance of the job took over",
        StopReason::Terminated | _ => "the job was stopped",
    }
}

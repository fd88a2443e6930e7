//! Runs a program as a job of [`pogo::schedule`].

use std::time::Duration;

use pogo::{
    Child as _, ChildContext, ChildSpec, Exit, Restart, Shutdown,
    http::Pen,
    schedule::{Interrupted, Run, RunRecord, Schedule},
};
use pogo_http::display::rfc3339;
use tokio::time::timeout;

use super::{
    Command, DESCENDANTS_TIMEOUT, DeadlineExpired, Process, ScheduleState, Settings,
    finish_expired, has_expired, output_capture::OutputCapture, termination::ReportedProcess,
};
use crate::text;

/// Environment variable that holds the due time of the run.
pub(super) const DUE: &str = "POGO_DUE";
/// The delay between attempts to make a temporary schedule permanent.
const REPLACE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the program's schedule, or `None` if it runs continuously.
pub(super) fn parse(settings: &Settings) -> Result<Option<Schedule>, String> {
    let Some(expression) = &settings.schedule else { return Ok(None) };
    let schedule =
        Schedule::lenient(expression, settings.timezone.as_deref()).map_err(|it| it.to_string())?;
    let limit = settings.time_limit.as_deref().map(text::duration).transpose();
    let limit = limit.map_err(|error| format!("`time_limit`: {error}"))?;
    if limit == Some(Duration::ZERO) {
        return Err("`time_limit` must be greater than zero: omit it for no limit".to_owned());
    }

    let mut schedule = schedule
        .missed(settings.missed.unwrap_or_default())
        .overlap(settings.overlap.unwrap_or_default());
    if let Some(retry) = settings.retry {
        schedule = schedule.retry(retry);
    }
    Ok(Some(schedule.time_limit(limit)))
}

/// Returns the next due times of a scheduled program. Any other spec has none.
pub(crate) fn next_due_times(spec: &ChildSpec, count: usize) -> Vec<String> {
    let settings = (spec.kind.as_str() == Command::KIND).then(|| spec.args.decode::<Settings>());
    let schedule = settings.and_then(|settings| parse(&settings.ok()?).ok()?);
    schedule.iter().flat_map(Schedule::upcoming).take(count).collect()
}

/// Runs the schedule until the child is asked to stop.
pub(super) async fn run(
    command: &Command,
    schedule: Schedule,
    settings: &Settings,
    cx: &ChildContext<ScheduleState>,
) -> Exit {
    if cx.spec().restart == Restart::Temporary {
        return Box::pin(become_permanent(cx)).await;
    }
    let capture = OutputCapture::new(&command.output, cx);
    let schedule = schedule.observe(move |run| write_end(&capture, run));
    schedule.run(cx, |run| execute(command, settings.clone(), cx, run)).await
}

/// Replaces a temporary spec, whose schedule would end with this member, and waits to be restarted.
///
/// Such a spec has bypassed [`text::spec`]: it comes from stored data, a snapshot or the library.
async fn become_permanent(cx: &ChildContext<ScheduleState>) -> Exit {
    let supervisor = cx.supervisor()?;
    let child = cx.id();
    tracing::warn!(target: "pogo::schedule", %child, "removing `restart: temporary`, which would end the schedule with this member");
    // A start timeout would end a temporary child.
    cx.ready();
    loop {
        // The spec may have been replaced since this run started.
        if let Some(spec) = supervisor.spec(child).await?
            && spec.restart == Restart::Temporary
            && spec.args == cx.spec().args
            && let Err(error) =
                supervisor.replace_child(ChildSpec::clone(&spec).restart(Restart::Permanent)).await
        {
            cx.set_unhealthy(format!(
                "cannot remove `restart: temporary` from the schedule: {error}"
            ));
        }
        if timeout(REPLACE_RETRY_DELAY, cx.stopping()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Adds the result of a run to the program's output.
fn write_end(capture: &OutputCapture, run: &RunRecord) {
    if let Some(took) = run.took_ms.map(Duration::from_millis) {
        let due = rfc3339(run.due);
        let result = run.reason.as_deref().unwrap_or("ok");
        capture.write(Pen::Pogo, format!("the run due at {due} ended after {took:.1?}: {result}"));
    }
}

/// Passes the program's last lines to the run when it ends, even if it is aborted.
struct LastLines<'a>(&'a OutputCapture, &'a Run);

impl Drop for LastLines<'_> {
    fn drop(&mut self) {
        self.1.log(&self.0.last_lines().join("\n"));
    }
}

/// Runs the program once. Dropping the future kills its processes.
async fn execute(
    command: &Command,
    mut settings: Settings,
    cx: &ChildContext<ScheduleState>,
    run: Run,
) -> Exit {
    settings.env.insert(DUE.to_owned(), rfc3339(run.due()));
    let capture = OutputCapture::new(&command.output, cx);
    let _last_lines = LastLines(&capture, &run);
    let process = Process::start(&capture, &settings, cx, &command.policy).await;
    let process = process.map_err(|error| format!("cannot start: {error}"))?;
    let mut process = ReportedProcess::new(process, &capture, cx);
    let exit = tokio::select! {
        // Check for an exit first, so that a finished run is not reported as interrupted.
        biased;
        exit = process.exit() => exit,
        () = run.stopping() => Ok(()),
    };
    if has_expired(&exit) {
        // The schedule continues if the lease was renewed after all.
        drop(finish_expired(process, &capture, cx).await);
        return Err(Interrupted(DeadlineExpired.to_string()).into());
    }
    process.terminate();
    // After a stop request, the scheduler enforces the grace period. This timeout covers processes
    // that the program left behind. Its minimum leaves time to read the last output.
    let grace = match cx.grace_period() {
        Shutdown::Grace(grace) => grace.max(DESCENDANTS_TIMEOUT),
        Shutdown::Unbounded => Duration::MAX,
        Shutdown::Immediate | _ => DESCENDANTS_TIMEOUT,
    };
    drop(timeout(grace, process.gone()).await);
    exit
}

//! Runs a program that has no schedule, until it exits or its child stops.

use std::{future::pending, time::Duration};

use futures_util::FutureExt as _;
use pogo::{
    ChildContext, Exit, Shutdown,
    http::{Output, Pen},
};
use tokio::time::timeout;

use super::{
    DeadlineExpired, Environment, Process, ScheduleState, Settings, SharedPolicy,
    environment::replica_index,
    health::{Monitor, Registration},
    output_capture::OutputCapture,
    termination::{ReportedProcess, stop_cause},
};

/// How long descendants may take to exit after the program itself has exited.
pub(super) const DESCENDANTS_TIMEOUT: Duration = Duration::from_secs(1);
/// Replaces an unbounded grace period after failed health checks, since a hung program may never exit.
const UNHEALTHY_GRACE: Duration = Duration::from_secs(30);
/// How long a run whose deadline has expired waits for the supervisor's own stop request.
const STOP_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(
    settings: &Settings,
    output: &Output,
    cx: &ChildContext<ScheduleState>,
    policy: &SharedPolicy,
) -> Exit {
    let index = replica_index(cx.spec()).unwrap_or_default();
    let check = settings.health.as_ref().map(|health| health.resolve(index)).transpose()?;
    let capture = OutputCapture::new(output, cx);
    let environment = Environment::load(&capture, settings, cx, policy).await?;

    let mut process = Process::spawn(settings, &environment, cx).await?;
    let registration =
        check.as_ref().and_then(|check| Registration::new(cx.spec(), check, process.id()));
    capture.write(Pen::Pogo, "started".to_owned());
    process.capture(&capture);
    let mut process = ReportedProcess::new(process, &capture, cx);

    let unhealthy = if let Some(check) = check {
        let registration = registration.as_ref();
        Monitor { check, registration, settings, environment: &environment, capture: &capture, cx }
            .until_failed()
            .boxed()
    } else {
        cx.ready();
        pending().boxed()
    };

    let ended = tokio::select! {
        exit = process.exit() => Some(exit),
        _ = cx.stopping() => None,
        error = unhealthy => {
            stop_unhealthy(process, cx.grace_period()).await;
            capture.write(Pen::Pogo, "stopped because its health check failed".to_owned());
            return Err(error);
        }
    };
    if ended.as_ref().is_some_and(has_expired) {
        return finish_expired(process, &capture, cx).await;
    }

    process.terminate();
    if let Some(exit) = ended {
        // Processes that take longer are killed when `process` is dropped.
        drop(timeout(DESCENDANTS_TIMEOUT, process.gone()).await);
        drop(process);
        let how = exit.as_ref().map_or_else(ToString::to_string, |()| "exit status: 0".to_owned());
        capture.write(Pen::Pogo, format!("ended: {how}"));
        return exit;
    }

    // The stop was requested, so any exit status is a success. If the grace period ends first,
    // this future is dropped, which kills all remaining processes.
    process.gone().await;
    drop(process);
    capture.write(Pen::Pogo, format!("stopped on request{}", stop_cause(cx)));
    Ok(())
}

async fn stop_unhealthy(mut process: ReportedProcess<'_>, shutdown: Shutdown) {
    let grace = match shutdown {
        Shutdown::Grace(grace) => grace,
        Shutdown::Unbounded => UNHEALTHY_GRACE,
        Shutdown::Immediate | _ => return,
    };
    process.terminate();
    drop(timeout(grace, process.gone()).await);
}

/// Returns true if the shim is stopping the program because its deadline has passed.
pub(super) fn has_expired(exit: &Exit) -> bool {
    exit.as_ref().is_err_and(|error| error.is::<DeadlineExpired>())
}

/// Ends a run whose program is being stopped by its shim.
///
/// The supervisor normally notices the same expiry and stops the run, which is not a failure. If the lease or quorum
/// was renewed at the last moment, the run fails instead, so that its restart policy applies.
pub(super) async fn finish_expired(
    mut process: ReportedProcess<'_>,
    capture: &OutputCapture,
    cx: &ChildContext<ScheduleState>,
) -> Exit {
    capture.write(Pen::Pogo, DeadlineExpired.to_string());
    let grace =
        if let Shutdown::Grace(grace) = cx.grace_period() { grace } else { DESCENDANTS_TIMEOUT };
    drop(timeout(grace, process.gone()).await);
    drop(process);
    timeout(STOP_REQUEST_TIMEOUT, cx.stopping()).await.map_err(|_elapsed| DeadlineExpired)?;
    Ok(())
}

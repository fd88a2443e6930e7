//! Health checks, which decide when a program is ready and when it has to be restarted.

#[cfg(target_os = "linux")]
mod listeners;
mod settings;
mod siblings;
mod timing;

use std::io::Cursor;

use pogo::{ChildContext, ChildError, Exit, http::Pen};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, copy, sink},
    time::{Instant, sleep, timeout},
};

use self::{settings::Method, timing::Tracker};
pub(super) use self::{
    settings::{Check, HealthCheck},
    siblings::Registration,
};
use super::{
    DESCENDANTS_TIMEOUT, Environment, Process, ScheduleState, Settings,
    output_capture::OutputCapture,
};
use crate::kinds::service_monitor::{ProbeError, probe};

/// How much of a check program's stdout and of its stderr is kept, in bytes.
const OUTPUT_BYTES: u64 = 1024;

/// Checks one run of a program.
pub(super) struct Monitor<'a> {
    pub(super) check: Check,
    pub(super) registration: Option<&'a Registration>,
    pub(super) settings: &'a Settings,
    pub(super) environment: &'a Environment,
    pub(super) capture: &'a OutputCapture,
    pub(super) cx: &'a ChildContext<ScheduleState>,
}

impl super::Program {
    /// Returns the longest time between the results of two health checks, if there is a check.
    pub(crate) fn health_period(&self) -> Option<std::time::Duration> {
        let timing = self.0.health.as_ref()?.resolve(0).ok()?.timing;
        Some(timing.interval + timing.timeout)
    }
}

impl Monitor<'_> {
    /// Reports the child's readiness and health, and returns when the failure threshold is reached.
    ///
    /// # Cancel safety
    /// Dropping the future ends the current check and kills its processes.
    pub(super) async fn until_failed(self) -> ChildError {
        let timing = self.check.timing;
        self.cx.extend_start_timeout(timing.longest_start());
        let mut tracker = Tracker::new(timing);
        let start = Instant::now();
        loop {
            sleep(tracker.delay(start.elapsed())).await;
            let began = start.elapsed();
            let mut output = [Vec::new(), Vec::new()];
            let Err(error) = self.check_once(tracker.has_passed, &mut output).await else {
                if tracker.pass() {
                    self.capture.write(Pen::Pogo, "health check passed".to_owned());
                    self.cx.set_healthy();
                    self.cx.ready();
                }
                continue;
            };
            if !tracker.fail(began) {
                continue;
            }
            let failures = tracker.failures;
            let threshold = timing.failure_threshold;
            let reason = format!("health check failed ({failures} of {threshold}): {error}");
            self.capture.write(Pen::Pogo, reason.clone());
            self.capture.clone().copy(Pen::Pogo, Cursor::new(output.concat())).await;
            if tracker.has_passed {
                self.cx.set_unhealthy(reason.as_str());
            }
            if failures >= threshold {
                return reason.into();
            }
        }
    }

    async fn check_once(&self, has_passed: bool, output: &mut [Vec<u8>; 2]) -> Result<(), String> {
        match &self.check.method {
            Method::Probe(service) => {
                let outcome = probe(service).await.outcome;
                outcome.map_err(|error| {
                    // The read-only token sees this reason, and a query can contain a secret.
                    let target = service.target().to_string();
                    format!("{}: {error}", target.split('?').next().unwrap_or_default())
                })?;

                // A program that has passed has its port, so a replica that starts later cannot take it.
                match self.registration {
                    Some(registration) if !has_passed => registration.check_responder().await,
                    Some(_) | None => Ok(()),
                }
            }
            Method::Program { program, args } => {
                let settings = Settings {
                    program: program.clone(),
                    args: args.clone(),
                    stop_signal: None,
                    stop_target: None,
                    ..self.settings.clone()
                };
                self.run_program(&settings, output)
                    .await
                    .map_err(|error| format!("{program}: {error}"))
            }
        }
    }

    async fn run_program(&self, settings: &Settings, [out, err]: &mut [Vec<u8>; 2]) -> Exit {
        let limit = self.check.timing.timeout;
        let mut process = Process::spawn(settings, self.environment, self.cx).await?;
        let (stdout, stderr) = process.outputs();
        let run = async move {
            let exit = timeout(limit, process.exit()).await;
            process.terminate();
            // Processes that take longer are killed when `process` is dropped.
            drop(timeout(DESCENDANTS_TIMEOUT, process.gone()).await);
            exit.map_err(|_elapsed| ProbeError::TimedOut)?
        };
        // A process that cannot be killed would keep the pipes open.
        let read = timeout(limit, async {
            tokio::join!(read_start(stdout, out), read_start(stderr, err))
        });
        tokio::join!(run, read).0
    }
}

/// Keeps the start of a stream and discards the rest. A read error counts as the end.
async fn read_start(stream: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    drop((&mut stream).take(OUTPUT_BYTES).read_to_end(kept).await);
    drop(copy(&mut stream, &mut sink()).await);
}

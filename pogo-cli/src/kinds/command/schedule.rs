//! A program on a schedule: each due time is run once in the cluster, also where its member dies.
//!
//! Before a round begins the cluster keeps that it does (R9), so whoever takes the child up knows what
//! was begun, and what is still due.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use pogo::{ChildContext, Exit, Handover, Histogram, http::Output, http::Pen};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    Process, REST_WITHIN, Settings, finish_expired, has_expired,
    rounds::{Memory, Next, Round},
    scribe::Scribe,
    timetable::Timetable,
};
use crate::text;

/// Clocks may be set: the time of day is looked at this often, so that no round is missed for it.
const LOOK: Duration = Duration::from_secs(5);
/// How long a program may take to end that makes room for the next round, or has run out of time.
const GRACE: Duration = Duration::from_secs(5);

/// The variable that tells a program for which due time it runs.
pub(super) const DUE: &str = "POGO_DUE";

/// What a schedule says beside its times.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) schedule: String,
    pub(super) timezone: Option<String>,
    pub(super) missed: Missed,
    pub(super) overlap: Overlap,
    pub(super) time_limit: Option<String>,
    pub(super) retry: bool,
}

/// What becomes of rounds that nobody could run in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Missed {
    /// One makes up for all of them.
    #[default]
    RunOnce,
    /// Nothing.
    Skip,
}

/// What happens where a round is due while the last one runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    /// It is left out.
    #[default]
    Skip,
    /// It begins after the other, once however many were due.
    Wait,
    /// The other is ended.
    Kill,
}

impl Plan {
    /// Checks all that can be known beforehand.
    pub(super) fn check(&self) -> Result<(), String> {
        Timetable::new(&self.schedule, self.timezone.as_deref())?;
        self.limit().map(drop)
    }

    fn limit(&self) -> Result<Option<Duration>, String> {
        let limit = self.time_limit.as_deref().map(text::duration).transpose();
        let limit = limit.map_err(|error| format!("`time_limit`: {error}"))?;
        if limit == Some(Duration::ZERO) {
            return Err("`time_limit` is zero: leave it out for none".to_owned());
        }
        Ok(limit)
    }
}

/// What the schedules of a member came to, for monitoring; a cheap handle.
#[derive(Debug, Clone, Default)]
pub struct Punctuality(Arc<Mutex<Tally>>);

/// Counted since the member began.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// How long after their due time rounds began.
    pub delays: Histogram,
    /// Rounds whose program ended well.
    pub ok: u64,
    /// Rounds that ended otherwise.
    pub failed: u64,
    /// Rounds that were left out, as the last one ran.
    pub skipped: u64,
}

impl Punctuality {
    /// What was counted so far.
    pub fn read(&self) -> Tally {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// What the child tells everybody.
#[derive(Debug, Serialize)]
struct Told<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    running_since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<&'a Round>,
}

/// How a round came to its end.
enum End {
    /// By itself, or for a reason that lies in the schedule.
    Over(String),
    /// The child is to stop: its successor learns that the round was cut off.
    Stopped,
    /// The shim is stopping the program at its deadline. The run counts as interrupted, whatever its exit status.
    Expired(Box<Process>),
}

/// One child on a schedule.
pub(super) struct Keeper<'a> {
    pub(super) settings: &'a Settings,
    pub(super) plan: &'a Plan,
    pub(super) output: &'a Output,
    pub(super) punctuality: &'a Punctuality,
    pub(super) cx: ChildContext<Memory>,
}

impl Keeper<'_> {
    pub(super) async fn run(self) -> Exit {
        if self.cx.spec().handover == Handover::StartFirst {
            let why = "a schedule has one keeper at a time: take `handover` out of its spec";
            return Err(why.into());
        }
        let table = Timetable::new(&self.plan.schedule, self.plan.timezone.as_deref())?;
        let limit = self.plan.limit()?;
        let mut memory = self.cx.inherited()?.unwrap_or_default();
        let written = format!("{} {:?}", self.plan.schedule, self.plan.timezone);
        let cut_off = memory.resume(&written, SystemTime::now());
        let mut again = cut_off.filter(|_| self.plan.retry);
        if let (Some(due), None) = (cut_off, again) {
            memory.end(round(due, due, Duration::ZERO, "cut off"));
        }
        self.cx.ready();
        if self.keep(&memory, &memory).await? {
            return Ok(());
        }
        loop {
            let next = match again.take() {
                Some(due) => Next::Run(due),
                None => memory.next(&table, self.plan.missed, SystemTime::now()),
            };
            match next {
                Next::Never => {
                    self.cx.finished();
                    return Ok(());
                }
                Next::Wait(due) => {
                    self.tell(&memory, Some(table.show(due)), None)?;
                    if self.wait_until(due).await {
                        return Ok(());
                    }
                }
                Next::Run(due) => {
                    let began = SystemTime::now();
                    if self.round(&mut memory, &table, due, limit).await? {
                        return Ok(());
                    }
                    if self.plan.overlap == Overlap::Wait {
                        // Of the rounds that waited for this one only the last is run.
                        again = table.before(SystemTime::now()).filter(|due| *due > began);
                    }
                }
            }
        }
    }

    /// Whether the child is to stop before that.
    async fn wait_until(&self, due: SystemTime) -> bool {
        loop {
            let Ok(left) = due.duration_since(SystemTime::now()) else { return false };
            tokio::select! {
                () = sleep(left.min(LOOK)) => {}
                _ = self.cx.stopping() => return true,
            }
        }
    }

    /// Runs one round; whether the child is to stop.
    async fn round(
        &self,
        memory: &mut Memory,
        table: &Timetable,
        due: SystemTime,
        limit: Option<Duration>,
    ) -> Result<bool, pogo::ChildError> {
        let before = memory.clone();
        memory.begin(due);
        // One that was not begun is the successor's.
        if self.keep(memory, &before).await? {
            return Ok(true);
        }
        let (began, since) = (SystemTime::now(), Instant::now());
        self.punctuality.count(|it| it.delays.take(began.duration_since(due).unwrap_or_default()));
        let next = table.after(began.max(due)).map(|next| table.show(next));
        self.tell(memory, next, Some(began))?;
        let scribe = Scribe::new(self.output, &self.cx);
        let due_at = pogo_http::display::rfc3339(due);
        let mut settings = self.settings.clone();
        settings.env.insert(DUE.to_owned(), due_at.clone());
        let end = match Process::start(&scribe, &settings, &self.cx).await {
            Ok(process) => self.watch(process, memory, table, (began.max(due), limit)).await,
            Err(error) => End::Over(format!("cannot start: {error}")),
        };
        let outcome = match end {
            End::Over(outcome) => outcome,
            End::Stopped => return Ok(true),
            End::Expired(process) => {
                return finish_expired(*process, &scribe, &self.cx).await.map(|()| true);
            }
        };
        let is_well = outcome == OK;
        self.punctuality.count(|it| *(if is_well { &mut it.ok } else { &mut it.failed }) += 1);
        let took = since.elapsed();
        scribe.write(Pen::Pogo, format!("the round of {due_at} ended after {took:.1?}: {outcome}"));
        memory.end(round(due, began, took, &outcome));
        self.keep(memory, memory).await
    }

    /// Waits until the cluster has `memory`. Where the child is to stop before, `left` is what its successor
    /// finds; whether it is so.
    async fn keep(&self, memory: &Memory, left: &Memory) -> Result<bool, pogo::ChildError> {
        tokio::select! {
            biased;
            _ = self.cx.stopping() => {
                self.cx.hand_over(left)?;
                Ok(true)
            }
            kept = self.cx.keep(memory) => {
                kept?;
                Ok(false)
            }
        }
    }

    /// Waits for the end of a program, and acts where it takes too long.
    async fn watch(
        &self,
        mut process: Process,
        memory: &mut Memory,
        table: &Timetable,
        (began, limit): (SystemTime, Option<Duration>),
    ) -> End {
        let over = sleep(limit.unwrap_or(Duration::MAX / 4));
        tokio::pin!(over);
        // What was due before is late, and no reason to end this one.
        let mut last = began;
        loop {
            // With `wait` the rounds that come are looked at once this one has ended.
            let next = match self.plan.overlap {
                Overlap::Wait => None,
                Overlap::Skip | Overlap::Kill => table.after(last),
            };
            tokio::select! {
                // One that has ended by itself was not cut off.
                biased;
                exit = process.exit() => {
                    if has_expired(&exit) {
                        return End::Expired(Box::new(process));
                    }
                    process.terminate();
                    drop(timeout(REST_WITHIN, process.gone()).await);
                    return End::Over(exit.map_or_else(|error| error.to_string(), |()| OK.to_owned()));
                }
                () = &mut over => {
                    end(process).await;
                    let limit = self.plan.time_limit.as_deref().unwrap_or_default();
                    return End::Over(format!("took longer than {limit}"));
                }
                _ = self.cx.stopping() => {
                    process.terminate();
                    process.gone().await;
                    return End::Stopped;
                }
                () = passes(next) => {
                    let Some(next) = next else { continue };
                    if self.plan.overlap == Overlap::Kill {
                        end(process).await;
                        return End::Over("ended, as the next round was due".to_owned());
                    }
                    memory.pass(next);
                    self.punctuality.count(|it| it.skipped += 1);
                    last = next;
                }
            }
        }
    }

    fn tell(
        &self,
        memory: &Memory,
        next: Option<String>,
        running_since: Option<SystemTime>,
    ) -> Result<(), pogo::FindingError> {
        let running_since = running_since.map(pogo_http::display::rfc3339);
        self.cx.tell(&Told { next, running_since, last: memory.last.as_ref() })
    }
}

/// What a round came to whose program ended well.
const OK: &str = "ok";

fn round(due: SystemTime, began: SystemTime, took: Duration, outcome: &str) -> Round {
    Round {
        due: pogo_http::display::rfc3339(due),
        began: pogo_http::display::rfc3339(began),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        // It travels with what the child tells, which has a limit.
        outcome: outcome.chars().take(200).collect(),
    }
}

/// Ends a program; what takes longer than its grace is killed.
async fn end(mut process: Process) {
    process.terminate();
    drop(timeout(GRACE, process.gone()).await);
}

/// Resolves when a time of day has come; never without one.
async fn passes(due: Option<SystemTime>) {
    let Some(due) = due else { return std::future::pending().await };
    while let Ok(left) = due.duration_since(SystemTime::now()) {
        sleep(left.min(LOOK)).await;
    }
}

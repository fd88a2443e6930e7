//! Group commit and the gate: stores the finished turns, and releases each reply once it is known to be true.
//!
//! The rules are in `design/algorithm/entities.md`.
//!
//! One write is in flight at a time. It covers every turn that finished before it was sent, and proves that this instance
//! is current. If those turns have changed nothing, a confirmation takes its place.

use std::{
    mem,
    pin::Pin,
    time::{Duration, SystemTime},
};

use futures_util::future::{BoxFuture, FutureExt, OptionFuture, TryFutureExt};
use pogo_core::spec::limits;
use pogo_runtime::{
    BusyGuard, CheckpointError, ChildError, Exit, ReplyTo,
    internal::{
        self, CommitKind,
        sharding::{self, Workload},
    },
};
use tokio::time::Instant;

use crate::{
    Cause, Response,
    copy_on_write::CopyOnWrite,
    error::Failure,
    gate,
    kind::{EntityChild, Settings},
    meter::{Meter, Timed},
    relay::Relay,
    stored::Contents,
    time::Time,
    watch::waiters::Waiters,
};

/// The size of a state whose turns are so slow that few of them would finish during a write.
const LARGE_STATE_BYTES: usize = 32 * 1024;
/// The longest time for which the write of a large state waits for further turns that are ready to run.
const GATHERING_TIME: Duration = Duration::from_millis(25);

/// What a response is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// The draft, so the response fails if that is refused.
    Draft,
    /// A write that is already stored.
    Stored,
}

/// What has changed the draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// An alarm, a result or bookkeeping. Such a write does not count when two histories are ranked.
    Entity,
    /// A request or a message.
    Client,
}

type Replies = Vec<(ReplyTo<Response>, Response, Basis, Option<Timed>)>;

/// The write or confirmation in flight, and the replies that wait for it.
struct Write {
    /// Resolves to the stored contents, or to `None` for a confirmation.
    result: BoxFuture<'static, Result<Option<CopyOnWrite<Contents>>, CheckpointError>>,
    has_changes: bool,
    /// The child's alarm afterwards.
    wake: Option<Time>,
    replies: Replies,
}

/// The next attempt of an alarm handler that has failed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retry {
    pub(crate) alarm: Time,
    pub(crate) at: Time,
}

pub(crate) struct Commits {
    child: EntityChild,
    settings: &'static Settings,
    pub(crate) stored: CopyOnWrite<Contents>,
    /// The contents after the latest successful turn.
    pub(crate) draft: CopyOnWrite<Contents>,
    /// The origin of the draft's changes that no write covers yet.
    changes: Option<Origin>,
    /// Until when their write waits for further turns.
    gathers_until: Option<Instant>,
    /// The replies that wait for the next write or confirmation.
    waiting: Replies,
    /// The guards of the effects whose results wait for the next write.
    guards: Vec<BusyGuard>,
    write: Option<Write>,
    /// The child's stored alarm. It is earlier than necessary if a handler has postponed the entity's alarm.
    wake: Option<Time>,
    /// Whether that alarm has been delivered, so that it must be replaced.
    is_wake_spent: bool,
    pub(crate) retry: Option<Retry>,
    /// Why the draft was last reset to the stored contents, until the loop has noticed that.
    pub(crate) refusal: Option<Failure>,
    /// Whether the backend has refused the latest write, so that it will probably refuse the draft too.
    pub(crate) is_refusing: bool,
    /// The number of refused writes that the entity's condition does not reflect yet.
    pub(crate) refused_writes: u32,
    /// Whether the host expects a checkpoint with an outbox, or without a state.
    has_reported_work: bool,
    pub(crate) meter: Meter,
    pub(crate) relay: Relay,
    /// `None` until a member watches this run.
    pub(crate) waiters: Option<Box<Waiters>>,
}

impl Commits {
    pub(crate) fn new(
        child: EntityChild,
        settings: &'static Settings,
        stored: Contents,
        wake: Option<Time>,
        relay: Relay,
        meter: Meter,
    ) -> Self {
        // Only a failed handler leaves the child's alarm behind the entity's.
        let retry = stored.alarm.zip(wake).filter(|(alarm, at)| alarm < at);
        let stored = CopyOnWrite::new(stored);

        Self {
            child,
            settings,
            draft: stored.clone(),
            stored,
            changes: None,
            gathers_until: None,
            waiting: Vec::new(),
            guards: Vec::new(),
            write: None,
            wake,
            is_wake_spent: false,
            retry: retry.map(|(alarm, at)| Retry { alarm, at }),
            refusal: None,
            is_refusing: false,
            refused_writes: 0,
            has_reported_work: false,
            meter,
            relay,
            waiters: None,
        }
    }

    /// Returns whether so many replies wait that further requests should stay in the mailbox.
    pub(crate) fn is_full(&mut self) -> bool {
        let in_flight = self.write.as_mut().map(|write| &mut write.replies);
        in_flight.into_iter().chain([&mut self.waiting]).any(|replies| {
            if replies.len() >= limits::CALLS_WAITING && self.changes.is_none() {
                // During an outage, the reads that have timed out must not block stale reads.
                replies.retain(|(to, ..)| to.is_wanted());
            }
            replies.len() >= limits::CALLS_WAITING
        })
    }

    /// Returns whether the draft's alarm is one whose handler has failed.
    pub(crate) fn is_retrying(&self) -> bool {
        self.retry.is_some_and(|retry| Some(retry.alarm) == self.draft.alarm)
    }

    /// Returns when the alarm handler is due.
    pub(crate) fn handler_time(&self) -> Option<Time> {
        self.retry.filter(|_| self.is_retrying()).map(|retry| retry.at).or(self.draft.alarm)
    }

    /// Returns when the child must run next.
    fn wake_time(&self) -> Option<Time> {
        // The due time of a row already covers its outbox.
        if !self.draft.outbox.is_empty() && sharding::is_hosted(&self.child) {
            return self.handler_time();
        }

        let maintenance = self.draft.maintenance_time(|| self.child.now().into());
        self.handler_time().into_iter().chain(maintenance).min()
    }

    /// Marks the draft as changed. The next wait starts its write.
    pub(crate) fn mark_dirty(&mut self, origin: Origin) {
        if self.changes.is_none() {
            let is_large = self.draft.state_bytes() >= LARGE_STATE_BYTES;
            self.gathers_until = is_large.then(|| Instant::now() + GATHERING_TIME);
        }
        self.changes = self.changes.max(Some(origin));
    }

    /// Keeps the guard of an effect until the draft's changes are stored or refused.
    pub(crate) fn hold_until_stored(&mut self, guard: Option<BusyGuard>) {
        self.guards.extend(guard.filter(|_| self.changes.is_some()));
    }

    /// Starts the deliveries that are due. If a write is pending, its end does that instead.
    pub(crate) fn dispatch_if_stored(&mut self) {
        if self.changes.is_none() && self.write.is_none() {
            self.dispatch();
        }
    }

    fn dispatch(&mut self) {
        self.relay.dispatch(&self.stored.outbox, &self.draft.outbox);
        self.meter.run.set_outbox_since(self.relay.waiting_since());

        // Otherwise the next write carries the status.
        if self.changes.is_none() {
            self.relay.report_status(&self.stored.outbox);
        }
    }

    /// Sends a response as soon as its basis is stored, and this instance is known to be current.
    pub(crate) fn reply(
        &mut self,
        to: ReplyTo<Response>,
        response: Response,
        basis: Basis,
        turn: Option<Timed>,
    ) {
        // The write in flight is no proof, because it was sent before the request arrived.
        if (self.changes.is_some() && basis == Basis::Draft)
            || !gate::is_open(&self.child, self.settings)
        {
            self.waiting.push((to, response, basis, turn));
        } else if let Some(write) = self.write.as_mut().filter(|_| basis == Basis::Draft) {
            write.replies.push((to, response, basis, turn));
        } else {
            self.meter.release(to, response, turn);
        }
    }

    /// Waits for `work`, and meanwhile stores the draft and sends replies.
    ///
    /// # Errors
    /// Returns an error if the outcome of a write is unknown. The run must then end.
    pub(crate) async fn during<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, ChildError> {
        loop {
            if let Some(output) = self.until_reset(work.as_mut()).await? {
                return Ok(output);
            }
        }
    }

    /// Like [`during`](Self::during), but returns `None` as soon as a refusal resets the draft.
    pub(crate) async fn until_reset<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> Result<Option<T>, ChildError> {
        loop {
            if self.is_gathering()
                && let Some(output) = work.as_mut().now_or_never()
            {
                return Ok(Some(output));
            }

            self.begin_write();
            let write = OptionFuture::from(self.write.as_mut().map(|write| &mut write.result));
            let result = tokio::select! {
                biased;
                Some(result) = write => result,
                output = &mut work => return Ok(Some(output)),
            };

            let has_failed = result.is_err();
            self.end_write(result)?;
            if has_failed {
                return Ok(None);
            }
        }
    }

    /// Returns whether work that is ready comes before the next write.
    fn is_gathering(&self) -> bool {
        self.write.is_none()
            && self.changes.is_some()
            && self.gathers_until.is_some_and(|deadline| Instant::now() < deadline)
    }

    /// Waits until the draft is stored or refused, and all replies are sent.
    pub(crate) async fn flush(&mut self) -> Exit {
        loop {
            self.begin_write();
            let Some(write) = &mut self.write else { return Ok(()) };
            let result = (&mut write.result).await;
            self.end_write(result)?;
        }
    }

    /// Replaces the child's alarm after it has been delivered, in the same write as any changes. If that is refused, the
    /// alarm is delivered again.
    pub(crate) async fn replace_alarm(&mut self) -> Exit {
        self.is_wake_spent = true;
        if self.changes.is_some() {
            return self.flush().await;
        }

        let wake = self.wake_time();
        let result = match wake {
            Some(time) => self.child.set_alarm_at(time.into()).await,
            None => self.child.cancel_alarm().await,
        };

        if result.is_ok() {
            self.wake = wake;
            self.is_wake_spent = false;
        }
        Ok(())
    }

    fn begin_write(&mut self) {
        if self.write.is_some() {
            return;
        }

        if let Some(origin) = self.changes.take() {
            self.store_draft(origin);
        } else if !self.waiting.is_empty() {
            let result = Box::pin(gate::pass(&self.child, self.settings).map_ok(|()| None));
            self.write = Some(Write {
                result,
                has_changes: false,
                wake: self.wake,
                replies: mem::take(&mut self.waiting),
            });
        }
    }

    fn store_draft(&mut self, origin: Origin) {
        self.meter.begin_write();

        let needed = self.wake_time();
        // An early wake is harmless, so a postponed alarm stays as it is.
        let is_early_enough = self.wake.is_some() == needed.is_some() && self.wake <= needed;
        let keeps_alarm = is_early_enough && !self.is_wake_spent;
        let wake = if keeps_alarm { self.wake } else { needed };

        let child = self.child.clone();
        self.draft.update_format();
        let stored = self.draft.clone();
        let alarm = wake.map(SystemTime::from);
        let kind = match origin {
            Origin::Entity => CommitKind::Unranked(alarm),
            Origin::Client if keeps_alarm => CommitKind::State,
            Origin::Client => CommitKind::WithAlarm(alarm),
        };

        let outbox = self.relay.status_for_checkpoint(&stored.outbox);
        let workload = stored.workload();
        // Each notice may wake the driver's thread, so the usual workload is reported only if it is a change.
        let had_work = mem::replace(&mut self.has_reported_work, workload != Workload::None);
        if had_work || self.has_reported_work {
            sharding::report_workload(&child, workload, outbox);
        }

        let guards = mem::take(&mut self.guards);
        let result = Box::pin(async move {
            internal::commit(&child, &*stored, kind).await?;
            drop(guards);
            Ok(Some(stored))
        });
        self.write =
            Some(Write { result, has_changes: true, wake, replies: mem::take(&mut self.waiting) });
    }

    fn end_write(
        &mut self,
        result: Result<Option<CopyOnWrite<Contents>>, CheckpointError>,
    ) -> Exit {
        let Some(write) = self.write.take() else { return Ok(()) };

        match result {
            Ok(Some(contents)) => {
                if let Some(waiters) = &mut self.waiters
                    && !contents.reads_like(&self.stored)
                {
                    waiters.wake();
                }

                self.meter.end_write(contents.state_bytes());
                self.stored = contents;
                self.wake = write.wake;
                self.is_wake_spent = false;
                self.is_refusing = false;
            }
            Ok(None) => {}
            Err(error) => return self.fail(write, error),
        }

        let responses = write.replies.iter().map(|(_, response, _, turn)| (response, *turn));
        self.meter.count_responses(responses);
        for (to, response, ..) in write.replies {
            to.send(response);
        }

        self.dispatch();
        Ok(())
    }

    /// Discards the draft, including the later turns that have built on `write`.
    fn fail(&mut self, write: Write, error: CheckpointError) -> Exit {
        let reason = error.to_string();
        let cause = if write.has_changes { Cause::StoreRefused } else { Cause::Unavailable };
        let failure = Failure::temporary(cause, &reason);
        let is_refused = matches!(error, CheckpointError::Refused { .. });
        let may_have_applied = write.has_changes && error.may_have_applied();
        self.meter.discard_draft(cause, may_have_applied);

        let replies = write.replies.into_iter().chain(mem::take(&mut self.waiting));
        for (to, response, basis, turn) in replies {
            let response = match basis {
                // A full store refuses writes, but can still confirm this instance.
                Basis::Stored if write.has_changes && is_refused => {
                    self.waiting.push((to, response, basis, turn));
                    continue;
                }
                Basis::Draft if !may_have_applied => Response::NotApplied(failure.clone()),
                Basis::Stored | Basis::Draft => Response::Unknown(reason.clone()),
            };
            self.meter.release(to, response, turn);
        }

        self.draft = self.stored.clone();
        self.changes = None;
        self.guards.clear();
        self.refusal = Some(failure);
        self.is_refusing |= write.has_changes;
        self.refused_writes += u32::from(write.has_changes);

        // Only a definite refusal lets the run continue from the stored contents.
        if !is_refused {
            return Err(error.into());
        }
        self.dispatch();
        Ok(())
    }
}

//! A child's durable alarm (R35).

#![expect(
    clippy::disallowed_types,
    reason = "the public API takes and returns times, but reads no clock"
)]

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::sync::oneshot;

use super::{
    ChildContext, Stopped,
    run::{Notice, Run},
};
use crate::{node::AlarmChange, time::WallTime};

/// The latest due time, at the end of the year 9999. Every platform can represent it.
const LATEST_MILLIS: u64 = 253_402_300_799_999;

/// The error returned when an alarm cannot be set or cancelled. The child then has the earlier alarm or the new one.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the change to the alarm was not confirmed: {reason}")]
pub struct AlarmError {
    reason: String,
}

/// What a run knows about its alarm.
#[derive(Debug, Default)]
pub(super) struct AlarmState {
    /// The number and time of a due alarm that the child has not received.
    due: Option<(u64, WallTime)>,
    /// The number of the alarm that the child is handling.
    handling: Option<u64>,
    /// The sequence number of the latest change.
    last: u64,
    changes: BTreeMap<u64, oneshot::Sender<Option<String>>>,
}

impl Run {
    pub(super) fn alarm_due(&self, number: u64, at: WallTime) {
        self.update(|control| control.rare().alarm.due = Some((number, at)));
    }

    /// Completes the changes up to `number`, which replace any alarm that was due.
    pub(super) fn alarm_stored(&self, number: u64, refusal: Option<&str>) {
        let mut control = self.control();
        let alarm = &mut control.rare().alarm;
        alarm.due = None;
        while let Some(change) = alarm.changes.first_entry().filter(|it| *it.key() <= number) {
            // The child may have stopped waiting.
            drop(change.remove().send(refusal.map(str::to_owned)));
        }
    }

    async fn change_alarm(&self, change: AlarmChange) -> Result<(), AlarmError> {
        let (sender, result) = oneshot::channel();
        {
            let mut control = self.control();
            let alarm = &mut control.rare().alarm;
            alarm.last += 1;
            alarm.changes.insert(alarm.last, sender);
            // Send while holding the lock, so that sequence numbers arrive in order.
            self.notify(Notice::AlarmChange(self.start.run, alarm.last, change));
            drop(control);
        }
        let ended = async {
            self.until(|control| control.has_ended().then_some(())).await;
        };
        let refusal = tokio::select! {
            biased;
            Ok(refusal) = result => refusal,
            () = ended => Some("the run has ended".to_owned()),
        };
        refusal.map_or(Ok(()), |reason| Err(AlarmError { reason }))
    }
}

impl<S> ChildContext<S> {
    /// Sets the child's alarm to `delay` from now, and replaces any earlier alarm. Resolves once the alarm is as
    /// durable as a checkpoint, and waits while the backend is unavailable.
    ///
    /// A child has one alarm, which it receives from [`alarm`](Self::alarm). Unlike a timer, the alarm wakes an idle
    /// child. It survives moves, crashes, restarts of all members and snapshots. A paused child receives it when it
    /// is resumed. It ends when the child is terminated or finishes.
    ///
    /// Each change is sent to all members. To extend a deadline on every request, store the deadline in the child's
    /// state, and set the next alarm when the current one is due.
    ///
    /// # Errors
    /// Returns [`AlarmError`] if the backend rejects the write, if this instance has been superseded, or while any
    /// member runs a release before 0.3.0.
    ///
    /// # Cancel safety
    /// If the future is dropped, the alarm may or may not be changed.
    #[doc(alias("reminder", "timer", "schedule", "ttl", "expire"))]
    pub async fn set_alarm(&self, delay: Duration) -> Result<(), AlarmError> {
        self.run.change_alarm(AlarmChange::After(delay)).await
    }

    /// Like [`set_alarm`](Self::set_alarm), but takes a time of day. A time in the past is due immediately.
    ///
    /// # Errors
    /// Returns the same errors as [`set_alarm`](Self::set_alarm).
    ///
    /// # Cancel safety
    /// If the future is dropped, the alarm may or may not be changed.
    pub async fn set_alarm_at(&self, time: SystemTime) -> Result<(), AlarmError> {
        let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let millis = u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.run.change_alarm(AlarmChange::At(WallTime::from_millis(millis))).await
    }

    /// Removes the child's alarm, if it has one.
    ///
    /// # Errors
    /// Returns the same errors as [`set_alarm`](Self::set_alarm).
    ///
    /// # Cancel safety
    /// If the future is dropped, the alarm may or may not be removed.
    pub async fn cancel_alarm(&self) -> Result<(), AlarmError> {
        self.run.change_alarm(AlarmChange::Cancel).await
    }

    /// Returns the due time of the child's alarm, or `None` if it has none. An earlier run may have set it.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn alarm_time(&self) -> Result<Option<SystemTime>, Stopped> {
        let id = self.id().clone();
        Ok(self.supervisor()?.read(move |node| node.alarm(&id)).await?.map(system_time))
    }

    /// Waits until the child's [alarm](Self::set_alarm) is due on this member's clock, and returns its due time.
    ///
    /// The alarm counts as handled when the child waits in this method again, or sets or cancels its alarm. If the run
    /// ends before that, the next run receives the same alarm. Delivery is therefore at least once: make the handler
    /// idempotent, and store its effects before you wait again. After a failover on gossip or libp2p, the child can
    /// also receive an alarm that was replaced just before the failure.
    ///
    /// A child does not become idle while its alarm is due and not handled.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    ///
    /// # Examples
    /// A session that deletes itself 30 minutes after its last write:
    ///
    /// ```
    /// use std::time::Duration;
    /// # use pogo_core::runtime::{Callable, ChildContext, Exit};
    ///
    /// async fn session<C>(cx: ChildContext<String>) -> Exit
    /// where
    ///     C: Callable<State = String, Request = Option<String>, Reply = String>,
    /// {
    ///     let mut value = cx.inherited()?.unwrap_or_default();
    ///     cx.stop_when_idle(Duration::from_secs(60));
    ///     cx.ready();
    ///     loop {
    ///         tokio::select! {
    ///             biased;
    ///             _ = cx.alarm() => {
    ///                 cx.finished(); // Deletes the child and its state.
    ///                 return Ok(());
    ///             }
    ///             next = cx.next_request::<C>() => {
    ///                 let Some((write, reply)) = next else { return Ok(()) };
    ///                 if let Some(written) = write {
    ///                     value = written;
    ///                     cx.set_alarm(Duration::from_secs(30 * 60)).await?;
    ///                     cx.checkpoint(&value).await?;
    ///                 }
    ///                 reply.send(value.clone());
    ///             }
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn alarm(&self) -> SystemTime {
        let handled = self.run.control().rare().alarm.handling.take();
        if let Some(number) = handled {
            self.run.notify(Notice::AlarmHandled(self.run.start.run, number));
        }
        let due = self.run.until(|control| {
            let alarm = &mut control.rare().alarm;
            let (number, at) = alarm.due.take()?;
            alarm.handling = Some(number);
            Some(at)
        });
        system_time(due.await)
    }
}

fn system_time(time: WallTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(time.as_millis().min(LATEST_MILLIS))
}

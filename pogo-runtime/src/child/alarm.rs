//! A child's durable alarm (R35).

#![expect(clippy::disallowed_types, reason = "the public API takes and returns times")]

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pogo_core::{node::AlarmChange, time::WallTime};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::oneshot;

use super::{
    context::{CheckpointError, ChildContext},
    run::Run,
};
use crate::{error::Stopped, messages::notice::Notice};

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
    /// The number of the alarm that the child has received, until its removal or replacement has a result.
    received: Option<u64>,
    /// Whether the child has not waited in `alarm` since that last returned.
    is_in_handler: bool,
    /// The alarm in the row from which a sharded entity was started.
    inherited: Option<WallTime>,
    /// The sequence number of the latest change.
    last: u64,
    changes: BTreeMap<u64, oneshot::Sender<Option<String>>>,
}

impl AlarmState {
    /// Returns whether the child has received an alarm, and has not finished handling it.
    pub(super) const fn is_unhandled(&self) -> bool {
        self.is_in_handler && self.received.is_some()
    }
}

impl Run {
    pub(crate) fn inherit_alarm(&self, alarm: Option<WallTime>) {
        if alarm.is_some() {
            self.control().rare().alarm.inherited = alarm;
        }
    }

    pub(crate) fn alarm_due(&self, number: u64, at: WallTime) {
        self.update(|control| control.rare().alarm.due = Some((number, at)));
    }

    /// Completes the changes up to `number`, which replace any alarm that was due.
    pub(crate) fn alarm_stored(&self, number: u64, refusal: Option<&str>) {
        let mut control = self.control();
        let alarm = &mut control.rare().alarm;
        alarm.due = None;
        alarm.received = None;
        self.mailbox.on_alarm_changed();

        while let Some(change) = alarm.changes.first_entry().filter(|entry| *entry.key() <= number)
        {
            // The child may have stopped waiting.
            drop(change.remove().send(refusal.map(str::to_owned)));
        }
    }

    /// Ends the handler of the previous alarm, if there is one.
    fn end_alarm_handler(&self) {
        let mut control = self.control();
        let Some(alarm) = control.used_alarm() else { return };
        if std::mem::take(&mut alarm.is_in_handler) {
            if let Some(number) = alarm.received {
                self.notify(Notice::AlarmHandled(self.start.run, number));
            }
            self.mailbox.end_alarm();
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

/// # Use alarms
impl<S> ChildContext<S> {
    /// Returns the time on the wall clock that alarms use. In a simulated cluster, that is the virtual time.
    #[expect(clippy::disallowed_methods, reason = "the driver is where time comes from")]
    pub fn now(&self) -> SystemTime {
        let clock =
            self.run.supervisor.as_ref().and_then(|supervisor| supervisor.inner.clock.as_ref());
        clock.map_or_else(SystemTime::now, |clock| system_time(clock.0.now().wall))
    }

    /// Sets the child's alarm to `delay` from now, and replaces any earlier alarm. Resolves once the alarm is as
    /// durable as a checkpoint, and waits while the backend is unavailable.
    ///
    /// A child has one alarm, which it receives from [`alarm`](Self::alarm). Unlike a timer, the alarm wakes an idle
    /// child. It survives moves, crashes, restarts of all members and snapshots. A paused child receives it when it
    /// is resumed. It ends when the child is terminated or finishes.
    ///
    /// Each change writes the child's stored state again. To change both, use
    /// [`checkpoint_with_alarm`](Self::checkpoint_with_alarm), which needs one write and is atomic.
    ///
    /// A waiting alarm causes no traffic. Each change also writes a small record in the background. To extend a
    /// deadline on every request, store it in the state, and set the next alarm when the current one is due.
    ///
    /// The alarm stays if the child gets other arguments, and ends if it gets another kind. A woken child stays
    /// active until it has handled the alarm.
    ///
    /// # Errors
    /// Returns [`AlarmError`] if the backend rejects the write, or if this instance has been superseded.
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
        self.run.change_alarm(change_to(Some(time))).await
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
    /// An alarm that [`alarm`](Self::alarm) has returned to this run does not count. One that is due or waits for a retry does.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn alarm_time(&self) -> Result<Option<SystemTime>, Stopped> {
        let id = self.id().clone();
        // The first value covers a change whose result arrives during the read, and the second a delivery.
        let received = || self.run.control().used_alarm()?.received;
        let before = received();
        let alarm = self.supervisor()?.read(move |node| node.numbered_alarm(&id)).await?;

        let unreceived = alarm.filter(|(number, _)| ![before, received()].contains(&Some(*number)));
        Ok(unreceived.map(|(_, at)| system_time(at)))
    }

    /// Returns the alarm with which the host has started this run.
    pub(crate) fn inherited_alarm(&self) -> Option<SystemTime> {
        self.run.control().used_alarm()?.inherited.map(system_time)
    }

    /// Waits until the child's [alarm](Self::set_alarm) is due on this member's clock, and returns its due time.
    ///
    /// The alarm counts as handled when the child waits in this method again, or sets or cancels its alarm. If the run
    /// ends before that, the next run receives the same alarm. Delivery is therefore at least once: make the handler
    /// idempotent, and store its effects before you wait again. An instance that is cut off from the cluster can
    /// also receive an alarm that its successor has replaced.
    ///
    /// A move or drain waits up to 60 s for the handler, and this method does not return once the run has been asked to
    /// stop. If the run fails in the handler, the next run serves requests, and receives the alarm after a backoff of 1 s
    /// to 60 s. An alarm that is overdue by 60 s makes the child unhealthy.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    ///
    /// # Examples
    /// A session that deletes itself 30 minutes after its last write:
    ///
    /// ```
    /// use std::time::Duration;
    /// # use pogo_runtime::{Callable, ChildContext, Exit};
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
        self.run.end_alarm_handler();

        let due = self.run.until(|control| {
            let alarm = control.used_alarm()?;
            let (number, at) = alarm.due.take_if(|_| self.run.mailbox.begin_alarm())?;
            alarm.received = Some(number);
            alarm.is_in_handler = true;
            Some(at)
        });

        system_time(due.await)
    }
}

/// # Store state and an alarm together
impl<S: Serialize + DeserializeOwned + 'static> ChildContext<S> {
    /// Stores a [checkpoint](Self::checkpoint) and replaces the [alarm](Self::set_alarm) in one atomic write. `None`
    /// removes the alarm.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Unknown`] if both may have been stored. After any other error, both are unchanged.
    ///
    /// # Cancel safety
    /// If the future is dropped, either both are stored or neither is.
    pub async fn checkpoint_with_alarm(
        &self,
        state: &S,
        alarm: Option<SystemTime>,
    ) -> Result<(), CheckpointError> {
        let change = change_to(alarm);
        let Some(state) = self.encode_checkpoint(state)? else {
            let result = self.run.change_alarm(change).await;
            return result.map_err(|AlarmError { reason }| CheckpointError::Unknown { reason });
        };

        self.run.checkpoint(state, Some(change)).result().await
    }
}

pub(super) fn change_to(time: Option<SystemTime>) -> AlarmChange {
    let Some(time) = time else { return AlarmChange::Cancel };
    let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let millis = u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX);
    AlarmChange::At(WallTime::from_millis(millis))
}

pub(crate) fn system_time(time: WallTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(time.as_millis().min(LATEST_MILLIS))
}

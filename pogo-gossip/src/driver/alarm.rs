//! What wakes the thread at a deadline.
//!
//! A calm peer does little but wake up, and a timer of tokio wakes it up to three times for one deadline: when it is
//! set, when its wheel turns, and when it is due. Linux has timers that wake it once.

use pogo_core::time::Timestamp;

#[derive(Debug)]
pub(super) struct Alarm {
    /// None where the system gives none, or it has failed.
    #[cfg(target_os = "linux")]
    timer: Option<linux::Timer>,
}

impl Alarm {
    /// To be called on a runtime.
    pub(super) fn new() -> Self {
        Self {
            #[cfg(target_os = "linux")]
            timer: linux::Timer::new().ok(),
        }
    }

    /// Ends at `until`, or at once where that is past. Cancel safe.
    pub(super) async fn ring(&mut self, now: Timestamp, until: Timestamp) {
        #[cfg(target_os = "linux")]
        if let Some(timer) = &mut self.timer {
            if timer.ring(now, until).await.is_ok() {
                return;
            }
            self.timer = None;
        }
        tokio::time::sleep(until.since(now)).await;
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::{io, time::Duration};

    use pogo_core::time::Timestamp;
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::{io::AsyncReadExt, net::unix::pipe::Receiver};

    #[derive(Debug)]
    pub(super) struct Timer {
        /// No pipe, but read as one: that is the way to wait for a file that needs no `unsafe`.
        file: Receiver,
        /// For when it is set, until it was heard.
        set: Option<Timestamp>,
    }

    impl Timer {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            // The clock of the deadlines: it goes on while the machine sleeps.
            let file = timerfd_create(TimerfdClockId::Boottime, flags)?;
            Ok(Self { file: Receiver::from_owned_fd_unchecked(file)?, set: None })
        }

        pub(super) async fn ring(&mut self, now: Timestamp, until: Timestamp) -> io::Result<()> {
            if self.set != Some(until) {
                // Zero would switch it off.
                let after = until.since(now).max(Duration::from_nanos(1));
                let it_value = Timespec::try_from(after).map_err(io::Error::other)?;
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                // That it has rung for a former deadline is forgotten with this.
                timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &once)?;
                self.set = Some(until);
            }
            // How often it has rung, in one piece.
            self.file.read_u64().await?;
            self.set = None;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use pogo_core::{runtime::SystemClock, time::Clock};
    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn alarm_rings_for_its_last_deadline_alone() {
        let clock = SystemClock::start_now();
        let now = || clock.now().mono;
        let mut alarm = Alarm::new();
        assert_eq!(alarm.ring(now(), now() + LONG * 100).now_or_never(), None);
        let sooner = now() + SOON;
        timeout(LONG, alarm.ring(now(), sooner)).await.unwrap();
        assert!(now() >= sooner);

        // This one passes while nobody listens.
        let _ = alarm.ring(now(), now() + SOON).now_or_never();
        timeout(LONG, Alarm::new().ring(now(), now() + SOON * 2)).await.unwrap();
        let later = now() + SOON;
        timeout(LONG, alarm.ring(now(), later)).await.unwrap();
        assert!(now() >= later);
        #[cfg(target_os = "linux")]
        assert!(alarm.timer.is_some(), "the system's timer did all that");
    }

    #[tokio::test]
    async fn deadline_that_is_past_rings_each_time() {
        let mut alarm = Alarm::new();
        for _ in 0..3 {
            timeout(LONG, alarm.ring(Timestamp::ZERO + SOON, Timestamp::ZERO)).await.unwrap();
        }
    }
}

//! The timer that wakes the driver thread at its next deadline.
//!
//! Wake-ups are the main cost of an idle peer. A tokio timer causes up to three per deadline: when
//! it is set, when the timer wheel cascades and when it fires. A Linux timerfd causes only one.

use pogo_core::time::Timestamp;

#[derive(Debug)]
pub(super) struct DeadlineTimer {
    /// `None` if timerfd is unavailable or has failed.
    #[cfg(target_os = "linux")]
    timer: Option<linux::Timer>,
}

impl DeadlineTimer {
    /// Creates the timer. Must be called within a tokio runtime.
    pub(super) fn new() -> Self {
        Self {
            #[cfg(target_os = "linux")]
            timer: linux::Timer::new().ok(),
        }
    }

    /// Sleeps until `until`, or returns immediately if it has passed. Cancel safe.
    pub(super) async fn wait_until(&mut self, now: Timestamp, until: Timestamp) {
        #[cfg(target_os = "linux")]
        if let Some(timer) = &mut self.timer {
            if timer.wait_until(now, until).await.is_ok() {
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
        /// The timerfd, wrapped as a pipe so that it can be awaited without `unsafe`.
        file: Receiver,
        /// The armed deadline. Cleared once the expiry has been read.
        set: Option<Timestamp>,
    }

    impl Timer {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            // Deadlines use this clock, which keeps running while the machine is suspended.
            let file = timerfd_create(TimerfdClockId::Boottime, flags)?;
            Ok(Self { file: Receiver::from_owned_fd_unchecked(file)?, set: None })
        }

        pub(super) async fn wait_until(
            &mut self,
            now: Timestamp,
            until: Timestamp,
        ) -> io::Result<()> {
            if self.set != Some(until) {
                // A zero duration would disarm the timer.
                let after = until.since(now).max(Duration::from_nanos(1));
                let it_value = Timespec::try_from(after).map_err(io::Error::other)?;
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                // Rearming also clears any unread expiry of the previous deadline.
                timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &once)?;
                self.set = Some(until);
            }
            // Reads the 8-byte expiry count, which arrives in one read.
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
    use pogo_backend::SystemClock;
    use pogo_core::time::Clock;
    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn timer_fires_only_for_its_latest_deadline() {
        let clock = SystemClock::start_now();
        let now = || clock.now().mono;
        let mut alarm = DeadlineTimer::new();
        assert_eq!(alarm.wait_until(now(), now() + LONG * 100).now_or_never(), None);
        let sooner = now() + SOON;
        timeout(LONG, alarm.wait_until(now(), sooner)).await.unwrap();
        assert!(now() >= sooner);

        // Let a deadline expire without awaiting it.
        let _ = alarm.wait_until(now(), now() + SOON).now_or_never();
        timeout(LONG, DeadlineTimer::new().wait_until(now(), now() + SOON * 2)).await.unwrap();
        let later = now() + SOON;
        timeout(LONG, alarm.wait_until(now(), later)).await.unwrap();
        assert!(now() >= later);
        #[cfg(target_os = "linux")]
        assert!(alarm.timer.is_some(), "the OS timer should be in use");
    }

    #[tokio::test]
    async fn past_deadline_fires_every_time() {
        let mut alarm = DeadlineTimer::new();
        for _ in 0..3 {
            timeout(LONG, alarm.wait_until(Timestamp::ZERO + SOON, Timestamp::ZERO)).await.unwrap();
        }
    }
}

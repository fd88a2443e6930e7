//! A session's connection state and reconnect backoff.

use std::{
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::membership::{Backoff, Event, Health, MembershipError};
use tokio::{sync::Notify, time::Instant};

use super::{codec::ConnectionId, feed::FeedItem, feed::Sender};

/// The bounds of the delay between reconnection attempts.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_millis(250);
/// The shortest time between the first two log lines about one outage. A server has usually finished its shutdown by then.
const FIRST_LOG_INTERVAL: Duration = Duration::from_secs(3);
/// The shortest time between later lines.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Holds a session's current connection to the store, or the reason why there is none.
#[derive(Debug)]
pub struct Link<C> {
    /// The backend's name.
    backend: &'static str,
    state: Mutex<State<C>>,
    /// Notified when a request finds that the connection is broken or the session has ended.
    failed: Notify,
    reconnected_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
enum State<C> {
    Up(Arc<C>, ConnectionId),
    /// Disconnected. Requests fail with this error.
    Down(MembershipError),
    Ended,
}

/// The reason for abandoning a connection.
#[derive(Debug, Clone)]
pub enum Disconnect {
    /// The connection failed. Reconnecting may help.
    Broken(MembershipError),
    /// A server reported that the session has ended, but its data may be stale.
    Doubted,
    /// The session has definitely ended.
    Ended,
}

impl<C> Link<C> {
    /// Creates the state for an established connection.
    pub fn new(backend: &'static str, connection: Arc<C>, mark: ConnectionId) -> Self {
        let state = Mutex::new(State::Up(connection, mark));
        Self { backend, state, failed: Notify::new(), reconnected_at: Mutex::new(None) }
    }

    fn unavailable(&self, reason: &str) -> MembershipError {
        MembershipError::Unavailable { backend: self.backend, reason: reason.to_owned() }
    }

    /// Returns the current connection and its id.
    ///
    /// # Errors
    /// Returns the reason for the disconnection, or `SessionEnded`.
    pub fn connection(&self) -> Result<(Arc<C>, ConnectionId), MembershipError> {
        match &*lock(&self.state) {
            State::Up(connection, mark) => Ok((Arc::clone(connection), *mark)),
            State::Down(reason) => Err(reason.clone()),
            State::Ended => Err(MembershipError::SessionEnded),
        }
    }

    /// Switches to a new connection, unless the session has ended.
    pub fn set_up(&self, connection: Arc<C>, mark: ConnectionId) {
        let mut state = lock(&self.state);
        if !matches!(*state, State::Ended) {
            *lock(&self.reconnected_at) = Some(Instant::now());
            *state = State::Up(connection, mark);
        }
    }

    /// Returns the age of the latest connection, unless it is the session's first.
    pub fn since_reconnect(&self) -> Option<Duration> {
        lock(&self.reconnected_at).map(|at| at.elapsed())
    }

    /// Marks the connection as down. Requests fail until a new one is set.
    pub fn set_down(&self, failure: &Disconnect) {
        let mut state = lock(&self.state);
        match failure {
            _ if matches!(*state, State::Ended) => {}
            Disconnect::Broken(reason) => *state = State::Down(reason.clone()),
            Disconnect::Doubted => {
                *state = State::Down(self.unavailable("this member's session may have expired"));
            }
            Disconnect::Ended => *state = State::Ended,
        }
    }

    /// Reports a failed request. Does nothing if its connection is no longer the current one.
    pub fn fail(&self, mark: ConnectionId, failure: &Disconnect) {
        if self.failure_of(mark).is_none() {
            self.set_down(failure);
            self.failed.notify_one();
        }
    }

    /// Marks the session as ended.
    pub fn end(&self) {
        self.set_down(&Disconnect::Ended);
        self.failed.notify_one();
    }

    /// Returns why the given connection is no longer usable, or `None` if it still is.
    fn failure_of(&self, mark: ConnectionId) -> Option<Disconnect> {
        match &*lock(&self.state) {
            State::Up(_, up) if *up == mark => None,
            State::Up(..) => {
                Some(Disconnect::Broken(self.unavailable("the connection was replaced")))
            }
            State::Down(reason) => Some(Disconnect::Broken(reason.clone())),
            State::Ended => Some(Disconnect::Ended),
        }
    }

    /// Waits until a request reports that the given connection has failed.
    pub async fn failed(&self, mark: ConnectionId) -> Disconnect {
        loop {
            if let Some(failure) = self.failure_of(mark) {
                return failure;
            }
            self.failed.notified().await;
        }
    }
}

/// Tracks a store outage: computes reconnection delays and emits health events.
#[derive(Debug)]
pub struct Outage {
    events: Sender,
    /// The most recently reported reason, used to suppress duplicates.
    reported: Option<String>,
    log: OutageLog,
    backoff: Backoff,
    /// When the current connection became healthy.
    since: Option<Instant>,
    /// Whether a server has reported, without confirmation, that the session has ended.
    pub is_doubted: bool,
}

impl Outage {
    /// Creates a tracker with no outage in progress.
    pub const fn none(events: Sender) -> Self {
        let backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        Self {
            events,
            reported: None,
            log: OutageLog::new(),
            backoff,
            since: None,
            is_doubted: false,
        }
    }

    /// Returns the delay before the next connection attempt, with jitter from `random`. The delay
    /// grows until a connection proves stable.
    pub fn pause(&mut self, random: u64) -> Duration {
        if self.since.take().is_some_and(|since| since.elapsed() > STABLE_AFTER) {
            self.backoff.reset();
        }
        self.backoff.next_delay(random)
    }

    /// Returns the number of attempts since the last stable connection.
    pub const fn tries(&self) -> u32 {
        self.backoff.tries()
    }

    /// Emits a `Degraded` health event. Returns `false`, and emits nothing, if the reason is
    /// unchanged.
    #[doc(alias = "report")]
    pub fn tell(&mut self, reason: &str) -> bool {
        if self.reported.as_deref() == Some(reason) {
            return false;
        }

        let health = Health::Degraded { reason: reason.to_owned() };
        self.events.send(FeedItem::Event(Event::Health(health)));
        self.reported = Some(reason.to_owned());
        true
    }

    /// Returns the warning to log for a failure, if one is due.
    pub fn warning(&mut self, reason: &str, is_permanent: bool) -> Option<&'static str> {
        let message = if self.log.is_empty() {
            "the store is unavailable; retrying"
        } else {
            "the store is still unavailable"
        };

        self.log.admits(reason, is_permanent).then_some(message)
    }

    /// Ends the outage and emits a `Healthy` event.
    pub fn end(&mut self) {
        self.events.send(FeedItem::Event(Event::Health(Health::Healthy)));
        self.reported = None;
        self.log = OutageLog::new();
        self.since = Some(Instant::now());
        self.is_doubted = false;
    }
}

/// The reason in the latest log line about an outage, and the earliest time of the next line. A server that restarts gives
/// several reasons within seconds.
#[derive(Debug, Default)]
pub struct OutageLog(Option<(String, Instant)>);

impl OutageLog {
    /// Creates a log that has reported no outage.
    pub const fn new() -> Self {
        Self(None)
    }

    const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether to log a failure. That applies to the first of an outage, and to a changed reason that is permanent
    /// or due. The second line is due early, because the first reason usually says only how the connection broke.
    pub fn admits(&mut self, reason: &str, is_permanent: bool) -> bool {
        let now = Instant::now();
        let is_due = self.0.as_ref().is_none_or(|(logged, earliest)| {
            logged != reason && (is_permanent || now >= *earliest)
        });

        if is_due {
            let interval = if self.is_empty() { FIRST_LOG_INTERVAL } else { LOG_INTERVAL };
            self.0 = Some((reason.to_owned(), now + interval));
        }
        is_due
    }
}

/// Locks the mutex, ignoring poisoning. Backends never leave locked data partly updated.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lasting_reason_is_logged_soon_and_later_ones_once_a_minute() {
        let mut log = OutageLog::new();
        assert!(log.admits("broken pipe", false));
        assert!(!log.admits("shutting down", false));

        tokio::time::advance(FIRST_LOG_INTERVAL).await;
        assert!(log.admits("connection refused", false));

        tokio::time::advance(FIRST_LOG_INTERVAL).await;
        assert!(!log.admits("timed out", false));
        assert!(log.admits("wrong password", true));

        tokio::time::advance(LOG_INTERVAL).await;
        assert!(!log.admits("wrong password", true));
        assert!(log.admits("timed out", false));
    }
}

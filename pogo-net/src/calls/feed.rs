//! Wraps a session's event stream to keep the member's [`Roster`] up to date.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{Stream, stream::BoxStream};
use pogo_core::membership::{Event, Health};
use tokio::time::{Sleep, sleep_until};

use super::{roster::Roster, version_suffix::VersionSuffix};

/// Passes on the store's events, without the suffixes of the versions.
pub(super) struct Feed {
    events: BoxStream<'static, Event>,
    roster: Arc<Roster>,
    /// Whether the last snapshot is complete, and the session has not ended.
    is_synced: bool,
    is_degraded: bool,
    is_read_only: bool,
    next_expiry: Option<Pin<Box<Sleep>>>,
}

impl Feed {
    pub(super) fn new(events: BoxStream<'static, Event>, roster: Arc<Roster>) -> Self {
        Self {
            events,
            roster,
            is_synced: false,
            is_degraded: false,
            is_read_only: false,
            next_expiry: None,
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "records do not affect the roster")]
    fn observe(&mut self, event: &mut Event) {
        match event {
            Event::MemberUp(info) => {
                let (version, suffix) = VersionSuffix::parse(&info.metadata.version);
                let length = version.len();
                if length < info.metadata.version.len() {
                    Arc::make_mut(&mut info.metadata).version.truncate(length);
                }
                self.roster.member_up(&info.id, suffix.key);
            }
            Event::MemberDown(id, _) => self.roster.member_down(id),
            Event::Reset { .. } => {
                self.is_synced = false;
                self.roster.begin_snapshot();
            }
            Event::Synced => self.is_synced = true,
            Event::Evicted => self.is_synced = false,
            Event::Health(health) => self.is_degraded = *health != Health::Healthy,
            // A store that only rejects writes is degraded, but still delivers events.
            Event::Full => self.is_degraded = false,
            Event::ReadOnly(is_read_only) => self.is_read_only = *is_read_only,
            _ => return,
        }

        let is_connected = !self.is_degraded || self.is_read_only;
        self.roster.set_feed_working(self.is_synced && is_connected);
        self.schedule_expiry();
    }

    fn schedule_expiry(&mut self) {
        self.next_expiry = self.roster.next_expiry().map(|at| Box::pin(sleep_until(at)));
    }

    fn poll_expiry(&mut self, cx: &mut Context<'_>) {
        while self.next_expiry.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
            self.roster.expire();
            self.schedule_expiry();
        }
    }
}

#[warn(clippy::missing_trait_methods)]
impl Stream for Feed {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        let mut next = self.events.as_mut().poll_next(cx);

        match &mut next {
            Poll::Ready(Some(event)) => self.observe(event),
            Poll::Ready(None) => self.roster.set_feed_working(false),
            // An unread event may list an absent member again, so events take precedence.
            Poll::Pending => self.poll_expiry(cx),
        }

        next
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.events.size_hint()
    }
}

//! Chooses an entity's next event, so that alarms, results and requests take turns.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures_util::FutureExt;
use pogo_runtime::ReplyTo;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::{
    Request, Response,
    kind::{AnyEntity, EntityChild},
    relay::{Report, Reports},
};

/// How long one batch of messages or results may delay other events. The rest of it comes with the next attempt.
pub(super) const BATCH_TIME: Duration = Duration::from_millis(100);
/// The longest time for which requests come first. A slow event may merely have waited for the backend.
const LONGEST_SHARE: Duration = Duration::from_secs(5);

#[expect(clippy::large_enum_variant, reason = "nearly every event is a request")]
pub(super) enum Event {
    Alarm,
    Report(Box<Report>),
    Request(Request, ReplyTo<Response>),
    /// A problem of the entity may have ended.
    Recheck,
    Stop,
}

#[derive(Clone, Copy)]
enum Source {
    Alarm,
    Reports,
    Mailbox,
}

/// Serves the sources round-robin. After an alarm or a report, waiting requests get as much time as that has taken.
pub(super) struct Events<'a> {
    child: &'a EntityChild,
    last: Source,
    /// When the last event began, if it was an alarm or a report.
    began: Option<Instant>,
    /// The end of the requests' share.
    share_ends: Option<Instant>,
    recheck: Option<Pin<Box<Sleep>>>,
}

impl<'a> Events<'a> {
    pub(super) const fn new(child: &'a EntityChild) -> Self {
        Self { child, last: Source::Mailbox, began: None, share_ends: None, recheck: None }
    }

    /// Sets or cancels the time of the next [`Event::Recheck`].
    pub(super) fn recheck_at(&mut self, time: Option<Instant>) {
        if time != self.recheck.as_ref().map(|timer| timer.deadline()) {
            self.recheck = time.map(|deadline| Box::pin(sleep_until(deadline)));
        }
    }

    /// Waits for the next event. Only an entity that is sending has `reports`.
    ///
    /// This method is cancel safe.
    pub(super) async fn next(&mut self, reports: Option<Arc<Reports>>) -> Event {
        let order = self.order();

        let mut alarm = pin!(self.child.alarm().map(|_| Event::Alarm));
        // This future is boxed, because most entities send nothing.
        let mut report = reports
            .map(|reports| Box::pin(async move { Event::Report(Box::new(reports.next().await)) }));
        let mut request =
            pin!(self.child.next_request::<AnyEntity>().map(|next| {
                next.map_or(Event::Stop, |(request, to)| Event::Request(request, to))
            }));

        let first_ready = poll_fn(|cx| {
            for source in order {
                let polled = match source {
                    Source::Alarm => alarm.as_mut().poll(cx),
                    Source::Reports => {
                        report.as_mut().map_or(Poll::Pending, |next| next.as_mut().poll(cx))
                    }
                    Source::Mailbox => request.as_mut().poll(cx),
                };
                if let Poll::Ready(event) = polled {
                    return Poll::Ready((source, event));
                }
            }

            let recheck =
                self.recheck.as_mut().map_or(Poll::Pending, |timer| timer.as_mut().poll(cx));
            recheck.map(|()| (Source::Mailbox, Event::Recheck))
        });
        let (source, event) = first_ready.await;

        self.last = source;
        self.began = (!matches!(source, Source::Mailbox)).then(Instant::now);
        event
    }

    /// Ends the last event, and returns the sources by their priority for the next one.
    fn order(&mut self) -> [Source; 3] {
        use Source::{Alarm, Mailbox, Reports};

        if let Some(began) = self.began.take() {
            let end = Instant::now() + began.elapsed().min(LONGEST_SHARE);
            self.share_ends = self.share_ends.max(Some(end));
        }
        self.share_ends.take_if(|end| *end <= Instant::now());

        match self.last {
            Mailbox if self.share_ends.is_none() => [Alarm, Reports, Mailbox],
            Alarm => [Reports, Mailbox, Alarm],
            Reports | Mailbox => [Mailbox, Alarm, Reports],
        }
    }
}

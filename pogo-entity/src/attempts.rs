//! Sends the attempts of one call until its outcome is known or its time is up.

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use pogo_core::{id::BootId, invisible::Escaped};
use pogo_runtime::{
    CallError, ChildRef, Supervisor,
    internal::{self, last_member_failure, noting_loss},
};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Cause, LOG, Request, Response,
    error::Failure,
    kind::{AnyEntity, Settings},
    protocol::{
        inquiry::{Inquiry, Observation, Obstacle, OpenTickets, Step},
        tickets::Ticket,
    },
    time::Time,
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits how long an entity stores the ticket of a call without a real timeout.
const LONGEST_TICKET: Duration = Duration::from_hours(24);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The most time that a call gives up, so that its timeout does not interrupt an attempt.
const LONGEST_MARGIN: Duration = Duration::from_secs(3);

/// A member in its role as a caller of one kind.
pub(crate) struct Client {
    pub(crate) member: Supervisor<()>,
    pub(crate) settings: &'static Settings,
    tickets: Arc<Mutex<OpenTickets>>,
}

impl Client {
    pub(crate) fn new(member: Supervisor<()>, settings: &'static Settings) -> Self {
        Self { tickets: internal::extension(&member), member, settings }
    }

    /// Returns the response that concludes a call.
    pub(crate) async fn call(
        &self,
        child: &ChildRef<AnyEntity>,
        request: Request,
        is_write: bool,
        within: Option<Duration>,
    ) -> Response {
        if let Some(join) = internal::pending_join(&self.member) {
            join.await;
        }

        let mut attempts = Attempts {
            client: self,
            child,
            request,
            is_write,
            began: self.instant(),
            within,
            ticket: None,
            losses: Vec::new(),
        };

        if internal::boot(&self.member).is_none() {
            // A member that is still joining can issue no ticket, and does not know the time of a failover.
            tokio::select! {
                biased;
                _ = self.member.ready() => {}
                () = internal::sleep(&self.member, attempts.timeout() / 2) => {}
            }
        }

        attempts.run().await
    }

    /// Reads the clock of the calls' timeouts. The caller's own clock may be paused by a test.
    fn instant(&self) -> Instant {
        internal::sleep(&self.member, Duration::ZERO).deadline()
    }

    fn open_tickets(&self) -> MutexGuard<'_, OpenTickets> {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Attempts<'a> {
    client: &'a Client,
    child: &'a ChildRef<AnyEntity>,
    request: Request,
    is_write: bool,
    began: Instant,
    within: Option<Duration>,
    ticket: Option<Ticket>,
    /// The processes that have failed or become unreachable while they had the request, with any ticket.
    losses: Vec<Option<BootId>>,
}

impl Attempts<'_> {
    async fn run(&mut self) -> Response {
        let mut inquiry = Inquiry::default();
        let mut pause = Duration::ZERO;
        let mut left = self.time_left();
        self.issue_ticket(Time::ZERO, left);

        loop {
            self.request.set_ticket(
                self.ticket.map(|ticket| Ticket { is_repeat: inquiry.is_in_doubt(), ..ticket }),
            );
            let lost_on = OnceLock::new();
            let call = noting_loss(self.child.call(&self.request), &lost_on);
            let result = call.within(left).replied().await;
            if lost_on.get().is_some_and(|process| self.is_second_loss(*process)) {
                return self.give_up_after_crashes();
            }

            let response =
                result.map_or_else(|error| self.response_for(&error), |replied| replied.reply);
            let step = if let Response::Resend(nonce) = response {
                self.request.nonce = Some(nonce);
                Step::Repeat
            } else if is_busy(&response) && !inquiry.is_in_doubt() && self.overlaps_failover() {
                // The calls that have waited for the successor arrive at once, which is not a lasting overload.
                Step::Restart
            } else {
                inquiry.observe(observation(&response), self.client.settings.is_repeatable)
            };
            if step == Step::Return {
                return response;
            }

            if step != Step::GiveUp && !pause.is_zero() {
                internal::sleep(&self.client.member, pause.min(self.time_left())).await;
            }
            pause = (pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
            left = self.time_left();

            if inquiry.is_in_doubt()
                && (step == Step::GiveUp || left.is_zero() || !self.may_repeat())
            {
                return unknown(response);
            } else if left.is_zero() || (step == Step::Restart && left < self.margin()) {
                return response;
            } else if step == Step::Restart {
                // If this member's clock is slow, only a deadline after the entity's horizon is accepted.
                let horizon =
                    if let Response::Expired(time) = response { time } else { Time::ZERO };
                self.issue_ticket(horizon, left);
            }
        }
    }

    /// Counts an attempt that was lost on `process`. Returns whether the request may now have crashed two members.
    fn is_second_loss(&mut self, process: Option<BootId>) -> bool {
        // An unknown process may be another one each time.
        if process.is_none() || !self.losses.contains(&process) {
            self.losses.push(process);
        }

        // The further attempts of any other kind run no handler.
        self.client.settings.is_repeatable && self.losses.len() >= 2
    }

    fn give_up_after_crashes(&self) -> Response {
        let entity = self.child.id();
        let handler = self.request.name();
        tracing::warn!(target: LOG, entity = %Escaped(entity), handler, "two members failed while they had a call; it is not repeated, because it may be the cause");

        let reason = format!(
            "two members failed while they had this call of {handler:?} to {entity:?}; it is not repeated, because its input may have crashed them"
        );
        // Either attempt of a write may have been stored.
        if self.is_write {
            Response::Unknown(reason)
        } else {
            Response::NotApplied(Failure::permanent(Cause::Crashed, reason))
        }
    }

    /// Returns whether a member has failed during this call, or at most one failover before it.
    fn overlaps_failover(&self) -> bool {
        let member = &self.client.member;
        last_member_failure(member).is_some_and(|failed_at| {
            self.began.saturating_duration_since(failed_at) <= internal::failover_time(member)
        })
    }

    fn timeout(&self) -> Duration {
        let failover = || {
            if self.client.settings.is_repeatable {
                internal::failover_time(&self.client.member)
            } else {
                Duration::ZERO
            }
        };
        self.within.unwrap_or_else(|| DEFAULT_TIMEOUT + failover())
    }

    /// Returns the time that a write needs for a new start. An interrupted attempt would turn a refusal into an unknown outcome.
    fn margin(&self) -> Duration {
        if self.is_write { (self.timeout() / 5).min(LONGEST_MARGIN) } else { Duration::ZERO }
    }

    /// Counts whole milliseconds, so that the error of a first attempt names the caller's own timeout.
    fn time_left(&self) -> Duration {
        let elapsed = self.client.instant().duration_since(self.began).as_millis();
        self.timeout().saturating_sub(Duration::from_millis(elapsed.try_into().unwrap_or(u64::MAX)))
    }

    /// Returns whether the request may be sent again although it may have arrived.
    fn may_repeat(&self) -> bool {
        if !self.is_write {
            self.client.settings.is_repeatable
        } else if self.request.key.is_some() {
            // The key must outlast every attempt.
            self.client.settings.is_repeatable && self.timeout() < self.client.settings.key_lifetime
        } else {
            self.ticket.is_some()
        }
    }

    fn response_for(&self, error: &CallError) -> Response {
        if error.may_have_run() {
            Response::Unknown(error.to_string())
        } else if !self.is_write && matches!(error, CallError::NotFound { .. }) {
            Response::Missing
        } else {
            Response::NotApplied(Failure::of_call(error))
        }
    }

    /// Gives a write without a key a new ticket, whose deadline is after `horizon`.
    fn issue_ticket(&mut self, horizon: Time, left: Duration) {
        self.close_ticket();

        if self.is_write
            && self.request.key.is_none()
            && let Some(boot) = internal::boot(&self.client.member)
        {
            let now = Time::from(internal::now(&self.client.member));
            let deadline = now.max(horizon).after(left.min(LONGEST_TICKET));
            self.ticket =
                Some(self.client.open_tickets().issue(boot, self.entity(), now, deadline));
        }
    }

    fn close_ticket(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.client.open_tickets().close(self.entity(), &ticket);
        }
    }

    fn entity(&self) -> u64 {
        xxh3_64(self.child.id().as_str().as_bytes())
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        self.close_ticket();
    }
}

const fn is_busy(response: &Response) -> bool {
    matches!(response, Response::NotApplied(Failure { cause: Cause::Busy, .. }))
}

fn observation(response: &Response) -> Observation {
    let obstacle = |failure: &Failure| match (failure.is_retryable, failure.cause) {
        (false, _) => Obstacle::Permanent,
        // A store also refuses the writes of an instance that has been replaced.
        (true, Cause::Unavailable | Cause::Interrupted | Cause::StoreRefused) => Obstacle::Failover,
        (true, _) => Obstacle::Temporary,
    };

    match response {
        Response::Ok(_)
        | Response::Rejected(_)
        | Response::Missing
        | Response::KeyUsed
        | Response::ReplyLost => Observation::Settled,
        Response::NotApplied(failure) => Observation::Refused(obstacle(failure)),
        Response::Resend(_) => Observation::Refused(Obstacle::Temporary),
        Response::Cancelled(failure) => Observation::Cancelled(obstacle(failure)),
        Response::Expired(_) => Observation::Expired,
        Response::Unknown(_) | Response::Receipt(_) | Response::Version(_) => Observation::Lost,
    }
}

/// Returns the response for a call that is still in doubt after its `last` attempt.
fn unknown(last: Response) -> Response {
    if matches!(last, Response::Unknown(_)) {
        return last;
    }

    Response::Unknown(format!(
        "one attempt got no response, and the last one failed: {}",
        last.into_failure().reason
    ))
}

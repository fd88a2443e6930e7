//! The outbox relay: it delivers stored items in tasks beside the entity's turns, and retries them with backoff.
//!
//! Each channel has at most one attempt. That ends with a [`Report`], from which the entity's loop stores the results.

mod attempt;
mod moves;
mod status;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use futures_util::future::AbortHandle;
use pogo_runtime::{
    BusyGuard,
    internal::{
        entity_metrics::HandlerIndex,
        sharding::{self, OutboxRetry, OutboxStatus},
    },
};
use tokio::{sync::Notify, time::Instant};

use self::attempt::{Attempt, batch_end, retry_delay};
use crate::{
    Cause,
    error::Failure,
    json::Raw,
    kind::{EntityChild, Kind},
    outbox::{Outbox, Route, Target},
    protocol::channel::{Generation, UniqueId},
};

/// The timeout of a call to a receiver. The time limits of message and result handlers count from it.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a channel may fail before its entity is unhealthy.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(5);
/// How often the handler of a message may fail, for example with a panic, before that becomes the message's result.
const HANDLER_ATTEMPTS: u32 = 8;
/// The same for a message without a result handler, which would then be parked. These attempts take about an hour.
const ATTEMPTS_BEFORE_PARKING: u32 = 360;

/// The outcome of one attempt.
pub(crate) struct Report {
    pub(crate) channel: UniqueId,
    /// The position in the channel of the attempt's first item.
    pub(crate) position: u64,
    /// The results of the first items.
    pub(crate) results: Vec<Raw>,
    /// Why the next item has none. Only its own handler causes a failure that is not retryable.
    pub(crate) failure: Option<Failure>,
    /// The effect that the attempt has run.
    pub(crate) effect: Option<HandlerIndex>,
    /// Delays a move until the result of an effect is stored.
    pub(crate) guard: Option<BusyGuard>,
    generation: Option<Generation>,
    is_parked: bool,
    /// The position after the attempt's messages, if the receiver may have received them and has not responded.
    lost_until: Option<u64>,
}

impl Report {
    /// Returns the report of an attempt that has achieved nothing yet.
    fn of(Route { to, channel }: &Route) -> Self {
        Self {
            channel: channel.id(),
            position: channel.settled(),
            results: Vec::new(),
            failure: None,
            effect: None,
            guard: None,
            generation: None,
            is_parked: to.is_parked(),
            lost_until: None,
        }
    }
}

/// A queue of reports.
#[derive(Default)]
pub(crate) struct Reports {
    queue: Mutex<VecDeque<Report>>,
    arrived: Notify,
}

impl Reports {
    fn push(&self, report: Report) {
        self.lock().push_back(report);
        self.arrived.notify_one();
    }

    /// Waits for the next report. This method is cancel safe.
    pub(crate) async fn next(&self) -> Report {
        loop {
            if let Some(report) = self.pop() {
                return report;
            }
            self.arrived.notified().await;
        }
    }

    /// Parked results come last, because the retries of a handler that hangs would delay all other results.
    fn pop(&self) -> Option<Report> {
        let mut queue = self.lock();
        let next = queue.iter().position(|report| !report.is_parked).unwrap_or(0);
        queue.remove(next)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Report>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The attempts that this run has made for the next step of one channel.
struct Progress {
    step: Step,
    since: Instant,
    /// How long the channel had been failing in earlier runs. No retry comes sooner than that, up to the longest backoff.
    failed_before: Duration,
    attempts: u32,
    /// The latest attempt, if the entity may leave the memory until then.
    retry: Option<OutboxRetry>,
    handler_failures: u32,
    /// Whether the latest of them was a full outbox. The receiver may be waiting for this entity's outbox too.
    may_be_deadlocked: bool,
    /// The attempt whose report the loop has not handled yet.
    in_flight: Option<AbortHandle>,
    /// The number of cancelled messages in the stored channel.
    cancellations: usize,
    generation: Option<Generation>,
    /// The messages before this position may have crashed a member.
    suspect_until: u64,
    problem: Option<String>,
}

/// What a channel needs next, with its position.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Deliver(u64),
    Confirm(u64),
}

impl Step {
    fn of(Route { channel, .. }: &Route) -> Self {
        let step = if channel.items().is_empty() { Self::Confirm } else { Self::Deliver };
        step(channel.settled())
    }
}

impl Progress {
    fn new(step: Step, generation: Option<Generation>, suspect_until: u64) -> Self {
        Self {
            step,
            since: Instant::now(),
            failed_before: Duration::ZERO,
            attempts: 0,
            retry: None,
            handler_failures: 0,
            may_be_deadlocked: false,
            in_flight: None,
            cancellations: 0,
            generation,
            suspect_until,
            problem: None,
        }
    }

    /// Returns whether another failure of the next message's handler should become its result.
    fn is_last_attempt(&self, route: &Route) -> bool {
        let has_result_handler =
            route.channel.items().front().is_some_and(|item| item.then.is_some());
        let gives_up_early = has_result_handler || self.may_be_deadlocked;
        let attempts = if gives_up_early { HANDLER_ATTEMPTS } else { ATTEMPTS_BEFORE_PARKING };
        self.handler_failures >= attempts - 1
    }

    /// Ends the attempt in flight, which has an outdated copy of the channel. The next one begins without a delay.
    fn interrupt(&mut self) {
        self.attempts = 0;
        self.failed_before = Duration::ZERO;
        self.retry = None;
        if let Some(attempt) = &self.in_flight {
            attempt.abort();
        }
    }
}

pub(crate) struct Relay {
    child: EntityChild,
    kind: Arc<dyn Kind>,
    /// Most entities send nothing, so this is allocated on first use.
    reports: OnceLock<Arc<Reports>>,
    channels: BTreeMap<UniqueId, Progress>,
    has_dispatched: bool,
    /// What the host knows about the outbox.
    reported: OutboxStatus,
}

impl Relay {
    pub(crate) fn new(kind: Arc<dyn Kind>, child: EntityChild) -> Self {
        Self {
            reported: sharding::first_outbox(&child),
            child,
            kind,
            reports: OnceLock::new(),
            channels: BTreeMap::new(),
            has_dispatched: false,
        }
    }

    /// Starts an attempt for each stored channel that has none, unless the draft is already a step further. An effect
    /// may have to wait for earlier ones.
    pub(crate) fn dispatch(&mut self, stored: &Outbox, draft: &Outbox) {
        let is_inherited = !mem::replace(&mut self.has_dispatched, true);
        let mut earlier = mem::take(&mut self.channels);
        let drafted: BTreeMap<_, _> =
            draft.routes().iter().map(|route| (route.channel.id(), Step::of(route))).collect();

        for route in active_routes(&*self.kind, stored) {
            let id = route.channel.id();
            let step = Step::of(route);
            let mut progress = match earlier.remove(&id) {
                Some(known) if known.in_flight.is_some() || known.step == step => known,
                Some(outdated) => Progress::new(step, outdated.generation, outdated.suspect_until),
                None if is_inherited => self.inherit(route),
                None => Progress::new(step, None, 0),
            };

            // An attempt has its own copy of the channel, so it cannot see a later cancellation.
            let cancellations = route.cancellations();
            if cancellations > progress.cancellations {
                progress.interrupt();
            }
            progress.cancellations = cancellations;

            if progress.in_flight.is_none() && drafted.get(&id) == Some(&step) {
                self.start(route, &mut progress);
            }
            self.channels.insert(id, progress);
        }

        // An operator has dropped these channels. Each stays until its report arrives, because that may hold a busy guard.
        let dropped = earlier.into_iter().filter(|(_, progress)| progress.in_flight.is_some());
        for (id, mut progress) in dropped {
            progress.interrupt();
            self.channels.insert(id, progress);
        }
    }

    /// Returns the progress of a channel that an earlier run has stored.
    fn inherit(&self, route: &Route) -> Progress {
        // The previous run may have crashed together with the receiver.
        let mut progress = Progress::new(Step::of(route), None, batch_end(route));

        progress.failed_before = self.inherited_failure_time();
        progress.since =
            progress.since.checked_sub(progress.failed_before).unwrap_or(progress.since);
        progress.retry = self.reported.retry;
        progress.cancellations = route.cancellations();
        progress
    }

    pub(crate) fn reports(&self) -> Arc<Reports> {
        Arc::clone(self.reports.get_or_init(Arc::default))
    }

    pub(crate) fn has_channels(&self) -> bool {
        !self.channels.is_empty()
    }

    /// Ends an attempt whose channel an operator has dropped. If the store refuses that change, the channel starts afresh.
    pub(crate) fn discard(&mut self, report: &Report) {
        self.channels.remove(&report.channel);
    }

    fn start(&self, route: &Route, progress: &mut Progress) {
        let delay = retry_delay(route, progress.attempts, progress.failed_before);
        if let Some(delay) = delay.filter(|_| progress.attempts > 0) {
            progress.retry = progress.retry_after(delay, route, self.child.now().into());
        }

        let attempt = Attempt {
            child: self.child.clone(),
            kind: Arc::clone(&self.kind),
            route: route.clone(),
            generation: progress.generation,
            suspect_until: progress.suspect_until,
            delay,
            is_last: progress.is_last_attempt(route),
        };
        progress.attempts = progress.attempts.saturating_add(1);

        let (handle, interruption) = AbortHandle::new_pair();
        progress.in_flight = Some(handle);
        let reports = self.reports();
        self.child.spawn(async move { reports.push(attempt.run(interruption).await) });
    }

    /// Ends an attempt whose results the loop has handled. Returns its problem if the channel has failed for some time.
    pub(crate) fn finish(&mut self, report: &Report, to: &Target) -> Option<&str> {
        let progress = self.channels.get_mut(&report.channel)?;
        let failure = report.failure.as_ref().filter(|_| report.results.is_empty());

        progress.in_flight = None;
        progress.generation = report.generation;
        progress.suspect_until = report.lost_until.unwrap_or(progress.suspect_until);
        if let Some(failure) = failure.filter(|failure| !failure.is_retryable) {
            progress.handler_failures += 1;
            progress.may_be_deadlocked = failure.cause == Cause::OutboxFull;
        }

        let is_lasting = to.is_parked_message() || progress.since.elapsed() >= UNHEALTHY_AFTER;
        let lasting = failure.filter(|_| is_lasting);
        progress.problem =
            lasting.map(|failure| format!("its outbox waits for {to}: {}", failure.reason));
        progress.problem.as_deref()
    }

    /// Returns the earliest time since which a channel has made no progress in this run.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.channels.values().map(|progress| progress.since).min()
    }

    /// Returns why the entity is unhealthy, if a channel makes it so.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.channels.values().find_map(|progress| progress.problem.as_deref())
    }
}

fn active_routes<'a>(kind: &'a dyn Kind, outbox: &'a Outbox) -> impl Iterator<Item = &'a Route> {
    outbox.active_routes(kind.settings().effect_concurrency, &kind.table().unordered_effects)
}

//! The caller's side of a watch: one task repeats a read after each change, for all streams of a member.

use std::{
    collections::BTreeMap,
    mem,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use pogo_core::id::ChildId;
use pogo_runtime::{CallError, Stopped, Supervisor, internal};
use serde_json::value::to_raw_value;
use tokio::{sync::Notify, task::AbortHandle};
use xxhash_rust::xxh3::xxh3_128;

use super::waiters::{RENEWAL, Version, Wait};
use crate::{Cause, Request, Response, error::Failure, json::canonical, reference::Reference};

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The first pause after a read that may have crashed two members. Each further one is four times as long.
const CRASH_PAUSE: Duration = Duration::from_secs(16);

/// The entity, the handler and its arguments.
type Key = (ChildId, String, String);

/// The feeds of one member.
#[derive(Default)]
struct Feeds(Mutex<BTreeMap<Key, Weak<Feed>>>);

/// Owns the task that reads. The last subscription drops it.
struct Feed {
    key: Key,
    all: Arc<Feeds>,
    shared: Arc<Shared>,
    task: AbortHandle,
}

/// What the task shares with its subscriptions.
#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    published: Notify,
    subscribed: Notify,
}

#[derive(Default)]
struct State {
    /// The number of subscriptions so far.
    subscriptions: u64,
    /// The number of subscriptions that preceded the read of `latest`. For a later one, that result may be outdated.
    served: u64,
    /// A response and its hash.
    latest: Option<(Response, u128)>,
    end: Option<End>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    MemberStopped,
    /// The runtime of the first subscriber has shut down, so another one must start a new task.
    TaskDropped,
}

/// One stream's share of a feed.
pub(super) struct Subscription {
    entity: Arc<Reference>,
    request: Request,
    feed: Arc<Feed>,
    number: u64,
    /// The hash of the last response that was returned.
    seen: Option<u128>,
}

impl Subscription {
    pub(super) fn new(entity: Arc<Reference>, request: Request) -> Self {
        let feed = Feed::find_or_start(&entity, &request);
        let number = feed.shared.subscribe();
        Self { entity, request, feed, number, seen: None }
    }

    /// Waits for a response that differs from the last one. Returns `None` once the member has stopped.
    pub(super) async fn next(&mut self) -> Option<Response> {
        loop {
            let shared = Arc::clone(&self.feed.shared);
            // Created before the check, so that a concurrent result is not missed.
            let published = shared.published.notified();

            let end = {
                let state = lock(&shared.state);
                let latest = state.latest.as_ref().filter(|_| state.served >= self.number);
                let unseen = latest.filter(|(_, hash)| Some(*hash) != self.seen);
                if let Some((response, hash)) = unseen {
                    self.seen = Some(*hash);
                    return Some(response.clone());
                }
                state.end
            };

            match end {
                None => published.await,
                Some(End::MemberStopped) => return None,
                Some(End::TaskDropped) => {
                    self.feed = Feed::find_or_start(&self.entity, &self.request);
                    self.number = self.feed.shared.subscribe();
                    // If this runtime is shutting down too, the new task has already been dropped.
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}

impl Feed {
    fn find_or_start(entity: &Arc<Reference>, request: &Request) -> Arc<Self> {
        let all = internal::extension::<_, Feeds>(&entity.client.member);
        let key = (entity.id().clone(), request.name().to_owned(), request.args.get().to_owned());

        // Declared before the guard, because dropping a feed takes the same lock.
        let existing;
        let mut feeds = lock(&all.0);
        existing = feeds.get(&key).and_then(Weak::upgrade);
        let running = existing.as_ref().filter(|feed| lock(&feed.shared.state).end.is_none());
        if let Some(feed) = running {
            return Arc::clone(feed);
        }

        let shared = Arc::<Shared>::default();
        let reader = Reader {
            entity: Arc::clone(entity),
            request: request.clone(),
            shared: Arc::clone(&shared),
            version: None,
            pause: Duration::ZERO,
        };
        let task = tokio::spawn(reader.run()).abort_handle();

        let feed = Arc::new(Self { key: key.clone(), all: Arc::clone(&all), shared, task });
        feeds.insert(key, Arc::downgrade(&feed));
        feed
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();

        // A new feed may already have taken this key, and its entry must stay.
        let mut feeds = lock(&self.all.0);
        if feeds.get(&self.key).is_some_and(|feed| feed.strong_count() == 0) {
            feeds.remove(&self.key);
        }
    }
}

impl Shared {
    /// Asks for another read, and returns the number of the new subscription.
    fn subscribe(&self) -> u64 {
        let mut state = lock(&self.state);
        state.subscriptions += 1;
        self.subscribed.notify_waiters();
        state.subscriptions
    }

    /// Waits until a subscription needs its first result.
    async fn has_newcomer(&self) {
        // Created before the check, so that a concurrent subscription is not missed.
        let subscribed = self.subscribed.notified();
        let is_waiting = {
            let state = lock(&self.state);
            state.served < state.subscriptions
        };

        if !is_waiting {
            subscribed.await;
        }
    }

    fn publish(&self, response: Response, served: u64) {
        // Equal maps can list their entries in different orders, which must not count as a change.
        let json = to_raw_value(&response)
            .and_then(|raw| canonical(&raw).or_else(|_| Ok(raw.to_string())));
        let hash = xxh3_128(json.unwrap_or_default().as_bytes());

        let mut state = lock(&self.state);
        let has_newcomers = mem::replace(&mut state.served, served) != served;
        let previous = state.latest.replace((response, hash));
        if has_newcomers || previous.is_none_or(|(_, previous_hash)| previous_hash != hash) {
            self.published.notify_waiters();
        }
    }

    fn end(&self, end: End) {
        lock(&self.state).end.get_or_insert(end);
        self.published.notify_waiters();
    }
}

/// The task of a feed. It has one read at a time, so each result is at least as new as the previous one.
struct Reader {
    entity: Arc<Reference>,
    request: Request,
    shared: Arc<Shared>,
    /// A version that the entity had before the latest read.
    version: Option<Version>,
    pause: Duration,
}

impl Reader {
    async fn run(mut self) {
        let stopped = self.member().stopped();
        tokio::select! {
            biased;
            () = stopped => {}
            () = self.follow() => {}
        }

        self.shared.end(End::MemberStopped);
    }

    async fn follow(&mut self) {
        let shared = Arc::clone(&self.shared);
        loop {
            self.read().await;
            tokio::select! {
                biased;
                () = shared.has_newcomer() => {}
                () = self.await_change() => {}
            }
        }
    }

    /// Repeats the read until it has a result, and publishes that.
    async fn read(&mut self) {
        let mut crash_pause = CRASH_PAUSE;
        loop {
            // The count is taken before the read, because the result may be outdated for a stream that begins later.
            let served = lock(&self.shared.state).subscriptions;
            let Reference { client, existing, .. } = &*self.entity;
            let response = client.call(existing, self.request.clone(), false, None).await;

            if let Response::NotApplied(Failure { cause: Cause::Crashed, .. }) = response {
                self.publish_for(&response, crash_pause).await;
                crash_pause = crash_pause.saturating_mul(4);
            } else if is_result(&response) {
                return self.shared.publish(response, served);
            } else {
                self.back_off().await;
            }
        }
    }

    /// Gives `response` to every stream, including those that begin within `time`.
    async fn publish_for(&self, response: &Response, time: Duration) {
        let mut elapsed = pin!(internal::sleep(self.member(), time));
        loop {
            let served = lock(&self.shared.state).subscriptions;
            self.shared.publish(response.clone(), served);

            tokio::select! {
                biased;
                () = &mut elapsed => return,
                () = self.shared.has_newcomer() => {}
            }
        }
    }

    /// Returns when the read may have another result.
    async fn await_change(&mut self) {
        loop {
            let request = Request::wait(Wait { seen: self.version });
            // An abandoned call is not counted as a timeout, so the renewal comes first.
            let result = tokio::select! {
                biased;
                result = internal::long_poll(self.entity.existing.call(&request).within(RENEWAL * 2)) => result,
                () = internal::sleep(self.member(), RENEWAL) => continue,
            };

            self.version = None;
            match result {
                Ok(Response::Version(version)) => {
                    self.version = Some(*version);
                    self.pause = Duration::ZERO;
                }
                Err(CallError::NotFound { .. }) if self.is_missing() => self.await_creation().await,
                Ok(_) | Err(_) => self.back_off().await,
            }
            return;
        }
    }

    fn is_missing(&self) -> bool {
        matches!(lock(&self.shared.state).latest, Some((Response::Missing, _)))
    }

    /// Waits until this member lists the entity's child, or until a renewal is due.
    async fn await_creation(&self) {
        let member = self.member();
        let created = async {
            let mut child = member.watch(self.entity.id()).await?;
            while child.changed().await {
                if child.latest().is_some() {
                    return Ok(());
                }
            }
            Err(Stopped)
        };

        tokio::select! {
            biased;
            Ok(()) = created => {}
            () = internal::sleep(member, RENEWAL) => {}
        }
    }

    async fn back_off(&mut self) {
        self.pause = (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        internal::sleep(self.member(), self.pause).await;
    }

    fn member(&self) -> &Supervisor<()> {
        &self.entity.client.member
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.shared.end(End::TaskDropped);
    }
}

/// Returns whether the streams get this response. Otherwise they wait, and the read is repeated.
const fn is_result(response: &Response) -> bool {
    if let Response::NotApplied(failure) = response {
        // The calls of a member fail before it has stopped, and its streams must then end without an error.
        !failure.is_retryable && !failure.is_caller_stopping
    } else {
        !matches!(response, Response::Unknown(_))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

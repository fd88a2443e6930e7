//! The loop of an entity's child: it takes one request or alarm at a time, and runs its handler on a draft.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use pogo_core::{
    id::ChildId,
    mutant::is_mutated,
    node::StopReason,
    runtime::{ChildContext, ChildError, Exit, ReplyTo},
    spec::{Handover, Restart, limits},
};
use tracing::Instrument;

use crate::{
    Context, Entity, EntityKind, LOG, Request, Response, Stored,
    commits::{Basis, Commits, Retry},
    handlers::Handler,
    keys::Key,
    stored::{Contents, OVERHEAD_BYTES, Time},
    wire::{Raw, round_trip},
};

/// How long the child of a missing entity waits for another request before it finishes.
const VACANT_TIMEOUT: Duration = Duration::from_millis(100);
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// The shortest time between two warnings about one kind. An outage of a service fails the alarms of many entities.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// The entity whose handlers run on this task.
    pub(crate) static CURRENT: ChildId;
}

struct Runner<'a, E: Entity> {
    kind: &'a EntityKind<E>,
    cx: Context<E>,
    commits: Commits<E>,
    /// The state of the draft, if it is decoded. Each turn takes it, so a failed turn leaves no trace.
    decoded: Option<E>,
    /// The idle timeout and the health that were last published.
    published: (Duration, bool),
}

pub(crate) async fn run<E: Entity>(kind: &EntityKind<E>, child: ChildContext<Stored<E>>) -> Exit {
    let mut runner = Runner::load(kind, &child).await?;
    runner.publish_condition();
    child.ready();
    CURRENT.scope(child.id().clone(), runner.serve(&child)).await?;
    runner.commits.flush().await?;
    if child.stopping().await == StopReason::Idle
        && runner.commits.stored.is_vacant(|| runner.now())
    {
        child.finished();
    }
    Ok(())
}

impl<'a, E: Entity> Runner<'a, E> {
    async fn load(
        kind: &'a EntityKind<E>,
        child: &ChildContext<Stored<E>>,
    ) -> Result<Self, ChildError> {
        let stored = child.inherited()?;
        if child.spec().handover == Handover::StartFirst
            || child.spec().restart == Restart::Temporary
        {
            return Err(
                "an entity cannot be start-first or temporary, because it would lose writes".into(),
            );
        }
        let wake = if stored.is_some() { child.alarm_time().await?.map(Time::from) } else { None };
        let mut stored = stored.unwrap_or(Stored::new(Contents::EMPTY));
        if stored.is_bare {
            // A handover would be deleted as soon as this run is ready.
            stored.contents.alarm = wake;
            child.checkpoint(&stored).await?;
        }
        if is_mutated("restart drops the keys") {
            stored.contents.keys = Contents::EMPTY.keys;
        }
        let (supervisor, shared) = (child.supervisor()?, Arc::clone(&kind.shared));
        Ok(Self {
            kind,
            cx: Context {
                child: child.clone(),
                supervisor,
                shared,
                alarm: None,
                is_deleted: false,
            },
            commits: Commits::new(child.clone(), stored.contents, wake),
            decoded: None,
            published: (Duration::MAX, false),
        })
    }

    fn now(&self) -> Time {
        self.cx.now().into()
    }

    async fn serve(&mut self, child: &ChildContext<Stored<E>>) -> Exit {
        loop {
            if self.commits.is_full() {
                // Further requests stay in the mailbox, which is bounded.
                self.commits.flush().await?;
            }
            let next = self.commits.during(async {
                tokio::select! {
                    biased;
                    due = child.alarm() => Err(due),
                    request = child.next_request::<EntityKind<E>>() => Ok(request),
                }
            });
            match next.await? {
                Ok(Some((request, to))) => self.on_request(&request, to).await?,
                Ok(None) => return Ok(()),
                Err(_) => self.on_alarm().await?,
            }
            self.publish_condition();
        }
    }

    /// Updates the idle timeout, and clears the report of a failed alarm once that alarm is gone.
    fn publish_condition(&mut self) {
        let is_failing = self.commits.is_retrying();
        let timeout = if is_failing {
            // An idle child would not be listed as unhealthy.
            Duration::MAX
        } else if self.commits.draft.is_vacant(|| self.now()) {
            VACANT_TIMEOUT
        } else {
            E::IDLE_TIMEOUT
        };
        let (last_timeout, was_failing) =
            std::mem::replace(&mut self.published, (timeout, is_failing));
        if timeout != last_timeout {
            self.cx.child.stop_when_idle(timeout);
        }
        if was_failing && !is_failing {
            self.cx.child.set_healthy();
        }
    }

    async fn on_request(&mut self, request: &Request, to: ReplyTo<Response>) -> Exit {
        let handlers = &self.kind.handlers;
        let Some(handler) = handlers.by_name(&request.name) else {
            let (id, name) = (self.cx.id(), &request.name);
            let reason =
                format!("{id:?} has no handler {name:?} on this member, only {handlers:?}");
            to.send(Response::try_again(reason));
            return Ok(());
        };
        if request.stale && !handler.is_write {
            to.send(self.read_stored(handler, request).await?);
            return Ok(());
        }
        let key = Key::of(request).filter(|_| handler.is_write);
        // A key that is stored does not depend on the draft, which may still be refused.
        if let Some(response) = key.and_then(|it| self.commits.stored.keys.repeat(it, self.now())) {
            self.commits.reply(to, response, Basis::Stored);
            return Ok(());
        }
        let response = match self.respond_without_turn(handler, key) {
            Some(response) => response,
            None => self.take_turn(handler, request, key).await?,
        };
        if is_mutated("reply precedes its commit") {
            to.send(response);
        } else {
            self.commits.reply(to, response, Basis::Draft);
        }
        Ok(())
    }

    /// Runs a read handler on the stored state, so that its response need not wait for the backend.
    async fn read_stored(
        &mut self,
        handler: &Handler<E>,
        request: &Request,
    ) -> Result<Response, ChildError> {
        let Some(json) = self.commits.stored.state.clone() else { return Ok(Response::Missing) };
        let cx = &mut self.cx;
        cx.alarm = self.commits.stored.alarm;
        let span = request.trace.span(cx.id(), handler.name);
        let turn = async move {
            match serde_json::from_str(json.get()) {
                Ok(mut state) => (handler.code)(&mut state, &request.args, cx).await,
                Err(error) => Response::invalid(error.to_string()),
            }
        };
        let result =
            self.commits.during(AssertUnwindSafe(turn).catch_unwind().instrument(span)).await?;
        Ok(result
            .unwrap_or_else(|panic| Response::invalid(self.report_panic(handler.name, &*panic))))
    }

    fn respond_without_turn(&mut self, handler: &Handler<E>, key: Option<Key>) -> Option<Response> {
        let Contents { state, keys, .. } = &mut self.commits.draft;
        if !handler.is_write {
            return state.is_none().then_some(Response::Missing);
        }
        if key.is_none() && keys.is_empty() {
            return None;
        }
        let now = self.cx.now().into();
        keys.expire(now);
        keys.repeat(key?, now).or_else(|| {
            let (count, lifetime) = (keys.len(), E::KEY_LIFETIME);
            (count >= E::MAX_KEYS).then(|| {
                Response::try_again(format!(
                    "the entity has {count} keys that are younger than {lifetime:?}: wait, raise `MAX_KEYS` or shorten `KEY_LIFETIME`"
                ))
            })
        })
    }

    /// Prepares a turn, and returns a function that creates its state. That function runs user code, so it may panic.
    fn begin_turn(&mut self, alarm: Option<Time>) -> impl FnOnce() -> Result<E, String> + use<E> {
        (self.cx.alarm, self.cx.is_deleted) = (alarm, false);
        let was_reset = self.commits.refusal.take().is_some();
        let decoded = self.decoded.take().filter(|_| !was_reset);
        let json = self.commits.draft.state.clone();
        move || match (decoded, json) {
            (Some(state), _) => Ok(state),
            (None, Some(json)) => serde_json::from_str(json.get()).map_err(|it| it.to_string()),
            (None, None) => Ok(E::default()),
        }
    }

    async fn take_turn(
        &mut self,
        handler: &Handler<E>,
        request: &Request,
        key: Option<Key>,
    ) -> Result<Response, ChildError> {
        let (state, cx) = (self.begin_turn(self.commits.draft.alarm), &mut self.cx);
        let span = request.trace.span(cx.id(), handler.name);
        let turn = async move {
            let mut state = state()?;
            let response = (handler.code)(&mut state, &request.args, cx).await;
            let is_change = handler.is_write && matches!(response, Response::Ok(_));
            let next = if is_change { encode(&state, cx)? } else { None };
            Ok((response, next, Some(state).filter(|_| !handler.is_write)))
        };
        let result =
            self.commits.during(AssertUnwindSafe(turn).catch_unwind().instrument(span)).await?;
        let result = result.unwrap_or_else(|panic| Err(self.report_panic(handler.name, &*panic)));
        if let Some(reason) = self.commits.refusal.take() {
            return Ok(Response::try_again(reason));
        }
        Ok(match result {
            Ok((Response::Ok(reply), next, None)) => {
                let applied = self.apply(next, key.map(|it| (it, &reply)));
                applied.map_or_else(Response::invalid, |()| Response::Ok(reply))
            }
            Ok((response, _, unchanged)) => {
                self.decoded = unchanged;
                response
            }
            Err(reason) => Response::invalid(reason),
        })
    }

    /// Makes the result of a successful turn the draft, unless it is too large.
    fn apply(&mut self, next: Option<(Raw, E)>, key: Option<(Key, &Raw)>) -> Result<(), String> {
        let (json, state) = next.unzip();
        let draft = &mut self.commits.draft;
        let key_bytes = draft.keys.bytes_with(key.map(|(_, reply)| reply));
        let len = json.as_ref().map_or(0, |it| it.get().len());
        if len + key_bytes + OVERHEAD_BYTES > limits::STATE_BYTES {
            return Err(format!(
                "the state is too large: {len} bytes as JSON and {key_bytes} for its keys, but the limit is {}",
                limits::STATE_BYTES - OVERHEAD_BYTES
            ));
        }
        if let Some((key, reply)) = key {
            let expires = Time::from(self.cx.now()).after(E::KEY_LIFETIME);
            draft.keys.insert(key, expires, Raw::clone(reply));
        }
        (draft.alarm, draft.state) = (self.cx.alarm.filter(|_| json.is_some()), json);
        self.decoded = state;
        self.commits.mark_dirty();
        Ok(())
    }

    /// Runs the alarm handler if it is due. The child's alarm may be earlier, or the clock may have been set back since.
    async fn on_alarm(&mut self) -> Exit {
        self.commits.flush().await?;
        let is_due = self.commits.wake_time() <= Some(self.now());
        if let Some(alarm) = self.commits.draft.alarm.filter(|_| is_due)
            && self.commits.pass_gate().await.is_ok()
        {
            let (state, cx) = (self.begin_turn(None), &mut self.cx);
            let span = tracing::info_span!(target: LOG, "alarm", entity = %cx.id());
            let turn = async move {
                let mut state = state()?;
                state.alarm(cx).await.map_err(|error| error.to_string())?;
                encode(&state, cx)
            };
            let result = AssertUnwindSafe(turn).catch_unwind().instrument(span).await;
            let result = result.unwrap_or_else(|panic| Err(self.report_panic("alarm", &*panic)));
            match result.and_then(|next| self.apply(next, None)) {
                Ok(()) => self.commits.retry = None,
                Err(reason) => self.retry_alarm(alarm, &reason),
            }
        }
        self.commits.replace_alarm().await
    }

    fn retry_alarm(&mut self, alarm: Time, reason: &str) {
        // Waiting as long as the alarm is late doubles the delay, also across moves and crashes.
        let delay = self.now().since(alarm).clamp(FIRST_RETRY, LONGEST_RETRY);
        self.commits.retry = Some(Retry { alarm, at: self.now().after(delay) });
        let mut last_warning =
            self.kind.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        // If the clock is set back, the next warning is not delayed.
        let now = self.now();
        if last_warning.is_none_or(|it| now < it || now.since(it) >= WARNING_INTERVAL) {
            *last_warning = Some(now);
            tracing::warn!(target: LOG, entity = %self.cx.id(), reason, retry_in = ?delay, "the alarm handler failed");
        }
        self.cx.child.set_unhealthy(format!("its alarm handler fails: {reason}"));
    }

    /// Has the supervisor log and count a panic like that of a task, and returns the message for the caller.
    fn report_panic(&self, handler: &str, panic: &(dyn Any + Send)) -> String {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        let payload = format!("in the handler {handler:?}: {text}");
        self.cx.child.spawn(async move { resume_unwind(Box::new(payload)) });
        format!("the handler {handler:?} panicked: {text}")
    }
}

/// Returns the JSON of a changed state, and the copy that the next turn uses. Returns `None` after a deletion.
fn encode<E: Entity>(state: &E, cx: &Context<E>) -> Result<Option<(Raw, E)>, String> {
    (!cx.is_deleted).then(|| round_trip(state, "the state", limits::STATE_BYTES)).transpose()
}

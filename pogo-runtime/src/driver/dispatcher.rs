//! Serves the commands of supervisor handles, and passes the node's replies and events back to them.
//!
//! The real driver and the manual driver share this code. Each performs the I/O of an [`Action`] in its own way.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pogo_core::{
    id::{Kind, MemberId, RequestId},
    membership::Answer,
    node::{
        AllowList, AllowListError, EntityMode, Event, Input, Inspect, MemberView,
        MembershipRequest, Node, Reading, Reply, Request,
    },
    shard,
    spec::ChildSpec,
    time::Timestamp,
};
use tokio::{sync::oneshot, time::sleep};

use super::{
    direct_requests::DirectRequests, monitoring::collector::MetricsCollector, observers::Observers,
    signal_watchers::SignalWatchers,
};
use crate::{
    calls::router::Router,
    handle::entity_support::SharedFacts,
    messages::{
        command::{Command, PendingStream},
        stop_deadline::StopDeadline,
    },
    metrics::Metrics,
    primitives::fifo_watch,
};

/// The part of a command that the driver must perform.
pub(crate) enum Action {
    Input(Input),
    /// Sends a request to the backend. Its response goes to [`Dispatcher::route`].
    Backend(RequestId, MembershipRequest),
    /// Replies after the delay.
    Sleep(Duration, oneshot::Sender<()>),
    /// Opens a stream to this peer.
    Connect(MemberId, oneshot::Sender<Option<PendingStream>>),
    /// Adds the members' addresses, and replies.
    Members(Vec<MemberView>, oneshot::Sender<Vec<MemberView>>),
    /// Adds the driver's own metrics, and replies.
    Metrics(Box<Metrics>, oneshot::Sender<Metrics>),
}

/// The pending requests and the subscriptions of one supervisor's handles.
pub(crate) struct Dispatcher {
    pub(super) router: Arc<Router>,
    pub(crate) facts: Arc<SharedFacts>,
    pub(crate) observers: Observers,
    pub(crate) signals: SignalWatchers,
    /// Whether the node is ready. Dropping it tells the handles that the supervisor has stopped.
    pub(crate) ready: fifo_watch::Sender<bool>,
    /// Whether the backend is degraded only because its store has no space.
    pub(super) is_store_full: bool,
    replies: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    last: RequestId,
    direct: DirectRequests,
    collector: MetricsCollector,
}

impl Dispatcher {
    pub(crate) fn new(router: Arc<Router>) -> Self {
        Self {
            router,
            facts: Arc::default(),
            observers: Observers::new(),
            signals: SignalWatchers::default(),
            ready: fifo_watch::Sender::new(false),
            is_store_full: false,
            replies: BTreeMap::new(),
            last: RequestId::new(0),
            direct: DirectRequests::NONE,
            collector: MetricsCollector::default(),
        }
    }

    /// Answers a command, or returns what the driver must do for it.
    pub(crate) fn dispatch(
        &mut self,
        command: Command,
        now: Timestamp,
        node: &Node,
        reading: impl FnOnce() -> Option<Reading>,
    ) -> Option<Action> {
        let inspect = node.inspect();
        match command {
            Command::Client(request, reply) => return Some(self.submit(request, reply)),
            // The caller asks again.
            Command::WakeEntity(_, _, reply) if !inspect.knows_entity_modes() => {
                drop(reply.send(Reply::Exists(Ok(false))));
            }
            Command::WakeEntity(spec, entity, reply) => {
                return Some(self.submit(activation(spec, entity, inspect), reply));
            }
            Command::AllowLists(lists, reply) => return check_allow_lists(lists, reply),
            Command::ChecksPassed => return Some(Action::Input(Input::ChecksPassed)),
            Command::Shutdown => return Some(Action::Input(Input::Shutdown)),
            Command::Signal(signal, is_raised) => {
                return Some(Action::Input(Input::Signal { signal, is_raised }));
            }
            Command::Backend(request, reply) => {
                return Some(Action::Backend(self.direct.begin(&request, reply), request));
            }
            Command::Rows(lane, request, host) => {
                let id = self.direct.begin_for_host(lane, host);
                return Some(Action::Backend(id, MembershipRequest::Rows(request)));
            }
            Command::Sleep(after, reply) => return Some(Action::Sleep(after, reply)),
            Command::Members(reply) => return Some(Action::Members(inspect.members(), reply)),
            Command::Metrics(reply) => {
                let mut metrics = Box::new(self.collector.read(now, inspect));
                metrics.calls = self.router.metrics();
                return Some(Action::Metrics(metrics, reply));
            }
            Command::Read(look) => look(inspect),
            // Send errors below are ignored: the caller is no longer waiting.
            Command::Connect(name, reply) => {
                let mut members = inspect.members().into_iter();
                match members.find(|member| !member.is_me && member.id.name == name) {
                    Some(peer) => return Some(Action::Connect(peer.id, reply)),
                    None => drop(reply.send(None)),
                }
            }
            Command::IsStoreFull(reply) => {
                let _sent = reply.send(self.is_store_full);
            }
            Command::StopDeadline(spec, reply) => {
                let _sent = reply.send(StopDeadline::at(now, node, &spec, reading()));
            }
            Command::Subscribe(filter, reply) => {
                drop(reply.send(self.observers.subscribe(filter, inspect)));
            }
            Command::Watch(id, reply) => drop(reply.send(self.observers.watch(id, inspect))),
            Command::WatchSignals(reply) => drop(reply.send(self.signals.subscribe(inspect))),
        }
        None
    }

    fn submit(&mut self, request: Request, reply: oneshot::Sender<Reply>) -> Action {
        self.last = self.last.next();
        self.replies.insert(self.last, reply);
        Action::Input(Input::Client(self.last, request))
    }

    /// Returns the node's input for any backend response. If a handle has made the request, it gets the response.
    pub(crate) fn route(&mut self, id: RequestId, answer: Answer) -> Input {
        self.direct.route(id, answer)
    }

    /// Passes a reply of the node to its caller. The reply to a local drain becomes the full report.
    pub(crate) fn reply(&mut self, id: RequestId, mut reply: Reply, node: Inspect<'_>) {
        let Some(caller) = self.replies.remove(&id) else { return };
        if matches!(reply, Reply::Drained(_)) {
            reply = Reply::DrainReport(Box::new(node.drain_report()));
        }
        // The caller may have stopped waiting.
        drop(caller.send(reply));
    }

    pub(crate) fn observe(&mut self, now: Timestamp, event: Event, node: Inspect<'_>) {
        if matches!(event, Event::Member(_) | Event::MemberGone { .. }) {
            self.facts.refresh(node);
        }

        if let Event::Child(child) = &event
            && shard::entity_kind(&child.kind).is_some()
            && let Some(spec) = node.spec(&child.id)
        {
            self.router.local_runs.homes.learn(spec);
        } else if let Event::ChildGone { id } = &event {
            self.router.local_runs.homes.forget(id);
        }

        self.router.observe(&event);
        self.collector.note(now, &event, node);
        self.observers.publish(event, node);
    }

    pub(crate) fn publish_readiness(&self, node: Inspect<'_>) {
        let is_ready = node.is_ready();
        self.ready.send_if_modified(|known| std::mem::replace(known, is_ready) != is_ready);
    }
}

/// Returns the request that wakes an entity, or creates it in the mode that the cluster's settings give it.
fn activation(mut spec: Arc<ChildSpec>, entity: EntityMode, node: Inspect<'_>) -> Request {
    let mode = node.mode_of_new(entity);
    if mode != spec.exclusivity && !node.is_singleton(spec.exclusivity) {
        Arc::make_mut(&mut spec).exclusivity = mode;
    }
    Request::Wake { id: spec.id.clone(), spec: Some(spec) }
}

/// Replies to the caller, and returns the node's input if the lists are acceptable.
fn check_allow_lists(
    lists: BTreeMap<Kind, AllowList>,
    reply: oneshot::Sender<Result<(), AllowListError>>,
) -> Option<Action> {
    let result = if AllowList::fit(&lists) { Ok(()) } else { Err(AllowListError::TooLong) };
    let input = result.is_ok().then_some(Input::AllowLists(lists));
    // The caller may have stopped waiting.
    drop(reply.send(result));
    input.map(Action::Input)
}

/// Replies after the delay, unless the caller stops waiting first.
pub(crate) async fn reply_after(after: Duration, mut reply: oneshot::Sender<()>) {
    tokio::select! {
        biased;
        () = sleep(after) => drop(reply.send(())),
        () = reply.closed() => {}
    }
}

//! Serves the commands of supervisor handles, and passes the node's replies and events back to them.
//!
//! The real driver and the manual driver share this code. Each performs the I/O of an [`Action`] in its own way.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

use super::{
    calls::{PendingStream, Router},
    entity_support::SharedFacts,
    events::{Observers, Subscription},
    fifo_watch,
    filter::SharedFilter,
    metrics::{Metrics, MetricsCollector},
    signals::SignalWatchers,
    snapshot::DirectRequests,
    stop_deadline::StopDeadline,
};
use crate::{
    id::{ChildId, MemberId, MemberName, RequestId},
    membership::Answer,
    node::{
        ChildInfo, Contact, EntityMode, Event, Input, Inspect, MemberView, MembershipRequest, Node,
        Reply, Request, Signal,
    },
    spec::ChildSpec,
    time::Timestamp,
};

/// A message from a supervisor handle to the driver.
pub(super) enum Command {
    /// Passes a client request to the node.
    Client(Request, oneshot::Sender<Reply>),
    /// Wakes an entity, or creates it in the mode that the cluster's settings give it.
    WakeEntity(Arc<ChildSpec>, EntityMode, oneshot::Sender<Reply>),
    /// Passes a request to the backend session, to save or restore a snapshot.
    Backend(MembershipRequest, oneshot::Sender<Answer>),
    /// Runs a closure with read-only access to the node.
    Read(Box<dyn FnOnce(Inspect<'_>) + Send>),
    /// Lists the members with their addresses.
    Members(oneshot::Sender<Vec<MemberView>>),
    /// Publishes new allow-lists.
    AllowLists(super::allow_lists::Update),
    /// Reads the metrics.
    Metrics(oneshot::Sender<Metrics>),
    /// Returns the current lease or quorum deadline for a run of this spec.
    StopDeadline(Arc<ChildSpec>, oneshot::Sender<Option<StopDeadline>>),
    /// Replies after the given delay. Handles use this for timeouts because a test may have paused
    /// their own runtime's clock, which then skips ahead.
    Sleep(Duration, oneshot::Sender<()>),
    /// Subscribes to events, starting with a snapshot.
    Subscribe(Option<SharedFilter>, oneshot::Sender<Subscription>),
    /// Watches the status of one child.
    Watch(ChildId, oneshot::Sender<fifo_watch::Receiver<Option<ChildInfo>>>),
    /// Raises (`true`) or lowers a signal.
    Signal(Signal, bool),
    /// Watches the signals of all members.
    WatchSignals(oneshot::Sender<watch::Receiver<Vec<Signal>>>),
    /// Opens a stream to the named member, if it exists.
    Connect(MemberName, oneshot::Sender<Option<PendingStream>>),
    /// Shuts the supervisor down.
    Shutdown,
}

/// The part of a command that the driver must perform.
pub(super) enum Action {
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
pub(super) struct Dispatcher {
    pub(super) router: Arc<Router>,
    pub(super) facts: Arc<SharedFacts>,
    pub(super) observers: Observers,
    pub(super) signals: SignalWatchers,
    /// Whether the node is ready. Dropping it tells the handles that the supervisor has stopped.
    pub(super) ready: fifo_watch::Sender<bool>,
    replies: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    last: RequestId,
    direct: DirectRequests,
    collector: MetricsCollector,
}

impl Dispatcher {
    pub(super) fn new(router: Arc<Router>) -> Self {
        Self {
            router,
            facts: Arc::default(),
            observers: Observers::new(),
            signals: SignalWatchers::default(),
            ready: fifo_watch::Sender::new(false),
            replies: BTreeMap::new(),
            last: RequestId::new(0),
            direct: DirectRequests::NONE,
            collector: MetricsCollector::default(),
        }
    }

    /// Answers a command, or returns what the driver must do for it.
    pub(super) fn dispatch(
        &mut self,
        command: Command,
        now: Timestamp,
        node: &Node,
        contact: impl FnOnce() -> Option<Contact>,
    ) -> Option<Action> {
        let inspect = node.inspect();
        match command {
            Command::Client(request, reply) => return Some(self.submit(request, reply)),
            // The caller asks again.
            Command::WakeEntity(_, _, reply) if !inspect.knows_entity_modes() => {
                drop(reply.send(Reply::Restarted(Ok(false))));
            }
            Command::WakeEntity(mut spec, entity, reply) => {
                let mode = inspect.mode_of_new(entity);
                if mode != spec.exclusivity {
                    Arc::make_mut(&mut spec).exclusivity = mode;
                }
                let request = Request::Activate { id: spec.id.clone(), spec: Some(spec) };
                return Some(self.submit(request, reply));
            }
            Command::AllowLists(update) => return update.check(node).map(Action::Input),
            Command::Shutdown => return Some(Action::Input(Input::Shutdown)),
            Command::Signal(signal, is_raised) => {
                return Some(Action::Input(Input::Signal { signal, is_raised }));
            }
            Command::Backend(request, reply) => {
                return Some(Action::Backend(self.direct.begin(&request, reply), request));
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
                match inspect.members().into_iter().find(|it| !it.is_me && it.id.name == name) {
                    Some(peer) => return Some(Action::Connect(peer.id, reply)),
                    None => drop(reply.send(None)),
                }
            }
            Command::StopDeadline(spec, reply) => {
                let _sent = reply.send(StopDeadline::at(now, node, &spec, contact()));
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
    pub(super) fn route(&mut self, id: RequestId, answer: Answer) -> Input {
        self.direct.route(id, answer)
    }

    /// Passes a reply of the node to its caller. The reply to a local drain becomes the full report.
    pub(super) fn reply(&mut self, id: RequestId, mut reply: Reply, node: Inspect<'_>) {
        let Some(caller) = self.replies.remove(&id) else { return };
        if matches!(reply, Reply::Drained(_)) {
            reply = Reply::DrainReport(Box::new(node.drain_report()));
        }
        // The caller may have stopped waiting.
        drop(caller.send(reply));
    }

    pub(super) fn observe(&mut self, now: Timestamp, event: Event, node: Inspect<'_>) {
        if matches!(event, Event::Member(_) | Event::MemberGone { .. }) {
            self.facts.refresh(node);
        }
        self.router.observe(&event);
        self.collector.note(now, &event, node);
        self.observers.publish(event, node);
    }

    pub(super) fn publish_readiness(&self, node: Inspect<'_>) {
        let is_ready = node.is_ready();
        self.ready.send_if_modified(|known| std::mem::replace(known, is_ready) != is_ready);
    }
}

/// Replies after the delay, unless the caller stops waiting first.
pub(super) async fn reply_after(after: Duration, mut reply: oneshot::Sender<()>) {
    tokio::select! {
        biased;
        () = sleep(after) => drop(reply.send(())),
        () = reply.closed() => {}
    }
}

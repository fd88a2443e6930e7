//! Serves [`Supervisor`] handles from a manually driven node, such as a member of a simulated cluster.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
};

use super::{
    alarm::MemberClock,
    calls::{Asker, PendingStream, Router},
    driver::{Command, reply_after, with_drain_report},
    events::Observers,
    metrics::MetricsCollector,
    runs::Runs,
    signals::SignalWatchers,
    stop_deadline::StopDeadline,
    supervisor::{Inner, Supervisor},
};
use crate::{
    id::{MemberName, RequestId},
    membership::{Answer, MembershipError},
    node::{Contact, Event, Input, Inspect, Node, Reply},
    time::Timestamp,
};

/// The value of [`Supervisor::drain_timeout`].
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a stream to another member.
type Connect = Box<dyn Fn(&MemberName) -> PendingStream + Send>;

/// Connects [`Supervisor`] handles to a manually driven node. Created by
/// [`ChildRunner::with_supervisor`](super::ChildRunner::with_supervisor).
///
/// Timeouts use the clock of the children's runtime. Operations that bypass the node to access the backend, such as
/// snapshots, fail with [`MembershipError::Unsupported`]. Dropping this value stops the supervisor for all handles.
pub struct ManualDriver {
    supervisor: Supervisor<()>,
    runtime: Handle,
    connect: Connect,
    commands: mpsc::UnboundedReceiver<Command>,
    /// A command that `poll` received and `next_input` has not yet processed.
    next: Option<Command>,
    replies: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    last: RequestId,
    observers: Observers,
    signals: SignalWatchers,
    collector: MetricsCollector,
    ready: watch::Sender<bool>,
}

impl ManualDriver {
    pub(super) fn new(runs: &Runs, connect: Connect, clock: Option<MemberClock>) -> Self {
        let (sender, commands) = mpsc::unbounded_channel();
        let (ready, is_ready) = watch::channel(false);
        let runtime = runs.runtime().clone();
        let router = Router::on_clock_of(runtime.clone(), runs.local_runs(), sender.downgrade());
        let inner = Inner {
            commands: sender,
            ready: is_ready,
            kinds: runs.kinds().clone(),
            router: Arc::new(router),
            clock,
            drain_timeout: DRAIN_TIMEOUT,
            declared: Vec::new(),
            shuts_down_on_drop: false,
        };
        Self {
            supervisor: Supervisor::new(Arc::new(inner)),
            runtime,
            connect,
            commands,
            next: None,
            replies: BTreeMap::new(),
            last: RequestId::new(0),
            observers: Observers::new(),
            signals: SignalWatchers::NONE,
            collector: MetricsCollector::default(),
            ready,
        }
    }

    /// Returns a handle to this member. It does not keep the member alive.
    pub fn supervisor(&self) -> Supervisor<()> {
        self.supervisor.clone()
    }

    /// Returns a client that shares the connections of [`supervisor`](Self::supervisor), and wakes idle children.
    pub fn asker(&self) -> Asker {
        Asker::sharing(Arc::clone(&self.supervisor.inner.router))
    }

    /// Returns `Poll::Ready` when a handle has sent a command for [`next_input`](Self::next_input) to process.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.next.is_none()
            && let Poll::Ready(command) = self.commands.poll_recv(context)
        {
            self.next = command;
        }
        if self.next.is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Processes commands until one needs an input to the node, and returns that input. Once no command is left,
    /// publishes the node's changes to the handles and returns `None`.
    ///
    /// Call this until it returns `None`, after executing the node's outputs. `now` and `contact` use the node's clock.
    pub fn next_input(
        &mut self,
        now: Timestamp,
        node: &Node,
        contact: Option<&Contact>,
    ) -> Option<Input> {
        while let Some(command) = self.next.take().or_else(|| self.commands.try_recv().ok()) {
            if let Some(input) = self.on_command(command, now, node, contact) {
                return Some(input);
            }
        }
        self.observers.flush(node.inspect());
        self.signals.refresh(node.inspect());
        let ready = node.inspect().is_ready();
        self.ready.send_if_modified(|known| std::mem::replace(known, ready) != ready);
        None
    }

    /// Executes [`Output::Reply`](crate::node::Output::Reply) for a request from [`next_input`](Self::next_input).
    pub fn reply(&mut self, id: RequestId, reply: Reply, node: Inspect<'_>) {
        if let Some(caller) = self.replies.remove(&id) {
            // The caller may have stopped waiting.
            drop(caller.send(with_drain_report(reply, node)));
        }
    }

    /// Executes [`Output::Event`](crate::node::Output::Event).
    pub fn observe(&mut self, now: Timestamp, event: Event, node: Inspect<'_>) {
        self.supervisor.inner.router.observe(&event);
        self.collector.note(now, &event, node);
        self.observers.publish(event, node);
    }

    fn on_command(
        &mut self,
        command: Command,
        now: Timestamp,
        node: &Node,
        contact: Option<&Contact>,
    ) -> Option<Input> {
        let inspect = node.inspect();
        match command {
            Command::Client(request, reply) => {
                self.last = self.last.next();
                self.replies.insert(self.last, reply);
                return Some(Input::Client(self.last, request));
            }
            Command::AllowLists(update) => return update.check(node),
            Command::Shutdown => return Some(Input::Shutdown),
            Command::Signal(signal, is_raised) => return Some(Input::Signal { signal, is_raised }),
            Command::Read(look) => look(inspect),
            // Send errors below are ignored: the caller is no longer waiting.
            Command::Backend(_, reply) => {
                let (backend, what) = ("a simulated cluster", "snapshots or applying lists");
                drop(reply.send(Answer::Failed(MembershipError::Unsupported { backend, what })));
            }
            Command::Members(reply) => drop(reply.send(inspect.members())),
            Command::Metrics(reply) => {
                let mut metrics = self.collector.read(now, inspect);
                metrics.calls = self.supervisor.inner.router.metrics();
                drop(reply.send(metrics));
            }
            Command::StopDeadline(spec, reply) => {
                let _sent = reply.send(StopDeadline::at(now, node, &spec, contact.cloned()));
            }
            Command::Sleep(after, reply) => drop(self.runtime.spawn(reply_after(after, reply))),
            Command::Connect(member, reply) => {
                let is_peer = inspect.members().iter().any(|it| !it.is_me && it.id.name == member);
                drop(reply.send(is_peer.then(|| (self.connect)(&member))));
            }
            Command::Subscribe(filter, reply) => {
                drop(reply.send(self.observers.subscribe(filter, inspect)));
            }
            Command::Watch(id, reply) => drop(reply.send(self.observers.watch(id, inspect))),
            Command::WatchSignals(reply) => drop(reply.send(self.signals.subscribe(inspect))),
        }
        None
    }
}

impl fmt::Debug for ManualDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualDriver").field("pending", &self.replies.len()).finish_non_exhaustive()
    }
}

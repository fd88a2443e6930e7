//! Serves [`Supervisor`] handles from a manually driven node, such as a member of a simulated cluster.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use pogo_core::{
    id::{MemberName, RequestId},
    membership::{Answer, MembershipError, MembershipRequest},
    node::{Contact, Event, Input, Inspect, Node, Reading, Reply},
    time::Timestamp,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
};

use super::asker::Asker;
use crate::{
    calls::timer::CallTimer,
    driver::{
        assembly::{Member, Parts, assemble},
        dispatcher::{Action, Dispatcher, reply_after},
        run_table::RunTable,
    },
    handle::{declared::DeclaredSet, supervisor::Supervisor},
    messages::command::{Command, PendingStream},
    operations::reachability::CallPort,
    primitives::clock::MemberClock,
};

/// The value of [`Supervisor::drain_timeout`].
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a stream to another member.
type Connect = Box<dyn Fn(&MemberName) -> PendingStream + Send>;

/// What the caller of [`ManualDriver::next_effect`] must do for a supervisor handle.
#[derive(Debug)]
#[non_exhaustive]
pub enum HandleEffect {
    /// Pass this input to the node.
    Input(Input),
    /// Send this request to the backend, and pass its response to [`ManualDriver::route`].
    Backend(RequestId, MembershipRequest),
    /// Send on the channel after this delay.
    Sleep(Duration, oneshot::Sender<()>),
}

/// Connects [`Supervisor`] handles to a manually driven node. Created by
/// [`ChildRunner::with_supervisor`](crate::ChildRunner::with_supervisor).
///
/// Calls time out by the clock of the children's runtime. Dropping this value stops the supervisor for all handles.
pub struct ManualDriver {
    supervisor: Supervisor<()>,
    runtime: Handle,
    connect: Connect,
    commands: mpsc::UnboundedReceiver<Command>,
    /// A command that `poll` received and `next_effect` has not yet processed.
    next: Option<Command>,
    dispatcher: Dispatcher,
    /// The port of a manually driven member is always open.
    _call_port: watch::Sender<CallPort>,
}

impl ManualDriver {
    /// Creates a driver, and begins to maintain each declared set with its seed.
    pub(super) fn new(
        runs: &RunTable,
        connect: Connect,
        clock: Option<MemberClock>,
        sets: &[(Arc<DeclaredSet>, u64)],
    ) -> Self {
        let (sender, commands) = mpsc::unbounded_channel();
        let runtime = runs.runtime().clone();

        let parts = Parts {
            commands: sender,
            sets: sets.to_vec(),
            clock,
            call_timer: CallTimer::by(runtime.clone()),
            scope: None,
            drain_timeout: DRAIN_TIMEOUT,
            background: runtime.clone(),
        };
        let Member { supervisor, dispatcher, call_port } = assemble(runs, parts);

        Self {
            supervisor,
            runtime,
            connect,
            commands,
            next: None,
            dispatcher,
            _call_port: call_port,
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

    /// Returns `Poll::Ready` when a handle has sent a command for [`next_effect`](Self::next_effect) to process.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.next.is_none()
            && let Poll::Ready(command) = self.commands.poll_recv(context)
        {
            self.next = command;
        }
        if self.next.is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns whether a command is waiting, without registering a waker.
    pub fn has_commands(&self) -> bool {
        self.next.is_some() || !self.commands.is_empty()
    }

    /// Processes commands until one has an effect, and returns it. Once no command is left, publishes the node's changes
    /// to the handles and returns `None`.
    ///
    /// Call this until it returns `None`, after executing the node's outputs. `now` and `contact` use the node's clock.
    pub fn next_effect(
        &mut self,
        now: Timestamp,
        node: &Node,
        contact: &dyn Fn() -> Option<Contact>,
    ) -> Option<HandleEffect> {
        let reading = || Some(Reading { contact: contact()?, hold: None });

        while let Some(command) = self.next.take().or_else(|| self.commands.try_recv().ok()) {
            match self.dispatcher.dispatch(command, now, node, reading) {
                Some(Action::Input(input)) => return Some(HandleEffect::Input(input)),
                Some(Action::Backend(id, request)) => {
                    return Some(HandleEffect::Backend(id, request));
                }
                Some(Action::Sleep(after, reply)) => {
                    return Some(HandleEffect::Sleep(after, reply));
                }
                // Send errors below are ignored: the caller is no longer waiting.
                Some(Action::Connect(peer, reply)) => {
                    drop(reply.send(Some((self.connect)(&peer.name))));
                }
                Some(Action::Members(members, reply)) => drop(reply.send(members)),
                Some(Action::Metrics(metrics, reply)) => drop(reply.send(*metrics)),
                None => {}
            }
        }
        self.dispatcher.observers.flush(node.inspect());
        self.dispatcher.signals.refresh(node.inspect());
        self.dispatcher.publish_readiness(node.inspect());
        None
    }

    /// Like [`next_effect`](Self::next_effect), but returns only inputs. Delays use the clock of the children's runtime.
    /// Operations that access the backend, such as snapshots, fail with [`MembershipError::Unsupported`].
    pub fn next_input(
        &mut self,
        now: Timestamp,
        node: &Node,
        contact: Option<&Contact>,
    ) -> Option<Input> {
        loop {
            match self.next_effect(now, node, &|| contact.cloned())? {
                HandleEffect::Input(input) => return Some(input),
                HandleEffect::Sleep(after, reply) => {
                    drop(self.runtime.spawn(reply_after(after, reply)));
                }
                HandleEffect::Backend(id, _) => {
                    let backend = "a manual driver";
                    let what = "backend requests without `next_effect`";
                    self.route(id, Answer::Failed(MembershipError::Unsupported { backend, what }));
                }
            }
        }
    }

    /// Returns the node's input for any backend response. If a handle has made the request, it gets the response.
    pub fn route(&mut self, id: RequestId, answer: Answer) -> Input {
        self.dispatcher.route(id, answer)
    }

    /// Executes [`Output::Reply`](pogo_core::node::Output::Reply) for the request of a handle.
    pub fn reply(&mut self, id: RequestId, reply: Reply, node: Inspect<'_>) {
        self.dispatcher.reply(id, reply, node);
    }

    /// Executes [`Output::Event`](pogo_core::node::Output::Event).
    pub fn observe(&mut self, now: Timestamp, event: Event, node: Inspect<'_>) {
        self.dispatcher.observe(now, event, node);
    }
}

impl fmt::Debug for ManualDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualDriver").finish_non_exhaustive()
    }
}

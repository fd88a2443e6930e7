//! Runs of real children for a node that is driven by hand, as in a simulated cluster.

use std::{
    fmt,
    future::Future,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::{runtime::Handle, sync::mpsc};

use super::{
    calls::{Asker, Door, Lookout},
    child::{Child, Exit},
    context::ChildContext,
    fence::{Fence, Lease, Told},
    kind::{Closure, Kinds, Typed},
    run::Notice,
    runs::Runs,
};
use crate::{
    id::{IdError, Kind, MemberName, RunId},
    membership::Incoming,
    node::{Input, StartChild, StopReason},
    spec::Shutdown,
    time::{Clock, Timestamp},
};

/// The kinds of children that a member offers.
#[derive(Clone, Default)]
pub struct ChildKinds(Kinds);

impl ChildKinds {
    /// Offers a kind; the last one of a name counts.
    ///
    /// # Errors
    /// [`IdError`] where the kind's name is too long or has characters that no name has; nothing was changed.
    pub fn kind<C: Child>(mut self, child: C) -> Result<Self, IdError> {
        self.0.add(Kind::new(C::KIND)?, Typed::erase(child));
        Ok(self)
    }

    /// Offers a kind written as a closure; its children are ready at their first poll.
    ///
    /// # Errors
    /// [`IdError`] where the kind's name is too long or has characters that no name has; nothing was changed.
    pub fn kind_fn<A, S, F, Fut>(mut self, kind: &str, code: F) -> Result<Self, IdError>
    where
        F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
        A: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        self.0.add(Kind::new(kind)?, Closure::erase(code));
        Ok(self)
    }

    /// Their names.
    pub fn names(&self) -> impl Iterator<Item = &Kind> {
        self.0.names()
    }
}

impl fmt::Debug for ChildKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The runs of one member's children, without the driver that a
/// [`Supervisor`](super::Supervisor) has. Whoever drives the node carries out its outputs here and
/// gives it the inputs that come of them; in this crate that is for tests and simulation.
///
/// Dropping it aborts every run.
#[derive(Debug)]
pub struct ChildRunner {
    runs: Runs,
    notices: mpsc::UnboundedReceiver<Notice>,
    /// Where others ask for these children.
    door: Option<Door>,
    /// One that `poll` has taken.
    next: Option<Notice>,
    leases: Option<Leases>,
}

/// What strict runs are held by.
struct Leases {
    clock: Arc<dyn Clock>,
    ttl: Duration,
    /// That of the last session, by its number.
    last: Option<(u64, Arc<Told>)>,
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leases").field("last", &self.last).finish_non_exhaustive()
    }
}

impl ChildRunner {
    /// No runs yet; children will run on this runtime.
    pub fn new(kinds: ChildKinds, runtime: Handle) -> Self {
        let (sender, notices) = mpsc::unbounded_channel();
        let runs = Runs::new(kinds.0, runtime, sender);
        Self { runs, notices, door: None, next: None, leases: None }
    }

    /// Has strict runs end with the lease of their session, as in a process: leases last so long, by this clock,
    /// which is that of all times here.
    #[must_use]
    pub fn with_leases(mut self, clock: Arc<dyn Clock>, ttl: Duration) -> Self {
        self.leases = Some(Leases { clock, ttl, last: None });
        self
    }

    /// The lease of a session, by its number, ends then; it never ends earlier than was told before.
    pub fn renew(&mut self, session: u64, until: Timestamp) {
        let Some(leases) = &mut self.leases else { return };
        let last = leases.last.take().filter(|(number, _)| *number == session);
        let (_, lease) = leases.last.insert(last.unwrap_or_else(|| (session, Arc::default())));
        lease.renew(until);
    }

    /// Has the process stand still, or go on: no run is polled meanwhile.
    pub fn set_paused(&self, is_paused: bool) {
        if is_paused { self.runs.gate().close() } else { self.runs.gate().open() }
    }

    /// Carries out [`Output::StartChild`](crate::node::Output::StartChild).
    pub fn start(&mut self, member: MemberName, start: StartChild) {
        let strict = self.leases.as_ref().filter(|_| start.token.is_some());
        let fence = strict.map(|Leases { clock, ttl, last }| {
            let lease = last.as_ref().map(|(_, lease)| Arc::<Told>::clone(lease) as Arc<dyn Lease>);
            Fence::over(lease, Arc::clone(clock), *ttl)
        });
        self.runs.start(member, start, fence);
        self.runs.launch();
    }

    /// Carries out [`Output::StopChild`](crate::node::Output::StopChild).
    pub fn stop(&mut self, now: Timestamp, run: RunId, reason: StopReason, shutdown: Shutdown) {
        self.runs.stop(now, run, reason, shutdown);
    }

    /// Carries out [`Output::Absorb`](crate::node::Output::Absorb).
    pub fn absorb(&self, run: RunId, state: Bytes) {
        self.runs.absorb(run, state);
    }

    /// Carries out [`Output::Kept`](crate::node::Output::Kept).
    pub fn kept(&self, run: RunId, number: u64, refusal: Option<String>) {
        self.runs.kept(run, number, refusal);
    }

    /// Who asks children as this member does, which knows of the others what `lookout` does.
    pub fn asker(&self, lookout: impl Lookout) -> Asker {
        Asker::new(self.runs.here(), lookout, self.runs.runtime().clone())
    }

    /// Answers what others ask over these streams from now on.
    pub fn listen(&mut self, streams: mpsc::Receiver<Incoming>) {
        self.door = Some(Door::open(self.runs.here(), streams, self.runs.runtime()));
    }

    /// When [`take_inputs`](Self::take_inputs) has something by the time alone.
    pub fn next_alarm(&self) -> Option<Timestamp> {
        self.runs.next_alarm()
    }

    /// Ready once a run has something to tell.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.next.is_some() {
            return Poll::Ready(());
        }
        match self.notices.poll_recv(context) {
            Poll::Ready(Some(notice)) => {
                self.next = Some(notice);
                Poll::Ready(())
            }
            // Its own sender lives in the runs.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }

    /// What the node is to be told now, in order.
    pub fn take_inputs(&mut self, now: Timestamp) -> Vec<Input> {
        let mut inputs = self.runs.ring(now);
        let first = self.next.take();
        let rest = std::iter::from_fn(|| self.notices.try_recv().ok());
        for notice in first.into_iter().chain(rest) {
            inputs.extend(self.runs.notice(now, notice));
        }
        inputs
    }
}

//! Runs the protocol of `failover=F` on the call port (R50). [`pogo_backend::guardian`] makes its decisions.
//!
//! A member with `failover` [finds a guardian](search) and [renews its hold](member). Every member on the ring
//! [guards](guardian) those that ask it. Both tasks run on the runtime of the join, which is not the application's.

mod guardian;
mod member;
mod search;
#[cfg(test)]
mod tests;
mod wire;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::lock;
use pogo_core::{
    id::MemberId,
    membership::{
        ExpelOutcome, Join, MembershipError, Role, Session,
        holds::{HoldDeadline, HoldStatus, Holds},
    },
    time::{Clock, Timestamp},
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::view::{SharedView, Target};
use crate::calls::{LOG, admission::Caller, listener::Listener, roster::Roster};

/// The reason why a failover of this member would take longer than `failover`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoPeer,
    Unreachable,
    StoreError,
    QuorumChildren,
    NoCounters,
    LongHold,
}

impl Obstacle {
    const fn describe(self) -> &'static str {
        match self {
            Self::NoPeer => {
                "it has no guardian: no other member is active, or all have `calls=no` or `expel=no`"
            }
            Self::Unreachable => {
                "it has no guardian: check that it can reach its peers' call ports"
            }
            Self::StoreError => "it has no guardian until one `ttl` after the last store error",
            Self::QuorumChildren => "it has no guardian, because the scope has had quorum children",
            Self::NoCounters => "it has no guardian: upgrade the schema with `pogo schema`",
            Self::LongHold => "its guardian is new, and takes full effect within one `ttl`",
        }
    }
}

/// The parameters of a join that the protocol needs.
#[derive(Debug)]
pub(in crate::calls) struct HoldSettings {
    clock: Arc<dyn Clock>,
    failover: Option<Duration>,
}

impl HoldSettings {
    pub(in crate::calls) fn new(join: &Join, failover: Option<Duration>) -> Self {
        // No child waits for a client's session to end.
        let failover = failover.filter(|_| join.metadata.role() != Role::Client);
        Self { clock: Arc::clone(&join.clock), failover }
    }
}

/// One session's part in the protocol. To its guardian, dropping it looks like a kill.
#[derive(Debug)]
pub(in crate::calls) struct HoldTasks {
    /// The store's counters. With `failover`, they also report the status of the hold.
    pub(in crate::calls) holds: Arc<dyn Holds>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl HoldTasks {
    /// Returns `None` if the backend has no counters.
    pub(in crate::calls) fn start(
        session: &Session,
        listener: &Listener,
        roster: &Arc<Roster>,
        view: &SharedView,
        HoldSettings { clock, failover }: &HoldSettings,
    ) -> Option<Self> {
        let Some(holds) = session.presence.holds() else {
            if failover.is_some() {
                tracing::warn!(target: LOG, "this backend does not support `failover`, so only `ttl` applies");
            }
            return None;
        };

        let boot = session.me.boot;
        let context = Context::new(session.me.clone(), Arc::clone(clock), holds, view.clone());
        let streams = listener.callees.accept_holders(boot, Arc::clone(roster));
        let guarding = tokio::spawn(guardian::guard_members(Arc::clone(&context), streams));
        let mut tasks = vec![AbortOnDropHandle::new(guarding)];

        let Some(failover) = *failover else {
            return Some(Self { holds: Arc::clone(&context.store), _tasks: tasks });
        };

        let credentials = Arc::clone(&listener.credentials);
        let caller = Caller { boot, credentials, roster: Arc::clone(roster) };
        let dial = move |target: Target| {
            let caller = caller.clone();
            async move { caller.hold(&target.address, target.id.boot).await }
        };
        let presence = Arc::clone(&session.presence);
        let lease = move || presence.lease_deadline();

        let holding = member::hold(Arc::clone(&context), failover, lease, dial);
        tasks.push(AbortOnDropHandle::new(tokio::spawn(holding)));
        Some(Self { holds: context, _tasks: tasks })
    }
}

/// What both ends of the protocol know of their session.
#[derive(Debug)]
struct Context {
    me: MemberId,
    clock: Arc<dyn Clock>,
    store: Arc<dyn Holds>,
    view: SharedView,
    status: Arc<Mutex<HoldStatus>>,
}

impl Context {
    fn new(
        me: MemberId,
        clock: Arc<dyn Clock>,
        store: Arc<dyn Holds>,
        view: SharedView,
    ) -> Arc<Self> {
        let status = Arc::clone(&view.borrow().hold_status);
        Arc::new(Self { me, clock, store, view, status })
    }

    fn now(&self) -> Timestamp {
        self.clock.now().mono
    }

    /// Tokio's timers may ignore suspended time, so the caller must read the clock again.
    async fn sleep_until(&self, at: Timestamp) {
        sleep(at.since(self.now())).await;
    }

    fn report(&self, obstacle: Option<Obstacle>) {
        lock(&self.status).obstacle = obstacle.map(Obstacle::describe);
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Holds for Context {
    fn deadline(&self) -> &HoldDeadline {
        self.store.deadline()
    }

    fn since_reconnect(&self) -> Option<Duration> {
        self.store.since_reconnect()
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        self.store.raise(counter).await
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        self.store.expel(member, counter).await
    }

    fn status(&self) -> Option<HoldStatus> {
        Some(lock(&self.status).clone())
    }
}

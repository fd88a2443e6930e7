//! The `entity_load` kind, which generates the load of the entities benchmark.
//!
//! It runs inside an agent, so the results include neither HTTP nor an additional member.

use std::{
    future::pending,
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use pogo::{
    Callable, Child, ChildContext, ChildError, ChildId, ChildRef, Exit, Status, Stopped,
    backend::SupervisorOver,
};
use serde::{Deserialize, Serialize};

use super::entity::Entity;

/// The default number of concurrent callers or writers in a timed phase.
pub(crate) const CALLERS: u32 = 50;
/// The maximum number of entities that run at once during creation.
const CREATORS: u32 = 1000;
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A child that runs one [`Workload`], and replies to every call with its [`Progress`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntityLoad;

/// The operation to perform on each entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// Creates it and waits until it is idle.
    Create,
    /// Wakes it and checks its state, unless the phase has already lasted this long.
    Wake(Duration),
    /// Makes it write checkpoints for this long.
    Checkpoint(Duration),
}

/// One phase, applied to `count` entities that are numbered from `first`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Workload {
    pub(crate) phase: Phase,
    pub(crate) first: u32,
    pub(crate) count: u32,
    pub(crate) state_bytes: usize,
    /// The number of concurrent callers in a timed phase, if it is not [`CALLERS`].
    pub(crate) callers: Option<u32>,
}

/// The progress of a workload.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The number of creations, wakes or checkpoints so far.
    pub(crate) done: u32,
    /// The number of entities that woke without their state.
    pub(crate) state_lost: u32,
    /// The duration or the first error. A duration is set once all entities are idle again.
    pub(crate) outcome: Option<Result<Duration, String>>,
}

struct Runner {
    member: SupervisorOver<()>,
    workload: Workload,
    next: AtomicU32,
    done: AtomicU32,
    state_lost: AtomicU32,
}

impl Runner {
    async fn run(&self) -> Result<Duration, ChildError> {
        let is_creating = self.workload.phase == Phase::Create;
        let callers = if is_creating { CREATORS } else { self.workload.callers.unwrap_or(CALLERS) };
        let begun = Instant::now();
        try_join_all((0..callers).map(|_| self.call_entities(begun))).await?;
        let took = begun.elapsed();
        if !is_creating {
            for index in 0..self.next.load(Relaxed).min(self.workload.count) {
                let entity = self.entity(index)?;
                until_idle(&self.member, entity.id()).await?;
            }
        }
        Ok(took)
    }

    async fn call_entities(&self, begun: Instant) -> Exit {
        let Workload { phase, count, .. } = self.workload;
        let (limit, request) = match phase {
            Phase::Create => (Duration::MAX, Duration::ZERO),
            Phase::Wake(time) => (time, Duration::ZERO),
            Phase::Checkpoint(time) => (Duration::MAX, time),
        };
        while begun.elapsed() < limit {
            let index = self.next.fetch_add(1, Relaxed);
            if index >= count {
                break;
            }
            let entity = self.entity(index)?;
            let reply = entity.call(&request).within(CALL_TIMEOUT).await?;
            let done = match phase {
                Phase::Create => {
                    until_idle(&self.member, entity.id()).await?;
                    1
                }
                Phase::Wake(_) => {
                    self.state_lost.fetch_add(u32::from(!reply.is_restored), Relaxed);
                    1
                }
                Phase::Checkpoint(_) => reply.checkpoints,
            };
            self.done.fetch_add(done, Relaxed);
        }
        Ok(())
    }

    fn entity(&self, index: u32) -> Result<ChildRef<Entity>, ChildError> {
        let number = self.workload.first.saturating_add(index);
        Ok(self.member.on_demand::<Entity>(number, &(number, self.workload.state_bytes))?)
    }
}

/// Waits until `member` lists the child `id` as idle.
pub(crate) async fn until_idle<B>(member: &SupervisorOver<B>, id: &ChildId) -> Result<(), Stopped> {
    let mut status = member.watch(id).await?;
    while status.latest().is_none_or(|it| it.status != Status::Idle) {
        if !status.changed().await {
            return Err(Stopped);
        }
    }
    Ok(())
}

impl Child for EntityLoad {
    const KIND: &'static str = "entity_load";
    type Args = Workload;
    type State = ();

    async fn run(&self, args: Workload, cx: ChildContext) -> Exit {
        let [next, done, state_lost] = [0; 3].map(AtomicU32::new);
        let runner = Runner { member: cx.supervisor()?, workload: args, next, done, state_lost };
        let outcome = OnceLock::new();
        cx.ready();
        let work = async {
            let result = runner.run().await.map_err(|error| error.to_string());
            outcome.get_or_init(|| result);
            pending::<()>().await;
        };
        let report = async {
            while let Some(((), reply)) = cx.next_request::<Self>().await {
                reply.send(Progress {
                    done: runner.done.load(Relaxed),
                    state_lost: runner.state_lost.load(Relaxed),
                    outcome: outcome.get().cloned(),
                });
            }
        };
        tokio::select! {
            () = work => {}
            () = report => {}
        }
        Ok(())
    }
}

impl Callable for EntityLoad {
    type Request = ();
    type Reply = Progress;
}

//! Assembles the parts of a member that the driver thread and a manual driver have in common.
//!
//! A background task that starts here therefore also runs in the simulator.

use std::{sync::Arc, time::Duration};

use pogo_core::id::Scope;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};

use super::{dispatcher::Dispatcher, run_table::RunTable};
use crate::{
    calls::{router::Router, timer::CallTimer},
    handle::{
        declared::DeclaredSet,
        directory::DriverDirectory,
        supervisor::{Inner, Supervisor},
    },
    messages::command::Command,
    operations::{
        declared, mode_changes,
        reachability::{self, CallPort},
    },
    primitives::clock::MemberClock,
};

/// What differs between the drivers.
pub(crate) struct Parts {
    pub(crate) commands: mpsc::UnboundedSender<Command>,
    /// The declared sets, each with the seed of its retries.
    pub(crate) sets: Vec<(Arc<DeclaredSet>, u64)>,
    /// The clock of a simulated member, or `None` for the system's.
    pub(crate) clock: Option<MemberClock>,
    pub(crate) call_timer: CallTimer,
    pub(crate) scope: Option<Scope>,
    pub(crate) drain_timeout: Duration,
    /// The runtime for the background tasks that call no application code.
    pub(crate) background: Handle,
}

/// A member whose background tasks run until its dispatcher is dropped.
pub(crate) struct Member {
    /// A handle that does not keep the member alive.
    pub(crate) supervisor: Supervisor<()>,
    pub(crate) dispatcher: Dispatcher,
    /// The driver describes the call port of each session on this channel.
    pub(crate) call_port: watch::Sender<CallPort>,
}

pub(crate) fn assemble(runs: &RunTable, parts: Parts) -> Member {
    let children_runtime = runs.runtime().clone();
    let declared: Vec<_> = parts.sets.iter().map(|(set, _)| Arc::clone(set)).collect();

    let directory = Box::new(DriverDirectory(parts.commands.downgrade(), declared.clone()));
    let router = Arc::new(Router::new(
        runs.local_runs(),
        directory,
        parts.call_timer,
        children_runtime.clone(),
    ));
    let dispatcher = Dispatcher::new(Arc::clone(&router));

    let supervisor = Supervisor::new(Arc::new(Inner {
        commands: parts.commands,
        ready: dispatcher.ready.subscribe(),
        kinds: runs.kinds().clone(),
        router,
        runtime: children_runtime.clone(),
        clock: parts.clock,
        scope: parts.scope,
        drain_timeout: parts.drain_timeout,
        declared,
        facts: Arc::clone(&dispatcher.facts),
        awaited_driver: None,
        detached: None,
    }));

    for (set, seed) in parts.sets {
        parts.background.spawn(declared::maintain(set, supervisor.clone(), seed));
    }

    // The task calls `Entity::configure`, and application code must not run on the driver thread (R24).
    children_runtime.spawn(mode_changes::maintain(supervisor.clone()));

    let (call_port, port) = watch::channel(CallPort::Open(None, None));
    parts.background.spawn(reachability::monitor(supervisor.clone(), port));

    Member { supervisor, dispatcher, call_port }
}

//! Assembles the parts of a member that the driver thread and a manual driver have in common.
//!
//! A background task that starts here therefore also runs in the simulator.

use std::{sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};

use super::{dispatcher::Dispatcher, run_table::RunTable};
use crate::{
    id::Scope,
    runtime::{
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
    },
};

/// What differs between the drivers.
pub(in crate::runtime) struct Parts {
    pub(in crate::runtime) commands: mpsc::UnboundedSender<Command>,
    /// The declared sets, each with the seed of its retries.
    pub(in crate::runtime) sets: Vec<(Arc<DeclaredSet>, u64)>,
    /// The clock of a simulated member, or `None` for the system's.
    pub(in crate::runtime) clock: Option<MemberClock>,
    pub(in crate::runtime) call_timer: CallTimer,
    pub(in crate::runtime) scope: Option<Scope>,
    pub(in crate::runtime) drain_timeout: Duration,
    /// The runtime for the background tasks that call no application code.
    pub(in crate::runtime) background: Handle,
}

/// A member whose background tasks run until its dispatcher is dropped.
pub(in crate::runtime) struct Member {
    /// A handle that does not keep the member alive.
    pub(in crate::runtime) supervisor: Supervisor<()>,
    pub(in crate::runtime) dispatcher: Dispatcher,
    /// The driver describes the call port of each session on this channel.
    pub(in crate::runtime) call_port: watch::Sender<CallPort>,
}

pub(in crate::runtime) fn assemble(runs: &RunTable, parts: Parts) -> Member {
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

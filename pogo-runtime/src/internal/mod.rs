//! The only way for the other crates of this workspace to reach the runtime's internals. Any release may change or
//! remove these items.
//!
//! To read the node, pass a closure to [`inspect`]. Anything else is a function here, and never a hidden method of a
//! public type. A function that needs private fields is defined beside its type, and re-exported here.

mod eligibility;
mod raw_streams;
pub mod sharding;

/// The meters of entities, and what they have measured.
pub mod entity_metrics {
    pub use crate::metrics::entities::{
        RunMeter,
        activity::{EntityLoad, KindActivity, Rates, STEP, STEPS, WINDOW},
        totals::LARGE_STATE_BYTES,
        turn::{HandlerIndex, TurnOutcome, TurnTime},
    };
    pub use pogo_core::node::failures::rollout::condition::LARGE_STATE_REASON;
}

/// Decides which children are internal.
pub mod roles {
    pub use crate::operations::roles::{Role, Roles, unhealthy_entity};
}

use std::{fmt::Display, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_backend::Backends;
use pogo_core::{
    id::{BootId, Kind},
    node::{Inspect, StartChildError, StartMode, Started},
    spec::ChildSpec,
    time::Clock,
};
use serde::Serialize;
use tokio::time::Instant;

pub use self::{
    eligibility::{accepts, eligible_members},
    raw_streams::{accept_raw_streams, leave_signal, open_raw_stream},
};
use super::{
    builder::Builder,
    child::{
        context::ChildContext,
        definition::{ChildError, Exit},
    },
    driver::startup::launch_in_virtual_time,
    error::{StartError, Stopped},
    handle::{
        batch,
        supervisor::{Batch, Supervisor},
    },
    operations::{list_sources, polled_list::Poller, query::Query, removed_kinds},
};
pub use super::{
    builder::{job::with_schedule, strict_with_argument, with_own_startup},
    child::definition::ChildTrait,
    child::{
        entity_support::{
            CommitKind, EntitySettings, commit, confirm, inherited, is_confirmed,
            report_dead_letter, report_failed_handler, with_state,
        },
        failure::is_customers,
        mailbox::reply::allow_stop,
        protocol::Protocol,
        reason::error_text,
    },
    driver::slow_failover::failover_notices,
    handle::supervisor::ApplicationBackends,
    handle::{
        calls::{long_poll, noting_loss},
        child_ref::{of_entity, reference_to, with_protocol},
        entity_support::{
            boot, detached, entity_activity, extension, failover_time, meter_entity, now, sleep,
        },
        events::filter_events,
        leaving::{begin_shutdown, shutdown_token},
        lookup::{is_entity, lookup_child, why_not_in_view},
        members::request_drain,
        signals::{raise, signals},
        start_state::{late_refusal, pending_join},
    },
    messages::{
        advice::{explain_failure, is_routine},
        events::filter::EventFilter,
    },
    metrics::{
        register_metrics,
        schedules::{OutcomeLabel, ScheduleMeter},
    },
    operations::{
        deploy_records::{deploy_record, deploy_records, replace_deploy_record},
        missing_proof::proof_notices,
        poll_requests::poll_now,
        reachability::unreachable_members,
        snapshot::{
            replacement::set_raw_state,
            save::{saved_child, stored_state},
            scan::StateScan,
        },
    },
    simulation::child_runner::entity_modes,
};
pub use pogo_core::node::{
    failures::rollout::{TrialStage, checks::RolloutProblem, condition::is_able_to_work},
    features::sets::amendment::ListConflict,
};

/// Runs `read` on the driver thread, between two inputs of the node. It must not block or panic.
///
/// This is also the way to read the data that an [`EventFilter`] collects. Locking that data from another thread
/// could block the driver.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped. The closure has not run.
///
/// # Cancel safety
/// The closure may still run if the future is dropped.
pub async fn inspect<B, T: Send + 'static>(
    member: &Supervisor<B>,
    read: impl FnOnce(Inspect<'_>) -> T + Send + 'static,
) -> Result<T, Stopped> {
    member.read(read).await
}

/// Returns the notices for operators about polled lists, and about kinds that no member registers.
pub fn job_notices(node: Inspect<'_>) -> Vec<String> {
    [list_sources::notices(node), removed_kinds::notices(node)].concat()
}

/// Starts or replaces many children, and returns one result per spec, in order.
///
/// # Cancel safety
/// Dropping the future does not withdraw the request.
pub async fn start_batch<B>(
    member: &Supervisor<B>,
    specs: Vec<ChildSpec>,
    mode: StartMode,
    batch: Batch,
) -> Vec<Result<Started, StartChildError>> {
    batch::start(&member.inner, specs, mode, batch).await
}

/// Starts a voter without a driver thread, for a deterministic test. `clock` must follow tokio's clock.
///
/// The caller polls the returned driver, or drops it to crash the member.
///
/// # Errors
/// Fails if a setting is invalid or the join fails.
pub async fn start_in_virtual_time<B: Backends>(
    builder: Builder<B>,
    clock: Arc<dyn Clock>,
    seed: u64,
) -> Result<(Supervisor<B>, BoxFuture<'static, ()>), StartError> {
    let (inner, driver) = launch_in_virtual_time(builder.plan()?, clock, seed).await?;
    Ok((Supervisor::new(Arc::new(inner)), driver))
}

/// Runs the poller of `Builder::declare_from` in a simulated cluster, which has no builder.
///
/// # Errors
/// Fails if `kind` is invalid.
pub async fn poll_list<T: Display + Serialize, Rows>(
    cx: ChildContext,
    kind: &str,
    interval: Duration,
    load: impl Fn() -> Rows + Send + Sync + 'static,
) -> Exit
where
    Rows: Future<Output = Result<Vec<T>, ChildError>> + Send + 'static,
{
    Arc::new(Poller::new(Kind::new(kind)?, interval, Query::of(load))).run(cx).await
}

/// Returns the meter for the scheduled runs on `member`.
pub fn schedule_meter(member: &Supervisor<()>) -> &ScheduleMeter {
    &member.inner.facts.schedules
}

/// Returns whether `member` lists `process` among the members that can run children.
pub fn is_live<B>(member: &Supervisor<B>, process: BootId) -> bool {
    member.inner.router.processes().contains(process)
}

/// Returns when `member` last saw a member fail that could run children.
pub fn last_member_failure<B>(member: &Supervisor<B>) -> Option<Instant> {
    member.inner.router.processes().last_failure()
}

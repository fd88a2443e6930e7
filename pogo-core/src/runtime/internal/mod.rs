//! Support for the other crates of this workspace. Any release may change or remove these items.

/// Decides which children are internal.
pub mod roles {
    pub use crate::runtime::operations::roles::{Role, Roles, unhealthy_entity};
}
pub mod sharding;

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    builder::Builder,
    child::{
        context::ChildContext,
        definition::{Callable, ChildError, Exit},
        entity_support::{EntitySettings, MetricLabels},
    },
    driver::{slow_failover, startup::launch_in_virtual_time},
    error::{StartError, Stopped},
    handle::{calls::Calling, child_ref::ChildRef, supervisor::Supervisor},
    operations::{list_sources, polled_list::Poller, reachability, removed_kinds},
};
pub use super::{
    handle::lookup::lookup_child,
    messages::advice::{explain_failure, is_routine},
    metrics::schedules::{OutcomeLabel, ScheduleMeter},
};
pub use crate::node::features::{
    rollout::{TrialStage, checks::RolloutProblem, condition::is_able_to_work},
    sets::amendment::ListConflict,
};
use crate::{
    backend::Backends,
    id::{BootId, ChildId, Kind, MemberName},
    time::Clock,
};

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

/// Returns why a child that `member` does not list may exist nevertheless, or is about to be declared.
///
/// Returns `None` if the child does not exist, or is listed by now. This waits up to 2 s for the backend.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn why_not_in_view<B>(
    member: &Supervisor<B>,
    id: &ChildId,
) -> Result<Option<String>, Stopped> {
    member.why_not_in_view(id, &member.inner.declared).await
}

/// Returns the same context with another state type.
pub fn with_state<S, T>(cx: ChildContext<S>) -> ChildContext<T> {
    cx.with_state()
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
    Arc::new(Poller::new(Kind::new(kind)?, interval, load)).run(cx).await
}

/// Returns the load of each member, or nothing if there is no load bound.
///
/// # Errors
/// Fails if the member has stopped.
pub async fn member_loads(member: &Supervisor<()>) -> Result<BTreeMap<MemberName, usize>, Stopped> {
    member.read(|node| node.member_loads()).await
}

/// Returns a reference whose calls have the types of `P`, and still need a child of the kind `C`. All entities thus share
/// the router's code.
pub fn with_protocol<C: Callable, P: Callable>(child: ChildRef<C>) -> ChildRef<P> {
    child.with_protocol()
}

/// Makes a member export the metrics of a kind before any of its entities has run.
pub const fn with_metric_labels(
    mut settings: EntitySettings,
    labels: MetricLabels,
) -> EntitySettings {
    settings.metric_labels = Some(labels);
    settings
}

/// Returns the meter for the scheduled runs on `member`.
pub fn schedule_meter(member: &Supervisor<()>) -> &ScheduleMeter {
    &member.inner.facts.schedules
}

/// Makes a call set `lost_on` to the process that fails or becomes unreachable while it has the request, or to `None` if
/// that process has not named itself.
pub const fn noting_loss<'a, C: Callable>(
    call: Calling<'a, C>,
    lost_on: &'a OnceLock<Option<BootId>>,
) -> Calling<'a, C> {
    call.noting_loss(lost_on)
}

/// Returns whether `member` lists `process` among the members that can run children.
pub fn is_live<B>(member: &Supervisor<B>, process: BootId) -> bool {
    member.inner.router.processes().contains(process)
}

/// Returns when `member` last saw a member fail that could run children.
pub fn last_member_failure<B>(member: &Supervisor<B>) -> Option<Instant> {
    member.inner.router.processes().last_failure()
}

/// Returns the members that some member cannot call, each with the reason.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn unreachable_members(
    member: &Supervisor<()>,
) -> Result<Vec<(MemberName, String)>, Stopped> {
    member.read(reachability::unreachable_members).await
}

/// Returns the live members whose release cannot form a cluster with this one.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn unsupported_members(member: &Supervisor<()>) -> Result<Vec<MemberName>, Stopped> {
    member.read(|node| node.unsupported_members().unwrap_or_default()).await
}

/// Returns a notice for each member whose `failover` has no effect now.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn failover_notices(member: &Supervisor<()>) -> Result<Vec<String>, Stopped> {
    member.read(slow_failover::notices).await
}

/// Returns the sets whose callers have different lists under one revision.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn list_conflicts(member: &Supervisor<()>) -> Result<Vec<ListConflict>, Stopped> {
    member.read(move |node| node.list_conflicts()).await
}

/// Returns a notice for operators if `member` cannot remove the records of ended children.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn collection_notice(member: &Supervisor<()>) -> Result<Option<String>, Stopped> {
    member.read(move |node| node.collection_notice()).await
}

/// Returns the notices for operators about polled lists, and about kinds that no member registers.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn job_notices(member: &Supervisor<()>) -> Result<Vec<String>, Stopped> {
    member.read(|node| [list_sources::notices(node), removed_kinds::notices(node)].concat()).await
}

/// Returns the names that an operator has forgotten.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn forgotten_names(member: &Supervisor<()>) -> Result<Vec<MemberName>, Stopped> {
    member.read(move |node| node.forgotten_names()).await
}

/// Returns the signs of a broken release on all members.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn rollout_problems(member: &Supervisor<()>) -> Result<Vec<RolloutProblem>, Stopped> {
    member.read(move |node| node.rollout_problems()).await
}

/// Returns the stage of this process's trial for the readiness probe. A process that has been ready for a minute counts as proven.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn trial_stage(member: &Supervisor<()>) -> Result<TrialStage, Stopped> {
    member.read(move |node| node.probe_stage()).await
}

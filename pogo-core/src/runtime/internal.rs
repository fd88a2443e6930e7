//! Support for the other crates of this workspace. Any release may change or remove these items.

use std::sync::OnceLock;

use tokio::time::Instant;

use super::{
    child::{
        context::ChildContext,
        definition::Callable,
        entity_support::{EntitySettings, MetricLabels},
    },
    error::Stopped,
    handle::{calls::Calling, child_ref::ChildRef, supervisor::Supervisor},
};
use crate::id::BootId;
pub use crate::node::{rollout::checks::RejectingMember, sets::amendment::ListConflict};

/// Returns the same context with another state type.
pub fn with_state<S, T>(cx: ChildContext<S>) -> ChildContext<T> {
    cx.with_state()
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

/// Returns the members that cannot run children which earlier members run.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn rejecting_members(member: &Supervisor<()>) -> Result<Vec<RejectingMember>, Stopped> {
    member.read(move |node| node.rejecting_members()).await
}

/// Returns whether the member has just joined, and has yet to show that it can run its share of the children.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub async fn is_on_trial(member: &Supervisor<()>) -> Result<bool, Stopped> {
    member.read(move |node| node.is_on_trial()).await
}

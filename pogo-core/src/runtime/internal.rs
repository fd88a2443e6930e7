//! Support for the other crates of this workspace. Any release may change or remove these items.

use super::{
    child::{
        context::ChildContext,
        definition::Callable,
        entity_support::{EntitySettings, MetricLabels},
    },
    handle::child_ref::ChildRef,
};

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

//! The `idle` kind, for experiments and benchmarks.

use pogo::{Child, ChildContext, Exit};
use serde_json::Value;

/// A kind of child that does nothing until it is stopped.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Idle;

impl Child for Idle {
    const KIND: &'static str = "idle";
    /// Any JSON value. It is ignored.
    type Args = Value;
    type State = ();

    fn run(&self, args: Value, cx: ChildContext) -> impl Future<Output = Exit> + Send {
        // An `async fn` would keep the arguments in memory until the child stops.
        drop(args);
        async move {
            cx.ready();
            cx.stopping().await;
            Ok(())
        }
    }
}

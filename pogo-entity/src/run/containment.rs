//! Turns the panic or the hang of a handler into the failure of its turn, so that the entity keeps running.

use std::{future::pending, panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;
use pogo_runtime::internal;

use crate::{Cause, error::Failure, handlers::report_panic, kind::EntityChild};

/// Runs the `turn` of a handler, and cancels it after `limit`. Logs and counts a panic or a cancellation.
pub(super) async fn contain<T>(
    child: &EntityChild,
    handler: &str,
    limit: Duration,
    turn: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    // Most handlers never wait, and so create no timer.
    let expired = async {
        match child.supervisor() {
            // The child's own clock jumps ahead if a test has paused it.
            Ok(member) => Box::pin(internal::sleep(&member, limit)).await,
            Err(_) => pending().await,
        }
    };

    tokio::select! {
        biased;
        result = AssertUnwindSafe(turn).catch_unwind() => {
            result.unwrap_or_else(|panic| Err(report_panic(child, handler, &*panic)))
        }
        () = expired => {
            let reason = format!(
                "the handler {handler:?} was cancelled after {limit:.0?}, and its changes were discarded: move slow work into an effect"
            );
            internal::report_failed_handler(child, reason.clone());
            Err(Failure::permanent(Cause::TimedOut, reason))
        }
    }
}

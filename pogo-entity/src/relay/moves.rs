//! Makes a planned move wait for the effects in progress, and later effects wait for the move (R30).

use std::{future::pending, time::Duration};

use pogo_core::node::StopDelay;
use pogo_runtime::{BusyGuard, internal::sharding::placed_child};
use tokio::time::sleep;

use crate::kind::EntityChild;

/// How often an effect that waits for a move checks whether that is still pending.
const RECHECK: Duration = Duration::from_millis(250);

/// Returns a guard once an effect may begin. Never returns if the run stops first, because its successor runs the effect.
///
/// Overlapping guards would postpone a move for as long as new effects arrive. Therefore no effect begins while the move waits
/// for this entity. If it waits for anything else, which may take long, effects continue.
pub(super) async fn begin_effect(child: &EntityChild) -> BusyGuard {
    loop {
        let guard = take_guard(child).await;
        if stop_delay(child).await.is_none() {
            return guard;
        }

        // This guard hides any other reason for the delay.
        drop(guard);
        loop {
            sleep(RECHECK).await;
            match stop_delay(child).await {
                Some(StopDelay::Busy | StopDelay::Request) => {}
                Some(_) => return take_guard(child).await,
                None => break,
            }
        }
    }
}

async fn take_guard(child: &EntityChild) -> BusyGuard {
    match child.busy().await {
        Ok(guard) => guard,
        Err(_) => pending().await,
    }
}

/// Returns why the entity's move has not begun, or `None` if no move is waiting.
async fn stop_delay(child: &EntityChild) -> Option<StopDelay> {
    let member = child.supervisor().ok()?;
    member.explain(&placed_child(&member, child.id())).await.ok()??.stop_delay
}

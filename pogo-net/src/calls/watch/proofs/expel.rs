//! Ends the sessions of processes that are proved to be dead.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_core::{
    id::MemberId,
    membership::{Backoff, ExpelOutcome, MembershipError, PROOF_SETTLING_TIME, holds::Holds},
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::calls::{LOG, watch::view::SharedView};

/// The bounds of the delay between two attempts.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Expels each listed session of a dead process. The feed may list one only after the proof.
pub(super) async fn expel_the_dead(store: &dyn Holds, view: &SharedView) {
    let mut changes = view.subscribe();
    let mut handled = BTreeSet::new();
    let mut running = FuturesUnordered::new();

    loop {
        let dead = changes.borrow_and_update().dead_sessions();
        for (member, proved_at) in dead {
            if handled.insert(member.clone()) {
                running.push(remove(store, view, member, proved_at));
            }
        }

        tokio::select! {
            _ = changes.changed() => {}
            Some(member) = running.next() => drop(handled.remove(&member)),
        }
    }
}

/// Returns `member` once the view no longer lists it.
async fn remove(
    store: &dyn Holds,
    view: &SharedView,
    member: MemberId,
    proved_at: Instant,
) -> MemberId {
    sleep_until(proved_at + PROOF_SETTLING_TIME).await;

    // A request is not cancelled when the member disappears, because etcd frees the claims in a second step.
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
    while view.borrow().lists(&member) && !try_to_expel(store, &member).await {
        sleep(backoff.next_delay(0)).await;
    }

    drop(view.subscribe().wait_for(|view| !view.lists(&member)).await);
    member
}

/// Returns `false` if the request must be repeated.
async fn try_to_expel(store: &dyn Holds, member: &MemberId) -> bool {
    // A dead process has no use for its hold, so no counter protects it.
    match store.expel(member, u64::MAX).await {
        Ok(ExpelOutcome::Expelled) => {
            tracing::warn!(target: LOG, %member, "expelled a member: its kernel has proved that the process has ended");
            true
        }
        Ok(_) | Err(MembershipError::SessionEnded) => true,
        Err(error @ MembershipError::Unsupported { .. }) => {
            tracing::info!(target: LOG, %member, %error, "cannot expel a dead member, so its work moves once its lease expires");
            true
        }
        Err(error) => {
            tracing::debug!(target: LOG, %member, %error, "cannot expel a dead member; retrying");
            false
        }
    }
}

//! Expels a member whose death is proved, even if it holds claims (R53).
//!
//! Each member [keeps](offer) a [lifeline](crate::proof::lifeline) to two peers, and has a [marker](crate::proof::marker)
//! for its successor on the same machine. A member notes a proof in its view, and [expels](expel) every session of that process.
//! These tasks run on the runtime of the join, which is not the application's.

mod expel;
pub(in crate::calls) mod markers;
mod offer;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_core::membership::{MembershipError, MissingProof, Session, holds::Holds};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::view::SharedView;
use crate::{
    calls::{
        LOG,
        admission::{Caller, LifelineRequest},
        listener::Listener,
        roster::Roster,
    },
    proof::{lifeline::Watcher, marker::Marker},
};

/// The time for which a slow store may delay the answer to an offer.
const STORE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// One session's marker, and its lifelines in both roles. Dropping them proves nothing.
#[derive(Debug)]
pub(in crate::calls) struct Proofs {
    pub(in crate::calls) missing: MissingProof,
    _task: AbortOnDropHandle<()>,
    _marker: Option<Arc<Marker>>,
}

impl Proofs {
    /// Returns `None` if the backend cannot expel a member that holds claims.
    pub(in crate::calls) fn start(
        session: &Session,
        listener: &Listener,
        roster: &Arc<Roster>,
        view: &SharedView,
        marker: Option<Arc<Marker>>,
    ) -> Option<Self> {
        let store = session.presence.holds()?;
        let boot = session.me.boot;
        let requests = listener.callees.accept_lifelines(boot, Arc::clone(roster));

        let credentials = Arc::clone(&listener.credentials);
        let caller = Caller { boot, credentials, roster: Arc::clone(roster) };
        let (status, missing) = watch::channel(None);

        // A predecessor may have ended during the join.
        markers::note_deaths(view);

        let view = view.clone();
        let task = tokio::spawn(async move {
            tokio::join!(
                offer::keep_lifelines(&caller, &view, &status),
                watch_lifelines(requests, &*store, &view),
                expel::expel_the_dead(&*store, &view),
            );
        });
        Some(Self { missing, _task: AbortOnDropHandle::new(task), _marker: marker })
    }
}

/// Watches the lifeline of each member that offers one.
async fn watch_lifelines(
    mut requests: mpsc::Receiver<LifelineRequest>,
    store: &dyn Holds,
    view: &SharedView,
) {
    let has_counters = AtomicBool::new(false);
    let mut watched = FuturesUnordered::new();

    loop {
        tokio::select! {
            Some(request) = requests.recv() => watched.push(watch_lifeline(request, store, &has_counters, view)),
            Some(()) = watched.next() => {}
            else => return,
        }
    }
}

async fn watch_lifeline(
    LifelineRequest { caller, stream }: LifelineRequest,
    store: &dyn Holds,
    has_counters: &AtomicBool,
    view: &SharedView,
) {
    let Ok(stream) = stream() else { return };
    let can_expel = can_expel(store, has_counters).await;
    let Ok(watcher) = Watcher::accept(stream, can_expel).await else { return };

    tracing::debug!(target: LOG, boot = %caller, "watching a member's lifeline");
    if watcher.proves_death().await {
        view.send_modify(|view| view.note_death(caller));
    }
}

/// Returns `false` if the store's schema lacks the request that frees claims. An outage is no reason to refuse a lifeline.
async fn can_expel(store: &dyn Holds, has_counters: &AtomicBool) -> bool {
    if has_counters.load(Ordering::Relaxed) {
        return true;
    }

    // This changes nothing, but needs the same schema as an expulsion.
    let raised = timeout(STORE_CHECK_TIMEOUT, store.raise(0)).await;
    has_counters.store(matches!(raised, Ok(Ok(()))), Ordering::Relaxed);
    !matches!(raised, Ok(Err(MembershipError::Unsupported { .. })))
}

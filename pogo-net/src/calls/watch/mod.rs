//! Expels a killed member without waiting for its lease (R43).
//!
//! 1. **Watch** ([`stream`]). Each member holds an idle stream to the next two members on a ring ([`view`]).
//! 2. **Suspect.** The stream closes, and one redial finds that the member is gone.
//! 3. **Challenge** ([`challenge`]). The watchers ask the member to answer through the store ([`record`]).
//! 4. **Expel.** If neither gets an answer, they end its session. The store refuses if the session holds a claim.
//!
//! None of this proves that the process is dead. A live member that is expelled rejoins, as after any eviction (R15).
//!
//! With `failover`, a guardian also expels a member that is frozen, or that holds claims ([`hold`]). With a proof of its
//! death, a peer expels any member ([`proofs`]).

mod challenge;
pub(super) mod hold;
pub(super) mod proofs;
mod record;
pub(super) mod stream;
mod suspicion;
#[cfg(test)]
mod tests;
pub(super) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_core::membership::{Session, Suspects};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use self::{
    challenge::Challenger,
    suspicion::SuspectList,
    view::{SharedView, Target},
};
use super::{admission::Caller, listener::Listener, roster::Roster};

/// One session's part in the ring. To its watchers, dropping it looks like a kill.
#[derive(Debug)]
pub(super) struct Watch {
    _task: AbortOnDropHandle<()>,
    _inbound_streams: DropGuard,
    pub(super) suspects: Suspects,
}

impl Watch {
    /// Returns `None` if the backend cannot expel members.
    pub(super) fn start(
        session: &Session,
        listener: &Listener,
        roster: &Arc<Roster>,
        view: &SharedView,
    ) -> Option<Self> {
        let boot = session.me.boot;
        let challenger = Challenger::new(&session.me, Arc::clone(&session.presence), view.clone())?;
        let credentials = Arc::clone(&listener.credentials);
        let caller = Caller { boot, credentials, roster: Arc::clone(roster) };

        let (suspect_list, suspects) = tokio::sync::watch::channel(BTreeMap::new());
        let view = view.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = challenger.answer_challenges() => {}
                () = watch_targets(&caller, &challenger, &view, &suspect_list) => {}
            }
        });

        Some(Self {
            _task: AbortOnDropHandle::new(task),
            _inbound_streams: listener.callees.accept_watchers(boot, Arc::clone(roster)),
            suspects,
        })
    }
}

/// Keeps one watch running for each of this member's targets.
async fn watch_targets(
    caller: &Caller,
    challenger: &Challenger,
    view: &SharedView,
    suspects: &SuspectList,
) {
    let mut changes = view.subscribe();
    let mut watched = BTreeSet::new();
    let mut running = FuturesUnordered::new();

    loop {
        let targets = changes.borrow_and_update().targets(caller.boot);
        for target in targets {
            if watched.insert(target.clone()) {
                running.push(watch(caller, challenger, view, suspects, target));
            }
        }

        tokio::select! {
            _ = changes.changed() => {}
            Some(target) = running.next() => drop(watched.remove(&target)),
        }
    }
}

/// Returns `target` after one challenge and its report, or once other members watch it.
async fn watch(
    caller: &Caller,
    challenger: &Challenger,
    view: &SharedView,
    suspects: &SuspectList,
    target: Target,
) -> Target {
    let dial = || caller.watch(&target.address, target.id.boot);
    let mut changes = view.subscribe();
    let is_suspected = tokio::select! {
        () = stream::until_suspected(dial, &target, suspects) => true,
        _ = changes.wait_for(|it| !it.targets(caller.boot).contains(&target)) => false,
    };

    // A change of the ring does not end a challenge, because a new watcher has never reached the target.
    if is_suspected {
        let answered = CancellationToken::new();
        let challenge = async {
            if challenger.challenge(&target.id).await {
                answered.cancel();
            }
        };
        let report = suspicion::report(suspects, view, &target.id, dial);
        tokio::join!(challenge, answered.run_until_cancelled(report));
    }
    target
}

//! Applies the lists that a member declares at start-up, once the members agree on them (R36).

use std::{sync::Arc, time::Duration};

use pogo_core::{
    invisible::Escaped,
    membership::Backoff,
    node::features::sets::agreement::{Agreement, Progress},
};
use tokio::time::{Instant, sleep};

use super::apply::{self, ApplyError, ApplyOptions, Caller};
use crate::{
    LOG,
    handle::{declared::DeclaredSet, supervisor::Supervisor},
};

/// The interval between comparisons while this member's list waits to take effect.
const WAITING_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while it is in effect.
const SETTLED_INTERVAL: Duration = Duration::from_secs(2);
/// A disagreement is logged after this long, and then at each `WARNING_INTERVAL`.
const LASTING: Duration = Duration::from_secs(60);
/// A disagreement that keeps a child of this member's list from being created is logged sooner.
const LASTING_WITHOUT_CHILD: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Applies the list whenever it should take effect, until the supervisor stops.
pub(crate) async fn maintain(declared: Arc<DeclaredSet>, supervisor: Supervisor<()>, seed: u64) {
    let mut progress = Progress::default();
    let mut backoff = Backoff::new(WAITING_INTERVAL, Duration::from_secs(30));
    let mut warn_at = None;

    loop {
        let set = Arc::clone(&declared);
        let Ok(agreement) = supervisor.read(move |node| set.agreement(node)).await else {
            return;
        };

        let mut delay = WAITING_INTERVAL;
        if let Some(agreement) = agreement {
            warn_if_lasting(&declared, &supervisor, &agreement, &mut warn_at).await;
            match progress.next_revision(&agreement) {
                Some(revision) if apply_list(&declared, &supervisor, revision).await => {
                    progress.applied(revision);
                    declared.mark_applied();
                    backoff.reset();
                }
                Some(_) => delay = backoff.next_delay(seed),
                None if agreement.stored.is_some_and(|(_, is_ours)| is_ours) => {
                    delay = SETTLED_INTERVAL;
                }
                None => {}
            }
        }

        sleep(delay).await;
    }
}

/// Returns whether the list has been applied in full.
async fn apply_list(declared: &DeclaredSet, supervisor: &Supervisor<()>, revision: u64) -> bool {
    let set = Some(declared.name.clone());
    let revision = Some(revision);
    let options = ApplyOptions { set, revision, prune: true, ..ApplyOptions::default() };

    match apply::run(supervisor.access(), Caller::Declaration, declared.specs.clone(), &options)
        .await
    {
        Ok(report) => report.superseded_by.is_none(),
        // Another member was faster, or this one is leaving.
        Err(ApplyError::RevisionConflict { .. } | ApplyError::Stopped(_)) => false,
        Err(error) => {
            let message = "cannot apply the declared children; retrying";
            tracing::warn!(target: LOG, set = %Escaped(&declared.name), %error, "{message}");
            false
        }
    }
}

async fn warn_if_lasting(
    declared: &Arc<DeclaredSet>,
    supervisor: &Supervisor<()>,
    agreement: &Agreement,
    warn_at: &mut Option<Instant>,
) {
    let now = Instant::now();
    if agreement.dissenters.is_empty() {
        *warn_at = None;
    } else if warn_at.is_none() {
        let set = Arc::clone(declared);
        let lacks_child =
            supervisor.read(move |node| set.specs.iter().any(|spec| node.spec(&spec.id).is_none()));
        let delay = if lacks_child.await == Ok(true) { LASTING_WITHOUT_CHILD } else { LASTING };
        *warn_at = Some(now + delay);
    } else if *warn_at <= Some(now) {
        *warn_at = Some(now + WARNING_INTERVAL);
        let set = Arc::clone(declared);
        if let Ok(Some(found)) = supervisor.read(move |node| set.disagreement(node)).await {
            tracing::warn!(target: LOG, "declared children wait for all members to agree; {found}");
        }
    }
}

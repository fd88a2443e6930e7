//! Keeps this member's lifelines, and reports why it has none.

use std::{collections::BTreeMap, io, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    calls::{
        CONNECT_TIMEOUT, LOG,
        admission::Caller,
        watch::view::{SharedView, Target},
    },
    proof::{Obstacle, lifeline, process_obstacle},
    stream::SecureStream,
};

/// The number of lifelines of a member.
const LIFELINES: usize = 2;
/// The number of successors on the ring among which a member looks for peers that can watch it.
const CANDIDATES: usize = 8;
/// A change of watchers is routine, so an obstacle is reported only after this time.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// The result of the latest attempt with each candidate. A lifeline that has ended has none.
type Outcomes = BTreeMap<Target, Result<(), Obstacle>>;

/// Keeps lifelines to the first peers on the ring that can watch this member, and publishes a lasting obstacle in `status`.
pub(super) async fn keep_lifelines(
    caller: &Caller,
    view: &SharedView,
    status: &watch::Sender<Option<&'static str>>,
) {
    let mut view_changes = view.subscribe();
    let (outcomes, mut outcome_changes) = watch::channel(Outcomes::new());
    let mut tasks = BTreeMap::new();
    let mut obstacle = None;
    let mut report_at = None;

    loop {
        let now = Instant::now();
        let candidates =
            view_changes.borrow_and_update().lifeline_candidates(caller.boot, CANDIDATES);

        // Lifelines stay while the feed sends a new snapshot.
        if let Some(candidates) = candidates {
            let wanted = choose(&candidates, &outcomes);
            tasks.retain(|target, _| wanted.contains(target));
            for target in wanted {
                tasks.entry(target).or_insert_with_key(|target| {
                    let keeping = keep(caller.clone(), target.clone(), outcomes.clone());
                    AbortOnDropHandle::new(tokio::spawn(keeping))
                });
            }

            let has_successor = view.borrow().has_successor(caller.boot);
            let is_needed = has_successor && !outcomes.borrow().values().any(Result::is_ok);
            let cause = find_obstacle(&candidates, &outcomes.borrow());

            // An obstacle remains while the first attempt with another peer is under way.
            obstacle = cause.or(obstacle).filter(|_| is_needed);
            report_at = obstacle.map(|_| report_at.unwrap_or(now + REPORT_DELAY));
            publish(status, obstacle.filter(|_| report_at.is_some_and(|at| at <= now)));
        }

        let timer = report_at.filter(|at| *at > now);
        tokio::select! {
            _ = view_changes.changed() => {}
            _ = outcome_changes.changed() => {}
            () = sleep_until(timer.unwrap_or(now)), if timer.is_some() => {}
        }
    }
}

/// Returns the peers that should have a lifeline. Forgets all other outcomes, except the permanent failures of candidates.
fn choose(candidates: &[Target], outcomes: &watch::Sender<Outcomes>) -> Vec<Target> {
    let count = if process_obstacle().is_some() { 0 } else { LIFELINES };
    let mut wanted = Vec::new();

    outcomes.send_if_modified(|outcomes| {
        let is_ruled_out =
            |outcome: &Result<(), Obstacle>| outcome.is_err_and(Obstacle::is_permanent);
        let usable =
            candidates.iter().filter(|target| !outcomes.get(target).is_some_and(is_ruled_out));
        wanted.extend(usable.take(count).cloned());

        outcomes.retain(|target, outcome| {
            wanted.contains(target) || (is_ruled_out(outcome) && candidates.contains(target))
        });
        // The caller is the only receiver, and needs no wake-up.
        false
    });
    wanted
}

fn find_obstacle(candidates: &[Target], outcomes: &Outcomes) -> Option<Obstacle> {
    let first_failure = || candidates.iter().find_map(|target| outcomes.get(target)?.err());
    process_obstacle()
        .or_else(|| candidates.is_empty().then_some(Obstacle::NoPeer))
        .or_else(first_failure)
}

fn publish(status: &watch::Sender<Option<&'static str>>, obstacle: Option<Obstacle>) {
    let reason = obstacle.map(Obstacle::describe);
    let has_changed =
        status.send_if_modified(|current| std::mem::replace(current, reason) != reason);

    if has_changed && let Some(reason) = reason {
        tracing::info!(target: LOG, reason, "no peer could prove this member's death, so a kill would delay its singletons");
    }
}

/// Keeps one lifeline to `target`, until the task is aborted.
async fn keep(caller: Caller, target: Target, outcomes: watch::Sender<Outcomes>) {
    let record = |outcome: Option<Result<(), Obstacle>>| {
        if outcome == Some(Ok(())) {
            tracing::debug!(target: LOG, watcher = %target.id, "a lifeline is confirmed");
        }
        outcomes.send_modify(|all| match outcome {
            Some(outcome) => _ = all.insert(target.clone(), outcome),
            None => _ = all.remove(&target),
        });
    };

    lifeline::keep(|| dial(&caller, &target), record).await;
}

async fn dial(caller: &Caller, target: &Target) -> Result<SecureStream, Obstacle> {
    match timeout(CONNECT_TIMEOUT, caller.lifeline(&target.address, target.id.boot)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == io::ErrorKind::Unsupported => Err(Obstacle::OutdatedPeer),
        Ok(Err(_)) | Err(_) => Err(Obstacle::Unreachable),
    }
}

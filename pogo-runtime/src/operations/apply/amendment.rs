//! Delays a list that must wait for the set's other callers (R33).

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use pogo_backend::store::lock;
use pogo_core::{
    id::SetName,
    invisible::Escaped,
    membership::Backoff,
    node::{
        failures::rollout::TrialStage,
        features::sets::{Manifest, amendment::Verdict},
    },
    spec::ChildSpec,
};

use super::{ApplyError, ApplyOptions, ApplyReport, Caller, run};
use crate::{
    LOG,
    error::Stopped,
    handle::{access::Access, entity_support::extension},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// How long a failing member leaves a new revision to the other callers.
const LONGEST_YIELD: Duration = Duration::from_secs(60);

/// The sets for which a member has a background task. Only the revision that a set had at the member's start can wait.
#[derive(Default)]
struct Deferred(Mutex<BTreeSet<SetName>>);

/// Applies the list now, or else once all callers agree. A service may call `apply_set` only when its data changes.
pub(super) async fn apply_or_defer(
    member: Access,
    specs: Vec<ChildSpec>,
    options: &ApplyOptions,
) -> Result<ApplyReport, ApplyError> {
    let report = run(member.clone(), Caller::Application, specs.clone(), options).await?;
    let Some(set) = options.set.clone().filter(|_| !report.waits_for.is_empty()) else {
        return Ok(report);
    };

    let deferred = extension::<_, Deferred>(member.handle());
    if lock(&deferred.0).insert(set.clone()) {
        let message =
            "the set has another list under this revision; this one applies once all callers agree";
        tracing::info!(target: LOG, set = %Escaped(&set), "{message}");
        let options = options.clone();
        member.runtime().clone().spawn(async move {
            let result = apply_when_agreed(&member, &set, specs, &options).await;
            lock(&deferred.0).remove(&set);
            result
        });
    }
    Ok(report)
}

async fn apply_when_agreed(
    member: &Access,
    set: &SetName,
    specs: Vec<ChildSpec>,
    options: &ApplyOptions,
) -> Result<(), Stopped> {
    let list = Manifest::new(options.revision.unwrap_or_default(), &specs, &[]).id();
    let mut backoff = Backoff::new(CHECK_INTERVAL, LONGEST_RETRY);
    let mut delay = CHECK_INTERVAL;

    loop {
        member.sleep(delay).await?;
        let name = set.clone();
        match member.read(move |node| node.verdict(&name, list)).await? {
            // The application has passed another list since.
            Verdict::Refuse => return Ok(()),
            Verdict::Wait(_) => continue,
            // Every proposer applies the list, because the first one may fail midway.
            Verdict::Apply => {}
        }

        match run(member.clone(), Caller::Application, specs.clone(), options).await {
            Ok(report) if report.waits_for.is_empty() => return Ok(()),
            Ok(_) => {}
            Err(ApplyError::Stopped(stopped)) => return Err(stopped),
            Err(error) => {
                tracing::warn!(target: LOG, set = %Escaped(set), %error, "cannot apply the agreed list; retrying");
                delay = backoff.next_delay(list.digest);
            }
        }
    }
}

/// Lets another caller store the revision first if this member fails its trial, because its specs may be broken too (R31).
/// Returns whether it has waited.
pub(super) async fn yield_if_failing(
    member: &Access,
    options: &ApplyOptions,
) -> Result<bool, Stopped> {
    let Some((set, revision)) = options.set.as_ref().zip(options.revision) else {
        return Ok(false);
    };
    if !member.read(|node| node.trial_stage() == TrialStage::Failing).await? {
        return Ok(false);
    }

    let mut waited = Duration::ZERO;
    while waited < LONGEST_YIELD {
        let name = set.clone();
        if !member.read(move |node| node.may_other_caller_store(&name, revision)).await? {
            break;
        }
        if waited.is_zero() {
            let message = "this member cannot run its children, so it waits for another caller to apply the new revision";
            tracing::warn!(target: LOG, set = %Escaped(set), revision, "{message}");
        }

        member.sleep(CHECK_INTERVAL).await?;
        waited += CHECK_INTERVAL;
    }

    Ok(!waited.is_zero())
}

//! Gives existing entities the mode of their kind, and singletons the quorum of the voters, once all members agree on it (R39).
//!
//! Each member changes the entities that it runs or owns, a batch at a time. Replacing a spec restarts a running entity
//! in the new mode, and leaves an idle or paused one as it is.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]

use std::{error::Error, sync::Arc, time::Duration};

use futures_util::future::join_all;
use pogo_core::{
    id::ChildId,
    invisible::Escaped,
    membership::{Answer, Expect, MembershipRequest, Put, PutOutcome},
    node::{
        Reply, Request, SavedChild, StartChildError, StartMode,
        features::mode_changes::{ModeChange, Subject, VARIES, signal},
    },
    spec::{ChildSpec, Exclusivity},
};

use crate::{
    LOG,
    error::Stopped,
    handle::{access::Access, signals::raise, supervisor::Supervisor},
    messages::command::Command,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a member checks while it joins or a change waits. Until the change, entities lack their new guarantee.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);
/// How often a batch checks whether its old instances have stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(20);
/// The most entities whose states are copied in one request.
const BATCH: usize = 64;

type Failure = Box<dyn Error + Send + Sync>;

/// Changes this member's entities whenever that is needed. Returns at once if the member names no mode.
pub(crate) async fn maintain(supervisor: Supervisor<()>) -> Result<(), Stopped> {
    let member = &supervisor.access();
    let mut last_error = None;
    let mut interval = WAIT_INTERVAL;
    while member.read(move |node| node.names_modes()).await? != Some(false) {
        let (is_ready, changes) =
            member.read(|node| (node.is_ready(), node.mode_changes())).await?;
        let all_wait =
            !changes.is_empty() && changes.iter().all(|change| change.waits_for.is_some());

        for change in changes.into_iter().filter(|change| change.waits_for.is_none()) {
            let error =
                change_kind(member, Arc::new(change)).await.err().map(|error| error.to_string());
            if error.is_some() && error != last_error {
                tracing::warn!(target: LOG, error, "cannot change the mode of entities; retrying");
            }
            last_error = error;
        }

        // A pass misses the entities that are moving, so the next one follows soon. Passes back off, because each scans all children.
        interval =
            if all_wait || !is_ready { WAIT_INTERVAL } else { CHECK_INTERVAL.min(interval * 2) };
        member.sleep(interval).await?;
    }
    Ok(())
}

async fn change_kind(member: &Access, change: Arc<ModeChange>) -> Result<(), Failure> {
    let kind = &change.kind;
    let query = Arc::clone(&change);
    let ids = member.read(move |node| node.entities_to_change(&query)).await?;

    if change.subject == Subject::Singletons {
        for batch in ids.chunks(BATCH) {
            change_batch(member, &change, batch.into(), Exclusivity::Singleton).await?;
        }
        return Ok(());
    }

    let Some(settings) = member.kinds().code(kind).and_then(|code| code.entity_settings()) else {
        return Ok(());
    };
    let named = settings.mode(kind).exclusivity;
    let is_singleton = member.read(move |node| node.is_singleton(named)).await?;
    let setting = if is_singleton { Exclusivity::Singleton } else { change.mode };
    for batch in ids.chunks(BATCH) {
        let differs = |id: &&ChildId| {
            settings.spec((*id).clone(), kind).and_then(|spec| spec.exclusivity) != named
        };
        if let Some((entity, varies)) = batch.iter().find(differs).zip(signal(kind, VARIES)) {
            tracing::warn!(
                target: LOG,
                entity = %Escaped(entity),
                "the mode from `configure` depends on the name, so the entities of this kind keep their modes"
            );
            return Ok(member.send(Command::Signal(varies, true))?);
        }
        change_batch(member, &change, batch.into(), setting).await?;
    }
    Ok(())
}

/// Changes the mode of `ids`. The specs that calls have created then name `setting`.
async fn change_batch(
    member: &Access,
    change: &Arc<ModeChange>,
    ids: Arc<[ChildId]>,
    setting: Exclusivity,
) -> Result<(), Failure> {
    // The change is not complete until the last copy below, although the specs have the new mode before that.
    let _in_progress =
        signal(&change.kind, ids.len() as u64).map(|signal| raise(member.handle(), signal));
    copy_to_voters(member, &ids).await?;

    let query = Arc::clone(change);
    let batch = Arc::clone(&ids);
    let specs = member.read(move |node| node.specs_to_change(&query, &batch)).await?;
    let written = write_specs(member, &specs, setting, change.mode).await;

    // An old instance can write until it has stopped, and its quorum need not overlap with the new one.
    loop {
        let batch = Arc::clone(&ids);
        let has_stopped =
            member.read(move |node| !batch.iter().any(|id| node.runs_in_old_mode(id))).await?;
        if has_stopped {
            break;
        }
        member.sleep(STOP_INTERVAL).await?;
    }
    while copy_to_voters(member, &ids).await.is_err() {
        member.sleep(CHECK_INTERVAL).await?;
    }
    written
}

/// Gives the `setting` to the specs that calls have created. Switches all others, and the singletons, to `mode`.
async fn write_specs(
    member: &Access,
    specs: &[(Arc<ChildSpec>, bool)],
    setting: Exclusivity,
    mode: Exclusivity,
) -> Result<(), Failure> {
    let outdated = specs
        .iter()
        .filter(|(spec, is_on_demand)| *is_on_demand && spec.exclusivity != Some(setting));
    let replaced = outdated.map(|(spec, _)| ChildSpec::clone(spec).exclusivity(setting)).collect();
    for result in member.start_each(replaced, StartMode::Replace).await {
        if !matches!(result, Err(StartChildError::NotFound { .. })) {
            result?;
        }
    }

    let mut switches = Vec::new();
    for (spec, is_on_demand) in specs {
        if !is_on_demand || setting == Exclusivity::Singleton {
            switches.push(member.request(Request::SwitchMode(spec.id.clone(), mode)));
        }
    }
    for reply in join_all(switches).await {
        if let Reply::Exists(result) = reply? {
            result?;
        }
    }
    Ok(())
}

/// Reads the states and specs from all members, and writes them to all voters. A store needs no copies.
async fn copy_to_voters(member: &Access, ids: &[ChildId]) -> Result<(), Failure> {
    let Some(voters) = member.read(move |node| node.replicating_voters()).await? else {
        return Ok(());
    };

    let keys: Vec<_> = ids.iter().flat_map(SavedChild::keys).collect();
    let answer = member.ask_backend(MembershipRequest::Get(keys.clone())).await?;
    let Answer::Got(records) = answer else { return Err(answer.into_error().into()) };

    let puts = keys.into_iter().zip(records);
    let puts =
        puts.filter_map(|(key, record)| Some(Put { key, record: record?, expect: Expect::Newer }));
    let answer = member.ask_backend(MembershipRequest::PutToQuorum(puts.collect(), voters)).await?;
    let Answer::Put(outcomes) = answer else { return Err(answer.into_error().into()) };

    if outcomes.contains(&PutOutcome::Ambiguous) {
        Err("a voter's disk cannot store the states".into())
    } else {
        Ok(())
    }
}

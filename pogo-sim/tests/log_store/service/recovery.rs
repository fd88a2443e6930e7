//! Judges the service after the faults.

use std::{
    sync::atomic::Ordering,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::FutureExt;
use pogo_backend::store::lock;
use pogo_core::{
    id::ChildId,
    node::{Listing, Status},
};
use pogo_entity::Entity;
use pogo_runtime::StateChoice;

use super::{
    Member,
    clients::{ENTITIES, List},
    cluster::Cluster,
    history::{Call, is_linearizable},
    plan::Faults,
    program::{JOB, JOB_INTERVAL, SINGLETON, WORKER},
};
use crate::{faults::MEMBERS, store::TTL};

/// The time within which the service must recover.
const BOUND: Duration = TTL.saturating_mul(6);

/// Returns the first promise that the recovered service breaks.
pub(super) fn check(cluster: &mut Cluster) -> Result<(), String> {
    cluster.service.is_healed.store(true, Ordering::Relaxed);
    cluster.run_for(BOUND);
    if cluster.service.has_lost_data() {
        accept_losses(cluster)?;
    }

    let before = check_placement(cluster)?;
    check_progress(cluster)?;
    let after = check_placement(cluster)?;
    if before != after {
        return Err(format!("P7: a settled cluster changes from {before:?} to {after:?}"));
    }

    check_entities(cluster)
}

/// Acts as the operator. A child whose checkpoint is missing "waits until you restore a snapshot or accept the loss".
fn accept_losses(cluster: &mut Cluster) -> Result<(), String> {
    let plan = cluster.service.plan;

    // "A store without an epoch grants no claims, so strict children wait for a member that remembers it, or for an operator."
    if plan.faults == Faults::DataLoss {
        cluster.network.block_on(cluster.backend.set_missing_epoch());
        cluster.run_for(BOUND);
    }

    let mut children = vec![SINGLETON.to_owned(), JOB.to_owned()];

    // Without exits, the members can write back every state but one. A strict run stops with its session, and discards a
    // write whose outcome it does not know. A peer that has seen that write cannot tell it from an acknowledged one.
    let is_unknown = |call: &Call| call.pushed.is_some() && call.response.is_none();
    for (entity, calls) in cluster.service.journal().calls.iter().enumerate() {
        if plan.faults == Faults::DataLoss || (plan.is_strict && calls.iter().any(is_unknown)) {
            children.push(format!("{}/{entity}", List::KIND));
        }
    }

    for child in children {
        let id: ChildId = child.parse().unwrap();
        let accepted = cluster.request(0, |_, member| {
            async move {
                let info = member.lookup(&id).await.ok().flatten();
                let problem = info.and_then(|info| info.waits_for.or(info.unhealthy));
                if !problem.is_some_and(|problem| problem.contains("checkpoint")) {
                    return Ok(());
                }

                let has_older = member.child_state(&id).await?.current.is_some();
                let choice = if has_older { StateChoice::Current } else { StateChoice::Empty };
                member.choose_state(&id, choice).await.map(drop)
            }
            .boxed()
        })?;
        accepted.map_err(|error| format!("P6: the loss of {child} cannot be accepted: {error}"))?;
    }

    cluster.run_for(TTL);
    Ok(())
}

/// Checks that exactly the singleton and one worker for each row run, that no call is open, and that every member lists them.
fn check_placement(cluster: &mut Cluster) -> Result<Vec<(String, String)>, String> {
    let mut running: Vec<_> = cluster.service.journal().running.values().cloned().collect();
    running.retain(|(name, _)| name != JOB);
    running.sort();

    let rows = lock(&cluster.service.rows).clone();
    let expected = rows.iter().map(|row| format!("{WORKER}/{row}")).chain([SINGLETON.to_owned()]);
    if !expected.eq(running.iter().map(|(name, _)| name.as_str())) {
        return Err(format!("P4 or P6: the rows are {rows:?}, and these run: {running:?}"));
    }

    for (index, name) in MEMBERS.iter().enumerate() {
        let list =
            |_, member: Member| async move { member.which_children(Listing::Global).await }.boxed();
        let mut children = cluster.request(index, list)?.unwrap();
        children.retain(|child| [WORKER, SINGLETON].contains(&child.kind.as_str()));

        let listed = children.iter().map(|child| {
            let holder = child.member.as_ref().filter(|_| child.status == Status::Running)?;
            Some((child.id.to_string(), holder.to_string()))
        });
        if !listed.eq(running.iter().cloned().map(Some)) {
            return Err(format!("P6: {name} lists {children:?}, and these run: {running:?}"));
        }
    }
    Ok(running)
}

/// Checks that the singleton writes again, and that the job runs at each due time.
fn check_progress(cluster: &mut Cluster) -> Result<(), String> {
    let acknowledged = cluster.service.journal().acknowledged.len();
    let now = Duration::from_secs(cluster.server.clock.now().wall.as_millis() / 1_000);
    cluster.run_for(JOB_INTERVAL * 3);

    let journal = cluster.service.journal();
    if journal.acknowledged.len() == acknowledged {
        return Err("P6: the singleton stores no checkpoint".to_owned());
    }

    // "Up to 10 s without a member or store: All runs that are owed start in turn." A deploy therefore misses none.
    let next = UNIX_EPOCH + now + JOB_INTERVAL
        - Duration::from_secs(now.as_secs() % JOB_INTERVAL.as_secs());
    let is_faultless = cluster.service.plan.faults == Faults::None;
    let first = journal
        .attempted
        .keys()
        .next()
        .filter(|_| is_faultless)
        .map_or(next, |first| next.min(*first));

    let dues = (0..).map(|number| first + JOB_INTERVAL * number);
    let missed = dues
        .take_while(|due| *due <= next + JOB_INTERVAL)
        .find(|due| !journal.completed.contains(due));
    missed.map_or(Ok(()), |due| Err(format!("P6 or P7: the job has not run at {due:?}")))
}

/// Writes to each entity, reads it through the other members, and judges its history.
fn check_entities(cluster: &mut Cluster) -> Result<(), String> {
    let recovered = cluster.service.journal().tick();

    for entity in 0..ENTITIES {
        for index in 0..MEMBERS.len() {
            let result = cluster.request(index, |service, member| {
                async move { service.call(&member, entity, index == 0, TTL * 6).await }.boxed()
            })?;
            result.map_err(|error| format!("P6: list {entity} has not recovered: {error}"))?;
        }

        let calls = &cluster.service.journal().calls[entity];
        if !is_linearizable(calls, recovered) {
            return Err(format!("P3: list {entity} is not linearizable: {calls:?}"));
        }
    }
    Ok(())
}

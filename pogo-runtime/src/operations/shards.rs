//! Records the home of a member's sharded kinds in the store, and creates their shards (R45).

use std::{num::NonZeroU16, time::Duration};

use pogo_core::{
    id::{Kind, MemberId},
    membership::rows::{Home, RowRequest, RowResponse},
    node::{Inspect, Reply, Request, StartMode},
    shard::ShardArgs,
    spec::ChildSpec,
};

use super::loss::{close_lost_kinds, record_loss};
use crate::{
    LOG,
    child::sharding::shard_spec,
    error::{StartError, Stopped},
    handle::{
        access::Access, directory::unsharded_member, rows::forks::expire_forks,
        supervisor::Supervisor,
    },
};

/// How often a member checks that the shards exist, for example after its store has lost data.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often the forks of a kind are checked for the end of their retention.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the number of shards that a new kind gets on this backend.
pub(crate) fn count_on(backend: &str) -> NonZeroU16 {
    NonZeroU16::new(if backend == "memory" { 8 } else { 256 }).unwrap_or(NonZeroU16::MIN)
}

/// Checks that the entity kinds of a member that has just joined agree with their homes.
pub(crate) async fn admit(
    supervisor: &Supervisor<()>,
    backend: &'static str,
) -> Result<(), StartError> {
    let member = &supervisor.access();
    let kinds = member.kinds();
    if !member.homes().has_rows() {
        for (kind, _) in kinds.sharded() {
            tracing::warn!(target: LOG, %kind, backend, "this backend has no rows, so the entities of a sharded kind run as children");
        }
        return Ok(());
    }

    let homes = if kinds.sharded().next().is_some() {
        record_homes(member).await?
    } else if kinds.names().any(|kind| kinds.is_unsharded_entity(kind))
        // After an error, the member starts anyway. Its calls follow the shards.
        && let Ok(RowResponse::Homes(homes)) = member.ask_rows(RowRequest::Homes(Vec::new())).await
    {
        homes
    } else {
        return Ok(());
    };

    check_unsharded_kinds(member, &homes)
}

fn check_unsharded_kinds(member: &Access, homes: &[Home]) -> Result<(), StartError> {
    let reason = "the store has its entities as rows: add `sharded` to its attribute";
    let unsharded = homes.iter().find(|home| member.kinds().is_unsharded_entity(&home.kind));
    unsharded.map_or(Ok(()), |home| Err(refusal(&home.kind, &reason)))
}

fn refusal(kind: &Kind, reason: &impl ToString) -> StartError {
    StartError::Sharding { kind: kind.clone(), reason: reason.to_string() }
}

/// Returns the homes that this member's sharded kinds get if the store has none.
pub(super) fn own_homes(member: &Access) -> Vec<Home> {
    let Some(new_count) = member.homes().new_count() else { return Vec::new() };

    let home = |kind: &Kind| {
        // The specs of the shards can outlast a home that the store has lost.
        let shards = member.homes().count_of(kind).unwrap_or(new_count);
        Home { kind: kind.clone(), shards }
    };
    member.kinds().sharded().map(|(kind, _)| home(kind)).collect()
}

/// Makes rows the home of this member's sharded kinds, and returns all homes. This is idempotent.
async fn record_homes(member: &Access) -> Result<Vec<Home>, StartError> {
    let wishes = own_homes(member);
    let Some(first) = wishes.first().map(|home| &home.kind) else { return Ok(Vec::new()) };

    let known = member.sharded_kinds().await.map_err(|error| refusal(first, &error))?;
    for kind in wishes.iter().map(|home| &home.kind).filter(|kind| !known.contains(kind)) {
        let name = kind.clone();
        // That member could create a child before it has seen the shards.
        if let Ok(Some(other)) =
            member.read(move |node| unsharded_member(node, name.as_str())).await
        {
            let reason = format!(
                "the member {other} runs it without `sharded`: stop all such members first"
            );
            return Err(refusal(kind, &reason));
        }
    }

    // A new home would hide that the store has lost the old one.
    record_loss(member).await.map_err(|error| refusal(first, &error))?;

    // A home stays until its retirement, so a member that will be refused must not record one.
    let stored = member.put_homes(&[]).await.map_err(|error| refusal(first, &error))?;
    check_unsharded_kinds(member, &stored)?;

    let homes = member.put_homes(&wishes).await.map_err(|error| refusal(first, &error))?;
    close_lost_kinds(member).await.map_err(|error| refusal(first, &error))?;

    let reason = "it is `sharded`, but has entities that are children: remove `sharded`, or move them to rows with a snapshot";
    let skipped = wishes.iter().find(|wish| homes.iter().all(|home| home.kind != wish.kind));
    skipped.map_or(Ok(homes), |home| Err(refusal(&home.kind, &reason)))
}

/// Keeps the homes and the shards of this member's kinds in place until it stops, and expires their forks. This calls `Entity::configure`.
pub(crate) async fn maintain(supervisor: Supervisor<()>) -> Result<(), Stopped> {
    let member = &supervisor.access();
    let mut session: Option<MemberId> = None;
    let mut homes = Vec::new();
    let mut specs = Vec::new();
    let mut next_expiry = member.clock().now().mono + EXPIRY_INTERVAL;
    // This release's placement replaces another only once, so that two releases do not take turns.
    let mut mode = StartMode::StartOrReplace;

    loop {
        let current = member.read(move |node| node.me().cloned()).await?;
        if session != current || session.is_none() {
            match record_homes(member).await {
                Ok(stored) => {
                    homes = stored;
                    specs = specs_of(member, &homes);
                    session.clone_from(&current);
                }
                Err(error) => {
                    tracing::debug!(target: LOG, %error, "the shards cannot be created yet");
                }
            }
        }

        let is_complete = !specs.is_empty() && start_missing(member, specs.clone(), mode).await?;
        if is_complete {
            mode = StartMode::Start;
        }

        let now = member.clock().now().mono;
        if now >= next_expiry {
            next_expiry = now + EXPIRY_INTERVAL;
            for home in homes.iter().filter(|home| member.homes().leads(&home.kind)) {
                expire_forks(member, home).await;
            }
        }

        let delay = if is_complete { CHECK_INTERVAL } else { RETRY_DELAY };
        member.sleep(delay).await?;
    }
}

fn specs_of(member: &Access, homes: &[Home]) -> Vec<ChildSpec> {
    let mut specs = Vec::new();
    for (kind, settings) in member.kinds().sharded() {
        if let Some(home) = homes.iter().find(|home| home.kind == *kind)
            && let Ok(template) = settings.shard_template(kind)
        {
            let all = (0..home.shards.get()).map(|shard| ShardArgs { shard, of: home.shards });
            specs.extend(all.filter_map(|args| shard_spec(&template, args).ok()));
        }
    }
    specs
}

/// Submits the specs that the cluster lacks. Returns whether all of them were accepted.
async fn start_missing(
    member: &Access,
    mut specs: Vec<ChildSpec>,
    mode: StartMode,
) -> Result<bool, Stopped> {
    let select = move |node: Inspect<'_>| {
        specs.retain(|spec| {
            node.spec(&spec.id)
                .is_none_or(|stored| mode == StartMode::StartOrReplace && stored != spec)
        });
        specs
    };
    let specs = member.read(select).await?;
    if specs.is_empty() {
        return Ok(true);
    }

    let reply = member.request(Request::Start { specs, mode, all_or_nothing: false }).await;
    Ok(matches!(reply, Ok(Reply::Started(results)) if results.iter().all(Result::is_ok)))
}

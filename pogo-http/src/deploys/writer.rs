//! Writes deploy records so that concurrent deploys do not lose theirs.
//!
//! Without compare-and-set, two members can write the same slot, and the last writer wins. Each member therefore checks
//! its record for a while, and writes it again if it has lost.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use axum::http::StatusCode;
use bytes::Bytes;
use pogo_core::membership::MembershipError;
use pogo_runtime::{SnapshotError, Stopped, Supervisor, internal};
use tokio::{
    sync::Mutex,
    task::{AbortHandle, spawn_blocking},
    time::sleep,
};

use super::{
    format::Deploy,
    read,
    retention::{self, IdSource},
};
use crate::{Interface, error::ApiError};

/// How often a record is written if other deploys keep taking its slot.
const ATTEMPTS: usize = 8;
/// The delay before the first check. It doubles each time, so the checks cover 25 s.
const FIRST_CHECK: Duration = Duration::from_millis(25);
const CHECKS: u32 = 10;

/// Serializes this member's writes, and holds the task that checks each recent deploy.
#[derive(Debug, Default)]
pub(crate) struct Writer(Mutex<BTreeMap<u64, AbortHandle>>);

/// A deploy's own write.
struct Written {
    id: u64,
    slot: usize,
    value: Option<Bytes>,
}

/// Adds or updates a deploy, and returns its id.
pub(super) async fn store(api: &Interface, mut deploy: Deploy) -> Result<u64, ApiError> {
    let mut checks = api.deploy_writer().0.lock().await;
    checks.retain(|_, task| !task.is_finished());
    for _ in 0..ATTEMPTS {
        let Some(written) = try_store(api.supervisor()?, deploy.clone(), false).await? else {
            continue;
        };
        let id = written.id;
        deploy.id = id;
        let task = api.spawn(repair_if_lost(api.clone(), deploy, written));
        if let Some(outdated) = checks.insert(id, task) {
            outdated.abort();
        }
        return Ok(id);
    }
    drop(checks);
    Err(ApiError::busy("other deploys keep changing the records: try again"))
}

async fn repair_if_lost(api: Interface, deploy: Deploy, mut written: Written) {
    let Ok(supervisor) = api.supervisor() else { return };
    for check in 0..CHECKS {
        sleep(FIRST_CHECK * (1 << check)).await;
        let Ok(stored) = internal::deploy_record(supervisor, written.slot).await else { return };
        let stored = stored.and_then(|it| it.value);
        if stored != written.value {
            let _turn = api.deploy_writer().0.lock().await;
            // The next check repeats a repair that fails.
            if let Ok(Some(again)) = try_store(supervisor, deploy.clone(), true).await {
                written = again;
            }
        }
    }
}

/// Returns `None` if another request has changed the deploy's slot, or if a repair is not needed.
async fn try_store(
    supervisor: &Supervisor<()>,
    deploy: Deploy,
    is_repair: bool,
) -> Result<Option<Written>, ApiError> {
    let (stamps, slots) = read(supervisor).await?;
    if is_repair && !retention::is_lost(&slots, &deploy) {
        return Ok(None);
    }
    let specs = supervisor.specs().await?;
    let ids = id_source(supervisor).await?;
    let plan = move || {
        let specs: BTreeMap<_, _> = specs.iter().map(|spec| (&spec.id, &**spec)).collect();
        let (id, writes) = retention::plan(slots, deploy, &specs, ids);
        let encode = |(slot, it): (usize, Option<Deploy>)| (slot, it.as_ref().map(Deploy::encode));
        (id, writes.into_iter().map(encode).collect::<Vec<_>>())
    };
    let (id, writes) = spawn_blocking(plan).await.or(Err(Stopped))?;
    let write = |slot: usize, value| {
        internal::replace_deploy_record(
            supervisor,
            slot,
            stamps.get(slot).copied().flatten(),
            value,
        )
    };
    let mut writes = writes.into_iter();
    let Some((slot, value)) = writes.next() else { return Ok(None) };
    let is_obsolete = is_repair && value.is_none();
    if is_obsolete || !write(slot, value.clone()).await.map_err(|it| write_error(&it))? {
        return Ok(None);
    }
    for (slot, value) in writes {
        // The next request repeats a cleanup that fails.
        drop(write(slot, value).await);
    }
    Ok(Some(Written { id, slot, value }))
}

async fn id_source(supervisor: &Supervisor<()>) -> Result<IdSource, Stopped> {
    let mut members = supervisor.members().await?;
    members.sort_by_key(|it| it.id.boot);
    let rank = members.iter().position(|it| it.is_me).unwrap_or_default();
    Ok(IdSource { now: unix_millis(), rank: rank as u64, members: members.len().max(1) as u64 })
}

fn write_error(error: &SnapshotError) -> ApiError {
    if matches!(error, SnapshotError::Backend(MembershipError::TooLarge { .. })) {
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error.to_string())
    } else {
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error.to_string())
    }
}

fn unix_millis() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pogo_membership_memory::MemoryBackend;
    use pogo_runtime::MemoryOnly;
    use serde_json::json;

    use super::*;

    fn deploy(id: u64, child: &str) -> Deploy {
        let change = json!({"applied": {"id": child, "kind": "idle", "args": 1}});
        serde_json::from_value(json!({"id": id, "finished": false, "changes": {child: change}}))
            .unwrap()
    }

    #[tokio::test]
    async fn record_that_loses_its_slot_to_another_member_is_written_again() {
        let builder = Supervisor::<MemoryOnly>::builder("deploys").name("a");
        let member = builder.membership(Arc::new(MemoryBackend::isolated())).start().await.unwrap();
        member.ready().await.unwrap();
        let api = Interface::new(([127, 0, 0, 1], 0).into(), crate::Settings::default());
        api.open(member.over());
        let member = api.supervisor().unwrap();

        let id = store(&api, deploy(0, "api")).await.unwrap();
        let (stamps, _) = read(member).await.unwrap();
        let slot = stamps.iter().position(Option::is_some).unwrap();
        let winner = Some(deploy(id + 1, "mail").encode());
        assert!(internal::replace_deploy_record(member, slot, stamps[slot], winner).await.unwrap());
        let both = [deploy(id + 1, "mail"), deploy(id, "api")];
        let repaired = async { while crate::deploys::all(member).await.unwrap() != both {} };
        tokio::time::timeout(Duration::from_secs(30), repaired).await.unwrap();
    }
}

//! Seals the list of voters (R42) or the store (R15), so that a machine of the lost cluster cannot undo a restore.

use bytes::Bytes;
use pogo_backend::store::Seal;
use pogo_core::{
    id::BootId,
    membership::{Answer, Expect, MembershipError, MembershipRequest, Put, QuorumHealth},
    record::{Record, Stage, Stamp, Version},
};

use crate::handle::access::{Access, AccessError, unavailable};

/// Keeps the members of a lost cluster out, on any backend.
pub(super) async fn seal(member: &Access) -> Result<(), AccessError> {
    seal_voter_list(member).await?;
    member.retrying(|| seal_store(member)).await
}

/// Writes the seal of the current list to a quorum. Does nothing if the cluster has no list. The write is idempotent.
async fn seal_voter_list(member: &Access) -> Result<(), AccessError> {
    let health = member.read(|node| node.quorum_health().cloned()).await?;
    let Some(QuorumHealth { seal_key: Some(key), needed, .. }) = health else { return Ok(()) };

    // The key names the list, so every writer can use the same record.
    let version = Version::of(1, BootId::from_random(0), Some(&[]));
    let stamp = Stamp { version, stage: Stage::Live };
    let record = Record { stamp, value: Some(Bytes::new()) };
    let puts = [Put { key, record, expect: Expect::Newer }];

    member.retrying(|| member.put_records_to(Some(needed), &puts)).await?;
    Ok(())
}

/// Makes one attempt to write the seal of the store. Does nothing if the backend has no store.
async fn seal_store(member: &Access) -> Result<(), AccessError> {
    let generations = store_generations(member).await?;
    if generations.is_empty() {
        return Ok(());
    }

    let stored = member.get_records(vec![Seal::key()]).await?.pop().flatten();
    let now = member.clock().now().wall;
    let value = Seal::new(stored.as_ref().and_then(Seal::read), &generations, now).value();

    let previous = stored.map(|record| record.stamp);
    let is_written = member.replace_record(Seal::key(), previous, Some(value)).await?;

    // If a generation has begun meanwhile, the seal would refuse the members that know only that one.
    if !is_written || store_generations(member).await? != generations {
        return Err(unavailable("the store has changed while it was being sealed").into());
    }
    Ok(())
}

/// Returns the store generations that this cluster has used, with the current one last. Only a store has any.
pub(super) async fn store_generations(member: &Access) -> Result<Vec<u64>, AccessError> {
    let answer = member.ask_backend(MembershipRequest::Generations).await?;
    if let Answer::Generations(generations) = answer {
        return Ok(generations);
    }

    let error = answer.into_error();
    let has_no_store = matches!(error, MembershipError::Unsupported { .. });
    if has_no_store { Ok(Vec::new()) } else { Err(error.into()) }
}

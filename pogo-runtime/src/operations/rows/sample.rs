//! Checks that this release can decode the rows of a shard, before the shard moves here (R31).
//!
//! A shard has no state of its own. Without this check, a release that decodes no row would pass its rollout.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::PageQuery,
    mutant::is_mutated,
    shard::ShardArgs,
};

use crate::handle::{
    access::Access,
    rows::edits::{Draft, edit_row},
    supervisor::Supervisor,
};

const SAMPLE_ROWS: u32 = 16;
/// How long the shard's holder gets to start an entity that this member cannot decode.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Fails if one of the shard's first rows does not decode here, although its holder can run it.
///
/// An error of the store passes the check, because it says nothing about this release.
pub(crate) async fn check(
    supervisor: &Supervisor<()>,
    kind: &Kind,
    shard: ShardArgs,
) -> Result<(), String> {
    let member = &supervisor.access();
    let Some(code) = member.kinds().code(kind) else { return Ok(()) };
    if is_mutated("shard moves without a sample") {
        return Ok(());
    }

    let query =
        PageQuery { shards: Some(vec![shard.shard]), ..PageQuery::new(kind.clone(), SAMPLE_ROWS) };
    for (head, contents) in member.page_rows(query).await.unwrap_or_default() {
        if head.status.flags != 0 || contents.value.is_empty() {
            continue;
        }

        let error = match catch_unwind(AssertUnwindSafe(|| code.check_state(&contents.value))) {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_panic) => "its decoding panics".to_owned(),
        };
        if runs_on_holder(member, &head.id).await {
            return Err(format!("cannot decode the state of {:?}: {error}", head.id));
        }
    }
    Ok(())
}

/// Wakes an entity, and returns whether it has started. A row that no release can decode must not halt every rollout.
async fn runs_on_holder(member: &Access, id: &ChildId) -> bool {
    let Some(shard) = member.homes().shard_of(id) else { return false };
    let wake = |draft: &mut Draft| {
        draft.wake();
        Ok(draft.now)
    };
    let Ok(woken) = edit_row(member, id, &shard, None, wake).await else { return false };

    let deadline = member.clock().now().mono + HOLDER_TIMEOUT;
    while member.clock().now().mono < deadline {
        let slept = member.sleep(POLL_INTERVAL).await;
        let (Ok(()), Ok(row)) = (slept, member.load_row(id).await) else { return false };

        if row.status.flags != 0 {
            return false;
        }
        // The run has replaced the alarm that has woken it.
        if row.status.due.is_none_or(|due| due > woken) {
            return true;
        }
    }

    // The holder is slow, or the entity has an outbox and stays due. A failed start would have been stored by now.
    true
}

//! Describes sharded entities as children, without waking them.
//!
//! A row does not show whether its entity is in memory. It is therefore listed as idle, unless it has pending work.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{PageQuery, RowStatus},
    node::{ALARM_OVERDUE, ChildInfo, Explanation, Status},
    shard,
    time::WallTime,
};

use crate::{
    calls::homes::ShardRoute,
    handle::{
        access::{Access, AccessError, rows::PAGE_ROWS},
        lookup::LookupError,
    },
    host::{
        Workload,
        row::{AT_ONCE, FAILING, Notes, PAUSED, Pause, QUARANTINED, time_until},
        trials::QUARANTINE_REASON,
    },
};

/// Selects a page of the entities of a sharded kind.
#[derive(Debug, Clone)]
pub struct RowListing {
    /// The kind.
    pub kind: Kind,
    /// The start of the ids, including `KIND/`.
    pub prefix: String,
    /// The last id that the previous page has examined.
    pub after: Option<ChildId>,
    /// Whether to list only the paused, failing and quarantined entities, which have an index.
    pub is_flagged: bool,
}

/// Returns the description of a row, whose shard has the description `shard`.
fn describe(
    id: ChildId,
    kind: &Kind,
    notes: Notes,
    due: Option<WallTime>,
    shard: Option<&ChildInfo>,
    now: WallTime,
) -> ChildInfo {
    let member = shard
        .filter(|shard| shard.status == Status::Running)
        .and_then(|shard| shard.member.clone());
    let is_served = member.is_some();
    let lateness = notes.alarm.filter(|at| *at <= now).map(|at| time_until(now, at));

    let status = match notes.pause {
        Some(Pause::Requested) if is_served => Status::Stopping,
        Some(_) => Status::Paused,
        None if notes.quarantined_until.is_some() => {
            Status::Quarantined { last: QUARANTINE_REASON.to_owned() }
        }
        None if notes.failures > 0 => {
            Status::Backoff { last: notes.error.unwrap_or_default().into() }
        }
        None if is_served && notes.workload == Workload::Outbox => Status::Running,
        None if is_served && lateness.is_some() => Status::Starting,
        None => Status::Idle,
    };

    let is_late = |due| due > AT_ONCE && time_until(now, due) > ALARM_OVERDUE;
    let is_runnable = matches!(status, Status::Starting | Status::Running | Status::Idle);
    let work = if notes.workload == Workload::Outbox {
        due.is_some_and(is_late).then_some("outbox")
    } else {
        (lateness > Some(ALARM_OVERDUE)).then_some("alarm")
    };

    let overdue = work.filter(|_| is_runnable).map(|work| format!("its {work} is overdue"));
    let report = shard.and_then(|shard| shard.unhealthy.as_deref());
    let own_report = report.and_then(|report| report.strip_prefix(&format!("{id:?}: ")));
    let unhealthy = overdue.or_else(|| own_report.map(str::to_owned));

    let mut info = ChildInfo::new(id, kind.clone(), status);
    info.member = member;
    info.restarts = notes.failures.into();
    info.failed_recently = notes.failures > 0;
    info.unhealthy = unhealthy;

    info
}

/// Returns whether a row only waits for its deletion.
pub(crate) fn is_vacant(status: RowStatus, notes: &Notes) -> bool {
    notes.workload == Workload::Cleanup && status.flags == 0
}

fn lookup_error(id: ChildId, error: AccessError) -> LookupError {
    match error {
        AccessError::Stopped(stopped) => LookupError::Stopped(stopped),
        AccessError::Backend(source) => {
            LookupError::Unavailable { id, reason: format!("its row cannot be read: {source}") }
        }
    }
}

/// Explains `id` if it is a row, and returns `None` otherwise.
pub(crate) fn explain_row(
    member: &Access,
    id: &ChildId,
) -> Option<BoxFuture<'static, Result<Option<Explanation>, LookupError>>> {
    let shard = member.homes().shard_of(id)?;
    let member = member.clone();
    let id = id.clone();

    Some(Box::pin(async move {
        explain_in_shard(&member, &id, &shard).await.map_err(|error| lookup_error(id, error))
    }))
}

/// Explains an entity by the placement of its shard. Returns `None` if it does not exist.
async fn explain_in_shard(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
) -> Result<Option<Explanation>, AccessError> {
    let row = member.load_row(id).await?;
    let Some(contents) =
        row.contents.filter(|contents| !contents.value.is_empty() || row.status.flags != 0)
    else {
        return Ok(None);
    };
    let shard_id = shard.id.clone();
    let Some(mut explanation) = member.handle().read(move |node| node.explain(&shard_id)).await?
    else {
        return Ok(None);
    };

    let notes = Notes::read(row.status, &contents.notes);
    let now = member.clock().now().wall;
    explanation.alarm_at_ms = notes.alarm.map(WallTime::as_millis);
    explanation.placement.insert(0, format!("it is placed with its shard {}", shard.id));
    // These describe the shard, and a row has neither.
    explanation.reports.clear();
    explanation.history.clear();
    explanation.child =
        describe(id.clone(), &shard.kind, notes, row.status.due, Some(&explanation.child), now);
    Ok(Some(explanation))
}

/// Returns the last id that the page has examined, or `None` at the end, and the entities in it.
pub(crate) async fn list_rows(
    member: &Access,
    listing: RowListing,
) -> Result<(Option<ChildId>, Vec<ChildInfo>), AccessError> {
    let flags = if listing.is_flagged { FAILING | PAUSED | QUARANTINED } else { 0 };
    list_rows_with(member, listing, flags, PAGE_ROWS).await
}

pub(crate) async fn list_rows_with(
    member: &Access,
    RowListing { kind, prefix, after, .. }: RowListing,
    flags: u16,
    limit: u32,
) -> Result<(Option<ChildId>, Vec<ChildInfo>), AccessError> {
    let query = PageQuery {
        prefix,
        after,
        flags,
        with_values: false,
        ..PageQuery::new(kind.clone(), limit)
    };
    let page = member.page_rows(query).await?;
    let last = page.last().map(|(head, _)| head.id.clone());

    let shards = shards_of(member, &kind).await?;
    let now = member.clock().now().wall;

    let mut entities = Vec::new();
    for (head, contents) in page {
        let notes = Notes::read(head.status, &contents.notes);
        if !is_vacant(head.status, &notes) {
            let shard = member.homes().shard_of(&head.id).and_then(|route| shards.get(&route.id));
            entities.push(describe(head.id, &kind, notes, head.status.due, shard, now));
        }
    }
    Ok((last, entities))
}

/// Returns the shards of a kind that this member lists.
pub(crate) async fn shards_of(
    member: &Access,
    kind: &Kind,
) -> Result<BTreeMap<ChildId, ChildInfo>, AccessError> {
    let count = member.homes().count_of(kind).map_or(0, std::num::NonZeroU16::get);
    let ids: Vec<_> =
        (0..count).filter_map(|index| shard::shard_id(kind.as_str(), index).ok()).collect();

    let lookup = move |node: pogo_core::node::Inspect<'_>| {
        ids.into_iter().filter_map(|id| node.child(&id).map(|child| (id, child))).collect()
    };
    Ok(member.read(lookup).await?)
}

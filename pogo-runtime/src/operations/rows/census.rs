//! Counts the entities of sharded kinds, and finds those that need attention. Neither scans a large kind.

use std::{fmt, time::Duration};

use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{COUNT_LIMIT, Census, PageQuery, RowRequest, RowResponse},
    node::{ALARM_OVERDUE, ChildInfo, Status},
    time::WallTime,
};
use serde::{Deserialize, Serialize};

use crate::{
    handle::{
        access::{Access, AccessError, rows::mismatch},
        rows::{
            forks::forked_rows,
            listing::{RowListing, is_vacant, list_rows_with, shards_of},
        },
        supervisor::Supervisor,
    },
    host::row::{FAILING, FORK, Notes, PAUSED, QUARANTINED},
    operations::snapshot::SnapshotError,
};

/// The most rows of a kind that are read to omit its deleted entities, which the store cannot recognize.
const RECOUNT_LIMIT: u32 = 1_000;
/// That read waits for replication, which must not delay the other counts.
const RECOUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// The entities and shards of a sharded kind. Its `Display` is a summary in one line.
///
/// The store counts only up to 10,000 rows. It then estimates `entities`, and the other counts are lower bounds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardedKind {
    /// The kind.
    pub kind: Kind,
    /// The number of its entities. Above 1,000, it can include deleted ones whose idempotency keys have not expired.
    pub entities: u64,
    /// Whether `entities` is an estimate.
    pub is_estimate: bool,
    /// The entities whose latest run has failed, for example because their state does not decode.
    pub failing: u64,
    /// The entities that keep crashing their member.
    pub quarantined: u64,
    /// The paused entities.
    pub paused: u64,
    /// The retained states.
    pub forks: u64,
    /// The entities whose alarm or retry is more than a minute late, or whose outbox waits behind those of other entities.
    pub overdue: u64,
    /// Whether a restore or a loss of data keeps all entities from running.
    pub is_closed: bool,
    /// The number of shards.
    pub shards: u16,
    /// The shards that are running.
    pub running_shards: u16,
}

impl ShardedKind {
    fn of(census: Census, running_shards: usize) -> Self {
        let with = |flag: u16| {
            let matching = census.flagged.iter().filter(|(flags, _)| flags & flag != 0);
            matching.map(|(_, count)| count).sum()
        };

        Self {
            entities: census.rows,
            is_estimate: census.rows >= COUNT_LIMIT.into(),
            failing: with(FAILING),
            quarantined: with(QUARANTINED),
            paused: with(PAUSED),
            forks: with(FORK),
            overdue: census.overdue,
            is_closed: census.is_closed,
            shards: census.home.shards.get(),
            running_shards: running_shards.try_into().unwrap_or(u16::MAX),
            kind: census.home.kind,
        }
    }

    /// Returns whether the store has stopped counting the paused, failing and quarantined entities.
    const fn has_many_flags(&self) -> bool {
        self.failing + self.quarantined + self.paused + self.forks >= COUNT_LIMIT as u64
    }
}

impl fmt::Display for ShardedKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, entities, shards, running_shards, .. } = self;
        let about = if self.is_estimate { "about " } else { "" };
        let noun = if *entities == 1 { "entity" } else { "entities" };
        write!(f, "{kind}: {about}{entities} {noun}, {running_shards} of {shards} shards running")?;

        let counts = [
            (self.failing, "failing", self.has_many_flags()),
            (self.quarantined, "quarantined", self.has_many_flags()),
            (self.paused, "paused", self.has_many_flags()),
            (self.overdue, "overdue", self.overdue >= COUNT_LIMIT.into()),
        ];
        for (count, state, is_bound) in counts.into_iter().filter(|(count, ..)| *count > 0) {
            write!(f, ", {}{count} {state}", if is_bound { "at least " } else { "" })?;
        }
        Ok(())
    }
}

/// Some of the entities of one kind that need attention.
#[derive(Debug, Clone, Default)]
pub struct RowProblems {
    /// Failing and quarantined entities.
    pub broken: Vec<ChildInfo>,
    /// Entities with a retained state.
    pub forked: Vec<ChildId>,
}

/// # Sharded kinds
impl<B> Supervisor<B> {
    /// Counts the entities of each sharded kind. The cost is bounded, however many there are.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped or the request fails. It is not retried.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn count_sharded(&self) -> Result<Vec<ShardedKind>, SnapshotError> {
        let member = &self.access();
        if self.homes().sharded_kinds().is_empty() {
            return Ok(Vec::new());
        }

        let mut kinds = Vec::new();
        for mut census in read_census(member).await? {
            if let Some(entities) = recount(member, &census).await {
                census.rows = census.rows.min(entities);
            }

            let shards = shards_of(member, &census.home.kind).await?;
            let running = shards.values().filter(|shard| shard.status == Status::Running).count();
            kinds.push(ShardedKind::of(census, running));
        }
        Ok(kinds)
    }
}

/// Counts a small kind without its deleted entities. Returns `None` if the kind is large or closed, or the read fails.
async fn recount(member: &Access, census: &Census) -> Option<u64> {
    if census.is_closed || !(1..=RECOUNT_LIMIT.into()).contains(&census.rows) {
        return None;
    }

    let timeout = member.sleep(RECOUNT_TIMEOUT);
    tokio::select! {
        biased;
        entities = count_occupied_rows(member, &census.home.kind) => entities,
        _ = timeout => None,
    }
}

async fn count_occupied_rows(member: &Access, kind: &Kind) -> Option<u64> {
    let mut query = PageQuery {
        prefix: format!("{kind}/"),
        with_values: false,
        ..PageQuery::new(kind.clone(), RECOUNT_LIMIT)
    };
    let mut examined = 0;
    let mut occupied = 0;

    while examined <= RECOUNT_LIMIT as usize {
        let page = member.page_rows(query.clone()).await.ok()?;
        let Some((last, _)) = page.last() else { return Some(occupied) };
        query.after = Some(last.id.clone());
        examined += page.len();

        for (head, contents) in &page {
            let notes = Notes::read(head.status, &contents.notes);
            occupied += u64::from(!is_vacant(head.status, &notes));
        }
    }
    None
}

/// The store must have a sharded kind.
pub(in crate::operations) async fn read_census(
    member: &Access,
) -> Result<Vec<Census>, AccessError> {
    let now = member.clock().now().wall.as_millis();
    let overdue_before = WallTime::from_millis(now.saturating_sub(ALARM_OVERDUE.as_secs() * 1_000));

    let response = member.ask_rows(RowRequest::Census(overdue_before)).await?;
    if let RowResponse::Census(kinds) = response { Ok(kinds) } else { Err(mismatch()) }
}

/// Returns up to `limit` entities for each list.
pub(crate) async fn row_problems(
    member: &Access,
    counts: &ShardedKind,
    limit: u32,
) -> Result<RowProblems, AccessError> {
    let kind = &counts.kind;
    let mut problems = RowProblems::default();

    if counts.failing + counts.quarantined > 0 {
        let prefix = format!("{kind}/");
        let listing = RowListing { kind: kind.clone(), prefix, after: None, is_flagged: true };
        (_, problems.broken) =
            list_rows_with(member, listing, FAILING | QUARANTINED, limit).await?;
    }
    if counts.forks > 0 {
        problems.forked = forked_rows(member, kind, limit).await?;
    }
    Ok(problems)
}

//! Reports losses of data and the problems of sharded kinds in the status. Both are in the store, and not in this member's memory.

use std::collections::BTreeMap;

use pogo_core::node::{ChildInfo, Status};
use pogo_runtime::{
    DataLoss, ShardedKind, SnapshotError, Supervisor,
    internal::sharding::{self, RowProblems},
};
use tokio::time::timeout;

use crate::{
    folding::{Roles, is_folded, unhealthy_entity},
    routes::services::READ_TIMEOUT,
    status::{ClusterStatus, MAX_CHILDREN, Problem},
};

/// The sharded kinds, and their entities that need attention.
#[derive(Debug, Default)]
pub(super) struct ShardedStatus {
    kinds: Vec<ShardedKind>,
    pub(super) problems: Vec<Problem>,
    /// The number of further entities that need attention.
    pub(super) omitted: usize,
    notices: Vec<String>,
}

impl ShardedStatus {
    /// A failed read is a problem too, because it may hide others.
    pub(super) async fn read(member: &Supervisor<()>) -> Self {
        let reason = match timeout(READ_TIMEOUT, Self::try_read(member)).await {
            Ok(Ok(status)) => return status,
            Ok(Err(error)) => error.to_string(),
            Err(_late) => format!("no response within {READ_TIMEOUT:?}"),
        };

        let reason = format!("its entities cannot be counted: {reason}");
        let kinds = sharding::sharded_kinds(member).into_iter();
        let problems = kinds.map(|kind| Problem::of_service(kind.as_str(), "unknown", &reason));
        Self { problems: problems.collect(), ..Self::default() }
    }

    async fn try_read(member: &Supervisor<()>) -> Result<Self, SnapshotError> {
        let losses = member.data_losses().await?;
        let kinds = member.count_sharded().await?;

        let is_lost = |kind: &ShardedKind| {
            losses.iter().any(|loss| loss.is_closed() && *loss.kind() == kind.kind)
        };
        let others = kinds.iter().filter(|kind| !is_lost(kind)).filter_map(problem_of_kind);
        let mut problems: Vec<_> = losses.iter().map(problem_of_loss).chain(others).collect();
        let mut omitted = 0;

        for kind in &kinds {
            let room = MAX_CHILDREN.saturating_sub(problems.len()).try_into().unwrap_or_default();
            let RowProblems { broken, forked } = sharding::problems(member, kind, room).await?;

            let total = usize::try_from(kind.failing + kind.quarantined).unwrap_or(usize::MAX);
            omitted += total.saturating_sub(broken.len());
            problems.extend(broken.iter().filter_map(Problem::of_child));
            problems.extend(forked.iter().map(Problem::of_fork));
        }

        let notices = limit_notice(member).into_iter().collect();
        Ok(Self { kinds, problems, omitted, notices })
    }
}

fn problem_of_loss(loss: &DataLoss) -> Problem {
    Problem::of_service(loss.kind().as_str(), "data-loss", &loss.to_string())
}

fn problem_of_kind(counts: &ShardedKind) -> Option<Problem> {
    let (status, reason) = if counts.is_closed {
        let reason = "its entities do not run until its restore has finished; if that is no longer running, repeat it, \
                      or give up with `pogo snapshot restore --abandon`";
        ("unfinished-restore", reason.to_owned())
    } else if counts.overdue > 0 {
        let reason = "alarms or outboxes are late; check the shards, failing effects, and the use of `max_running_entities` in `pogo kinds`";
        ("overdue", format!("{} {reason}", counts.overdue))
    } else {
        return None;
    };
    Some(Problem::of_service(counts.kind.as_str(), status, &reason))
}

/// Calls cannot take the last eighth of the places, so evictions begin before this.
fn limit_notice(member: &Supervisor<()>) -> Option<String> {
    let (counts, limit) = sharding::places(member);
    let running: u64 = counts.values().sum();

    (running * 4 >= limit * 3).then(|| {
        format!(
            "this member runs {running} sharded entities, and `max_running_entities` is {limit}"
        )
    })
}

/// Removes the shards and working pollers from `children`, as the listings do. Returns the problems of the shards.
///
/// An unhealthy shard is listed as the entity that it names. Those that do not run share one problem for each kind.
pub(super) fn take_internal(roles: &Roles, children: &mut Vec<ChildInfo>) -> Vec<Problem> {
    let mut unhealthy = Vec::new();
    let mut stopped = BTreeMap::new();

    for child in children.extract_if(.., |child| is_folded(roles, child)) {
        if let Some(entity) = unhealthy_entity(&child) {
            unhealthy.extend(Problem::of_child(&entity));
        } else if child.status == Status::Running {
            unhealthy.extend(Problem::of_child(&child));
        } else if let Some(problem) = Problem::of_child(&child) {
            stopped.entry(child.kind).or_insert((0, problem)).0 += 1;
        }
    }

    let summarize = |(count, first): (usize, Problem)| Problem {
        reason: format!("{}; {count} shards of this kind do not run", first.reason),
        ..first
    };
    stopped.into_values().map(summarize).chain(unhealthy).collect()
}

impl ClusterStatus {
    pub(super) fn with_sharded(mut self, sharded: ShardedStatus, mut shards: Vec<Problem>) -> Self {
        self.sharded = sharded.kinds;
        self.notices.extend(sharded.notices);
        self.omitted += sharded.omitted;

        shards.extend(sharded.problems);
        self.with_services(shards)
    }
}

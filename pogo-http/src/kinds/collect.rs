//! Handler for `/v1/kinds`, which queries the members that run entities.
//!
//! Queries share the streams of [`member_logs`](crate::output::member_logs):
//!
//! ```text
//! request    2 (u16)   length (u32)   null
//! response             length (u32)   JSON object with the activity of each kind
//! ```

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{Json, extract::State};
use futures_util::{StreamExt, stream};
use pogo_core::{
    membership::Stream,
    node::{MemberView, Status},
    shard::shard_kind,
};
use pogo_runtime::{
    Supervisor,
    internal::{
        self,
        entity_metrics::{KindActivity, WINDOW},
        sharding,
    },
};
use serde::de::IgnoredAny;
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, timeout, timeout_at},
};

use super::{
    KindSummary, Kinds,
    summary::{ClusterActivity, millis},
};
use crate::{
    Interface,
    error::ApiError,
    member_stream::Service,
    routes::preflight::{receive, send},
};

/// Maximum number of members queried at once.
const CONCURRENCY: usize = 64;
/// How long to wait for all members. Live views poll this route.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The activity of each kind on one member.
type Report = BTreeMap<String, KindActivity>;

pub(crate) async fn show(State(api): State<Interface>) -> Result<Json<Kinds>, ApiError> {
    let supervisor = api.supervisor()?;
    let mut kinds = count_children(supervisor).await?;
    let mut members = supervisor.members().await?;
    members.retain(|it| it.is_me || may_run_entities(it, &kinds));
    let deadline = Instant::now() + TIMEOUT;
    let query = |member: MemberView| async move {
        let report = timeout_at(deadline, query(supervisor, &member)).await;
        (member.id.name.to_string(), report, SystemTime::now())
    };
    let mut reports = stream::iter(members).map(query).buffer_unordered(CONCURRENCY);
    let mut activities = BTreeMap::<String, ClusterActivity>::new();
    let mut unreported = Vec::new();
    let began = since_epoch(SystemTime::now());
    while let Some((member, report, received)) = reports.next().await {
        let Ok(Ok(report)) = report else {
            unreported.push(member);
            continue;
        };
        for (kind, activity) in report {
            activities.entry(kind).or_default().add(&member, activity, since_epoch(received));
        }
    }
    unreported.sort();
    for kind in activities.keys() {
        kinds.entry(kind.clone()).or_default().is_entity = true;
    }
    let summarize = |(kind, counts): (String, KindSummary)| {
        let mut summary = KindSummary { kind, ..counts };
        if summary.is_entity {
            activities.remove(&summary.kind).unwrap_or_default().describe(&mut summary, began);
        }
        summary
    };
    let kinds = kinds.into_iter().map(summarize).collect();
    Ok(Json(Kinds { window_ms: millis(WINDOW), unreported, kinds }))
}

/// Returns the kinds that have children, and the kinds of entities that have none yet.
async fn count_children(
    supervisor: &Supervisor<()>,
) -> Result<BTreeMap<String, KindSummary>, ApiError> {
    let mut kinds = BTreeMap::new();
    for (kind, counts) in internal::inspect(supervisor, |node| node.kind_counts()).await? {
        let with = |status: Status| counts.by_status.get(status.name()).copied().unwrap_or(0);
        let running = with(Status::Running);
        let idle = with(Status::Idle);
        let other = counts.by_status.values().sum::<u64>() - running - idle;
        let unhealthy = counts.unhealthy;
        let summary = KindSummary { running, idle, other, unhealthy, ..KindSummary::default() };
        kinds.insert(kind.to_string(), summary);
    }
    for kind in internal::inspect(supervisor, |node| node.entity_kinds()).await? {
        kinds.entry(kind.to_string()).or_default().is_entity = true;
    }
    for sharded in supervisor.count_sharded().await? {
        // An unhealthy shard reports at least one running entity.
        let shards = shard_kind(sharded.kind.as_str()).ok();
        let shards = shards.and_then(|kind| kinds.remove(kind.as_str())).unwrap_or_default();

        let summary = kinds.entry(sharded.kind.to_string()).or_default();
        summary.is_entity = true;
        summary.other = sharded.failing + sharded.quarantined + sharded.paused;
        summary.unhealthy =
            sharded.failing + sharded.quarantined + sharded.overdue + shards.unhealthy;
        summary.sharded = Some(sharded);
    }
    Ok(kinds)
}

fn may_run_entities(member: &MemberView, kinds: &BTreeMap<String, KindSummary>) -> bool {
    let mut offered = member.kinds.iter().filter_map(|it| kinds.get(it.as_str()));
    offered.any(|it| it.is_entity)
}

fn report(supervisor: &Supervisor<()>) -> Report {
    let mut report = internal::entity_activity(supervisor);
    let (counts, limit) = sharding::places(supervisor);
    let used = counts.values().sum();

    for (kind, running) in counts {
        let activity = report.entry(kind.to_string()).or_default();
        activity.running_rows = running;
        activity.places = Some((used, limit));
    }
    report
}

async fn query(supervisor: &Supervisor<()>, member: &MemberView) -> io::Result<Report> {
    if member.is_me {
        return Ok(report(supervisor));
    }
    let mut stream = internal::open_raw_stream(supervisor, &member.id.name).await?;
    Service::Kinds.write(&mut stream).await?;
    send(&mut stream, serde_json::to_vec(&())?).await?;
    receive(&mut stream).await
}

/// Answers a query whose [`Service`] has been read.
pub(crate) async fn respond(api: &Interface, mut stream: Stream) -> io::Result<()> {
    let supervisor = api.supervisor().map_err(|it| io::Error::other(it.error))?;
    let exchange = async {
        receive::<IgnoredAny>(&mut stream).await?;
        send(&mut stream, serde_json::to_vec(&report(supervisor))?).await?;
        stream.shutdown().await
    };
    timeout(TIMEOUT, exchange).await?
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

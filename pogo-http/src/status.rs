//! Decides what needs an operator's attention, for `/v1/status`, `pogo status` and the dashboard.

use std::{collections::BTreeMap, num::NonZeroU32};

use axum::{Extension, Json, extract::State};
use pogo_core::{
    id::{ChildId, MemberName},
    membership::{Health, MemberStatus, QuorumHealth, Storage},
    node::{ChildInfo, FailedChild, Listing, MemberView, Status, StuckWrites},
    shell::Advice,
};
use pogo_runtime::{
    ModeChange, ShardedKind,
    internal::{self, ListConflict, RolloutProblem},
};
use serde::{Deserialize, Serialize};

use crate::{
    Interface,
    auth::Access,
    error::ApiError,
    folding::Roles,
    restore_status::RestoreStatus,
    routes::services::Services,
    sharded_status::{ShardedStatus, take_internal},
    text::printable_name,
};

/// The status name that is shown for a child that reports itself unhealthy.
pub const UNHEALTHY: &str = "unhealthy";

/// The notice for [`QuorumHealth::may_have_lost_writes`].
pub const POSSIBLE_LOSS: &str =
    "a quorum of voters had lost its data, so acknowledged writes may be lost";

/// How a member's reason begins if a child waits for a checkpoint that the backend has lost.
const MISSING_CHECKPOINT: &str = "its checkpoint is missing";

/// Maximum number of children in [`ClusterStatus::problems`].
pub(super) const MAX_CHILDREN: usize = 100;

/// A summary of the cluster, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// Whether nothing needs attention.
    pub healthy: bool,
    /// The number of members by status, including `cordoned`, `probation` and `failed`.
    pub members: BTreeMap<String, usize>,
    /// The number of children by status. An unhealthy child counts only as `unhealthy`, and one
    /// that has ended with a failure as `failed`. A poller counts only if it is paused or needs attention.
    pub children: BTreeMap<String, usize>,
    /// The problems of members, followed by those of at most 100 children.
    pub problems: Vec<Problem>,
    /// The number of further children that need attention.
    pub omitted: usize,
    /// Advice about the configuration, and the suspects of member crashes. They do not affect `healthy`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// The kinds of entities that have not completed a change of mode. Each also has a notice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mode_changes: Vec<ModeChange>,
    /// The state of the voters, if the cluster has `quorum=N`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumHealth>,
    /// The sharded kinds. `children` counts neither their entities nor their shards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sharded: Vec<ShardedKind>,
}

/// A member or child that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// The id of the child, replica group or set, or `None` if the problem is with the member itself.
    pub child: Option<String>,
    /// The member that has the problem or runs the child.
    pub member: Option<MemberName>,
    /// A one-word category, such as `unhealthy`, `quarantined` or `failed`. `store-filling` means that the store uses at
    /// least 70 % of its quota; `member` is then the queried member.
    pub status: String,
    /// A human-readable explanation.
    pub reason: String,
    /// The time of the child's last failure, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_at_ms: Option<u64>,
}

impl Problem {
    /// Returns whether this is a loss of data that is neither repaired nor accepted, or a failed read that may hide one.
    pub fn is_loss(&self) -> bool {
        matches!(&*self.status, "data-loss" | "unfinished-restore" | "unknown")
            || self.reason.starts_with(MISSING_CHECKPOINT)
    }

    pub(super) fn of_member(name: &MemberName, status: &str, reason: impl Into<String>) -> Self {
        let member = Some(name.clone());
        let status = status.to_owned();
        Self { child: None, member, status, reason: reason.into(), failed_at_ms: None }
    }

    pub(super) fn of_child(child: &ChildInfo) -> Option<Self> {
        let reason = problem(child)?;
        let status = status_name(child).to_owned();
        Some(Self {
            child: Some(child.id.to_string()),
            member: child.member.clone(),
            status,
            reason,
            failed_at_ms: child.last_failure.as_ref().map(|failure| failure.at_ms),
        })
    }

    pub(super) fn of_service(name: &str, status: &str, reason: &str) -> Self {
        let status = status.to_owned();
        let reason = reason.to_owned();
        Self { child: Some(name.to_owned()), member: None, status, reason, failed_at_ms: None }
    }

    pub(super) fn of_fork(id: &ChildId) -> Self {
        let state = Advice::new("state").operand(printable_name(id.as_str()));
        let reason = format!("a replaced or conflicting state is retained: see `{state}`");
        Self {
            child: Some(id.to_string()),
            member: None,
            status: "forked".to_owned(),
            reason,
            failed_at_ms: None,
        }
    }

    fn of_ended(child: &FailedChild) -> Self {
        let error = child.reason.strip_prefix("failed: ").unwrap_or(&child.reason);
        let reason = format!("{error} (it will not be restarted)");
        let status = "failed".to_owned();
        Self {
            child: Some(child.id.to_string()),
            member: child.member.clone(),
            status,
            reason,
            failed_at_ms: None,
        }
    }
}

impl ClusterStatus {
    fn new(
        members: &[MemberView],
        failed: &[MemberName],
        backend: &Health,
        children: &[ChildInfo],
        ended: &[FailedChild],
    ) -> Self {
        let mut problems: Vec<_> =
            members.iter().filter_map(|member| member_problem(member, backend)).collect();
        let reason =
            "it has crashed or is unreachable; restart it, or use `pogo forget` if it was replaced";
        problems.extend(failed.iter().map(|name| Problem::of_member(name, "failed", reason)));
        // One cause can leave thousands of children pending, which must not hide the failures.
        let (mut assigned, pending): (Vec<_>, Vec<_>) = children
            .iter()
            .filter_map(Problem::of_child)
            .partition(|problem| problem.member.is_some() || problem.is_loss());
        put_losses_first(&mut assigned);
        let omitted = (assigned.len() + ended.len() + pending.len()).saturating_sub(MAX_CHILDREN);
        let of_children = assigned.into_iter().chain(ended.iter().map(Problem::of_ended));
        problems.extend(of_children.chain(pending).take(MAX_CHILDREN));
        let statuses = children.iter().map(status_name).chain(ended.iter().map(|_| "failed"));
        let live = members.iter().map(member_status_name);
        Self {
            healthy: problems.is_empty(),
            members: count(live.chain(failed.iter().map(|_| "failed".to_owned()))),
            children: count(statuses.map(str::to_owned)),
            problems,
            omitted,
            notices: Vec::new(),
            mode_changes: Vec::new(),
            quorum: None,
            sharded: Vec::new(),
        }
    }

    /// Adds the writes that the backend of the queried member has not acknowledged.
    fn with_stuck_writes(mut self, members: &[MemberView], stuck: Option<StuckWrites>) -> Self {
        let Some((me, stuck)) = members.iter().find(|it| it.is_me).zip(stuck) else { return self };
        let count = stuck.count;
        let seconds = stuck.waited.as_secs();
        let cause = stuck.error.unwrap_or_else(|| "the backend is slow".to_owned());
        let reason = format!("unacknowledged writes: {count}, the oldest for {seconds} s: {cause}");
        self.problems.insert(0, Problem::of_member(&me.id.name, "stuck-writes", reason));
        self.healthy = false;
        self
    }

    /// Adds that the queried member, which does not vote, cannot reach a quorum.
    fn with_lost_quorum(mut self, members: &[MemberView], size: Option<NonZeroU32>) -> Self {
        if let Some((me, size)) = members.iter().find(|it| it.is_me).zip(size) {
            let reason = format!(
                "it reaches fewer voters than the quorum of {size}, so its calls to quorum children may fail and this \
                 summary may be out of date"
            );
            self.problems.insert(0, Problem::of_member(&me.id.name, "no-quorum", reason));
            self.healthy = false;
        }
        self
    }

    /// Adds the members whose runtime is blocked.
    fn with_blocked(mut self, blocked: &[MemberName]) -> Self {
        let reason = "its runtime is blocked, so its children do not run; a child that causes this is listed as \
                      unhealthy. Pause or fix that child, and restart the member";
        let problems = blocked.iter().map(|name| Problem::of_member(name, "blocked", reason));
        self.problems.splice(..0, problems);
        self.healthy &= blocked.is_empty();
        self
    }

    /// Adds the members that cannot be called.
    fn with_unreachable(mut self, members: &[(MemberName, String)]) -> Self {
        let problems =
            members.iter().map(|(name, reason)| Problem::of_member(name, "unreachable", reason));
        self.problems.splice(..0, problems);
        self.healthy &= members.is_empty();
        self
    }

    /// Adds the members whose release cannot form a cluster with this one.
    fn with_unsupported(mut self, members: &[MemberName]) -> Self {
        let reason = "it is older than Pogo 0.8.0, and may misread the records of this release: stop it, and upgrade it \
                      before it joins again";
        let problems = members.iter().map(|name| Problem::of_member(name, "unsupported", reason));
        self.problems.splice(..0, problems);
        self.healthy &= members.is_empty();
        self
    }

    /// Adds the signs of a broken release. Those that must not block its repair are only notices.
    fn with_rollout(mut self, found: Vec<RolloutProblem>) -> Self {
        let (halting, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| it.halts);
        self.notices.extend(others.iter().map(|it| format!("member {}: {}", it.member, it.reason)));
        self.healthy &= halting.is_empty();

        let problems =
            halting.into_iter().map(|it| Problem::of_member(&it.member, it.status, it.reason));
        self.problems.splice(..0, problems);
        self
    }

    /// Adds the sets whose callers disagree. That is normal during a rolling update, so it is a problem only if it lasts.
    fn with_list_conflicts(mut self, conflicts: Vec<ListConflict>) -> Self {
        let (lasting, recent): (Vec<_>, Vec<_>) =
            conflicts.into_iter().partition(|it| it.is_lasting);
        self.notices.extend(recent.iter().map(ToString::to_string));
        let problem = |it: &ListConflict| {
            Problem::of_service(it.set.as_str(), "list-conflict", &it.to_string())
        };
        self.with_services(lasting.iter().map(problem).collect())
    }

    /// Adds a warning if the store is nearly full.
    fn with_storage(mut self, members: &[MemberView], storage: Option<Storage>) -> Self {
        if let Some((me, reason)) =
            members.iter().find(|it| it.is_me).zip(storage.and_then(Storage::warning))
        {
            self.problems.insert(0, Problem::of_member(&me.id.name, "store-filling", reason));
            self.healthy = false;
        }
        self
    }

    /// Adds the failure of the queried member's latest reload.
    fn with_reload_error(mut self, members: &[MemberView], error: Option<String>) -> Self {
        if let Some((me, error)) = members.iter().find(|it| it.is_me).zip(error) {
            let reason = format!("the previous settings and tokens still apply: {error}");
            self.problems.insert(0, Problem::of_member(&me.id.name, "reload-failed", reason));
            self.healthy = false;
        }
        self
    }

    /// Adds the problems of services before those of children, which they may displace up to half of the limit.
    pub(super) fn with_services(mut self, mut services: Vec<Problem>) -> Self {
        let total = self.problems.len() + services.len();
        let first = self.problems.iter().take_while(|it| it.child.is_none()).count();
        self.healthy &= services.is_empty();
        put_losses_first(&mut services);
        services.truncate(MAX_CHILDREN / 2);
        self.problems.splice(first..first, services);
        put_losses_first(self.problems.get_mut(first..).unwrap_or_default());
        self.problems.truncate(first + MAX_CHILDREN);
        self.omitted += total - self.problems.len();
        self
    }

    /// Adds the children whose history has forked. They keep running, so they come last.
    fn with_forks(mut self, forked: &[ChildId]) -> Self {
        let room = MAX_CHILDREN
            .saturating_sub(self.problems.iter().filter(|it| it.child.is_some()).count());
        self.problems.extend(forked.iter().take(room).map(Problem::of_fork));
        self.omitted += forked.len().saturating_sub(room);
        self.healthy &= forked.is_empty();
        self
    }
}

/// `pogo wait` must see a loss, however many other problems the limit omits.
fn put_losses_first(problems: &mut [Problem]) {
    problems.sort_by_key(|problem| !problem.is_loss());
}

fn count(names: impl Iterator<Item = String>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_default() += 1;
    }
    counts
}

fn member_status_name(member: &MemberView) -> String {
    if !member.cordoned || member.status != MemberStatus::Active {
        return member.status.to_string();
    }
    if member.probation { "probation" } else { "cordoned" }.to_owned()
}

fn member_problem(member: &MemberView, backend: &Health) -> Option<Problem> {
    let (status, reason) = if let (true, Health::Degraded { reason }) = (member.is_me, backend) {
        ("degraded", format!("it cannot use its backend: {reason}"))
    } else if member.is_me && member.status == MemberStatus::Joining {
        ("joining", "it is still joining, so this summary may be incomplete".to_owned())
    } else if member.probation {
        (
            "probation",
            "it crashed or stalled repeatedly and receives no children for now".to_owned(),
        )
    } else {
        return None;
    };
    Some(Problem::of_member(&member.id.name, status, reason))
}

fn status_name(child: &ChildInfo) -> &'static str {
    if unhealthy(child).is_some() { UNHEALTHY } else { child.status.name() }
}

/// Returns why a child is unhealthy, or `None` if it is not.
///
/// Unlike [`ChildInfo::unhealthy`], this covers a running child that keeps failing.
pub fn unhealthy(child: &ChildInfo) -> Option<String> {
    if child.unhealthy.is_some() {
        return child.unhealthy.clone();
    }

    let restarts = child.restarts;
    let keeps_failing = child.status == Status::Running
        && child.failed_recently
        && restarts > 1
        && !child.has_customer_failure();
    keeps_failing.then(|| {
        with_last_failure(
            &format!("it has failed {restarts} times and was restarted only recently"),
            child,
        )
    })
}

fn with_last_failure(text: &str, child: &ChildInfo) -> String {
    let last = child.last_failure.as_ref();
    last.map_or_else(|| text.to_owned(), |last| format!("{text}; last attempt: {}", last.reason))
}

/// Returns whether a child is running and able to do its work, as deploys and the status of services require. The health
/// of a monitor or schedule describes its target or last run, so it does not count. Neither does the size of an entity.
pub fn is_healthy(child: &ChildInfo) -> bool {
    child.status == Status::Running
        && internal::is_able_to_work(
            &child.kind,
            child.unhealthy.as_deref(),
            child.app_status.as_ref(),
        )
}

/// Returns why a child needs attention. Returns `None` if it is healthy, paused, idle, or in a
/// routine start, stop or move. A failure that the child attributes to its customer needs no attention either.
pub fn problem(child: &ChildInfo) -> Option<String> {
    unhealthy(child).or_else(|| {
        if let Status::Backoff { last } | Status::Quarantined { last } = &child.status {
            (!child.has_customer_failure()).then(|| internal::explain_failure(&child.kind, last))
        } else if let Status::Pending { why } = &child.status {
            child.wait_reason().filter(|_| !internal::is_routine(why))
        } else if child.status == Status::Stuck {
            let reason = "it blocks its thread, or its blocking work has not returned; if that work hangs, restart its member";
            Some(reason.to_owned())
        } else if child.status == Status::Starting {
            // A child that never becomes ready spends most of its time starting, not in backoff.
            let retry = || with_last_failure("it failed recently and is not ready yet", child);
            let has_failed = child.failed_recently && !child.has_customer_failure();
            let reason = child.wait_reason().filter(|_| !child.awaits_turn());
            reason.or_else(|| has_failed.then(retry))
        } else {
            None
        }
    })
}

pub(super) async fn show(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
) -> Result<Json<ClusterStatus>, ApiError> {
    let supervisor = api.supervisor()?;
    let members = supervisor.members().await?;
    let metrics = supervisor.metrics().await?;
    let backend = supervisor.health().await?;
    let mut children = supervisor.which_children(Listing::Global).await?;
    let shards = take_internal(&Roles::new(&members), &mut children);
    let ended = supervisor.failed_children().await?;
    let forked = supervisor.forked_children().await?;
    let (services, restore, sharded) = tokio::join!(
        Services::read(supervisor, &children),
        RestoreStatus::read(supervisor, &backend),
        ShardedStatus::read(supervisor)
    );
    // A parser's message can quote a secret in the file.
    let redact =
        |error| if access == Access::All { error } else { "see the member's log".to_owned() };
    let unsupported = internal::inspect(supervisor, |node| node.unsupported_members()).await?;
    let lost_quorum = internal::inspect(supervisor, |node| node.quorum_out_of_reach()).await?;
    let mut status =
        ClusterStatus::new(&members, &metrics.missing_names, &backend, &children, &ended)
            .with_services(services?.problems)
            .with_sharded(sharded, shards)
            .with_list_conflicts(internal::inspect(supervisor, |node| node.list_conflicts()).await?)
            .with_rollout(internal::inspect(supervisor, |node| node.rollout_problems()).await?)
            .with_unreachable(&internal::inspect(supervisor, internal::unreachable_members).await?)
            .with_unsupported(&unsupported.unwrap_or_default())
            .with_reload_error(&members, api.reload_error().map(redact))
            .with_storage(&members, metrics.storage)
            .with_lost_quorum(&members, lost_quorum)
            .with_quorum(&members, metrics.quorum)
            .with_blocked(&metrics.blocked_names);
    status.notices.extend(supervisor.crash_suspects().await?.map(|it| it.to_string()));
    status.notices.extend(internal::inspect(supervisor, |node| node.fork_notice()).await?);
    status.notices.extend(internal::inspect(supervisor, |node| node.collection_notice()).await?);
    status.notices.extend(internal::inspect(supervisor, internal::failover_notices).await?);
    status.notices.extend(internal::inspect(supervisor, internal::proof_notices).await?);
    status.notices.extend(internal::inspect(supervisor, internal::job_notices).await?);
    status.mode_changes = supervisor.mode_changes().await?;
    status.notices.extend(status.mode_changes.iter().map(ToString::to_string));
    let status =
        status.with_forks(&forked).with_stuck_writes(&members, supervisor.stuck_writes().await?);
    Ok(Json(status.with_restore(&members, restore)))
}

/// The children that have ended with a failure, the problems of sharded kinds, and the state of the voters. Unlike the full summary, this is cheap enough to poll.
#[derive(Debug, Serialize)]
pub(super) struct Failures {
    problems: Vec<Problem>,
    omitted: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    quorum: Option<QuorumHealth>,
}

pub(super) async fn failures(State(api): State<Interface>) -> Result<Json<Failures>, ApiError> {
    let ended = api.supervisor()?.failed_children().await?;
    let sharded = ShardedStatus::read(api.supervisor()?).await;
    let quorum = api.supervisor()?.metrics().await?.quorum;

    let total = ended.len() + sharded.problems.len() + sharded.omitted;
    let problems = ended.iter().map(Problem::of_ended).chain(sharded.problems);
    let problems: Vec<_> = problems.take(MAX_CHILDREN).collect();
    Ok(Json(Failures { omitted: total - problems.len(), problems, quorum }))
}

#[cfg(test)]
mod tests {
    use pogo_runtime::internal::entity_metrics::LARGE_STATE_REASON;
    use serde_json::{Value, json};

    use super::*;

    fn with<T: serde::de::DeserializeOwned>(mut defaults: Value, fields: &Value) -> T {
        defaults.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(defaults).unwrap()
    }

    fn child(fields: &Value) -> ChildInfo {
        let defaults = json!({"id": "c", "kind": "idle", "member": "m", "restarts": 0,
            "status": {"state": "running"}, "generation": 1, "labels": {}});
        with(defaults, fields)
    }

    fn member(fields: &Value) -> MemberView {
        let id = json!({"name": "m", "incarnation": 1, "boot": format!("{:032x}", 1)});
        let defaults = json!({"id": id, "status": "active", "cordoned": false, "weight": 1,
            "labels": {}, "kinds": [], "version": "1", "is_me": false});
        with(defaults, fields)
    }

    fn pending(reason: &str) -> Value {
        json!({"member": null, "status": {"state": "pending", "why": {"reason": reason}}})
    }

    #[test]
    fn forked_child_needs_attention() {
        let status = ClusterStatus::new(&[], &[], &Health::Healthy, &[child(&json!({}))], &[]);
        let status = status.with_forks(&["c".parse().unwrap()]);
        assert_eq!((status.healthy, &*status.problems[0].status), (false, "forked"));
    }

    #[test]
    fn blocked_member_needs_attention() {
        let status = || ClusterStatus::new(&[member(&json!({}))], &[], &Health::Healthy, &[], &[]);
        assert!(status().with_blocked(&[]).healthy);
        let name = MemberName::new("m").unwrap();
        let status = status().with_blocked(std::slice::from_ref(&name));
        assert!(!status.healthy);
        assert_eq!(status.problems[0].status, "blocked");
        assert_eq!(status.problems[0].member, Some(name));
    }

    #[test]
    fn nearly_full_store_needs_attention() {
        let members = [member(&json!({"is_me": true}))];
        let status = |used| {
            ClusterStatus::new(&members, &[], &Health::Healthy, &[], &[])
                .with_storage(&members, Some(Storage::new(used, 100 << 20)))
        };
        assert!(status(69 << 20).healthy);
        assert!(status(70 << 20).problems[0].reason.contains("70 % of its quota of 100 MiB"));
    }

    #[test]
    fn failures_need_attention() {
        let returning = json!({"state": "backoff", "last": "ended normally"});
        for (fields, reason) in [
            (json!({"unhealthy": "disk full"}), "disk full"),
            (json!({"status": {"state": "backoff", "last": "exit 3"}}), "exit 3"),
            (json!({"status": {"state": "quarantined", "last": "exit 3"}}), "exit 3"),
            (json!({"status": {"state": "stuck"}}), "blocks its thread"),
            (json!({"status": {"state": "starting"}, "waits_for": "no space"}), "no space"),
            (json!({"status": {"state": "starting"}, "failed_recently": true}), "not ready"),
            (json!({"restarts": 2, "failed_recently": true}), "failed 2 times"),
            (pending("no-member-available"), "cordoned"),
            (pending("no-member-available"), "uncordon"),
            (json!({"kind": "relay", "status": returning}), "`cx.spawn` or `Builder::isolate`"),
            (json!({"kind": "command", "status": returning}), "foreground"),
        ] {
            assert!(problem(&child(&fields)).is_some_and(|it| it.contains(reason)), "{fields}");
        }
    }

    #[test]
    fn last_failure_is_shown_in_every_status_unless_it_is_the_customers() {
        for status in [
            json!({"state": "starting"}),
            json!({"state": "running"}),
            json!({"state": "backoff", "last": "failed: 401"}),
        ] {
            let [ours, theirs] = [false, true].map(|is_customers| {
                let last = json!({"reason": "failed: 401", "at_ms": 7, "is_customers": is_customers});
                let fields =
                    json!({"status": status, "restarts": 2, "failed_recently": true, "last_failure": last});
                Problem::of_child(&child(&fields))
            });

            let ours = ours.unwrap();
            assert!(ours.reason.contains("401") && ours.failed_at_ms == Some(7), "{ours:?}");
            assert_eq!(theirs, None);
        }
    }

    #[test]
    fn routine_operations_need_no_attention() {
        let children = [
            json!({"restarts": 3}),
            json!({"restarts": 1, "failed_recently": true}),
            json!({"status": {"state": "starting"}, "restarts": 3}),
            json!({"status": {"state": "starting"}}),
            json!({"status": {"state": "moving", "to": "n"}}),
            json!({"status": {"state": "stopping", "suspended": "paused"}}),
            json!({"status": {"state": "stopping", "suspended": "idle"}}),
            pending("view-settling"),
            json!({"kind": "elevator", "finding": {"up": false}}),
            json!({"kind": "command", "finding": {"last": {"outcome": "ok"}}}),
        ];
        let members = [json!({"cordoned": true}), json!({"status": "draining"})];
        let members = members.each_ref().map(member);
        let children = children.each_ref().map(child);
        let status = ClusterStatus::new(&members, &[], &Health::Healthy, &children, &[]);
        assert!(status.healthy, "{status:?}");
        assert_eq!(json!(status.members), json!({"cordoned": 1, "draining": 1}));
    }

    #[test]
    fn probation_is_not_counted_as_a_cordon() {
        let members = [false, true].map(|it| member(&json!({"cordoned": true, "probation": it})));
        let status = ClusterStatus::new(&members, &[], &Health::Healthy, &[], &[]);
        assert_eq!(json!(status.members), json!({"cordoned": 1, "probation": 1}));
    }

    #[test]
    fn many_pending_children_do_not_hide_other_problems() {
        let mut children = vec![child(&pending("no-member-available")); 150];
        children.push(child(&json!({"unhealthy": "disk full"})));
        let members = [member(&json!({"is_me": true})), member(&json!({"probation": true}))];
        let backend = Health::Degraded { reason: "timeout".to_owned() };
        let failed = [MemberName::new("x").unwrap()];
        let status = ClusterStatus::new(&members, &failed, &backend, &children, &[]);
        let first: Vec<_> = status.problems.iter().take(5).map(|it| it.status.as_str()).collect();
        assert_eq!(first, ["degraded", "probation", "failed", "unhealthy", "pending"]);
        assert_eq!((status.healthy, status.problems.len(), status.omitted), (false, 103, 51));
        assert_eq!(json!(status.children), json!({"pending": 150, "unhealthy": 1}));
    }

    #[test]
    fn reported_problem_is_ignored_only_for_monitors_and_schedules() {
        for (mut fields, expected) in [
            (json!({}), false),
            (json!({"finding": {"schedule": null}}), false),
            (json!({"finding": {"schedule": "@daily"}}), true),
            (json!({"kind": "service_monitor"}), true),
        ] {
            fields["unhealthy"] = json!("timeout");
            assert_eq!(is_healthy(&child(&fields)), expected, "{fields}");
        }
    }

    #[test]
    fn large_entity_needs_attention_but_delays_no_deploy() {
        let entity = child(&json!({"unhealthy": LARGE_STATE_REASON}));
        assert!(problem(&entity).is_some() && is_healthy(&entity));
    }

    #[test]
    fn limit_never_hides_a_loss() {
        let mut children = vec![child(&json!({"unhealthy": "disk full"})); 150];
        let waits_for = format!("{MISSING_CHECKPOINT}: restore a snapshot");
        children.push(child(&json!({"status": {"state": "starting"}, "waits_for": waits_for})));

        let down = vec![Problem::of_service("web", "down", ""); 70];
        let lost = vec![Problem::of_service("cart", "data-loss", "")];
        let status = ClusterStatus::new(&[], &[], &Health::Healthy, &children, &[])
            .with_services([down.clone(), lost].concat())
            .with_services(down.clone())
            .with_services(down);

        assert_eq!(status.problems.iter().filter(|problem| problem.is_loss()).count(), 2);
    }

    #[test]
    fn services_and_children_share_the_limit() {
        let children = vec![child(&json!({"unhealthy": "disk full"})); 80];
        let status = ClusterStatus::new(&[], &[], &Health::Healthy, &children, &[])
            .with_services(vec![Problem::of_service("web", "down", ""); 70]);
        let listed = count(status.problems.into_iter().map(|it| it.status));
        assert_eq!((json!(listed), status.omitted), (json!({"down": 50, "unhealthy": 50}), 50));
    }
}

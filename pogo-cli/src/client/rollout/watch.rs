//! Waits until children have stayed healthy, for `--wait` and `--rolling`.

use std::{collections::BTreeMap, time::Duration};

use humantime::format_duration;
use pogo::{
    Child, ChildId, ChildInfo, ChildSpec, Restart, Status, cluster::MemberName, monitor::Ending,
};
use pogo_http::status::is_healthy;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    budget::Obstacle,
    cluster::{Children, Cluster},
    conflicts::Conflicts,
    failed_moves::may_move_back,
};
use crate::{
    client::{
        api::{path_of, pause_after},
        display,
        outcome::ClientError,
        printing::note,
        queries::{ending, find},
        readiness::is_suspended,
    },
    kinds::command::{Command, Program},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of output lines shown for a failed child.
const OUTPUT_LINES: usize = 20;

/// A child that failed, or did not become healthy in time.
#[derive(Debug, Serialize)]
pub(crate) struct FailedChild {
    pub(crate) id: ChildId,
    pub(crate) reason: String,
    pub(crate) output: Vec<String>,
}

impl FailedChild {
    pub(crate) fn new(id: &ChildId, reason: impl Into<String>) -> Self {
        Self { id: id.clone(), reason: reason.into(), output: Vec::new() }
    }

    /// Returns the first of the children that a rolling operation may not stop.
    pub(crate) fn blocked(waiting: &[(ChildId, Obstacle)]) -> Option<Self> {
        let (id, obstacle) = waiting.first()?;
        Some(Self::new(id, format!("it was not stopped, because {obstacle}")))
    }

    /// Returns the reason, followed by the output.
    pub(crate) fn lines(&self) -> Vec<String> {
        let reason = format!("{} failed: {}", self.id, self.reason.trim_start_matches("failed: "));
        let output = self.output.iter().map(|line| format!("  | {line}"));
        std::iter::once(reason).chain(output).collect()
    }

    async fn with_output(
        cluster: &Cluster<'_>,
        id: &ChildId,
        reason: String,
    ) -> Result<Self, ClientError> {
        #[derive(Deserialize)]
        struct Line {
            text: String,
        }

        let path = format!("{}/logs?lines={OUTPUT_LINES}", path_of(id.as_str())?);
        // Only programs have output, and its absence must not prevent a rollback.
        let lines: Vec<Line> = cluster.get(&path).await.unwrap_or_default();
        Ok(Self {
            id: id.clone(),
            reason,
            output: lines.into_iter().map(|line| line.text).collect(),
        })
    }
}

/// The result of a wait.
#[derive(Debug)]
pub(crate) enum Outcome {
    Healthy,
    Failed(FailedChild),
    /// Another command has changed or stopped these children.
    Superseded(Vec<ChildId>),
}

/// Decides what it means if a child completes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// The child passes if it stays healthy or completes.
    #[default]
    Either,
    /// The child must complete.
    Job,
    /// The child must keep running.
    Service,
}

impl Role {
    /// A program with a health check is a service, unless it may run only once.
    pub(crate) fn of(spec: &ChildSpec) -> Self {
        let is_service = spec.restart != Restart::Temporary && health_period(spec).is_some();
        if is_service { Self::Service } else { Self::Either }
    }
}

/// Returns the longest time between two health checks, if `spec` is a program that has one.
pub(crate) fn health_period(spec: &ChildSpec) -> Option<Duration> {
    let program = (spec.kind.as_str() == Command::KIND).then(|| spec.args.decode::<Program>());
    program?.ok()?.health_period()
}

/// The values of `--wait` and `--healthy-for`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// How long a child may take to become healthy.
    pub(crate) timeout: Duration,
    pub(crate) healthy_for: Duration,
}

/// The children that must be healthy.
pub(crate) struct Watch {
    timeout: Duration,
    healthy_for: Duration,
    children: BTreeMap<ChildId, Tracker>,
}

impl Watch {
    pub(crate) const fn new(Times { timeout, healthy_for }: Times) -> Self {
        Self { timeout, healthy_for, children: BTreeMap::new() }
    }

    /// Adds a child that has just been changed. `before` lists the children before that change.
    pub(crate) fn add(&mut self, id: &ChildId, role: Role, before: &Children) {
        let may_pause = before.get(id).is_some_and(|child| child.status == Status::Paused);
        let home = before.get(id).and_then(|child| child.member.clone());
        self.children.insert(id.clone(), Tracker { home, role, may_pause, ..Tracker::default() });
    }

    /// Adds a child that is not changed, and must stay as healthy as it is now.
    pub(crate) fn add_healthy(&mut self, child: &ChildInfo, role: Role) {
        let mut tracker = Tracker { role, may_pause: true, ..Tracker::default() };
        tracker.observe(child, Instant::now());
        self.children.insert(child.id.clone(), tracker);
    }

    /// Adds a child that was failing before the deploy. It may crash again until the timeout.
    pub(crate) fn add_failing(&mut self, id: &ChildId, role: Role) {
        self.children.insert(id.clone(), Tracker { role, may_crash: true, ..Tracker::default() });
    }

    pub(crate) fn contains(&self, id: &ChildId) -> bool {
        self.children.contains_key(id)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&ChildId) -> bool) {
        self.children.retain(|id, _| keep(id));
    }

    /// Waits until every child has stayed healthy, one fails, or another command takes over.
    pub(crate) async fn until_healthy(
        &mut self,
        cluster: &Cluster<'_>,
        conflicts: &mut Conflicts<'_>,
    ) -> Result<Outcome, ClientError> {
        self.until_healthy_since(Instant::now(), cluster, conflicts).await
    }

    /// Like [`Self::until_healthy`], for a time limit that has begun earlier.
    pub(crate) async fn until_healthy_since(
        &mut self,
        began: Instant,
        cluster: &Cluster<'_>,
        conflicts: &mut Conflicts<'_>,
    ) -> Result<Outcome, ClientError> {
        let mut reported = Instant::now();
        loop {
            let polled = Instant::now();
            let mut healthy = 0;
            let mut obstacle = None;

            let listed = cluster.children().await?;
            let superseded = conflicts.find_new(cluster, &listed).await?;
            if !superseded.is_empty() {
                return Ok(Outcome::Superseded(superseded));
            }

            for (id, condition) in self.observe(cluster, &listed, polled).await? {
                let reason = match condition {
                    Condition::Failed(reason) => reason,
                    Condition::Waiting(status) if polled - began >= self.timeout => {
                        format!("not healthy after {}: {status}", format_duration(self.timeout))
                    }
                    Condition::Waiting(status) => {
                        obstacle.get_or_insert_with(|| format!("; {id}: {status}"));
                        continue;
                    }
                    Condition::Healthy(time) if time < self.healthy_for => continue,
                    Condition::Healthy(_) | Condition::Exempt => {
                        healthy += 1;
                        continue;
                    }
                };

                // Another command's change may have caused the failure.
                let superseded = conflicts.find_all(cluster).await?;
                if !superseded.is_empty() {
                    return Ok(Outcome::Superseded(superseded));
                }
                return FailedChild::with_output(cluster, &id, reason).await.map(Outcome::Failed);
            }

            let total = self.children.len();
            if healthy == total {
                return Ok(Outcome::Healthy);
            }

            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                let time = format_duration(self.healthy_for);
                let obstacle = obstacle.unwrap_or_default();
                note(format_args!(
                    "waiting: {healthy} of {total} have been healthy for {time}{obstacle}"
                ));
            }
            pause_after(polled).await;
        }
    }

    async fn observe(
        &mut self,
        cluster: &Cluster<'_>,
        listed: &Children,
        now: Instant,
    ) -> Result<Vec<(ChildId, Condition)>, ClientError> {
        let mut conditions = Vec::new();
        for (id, tracker) in &mut self.children {
            let mut condition = match listed.get(id) {
                Some(child) => tracker.observe(child, now),
                None if tracker.has_completed => Condition::Exempt,
                None => match find_row(cluster, id).await {
                    Some(row) => tracker.observe(&row, now),
                    None => tracker.observe_ending(ending(cluster.client, id.as_str()).await?),
                },
            };

            if let (Condition::Failed(reason), Some(child)) = (&condition, listed.get(id))
                && may_move_back(cluster, child, tracker.home.as_ref()).await
            {
                condition =
                    Condition::Waiting(format!("it fails on its member and may move: {reason}"));
            }

            if matches!(condition, Condition::Healthy(time) if time >= self.healthy_for) {
                tracker.may_pause = true;
            }
            conditions.push((id.clone(), condition));
        }
        Ok(conditions)
    }
}

/// Looks up a sharded entity, which no listing of all children has.
async fn find_row(cluster: &Cluster<'_>, id: &ChildId) -> Option<ChildInfo> {
    let (kind, _) = id.as_str().split_once('/')?;
    let shards = pogo_core::shard::shard_kind(kind).ok()?;

    cluster.members.iter().find(|member| member.kinds.contains(&shards))?;
    find(cluster.client, id.as_str()).await.ok()
}

#[derive(Debug, PartialEq, Eq)]
enum Condition {
    /// The child has been healthy for this long.
    Healthy(Duration),
    /// The child is paused, idle or completed, so it is not expected to run.
    Exempt,
    Waiting(String),
    Failed(String),
}

/// The observations of one child.
#[derive(Debug, Default)]
struct Tracker {
    /// The member that had the child before its change, or the first one after it.
    home: Option<MemberName>,
    /// The member and restart count of the last instance seen with the current spec.
    instance: Option<(MemberName, u32)>,
    healthy_since: Option<Instant>,
    role: Role,
    /// Whether a pause exempts the child. It must not hide a failure.
    may_pause: bool,
    may_crash: bool,
    has_completed: bool,
}

impl Tracker {
    fn observe(&mut self, child: &ChildInfo, now: Instant) -> Condition {
        let healthy_since = self.healthy_since.take();
        self.home = self.home.take().or_else(|| child.member.clone());

        if child.status == Status::Paused && !self.may_pause {
            return Condition::Failed("it was paused before it had stayed healthy".to_owned());
        }
        if is_suspended(child) {
            return Condition::Exempt;
        }
        if child.outdated {
            return Condition::Waiting("the previous version has not stopped yet".to_owned());
        }
        if let Status::Backoff { last } | Status::Quarantined { last } = &child.status
            && (!self.may_crash || matches!(child.status, Status::Quarantined { .. }))
        {
            return Condition::Failed(last.clone());
        }

        // A move or failover is not the child's failure, but its time starts again.
        let before =
            self.instance.take().filter(|(member, _)| Some(member) == child.member.as_ref());
        self.instance = child.member.clone().map(|member| (member, child.restarts));
        if before.as_ref().is_some_and(|(_, restarts)| child.restarts > *restarts) {
            let reason = "it exited or failed its health check, and was restarted".to_owned();
            return if self.may_crash {
                Condition::Waiting(reason)
            } else {
                Condition::Failed(reason)
            };
        }

        if !is_healthy(child) {
            self.may_pause &= child.status != Status::Running;
            return Condition::Waiting(
                child.unhealthy.clone().unwrap_or_else(|| display::status(child)),
            );
        }
        if self.role == Role::Job {
            return Condition::Waiting("the job has not finished yet".to_owned());
        }

        let since = before.and(healthy_since).unwrap_or(now);
        self.healthy_since = Some(since);
        Condition::Healthy(now - since)
    }

    fn observe_ending(&mut self, ending: Option<Ending>) -> Condition {
        self.instance = None;
        self.healthy_since = None;
        self.has_completed = ending == Some(Ending::Completed) && self.role != Role::Service;

        match ending {
            Some(Ending::Completed) if self.role == Role::Service => Condition::Failed(
                "it exited with status 0, but a program with a health check must keep running"
                    .to_owned(),
            ),
            Some(Ending::Completed) => Condition::Exempt,
            Some(Ending::Failed { reason }) => Condition::Failed(reason),
            Some(_) => Condition::Failed("another command stopped it".to_owned()),
            None => Condition::Waiting("not listed yet".to_owned()),
        }
    }
}

/// Default of `--healthy-for`.
const HEALTHY_FOR: Duration = Duration::from_secs(10);

/// The time allowed for the result of a health check to reach the connected agent.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Extends the default to cover a second health check. Otherwise a program that hangs after its
/// first check would pass.
pub(crate) fn default_healthy_for<'a>(specs: impl Iterator<Item = &'a ChildSpec>) -> Duration {
    specs
        .filter_map(health_period)
        .map(|period| period + REPORT_DELAY)
        .fold(HEALTHY_FOR, Duration::max)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::{Value, json};

    use super::*;

    /// Observes a running child once a second, with the given fields overridden each time.
    fn after(observations: &Value) -> Condition {
        observed_by(Tracker::default(), observations)
    }

    fn observed_by(mut tracker: Tracker, observations: &Value) -> Condition {
        let mut now = Instant::now();
        let mut last = None;
        for fields in observations.as_array().unwrap() {
            let mut child = json!({
                "id": "w", "kind": "command", "member": "a", "restarts": 0, "generation": 2,
                "status": {"state": "running"}, "labels": {}
            });
            child.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            now += Duration::from_secs(1);
            last = Some(tracker.observe(&serde_json::from_value(child).unwrap(), now));
        }
        last.unwrap()
    }

    #[test]
    fn only_uninterrupted_health_of_the_new_version_counts() {
        for (observations, seconds) in [
            (json!([{}, {}, {}]), 2),
            (json!([{"outdated": true}, {"outdated": true}, {}]), 0),
            (json!([{}, {"unhealthy": "timed out"}, {}, {}]), 1),
            (json!([{}, {}, {"member": "b", "restarts": 1}]), 0),
            (json!([{"restarts": 3}, {"restarts": 3}]), 1),
            (json!([{}, {"unhealthy": "down", "kind": "service_monitor"}]), 1),
            (json!([{}, {"unhealthy": "last run failed", "finding": {"schedule": "@daily"}}]), 1),
        ] {
            assert_eq!(
                after(&observations),
                Condition::Healthy(Duration::from_secs(seconds)),
                "{observations}"
            );
        }
    }

    #[test]
    fn only_crashes_of_the_new_version_are_failures() {
        let backoff = json!({"state": "backoff", "last": "exit status: 3"});
        assert!(matches!(after(&json!([{"status": backoff}])), Condition::Failed(_)));
        assert!(matches!(after(&json!([{}, {"restarts": 1}])), Condition::Failed(_)));
        assert!(matches!(
            after(&json!([{"status": backoff, "outdated": true}])),
            Condition::Waiting(_)
        ));
        assert_eq!(after(&json!([{"status": Status::Idle}])), Condition::Exempt);
    }

    #[test]
    fn pause_does_not_hide_a_hang() {
        let paused = json!({"status": Status::Paused});
        let proven = || Tracker { may_pause: true, ..Tracker::default() };
        assert_eq!(observed_by(proven(), &json!([{}, paused])), Condition::Exempt);
        for condition in [
            after(&json!([{"status": Status::Starting}, paused])),
            observed_by(proven(), &json!([{"unhealthy": "timed out"}, paused])),
        ] {
            assert_matches!(condition, Condition::Failed(_));
        }
    }

    #[test]
    fn child_that_was_failing_may_recover_until_it_is_quarantined() {
        let failing = || Tracker { may_crash: true, ..Tracker::default() };
        let [backoff, quarantined] = ["backoff", "quarantined"]
            .map(|state| json!({"status": {"state": state, "last": "x"}}));
        let recovery = json!([{}, backoff, {"restarts": 1}, {"restarts": 1}, {"restarts": 1}]);
        assert_eq!(observed_by(failing(), &recovery), Condition::Healthy(Duration::from_secs(1)));
        assert!(matches!(observed_by(failing(), &json!([backoff])), Condition::Waiting(_)));
        assert!(matches!(observed_by(failing(), &json!([quarantined])), Condition::Failed(_)));
    }

    #[test]
    fn default_observation_time_covers_a_second_health_check() {
        for (health, seconds) in [
            (json!(null), 10),
            (json!({"tcp": "a:1", "interval": "1s"}), 10),
            (json!({"tcp": "a:1"}), 13),
        ] {
            let args = json!({"program": "/a", "health": health});
            let spec = crate::text::spec(json!({"id": "w", "kind": "command", "args": args}));
            assert_eq!(default_healthy_for([spec.unwrap()].iter()), Duration::from_secs(seconds));
        }
    }
}

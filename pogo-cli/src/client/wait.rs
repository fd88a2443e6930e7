//! `pogo wait`: waits until the next member of a rolling restart can be stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::Args;
use hyper::Method;
use pogo::{ChildInfo, Status, monitor::Explanation};
use pogo_http::status::{ClusterStatus, POSSIBLE_LOSS, problem};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::{
    api::{Client, path_of, pause_after},
    display,
    options::Target,
    outcome::{Answered, ClientError, is_absent},
    printing::note,
    readiness::{is_disrupted, is_ready, is_suspended},
};
use crate::text::{REPLICA_OF, duration, printable};

/// The time that the last poll gets, even after the timeout.
const MIN_POLL_TIME: Duration = Duration::from_secs(5);
/// The minimum time between two progress messages.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until the next member can safely be stopped
///
/// Run it after each member of a rolling restart, against that member. It waits until all members are active, no
/// child is starting or moving, and no replica group depends on one member because its other replicas are failing or
/// have yet to move. It also waits for entities that are changing their mode.
/// Routine wakes and idle stops do not count. Neither do other failing children, but the result mentions them.
///
/// It does not succeed while `pogo status` reports `data-loss`, a missing checkpoint or an unfinished restore, because
/// the running members may have the only copy of the lost data.
///
/// A member that has just joined must start its share of the children. If a member cannot run children that other
/// members run, the command does not succeed. A broken release thus stops at its first member.
///
/// The queried member must be able to use its backend, and no member may be joining, draining, failed or on
/// probation. Each replica group must be ready on two members, unless all its replicas are ready and need not move.
/// With `quorum=N`, every listed voter must be usable.
/// On-demand children count only while they move or wait for a takeover. After the timeout, the command prints what
/// it is waiting for.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Exit with code 1 after this long
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5m")]
    timeout: Duration,
    /// How long the conditions must hold
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2s")]
    healthy_for: Duration,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: WaitArgs) -> Result<Answered, ClientError> {
    let client = &Client::of(&args.target)?;
    let deadline = Instant::now() + args.timeout;
    let mut settled = None;
    let mut noted = Instant::now();

    loop {
        let polled = Instant::now();
        let poll_deadline = deadline.max(polled + MIN_POLL_TIME);
        let (reason, failing) = match timeout_at(poll_deadline, poll(client)).await {
            Ok(Err(error)) if is_starting(&error) => (Some(error.to_string()), None),
            Ok(result) => result?,
            Err(_) => (Some("the agent does not respond".to_owned()), None),
        };

        if let Some(reason) = reason {
            settled = None;
            if Instant::now() >= deadline {
                let timeout = args.timeout;
                let reason = printable(&reason);
                return Err(ClientError::TooLate(format!(
                    "it is not safe to stop a member after {timeout:?}: {reason}"
                )));
            }

            if noted.elapsed() >= NOTE_INTERVAL {
                note(format_args!("waiting: {reason}"));
                noted = polled;
            }
        } else if polled - *settled.get_or_insert(polled) >= args.healthy_for {
            let (result, text) = match failing {
                None => (json!({"settled": true}), "the cluster is ready\n".to_owned()),
                Some(warning) => (
                    json!({"settled": true, "warning": warning}),
                    format!("the cluster is ready, but {}\n", printable(&warning)),
                ),
            };
            client.show(&result, |_| text)?;
            return Ok(Answered::Done);
        }

        pause_after(polled).await;
    }
}

fn is_starting(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. } | ClientError::Broken { .. })
        || matches!(error, ClientError::Refused { code, .. } if code == "not_ready")
}

/// Returns the [`obstacle`], and a warning about what does not prevent a stop.
async fn poll(client: &Client) -> Result<(Option<String>, Option<String>), ClientError> {
    client.agent.text("/readyz").await?;
    let status: ClusterStatus = client.agent.request(Method::GET, "/v1/status", None).await?;

    let warnings: Vec<_> =
        possible_loss(&status).into_iter().chain(failing_children(&status)).collect();
    Ok((obstacle(client, &status).await?, (!warnings.is_empty()).then(|| warnings.join(", and "))))
}

/// Describes a loss that is neither repaired nor accepted, or a failed read that may hide one.
fn unresolved_loss(status: &ClusterStatus) -> Option<String> {
    let mut losses = status.problems.iter().filter(|problem| problem.is_loss());
    losses.find_map(|loss| Some(format!("{}: {}", loss.child.as_ref()?, loss.reason)))
}

/// The voters report this after they have continued with what they had. Waiting would not bring anything back.
fn possible_loss(status: &ClusterStatus) -> Option<String> {
    let is_reported = status.quorum.as_ref()?.may_have_lost_writes;
    is_reported.then(|| POSSIBLE_LOSS.to_owned())
}

/// Describes the children that need attention, if there are any.
fn failing_children(status: &ClusterStatus) -> Option<String> {
    let mut problems = status
        .problems
        .iter()
        .filter_map(|problem| Some((problem.child.as_ref()?, &problem.reason)));
    let (first, reason) = problems.next()?;

    let subject = match problems.count() + status.omitted {
        0 => format!("{first} needs"),
        more => format!("{first} and {more} more need"),
    };
    Some(format!("{subject} attention: {reason}; see `pogo status`"))
}

/// Returns a reason why no member should be stopped now.
async fn obstacle(client: &Client, status: &ClusterStatus) -> Result<Option<String>, ClientError> {
    if let Some(loss) = unresolved_loss(status) {
        return Ok(Some(loss));
    }

    let children: Vec<ChildInfo> = client.agent.request(Method::GET, "/v1/awaited", None).await?;
    let exposed = exposed_replicas(&children);
    let changing = children.iter().find(|child| is_disrupted(child) && problem(child).is_none());
    let unready = changing.or_else(|| exposed.iter().copied().find(|replica| !is_ready(replica)));

    // A change that some members do not name yet needs the rest of this rolling restart.
    let mode_change =
        status.mode_changes.iter().find(|change| change.is_agreed).map(ToString::to_string);
    if let Some(reason) = member_obstacle(status).or(mode_change).or_else(|| unready.map(describe))
    {
        return Ok(Some(reason));
    }

    for child in exposed {
        let path = format!("{}/explain", path_of(child.id.as_str())?);
        let explanation: Explanation = match client.agent.request(Method::GET, &path, None).await {
            Err(error) if is_absent(&error) => continue,
            result => result?,
        };
        if let Some(owner) = explanation.owner.filter(|owner| Some(owner) != child.member.as_ref())
        {
            return Ok(Some(format!("{} has yet to move to {owner}", child.id)));
        }
    }

    client.agent.text("/readyz/rollout").await.map(|_| None)
}

fn describe(child: &ChildInfo) -> String {
    let unhealthy = child.unhealthy.clone().filter(|_| child.status == Status::Running);
    let status = unhealthy.unwrap_or_else(|| display::status(child));
    format!("{} is not ready: {status}", child.id)
}

fn member_obstacle(status: &ClusterStatus) -> Option<String> {
    let of_members = status.problems.iter().filter(|problem| problem.child.is_none());
    let mut serious =
        of_members.filter(|problem| !matches!(&*problem.status, "store-filling" | "reload-failed"));
    let reason = serious.find_map(|problem| {
        Some(format!("member {}: {}", problem.member.as_ref()?, problem.reason))
    });

    reason.or_else(|| {
        let changing =
            ["joining", "draining"].into_iter().find(|state| status.members.contains_key(*state));
        changing.map(|state| format!("a member is {state}"))
    })
}

/// Returns the replicas of the groups that have ready replicas on fewer than two members.
fn exposed_replicas(children: &[ChildInfo]) -> Vec<&ChildInfo> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for child in children.iter().filter(|child| !is_suspended(child)) {
        if let Some(group) = child.labels.get(REPLICA_OF) {
            groups.entry(group).or_default().push(child);
        }
    }

    groups.retain(|_, replicas| {
        let members = replicas.iter().filter(|child| is_ready(child)).map(|child| &child.member);
        replicas.len() > 1 && members.collect::<BTreeSet<_>>().len() < 2
    });
    groups.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_children_are_counted_and_one_is_named() {
        let mention = |child: Option<&str>, omitted: usize| {
            let problem =
                json!({"child": child, "member": "a", "status": "backoff", "reason": "refused"});
            let status = json!({"healthy": false, "members": {}, "children": {}, "problems": [problem], "omitted": omitted});
            failing_children(&serde_json::from_value(status).unwrap())
        };

        assert_eq!(mention(None, 0), None);
        assert_eq!(mention(Some("w"), 0).unwrap(), "w needs attention: refused; see `pogo status`");
        assert!(mention(Some("w"), 2).unwrap().starts_with("w and 2 more need attention"));
    }

    #[test]
    fn reported_loss_prevents_a_stop_but_a_failing_child_does_not() {
        for (category, reason, is_obstacle) in [
            ("data-loss", "the store has lost data", true),
            ("unfinished-restore", "its entities do not run", true),
            ("unknown", "its entities cannot be counted", true),
            ("starting", "its checkpoint is missing: restore a snapshot", true),
            ("starting", "it failed recently", false),
            ("forked", "a conflicting state is retained", false),
        ] {
            let problem = json!({"child": "cart", "status": category, "reason": reason});
            let status = json!({"healthy": false, "members": {}, "children": {}, "problems": [problem], "omitted": 0});

            let loss = unresolved_loss(&serde_json::from_value(status).unwrap());
            assert_eq!(loss, is_obstacle.then(|| format!("cart: {reason}")));
        }
    }

    #[test]
    fn failing_replica_matters_only_if_its_group_depends_on_one_member() {
        let replica = |member, state| {
            let child = json!({"id": "w", "kind": "idle", "member": member, "restarts": 0, "generation": 1,
                "status": {"state": state}, "labels": {REPLICA_OF: "w"}});
            serde_json::from_value(child).unwrap()
        };
        for (member, exposed) in [("a", 3), ("b", 0)] {
            let group =
                [replica("a", "running"), replica(member, "running"), replica("c", "stuck")];
            assert_eq!(exposed_replicas(&group).len(), exposed);
        }
    }
}

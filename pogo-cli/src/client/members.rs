//! Commands that list, cordon and forget members, and preview a drain.

use hyper::Method;
use pogo::cluster::{DownReason, LeavePlan, MemberView};
use pogo_http::status::ClusterStatus;
use serde::{Deserialize, Serialize};

use super::{
    api::Client,
    display,
    options::Target,
    outcome::{Answered, ClientError},
    printing::note,
    table::{printable, table},
};
use crate::text::segment;

/// A current or recently departed member.
#[derive(Debug, Serialize, Deserialize)]
struct Listed {
    #[serde(flatten)]
    member: MemberView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gone: Option<Departure>,
    /// Why the queried member's backend is degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    degraded: Option<String>,
    /// The sum of the costs of its children, if the cluster has a load bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    load: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Departure {
    since: String,
    reason: Option<DownReason>,
}

pub(super) async fn list(client: &Client, gone: bool) -> Result<Answered, ClientError> {
    // The table always includes departed members. JSON includes them only with `--gone`.
    let path = if gone || !client.json { "/v1/members?gone=true" } else { "/v1/members" };
    let members: Vec<Listed> = client.agent.request(Method::GET, path, None).await?;
    client.show(&members, |members| {
        member_table(members) + &members.iter().find_map(degraded_note).unwrap_or_default()
    })?;
    Ok(Answered::Done)
}

/// Has a column for the loads only if the cluster has a load bound.
fn member_table(members: &[Listed]) -> String {
    if members.iter().all(|listed| listed.load.is_none()) {
        let rows: Vec<_> = members.iter().map(row).collect();
        return table(
            ["MEMBER", "STATUS", "WEIGHT", "KINDS", "LABELS", "VERSION", "ADDRESS"],
            &rows,
        );
    }

    let row_with_load = |listed: &Listed| {
        let [name, status, weight, kinds, labels, version, address] = row(listed);
        let load = listed.load.map_or_default(|load| load.to_string());
        [name, status, weight, load, kinds, labels, version, address]
    };
    let rows: Vec<_> = members.iter().map(row_with_load).collect();
    table(["MEMBER", "STATUS", "WEIGHT", "LOAD", "KINDS", "LABELS", "VERSION", "ADDRESS"], &rows)
}

fn degraded_note(listed: &Listed) -> Option<String> {
    let name = &listed.member.id.name;
    let reason = listed.degraded.as_ref()?;
    let note =
        format!("The backend of {name} is degraded, so this list may be out of date: {reason}");
    Some(format!("\n{}\n", printable(&note)))
}

fn row(Listed { member, gone, degraded, .. }: &Listed) -> [String; 7] {
    let role = display::role_suffix(member);
    let forgotten = if member.forgotten { ", forgotten" } else { "" };
    let status = match gone {
        None if degraded.is_some() => format!("{}, DEGRADED", display::member_status(member)),
        None => display::member_status(member),
        Some(Departure { since, reason: Some(DownReason::Left) }) => {
            format!("left {}{role}{forgotten}", display::ago(since))
        }
        Some(Departure { since, .. }) => format!("FAILED {}{role}{forgotten}", display::ago(since)),
    };

    let kinds: Vec<_> = member.kinds.iter().map(ToString::to_string).collect();
    let labels: Vec<_> =
        member.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    [
        format!("{}{}", member.id.name, if member.is_me { " (queried)" } else { "" }),
        status,
        member.weight.to_string(),
        kinds.join(","),
        labels.join(","),
        display::member_version(member),
        member.address.clone().unwrap_or_default(),
    ]
}

/// The response to a cordon, uncordon or forget request.
#[derive(Debug, Serialize, Deserialize)]
struct Done {
    member: String,
    result: String,
}

/// Cordons, uncordons or forgets a member.
pub(super) async fn change(
    target: &Target,
    member: &str,
    what: &str,
) -> Result<Answered, ClientError> {
    let client = Client::of(target)?;
    let path = format!("/v1/members/{}/{what}", segment(member));
    let done: Done = client.agent.request(Method::POST, &path, None).await?;
    client.show(&done, |done| format!("{} is {}\n", printable(&done.member), done.result))?;
    if what == "forget" {
        warn_of_loss(&client).await;
    }
    Ok(Answered::Done)
}

/// Warns that candidates no longer wait for the records of a forgotten voter.
async fn warn_of_loss(client: &Client) {
    let status: Result<ClusterStatus, _> =
        client.agent.request(Method::GET, "/v1/status", None).await;
    let quorum = status.ok().and_then(|status| status.quorum);
    if quorum.is_some_and(|quorum| quorum.is_lost() || quorum.may_have_lost_writes) {
        note(format_args!(
            "warning: too few voters have kept their data, so acknowledged writes may be lost"
        ));
    }
}

pub(super) async fn plan(client: &Client, member: &str) -> Result<Answered, ClientError> {
    let path = format!("/v1/members/{}/plan-leave", segment(member));
    let plan: LeavePlan = client.agent.request(Method::GET, &path, None).await?;
    client.show(&plan, plan_table)?;
    Ok(Answered::Done)
}

/// Has a column for the costs only if a child has one.
fn plan_table(plan: &LeavePlan) -> String {
    let moves = plan.moves.iter().map(|(id, member)| (id, member.to_string()));
    let unplaceable = plan.unplaceable.iter().map(|id| (id, "(no eligible member)".to_owned()));
    let destinations = moves.chain(unplaceable);

    if plan.costs.is_empty() {
        let rows: Vec<_> = destinations.map(|(id, member)| [id.to_string(), member]).collect();
        return table(["CHILD", "WOULD MOVE TO"], &rows);
    }

    let cost = |id| plan.costs.get(id).unwrap_or(&1).to_string();
    let rows: Vec<_> =
        destinations.map(|(id, member)| [id.to_string(), member, cost(id)]).collect();
    table(["CHILD", "WOULD MOVE TO", "COST"], &rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn departed(reason: &str) -> Listed {
        let id = json!({"name": "m", "incarnation": 1, "boot": format!("{:032x}", 1)});
        let listed = json!({"id": id, "status": "active", "cordoned": false, "weight": 1, "labels": {},
            "kinds": [], "version": "1", "is_me": false, "role": "non-voter",
            "gone": {"since": "2020-01-01T00:00:00Z", "reason": reason}});
        serde_json::from_value(listed).unwrap()
    }

    #[test]
    fn departed_member_keeps_its_role() {
        for reason in ["failed", "left"] {
            assert!(row(&departed(reason))[1].ends_with(", non-voter"), "{reason}");
        }
    }
}

//! Commands that list, cordon and forget members, and preview a drain.

use hyper::Method;
use pogo::{DownReason, LeavePlan, MemberView};
use pogo_http::status::ClusterStatus;
use serde::{Deserialize, Serialize};

use super::{
    api::Client,
    display,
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
        let rows: Vec<_> = members.iter().map(row).collect();
        table(["MEMBER", "STATUS", "WEIGHT", "KINDS", "LABELS", "VERSION", "ADDRESS"], &rows)
            + &members.iter().find_map(degraded_note).unwrap_or_default()
    })?;
    Ok(Answered::Done)
}

fn degraded_note(listed: &Listed) -> Option<String> {
    let name = &listed.member.id.name;
    let reason = listed.degraded.as_ref()?;
    let note =
        format!("The backend of {name} is degraded, so this list may be out of date: {reason}");
    Some(format!("\n{}\n", printable(&note)))
}

fn row(Listed { member, gone, degraded }: &Listed) -> [String; 7] {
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
    let labels: Vec<_> = member.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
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
    client: &Client,
    member: &str,
    what: &str,
) -> Result<Answered, ClientError> {
    let path = format!("/v1/members/{}/{what}", segment(member));
    let done: Done = client.agent.request(Method::POST, &path, None).await?;
    client.show(&done, |done| format!("{} is {}\n", printable(&done.member), done.result))?;
    if what == "forget" {
        warn_of_loss(client).await;
    }
    Ok(Answered::Done)
}

/// Warns that candidates no longer wait for the records of a forgotten voter.
async fn warn_of_loss(client: &Client) {
    let status: Result<ClusterStatus, _> =
        client.agent.request(Method::GET, "/v1/status", None).await;
    let quorum = status.ok().and_then(|it| it.quorum);
    if quorum.is_some_and(|it| it.is_lost() || it.may_have_lost_writes) {
        note(format_args!(
            "warning: too few voters have kept their data, so acknowledged writes may be lost"
        ));
    }
}

pub(super) async fn plan(client: &Client, member: &str) -> Result<Answered, ClientError> {
    let path = format!("/v1/members/{}/plan-leave", segment(member));
    let plan: LeavePlan = client.agent.request(Method::GET, &path, None).await?;
    client.show(&plan, |plan| {
        let to = |(id, member): &(_, _)| [ToString::to_string(id), ToString::to_string(member)];
        let mut rows: Vec<[String; 2]> = plan.moves.iter().map(to).collect();
        let nobody = |id: &pogo::ChildId| [id.to_string(), "(no eligible member)".to_owned()];
        rows.extend(plan.unplaceable.iter().map(nobody));
        table(["CHILD", "WOULD MOVE TO"], &rows)
    })?;
    Ok(Answered::Done)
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

//! Commands that list, cordon, forget and drain members.

use std::time::Duration;

use hyper::{Method, StatusCode};
use pogo::{DownReason, LeavePlan, MemberView};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{
    Answered, Client, ClientError, display,
    table::{printable, table},
};
use crate::text::segment;

/// Polling interval for commands that wait.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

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
    let (name, reason) = (&listed.member.id.name, listed.degraded.as_ref()?);
    let note =
        format!("The backend of {name} is degraded, so this list may be out of date: {reason}");
    Some(format!("\n{}\n", printable(&note)))
}

fn row(Listed { member, gone, degraded }: &Listed) -> [String; 7] {
    let status = match gone {
        None if degraded.is_some() => format!("{}, DEGRADED", display::member_status(member)),
        None => display::member_status(member),
        Some(Departure { since, reason: Some(DownReason::Left) }) => {
            format!("left {}", display::ago(since))
        }
        Some(Departure { since, .. }) => format!("FAILED {}", display::ago(since)),
    };
    let kinds: Vec<_> = member.kinds.iter().map(ToString::to_string).collect();
    let labels: Vec<_> = member.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    [
        format!("{}{}", member.id.name, if member.is_me { " (queried)" } else { "" }),
        status,
        member.weight.to_string(),
        kinds.join(","),
        labels.join(","),
        member.version.clone(),
        member.address.clone().unwrap_or_default(),
    ]
}

/// The response to a cordon, uncordon, forget or drain request.
#[derive(Debug, Serialize, Deserialize)]
struct Done {
    member: String,
    result: String,
    #[serde(flatten)]
    children: Option<Drained>,
}

/// The children affected by a completed drain.
#[derive(Debug, Serialize, Deserialize)]
struct Drained {
    moved: Vec<String>,
    stopped: Vec<String>,
    left_behind: Vec<String>,
    /// Older agents omit this field.
    #[serde(default)]
    state_lost: Vec<String>,
    /// Older agents omit this field.
    #[serde(default)]
    interrupted: Vec<String>,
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
    Ok(Answered::Done)
}

pub(super) async fn drain(
    client: &Client,
    member: &str,
    within: Option<Duration>,
    wait: Option<Duration>,
) -> Result<Answered, ClientError> {
    let query = within.map(|within| format!("?within={}ms", within.as_millis()));
    let path = format!("/v1/members/{}/drain{}", segment(member), query.unwrap_or_default());
    // Allow for the children's grace periods, which start after the drain timeout.
    let timeout = within.unwrap_or_default().saturating_add(Duration::from_secs(180));
    let (status, done): (_, Done) =
        client.agent.request_within(timeout, Method::POST, &path, None).await?;
    if status == StatusCode::ACCEPTED
        && let Some(wait) = wait
    {
        wait_until_gone(client, member, wait).await?;
    }
    client.show(&done, |done| to_text(done, wait.is_some()))?;
    let left_behind = done.children.is_some_and(|children| !children.left_behind.is_empty());
    Ok(if left_behind { Answered::LeftChildrenBehind } else { Answered::Done })
}

fn to_text(done: &Done, waited: bool) -> String {
    let member = printable(&done.member);
    let Some(children) = &done.children else {
        let how = if waited { "has drained and left" } else { "was asked to drain" };
        return format!("{member} {how}\n");
    };
    let mut text = format!("{member} has drained and left\n");
    for (what, children) in [
        ("moved", &children.moved),
        ("stopped (no other eligible member)", &children.stopped),
        ("left behind (no member took over before the timeout)", &children.left_behind),
    ] {
        text.extend([&format!("{:>7} ", children.len()), what, "\n"]);
    }
    for id in &children.left_behind {
        text.extend(["        ", &printable(id), "\n"]);
    }
    for (what, children) in [
        ("interrupted (still busy at the timeout)", &children.interrupted),
        ("lost their state (see the member's log)", &children.state_lost),
    ] {
        if !children.is_empty() {
            text.extend([&format!("{:>7} ", children.len()), what, "\n"]);
        }
        for id in children {
            text.extend(["        ", &printable(id), "\n"]);
        }
    }
    text
}

async fn wait_until_gone(client: &Client, member: &str, wait: Duration) -> Result<(), ClientError> {
    let since = Instant::now();
    loop {
        let members: Vec<MemberView> =
            client.agent.request(Method::GET, "/v1/members", None).await?;
        if members.iter().all(|other| other.id.name.as_str() != member) {
            return Ok(());
        }
        if since.elapsed() >= wait {
            let text =
                format!("{member} has not left after {wait:?}: the drain is still in progress");
            return Err(ClientError::TooLate(text));
        }
        sleep(POLL_INTERVAL).await;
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
    use super::*;

    #[test]
    fn drain_output_lists_lost_state_and_accepts_older_agents() {
        let mut response = serde_json::json!({"member": "a", "result": "drained", "moved": ["x"], "stopped": [], "left_behind": []});
        let render = |response| to_text(&serde_json::from_value(response).unwrap(), false);
        assert!(render(response.clone()).contains("1 moved"));
        response["interrupted"] = serde_json::json!(["y"]);
        assert!(render(response.clone()).ends_with("busy at the timeout)\n        y\n"));
        response["state_lost"] = serde_json::json!(["x"]);
        assert!(
            render(response).ends_with("1 lost their state (see the member's log)\n        x\n")
        );
    }
}

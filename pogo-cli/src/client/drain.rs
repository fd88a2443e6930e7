//! The `drain` command.

use std::time::Duration;

use hyper::{Method, StatusCode};
use pogo::{
    cluster::{MemberId, MemberView},
    monitor::StopDelay,
};
use pogo_core::id::BootId;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{
    api::{Client, POLL_INTERVAL},
    outcome::{Answered, ClientError},
    table::printable,
};
use crate::text::segment;

/// The response to a drain request.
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
    state_lost: Vec<String>,
    interrupted: Vec<String>,
    aborted: Vec<String>,
    not_ready: Vec<String>,
    overridden: Vec<(String, StopDelay)>,
    omitted: usize,
}

impl Drained {
    const fn has_failed(&self) -> bool {
        !(self.left_behind.is_empty() && self.not_ready.is_empty())
    }
}

/// The result that another member has published.
#[derive(Debug, Deserialize)]
struct LastDrain {
    boot: BootId,
    #[serde(flatten)]
    children: Drained,
}

pub(super) async fn drain(
    client: &Client,
    member: &str,
    within: Option<Duration>,
    wait: Option<Duration>,
) -> Result<Answered, ClientError> {
    let members = if wait.is_some() { members(client).await? } else { Vec::new() };

    let query = within.map(|within| format!("?within={}ms", within.as_millis()));
    let path = format!("/v1/members/{}/drain{}", segment(member), query.unwrap_or_default());
    // Allow for the children's grace periods, which start after the drain timeout.
    let timeout = within.unwrap_or_default().saturating_add(Duration::from_secs(180));
    let (status, mut done): (_, Done) =
        client.agent.request_within(timeout, Method::POST, &path, None).await?;

    let process = members.iter().map(|view| &view.id).find(|id| id.name.as_str() == member);
    let awaited = process.zip(wait).filter(|_| status == StatusCode::ACCEPTED);
    if let Some((process, wait)) = awaited {
        wait_until_gone(client, process, wait).await?;
        done.children = Some(published_result(client, process).await?);
    }

    client.show(&done, to_text)?;
    let has_failed = done.children.as_ref().is_some_and(Drained::has_failed);
    Ok(if has_failed { Answered::LeftChildrenBehind } else { Answered::Done })
}

async fn members(client: &Client) -> Result<Vec<MemberView>, ClientError> {
    client.agent.request(Method::GET, "/v1/members", None).await
}

async fn wait_until_gone(
    client: &Client,
    process: &MemberId,
    wait: Duration,
) -> Result<(), ClientError> {
    let since = Instant::now();
    while members(client).await?.iter().any(|member| member.id.boot == process.boot) {
        if since.elapsed() >= wait {
            let member = &process.name;
            let text =
                format!("{member} has not left after {wait:?}: the drain is still in progress");
            return Err(ClientError::TooLate(text));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the result of a process that is gone. It is an error if the process has published none.
async fn published_result(client: &Client, process: &MemberId) -> Result<Drained, ClientError> {
    let member = &process.name;
    let path = format!("/v1/members/{}/last-drain", segment(member.as_str()));
    let no_result = || {
        ClientError::Ended(format!(
            "{member} is gone without a result: it failed or was isolated during the drain; check `pogo status`"
        ))
    };
    match client.agent.request::<LastDrain>(Method::GET, &path, None).await {
        Ok(result) if result.boot == process.boot => Ok(result.children),
        Ok(_) => Err(no_result()),
        Err(ClientError::Refused { code, .. }) if code == "unknown_member" => Err(no_result()),
        Err(error) => Err(error),
    }
}

fn to_text(done: &Done) -> String {
    let member = printable(&done.member);
    let Some(children) = &done.children else {
        return format!("{member} was asked to drain\n");
    };

    let mut text = if children.has_failed() {
        format!("{member} has left, but its drain is incomplete; --within allows more time\n")
    } else {
        format!("{member} has drained and left\n")
    };

    let heading = |count: usize, what: &str| format!("{count:>7} {what}\n");
    let list = |what: &str, lines: &[String]| {
        let lines = lines.iter().map(|line| format!("        {}\n", printable(line)));
        heading(lines.len(), what) + &lines.collect::<String>()
    };
    text += &heading(children.moved.len(), "moved");
    text += &heading(children.stopped.len(), "stopped (no other eligible member)");
    text += &list("left behind (not moved before the timeout)", &children.left_behind);

    let is_listed = |delay: &StopDelay| matches!(delay, StopDelay::Busy | StopDelay::Request);
    let overridden = children.overridden.iter().filter(|(_, delay)| !is_listed(delay));
    let overridden: Vec<_> = overridden.map(|(id, delay)| format!("{id}: {delay}")).collect();
    for (what, lines) in [
        ("of the moved children were not ready before the timeout", &children.not_ready),
        ("interrupted (still busy at the timeout)", &children.interrupted),
        ("stopped at the timeout although their move was waiting", &overridden),
        ("killed at the end of their grace period", &children.aborted),
        ("lost their state (see the member's log)", &children.state_lost),
    ] {
        if !lines.is_empty() {
            text += &list(what, lines);
        }
    }

    if children.omitted > 0 {
        text += &heading(children.omitted, "more entries are not included above");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_output_lists_what_has_gone_wrong() {
        let mut response = serde_json::json!({"member": "a", "result": "drained", "moved": ["x"], "stopped": [], "left_behind": [],
            "state_lost": [], "interrupted": [], "aborted": [], "not_ready": [], "overridden": [], "omitted": 0});
        let render = |response| to_text(&serde_json::from_value(response).unwrap());
        assert!(render(response.clone()).contains("1 moved"));
        response["interrupted"] = serde_json::json!(["y"]);
        assert!(render(response.clone()).ends_with("busy at the timeout)\n        y\n"));
        response["overridden"] = serde_json::json!([["y", "busy"], ["z", "group"]]);
        assert!(
            render(response.clone())
                .contains("waiting\n        z: another child of its spread group")
        );
        response["aborted"] = serde_json::json!(["w"]);
        assert!(render(response.clone()).ends_with("grace period\n        w\n"));
        response["state_lost"] = serde_json::json!(["x"]);
        assert!(
            render(response).ends_with("1 lost their state (see the member's log)\n        x\n")
        );
    }
}

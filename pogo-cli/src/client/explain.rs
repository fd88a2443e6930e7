//! `pogo explain`: the placement and recent history of a child, or of each replica of a group.

use std::time::Duration;

use hyper::Method;
use pogo::{
    Child as _,
    http::{Line, Pen},
    monitor::Explanation,
};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::{
    api::{Client, path_of},
    app_status, display, groups,
    outcome::{Answered, ClientError},
    printing::note,
    table::{printable, table},
};
use crate::kinds::command::Command;

/// How long the command waits for output. An unreachable member must not hold up an explanation.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(6);
/// The prefixes of the lines with which the `command` kind reports the end of a process.
const END_PREFIXES: [&str; 4] = ["ended: ", "stopped ", "killed ", "the run due at "];
/// The maximum number of those lines for one child.
const MAX_ENDS: usize = 10;

#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    explanation: Explanation,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    process_ends: Vec<Line>,
}

pub(super) async fn run(client: &Client, name: &str) -> Result<Answered, ClientError> {
    let replicas = groups::replicas(client, name).await?;
    let deadline = Instant::now() + OUTPUT_TIMEOUT;
    if replicas.is_empty() {
        client.show(&explain(client, name, deadline).await?, to_text)?;
        return Ok(Answered::Done);
    }

    let mut all = Vec::new();
    for replica in &replicas {
        all.push(explain(client, replica.id.as_str(), deadline).await?);
    }
    client.show(&all, |all| all.iter().map(to_text).collect::<Vec<_>>().join("\n"))?;
    Ok(Answered::Done)
}

async fn explain(client: &Client, id: &str, deadline: Instant) -> Result<Explained, ClientError> {
    let path = path_of(id)?;
    let explanation: Explanation =
        client.agent.request(Method::GET, &format!("{path}/explain"), None).await?;

    let mut lines: Vec<Line> = Vec::new();
    if explanation.child.kind.as_str() == Command::KIND {
        match timeout_at(deadline, client.agent.request(Method::GET, &format!("{path}/logs"), None))
            .await
        {
            Ok(Ok(all)) => lines = all,
            Ok(Err(ClientError::Refused { code, .. })) if code == "no_logs" => {}
            Ok(Err(_)) | Err(_) => {
                note(format_args!("cannot read how the processes of {id} ended: see `pogo logs`"));
            }
        }
    }

    lines.retain(|line| {
        let text = line.text.trim_start_matches("warning: ");
        line.stream == Pen::Pogo && END_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
    });
    let process_ends = lines.split_off(lines.len().saturating_sub(MAX_ENDS));
    Ok(Explained { explanation, process_ends })
}

fn to_text(Explained { explanation, process_ends }: &Explained) -> String {
    let mut text = table(display::CHILD, &[display::child(&explanation.child)]);
    if let Some(app_status) = &explanation.child.app_status {
        text.push_str(&app_status::details(app_status));
    }

    let mut section = |head: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            text.extend(["\n", head, "\n"]);
        }
        for line in &lines {
            text.extend(["  ", &printable(line), "\n"]);
        }
    };

    section("load bound and placement rules", explanation.placement.clone());
    let order = explanation.order.iter().enumerate();
    let order = order.map(|(at, member)| format!("{}. {member}", at + 1)).collect();
    section("eligible members, in order of preference", order);
    let excluded = explanation.excluded.iter();
    let excluded = excluded.map(|(member, why)| format!("{member} {}", display::exclusion(why)));
    section("ineligible members", excluded.collect());
    let rejected = explanation.rejected.iter().map(|(member, why)| format!("{member}: {why}"));
    section("members that cannot run the child", rejected.collect());

    let busy = explanation.busy_on.iter().map(|member| format!("the child is busy on {member}"));
    let delay = explanation.stop_delay.filter(|delay| *delay != pogo::monitor::StopDelay::Busy);
    section("delayed move", busy.chain(delay.map(|delay| delay.to_string())).collect());
    let siblings = explanation.held_up_by.iter().map(ToString::to_string);
    section("children of its group that the move waits for", siblings.collect());

    section("alarm", explanation.alarm_at_ms.map(due_time).into_iter().collect());

    let unstable = explanation.on_probation.iter().map(ToString::to_string);
    section("members on probation after repeated crashes or stalls", unstable.collect());
    let forgotten = explanation.forgotten.iter().map(ToString::to_string);
    section("forgotten members (`pogo uncordon` readmits them)", forgotten.collect());
    let failed = explanation.failed_members.iter().map(ToString::to_string);
    section("failed members that count against the quorum (see `pogo forget`)", failed.collect());

    let reports = explanation.reports.iter();
    section(
        "instance status, by member",
        reports.map(|(member, phase)| format!("{member}: {phase}")).collect(),
    );
    let history = explanation.history.iter().map(|line| display::history_line(line));
    section("recent history on the queried member", history.collect());
    let ends =
        process_ends.iter().map(|line| format!("{} on {}: {}", line.at, line.member, line.text));
    section("how recent processes ended (from `pogo logs`)", ends.collect());
    text
}

fn due_time(millis: u64) -> String {
    /// The end of the year 9999. A later time cannot be formatted.
    const LATEST: u64 = 253_402_300_799_999;
    let time = std::time::UNIX_EPOCH + Duration::from_millis(millis.min(LATEST));
    format!("due at {}", humantime::format_rfc3339_seconds(time))
}

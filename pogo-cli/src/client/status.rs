//! `pogo status`: summarizes the cluster and lists what needs attention.

use std::collections::BTreeMap;

use hyper::Method;
use pogo_http::{
    display::unix_millis,
    status::{ClusterStatus, Problem},
};

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
    table::table,
};
use crate::text::{printable, printable_name};

pub(crate) async fn run(target: Target) -> Result<Answered, ClientError> {
    let client = Client::of(&target)?;
    let status: ClusterStatus = client.agent.request(Method::GET, "/v1/status", None).await?;

    client.show(&status, to_text)?;
    Ok(if status.healthy { Answered::Done } else { Answered::NeedsAttention })
}

fn to_text(status: &ClusterStatus) -> String {
    let members = counts(&status.members);
    let children = counts(&status.children);
    let notices: Vec<_> =
        status.notices.iter().map(|notice| format!("notice:   {}\n", printable(notice))).collect();
    let voters = status.quorum.as_ref().map_or_default(|quorum| format!("voters:   {quorum}\n"));
    let sharded: Vec<_> = status
        .sharded
        .iter()
        .map(|counts| format!("sharded:  {}\n", printable(&counts.to_string())))
        .collect();
    let details = [sharded, notices].concat().concat();
    let summary = format!("members:  {members}\n{voters}children: {children}\n{details}\n");

    let heading = match status.problems.len().saturating_add(status.omitted) {
        0 => return summary + "nothing needs attention\n",
        1 => "1 problem needs attention".to_owned(),
        total => format!("{total} problems need attention"),
    };

    let rows: Vec<_> = status.problems.iter().map(row).collect();
    let problems = table(["CHILD", "MEMBER", "PROBLEM"], &rows);
    let more = match status.omitted {
        0 => String::new(),
        omitted => format!("and {omitted} more; `pogo children` lists all children\n"),
    };

    // Never suggest `pogo stop` here: it would delete a listed child that has not ended.
    let hint = if status.children.contains_key("failed") {
        "\n`pogo logs ID` shows a program's output, and `pogo lookup ID` how to repeat or dismiss a failed job\n"
    } else {
        ""
    };
    format!("{summary}{heading}\n{problems}{more}{hint}")
}

fn counts(by_status: &BTreeMap<String, usize>) -> String {
    let parts: Vec<_> =
        by_status.iter().map(|(status, count)| format!("{count} {status}")).collect();
    if parts.is_empty() { "none".to_owned() } else { printable(&parts.join(", ")) }
}

fn row(problem: &Problem) -> [String; 3] {
    let failed_at = problem.failed_at_ms.and_then(unix_millis);
    let time = failed_at.map_or_default(|time| format!(" (last failure at {time})"));
    [
        problem.child.as_deref().map_or_default(printable_name),
        problem.member.as_ref().map_or_default(ToString::to_string),
        format!("{}: {}{time}", problem.status, problem.reason),
    ]
}

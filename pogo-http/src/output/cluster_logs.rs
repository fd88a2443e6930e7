//! Collects a child's output from all members.
//!
//! Output stays on the member that captured it, until that member leaves and hands it to a peer. The
//! cluster does not record where it is, so every member is queried.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{body::to_bytes, http::StatusCode, response::Response};
use futures_util::{StreamExt, stream};
use pogo_core::{id::MemberName, node::MemberView};
use pogo_runtime::internal;
use tokio::time::{Instant, timeout_at};

use super::{
    member_logs::{self, LogRequest, MAX_JSON_BYTES},
    proxy,
};
use crate::{Interface, Line, Pen, display::rfc3339, error::ApiError};

/// Maximum number of members queried at once.
const CONCURRENCY: usize = 32;
/// How long to wait for the members that do not hold the child.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the holder. It covers the timeouts of both transports.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(30);

/// The merged output of a child.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    /// The latest lines, oldest first, or `None` if no member has output.
    pub(crate) lines: Option<Vec<Line>>,
    /// Members that advertise an HTTP API, and so may have output, but did not respond.
    unreachable: Vec<String>,
    /// Members that ran the child and have exited since, and whose output no live member has.
    exited: BTreeSet<String>,
    /// The lines that the holder returned.
    pub(crate) of_holder: Vec<Line>,
}

impl Collected {
    /// Returns a warning if the output may be incomplete.
    pub(crate) fn warning(&self) -> Option<String> {
        let names = self.unreachable.join(", ");
        let unreachable = (!names.is_empty()).then(|| format!("cannot reach {names}"));
        let exited = self
            .exited
            .iter()
            .map(|name| format!("the agent on {name} exited, so see its own log"));
        let reasons = unreachable.into_iter().chain(exited).collect::<Vec<_>>().join("; ");
        (!reasons.is_empty()).then(|| format!("earlier output may be missing: {reasons}"))
    }

    /// Returns the warning as a line from the member `me`, unless all `wanted` lines were found.
    pub(crate) fn warning_line(&self, me: &MemberName, wanted: usize) -> Option<Line> {
        let lines = self.lines.as_ref().filter(|lines| lines.len() < wanted)?;
        let at = lines.first().map_or_else(|| rfc3339(SystemTime::now()), |it| it.at.clone());
        Some(Line { at, member: me.to_string(), run: 0, stream: Pen::Pogo, text: self.warning()? })
    }
}

/// Returns the latest lines of all members. Fails if the child's `holder` is unreachable.
pub(crate) async fn collect(
    api: &Interface,
    request: &LogRequest,
    holder: Option<&MemberName>,
) -> Result<Collected, ApiError> {
    let request = &LogRequest { follow: false, ..request.clone() };
    let began = Instant::now();
    let query = |member: MemberView| async move {
        let is_holder = holder == Some(&member.id.name);
        let deadline = began + if is_holder { HOLDER_TIMEOUT } else { TIMEOUT };
        let lines = timeout_at(deadline, lines_of(api, &member, request)).await;
        let late = |_elapsed| Err(ApiError::unreachable(&member.id.name, "the request timed out"));
        (lines.unwrap_or_else(late), is_holder, member)
    };
    let members = api.supervisor()?.members().await?;
    let history = Arc::clone(api.history());
    let child = request.child.clone();
    let holders =
        internal::inspect(api.supervisor()?, move |_| history.holders(&child)).await?.into_iter();
    let exited =
        holders.filter(|(name, at)| !members.iter().any(|it| has_run_since(it, name, *at)));
    let exited = exited.map(|(name, _)| name.to_string()).collect();
    let mut all = Collected { exited, ..Collected::default() };
    let mut responses = stream::iter(members).map(query).buffer_unordered(CONCURRENCY);
    while let Some((lines, is_holder, member)) = responses.next().await {
        match lines {
            Ok(Some(lines)) => {
                all.exited.retain(|name| lines.iter().all(|line| line.member != *name));
                if is_holder {
                    all.of_holder.clone_from(&lines);
                }
                all.lines = Some(merge(all.lines.unwrap_or_default(), lines, request.lines));
            }
            Err(error) if is_holder => return Err(error),
            Err(_) if member.http.is_some() => all.unreachable.push(member.id.name.to_string()),
            Ok(None) | Err(_) => {}
        }
    }
    all.unreachable.sort();
    Ok(all)
}

/// Returns whether `member` is the process that had this name at the time `at`. An incarnation is
/// a start time on the member's clock, which is accurate enough for a warning.
fn has_run_since(member: &MemberView, name: &MemberName, at: SystemTime) -> bool {
    let at = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    member.id.name == *name && Duration::from_millis(member.id.incarnation.get()) <= at
}

async fn lines_of(
    api: &Interface,
    member: &MemberView,
    request: &LogRequest,
) -> Result<Option<Vec<Line>>, ApiError> {
    if member.is_me {
        let lines = api.output().last(&request.child, request.lines);
        return Ok(lines.map(|lines| lines.iter().map(|line| Line::clone(line)).collect()));
    }
    let name = &member.id.name;
    let response = fetch(api, member, request).await?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Ok(None),
        status => return Err(ApiError::unreachable(name, format!("it returned {status}"))),
    }
    let json = to_bytes(response.into_body(), MAX_JSON_BYTES).await;
    let json = json.map_err(|error| ApiError::unreachable(name, error))?;
    serde_json::from_slice(&json).map_err(|error| ApiError::unreachable(name, error))
}

/// Fetches output from another member. Falls back to HTTP, which a store with `calls=no` needs.
pub(crate) async fn fetch(
    api: &Interface,
    peer: &MemberView,
    request: &LogRequest,
) -> Result<Response, ApiError> {
    let name = &peer.id.name;
    let direct = match member_logs::fetch(api.supervisor()?, name, request).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    let path = proxy::logs_path(&request.child, request.lines, request.follow, name);
    proxy::forward(api, peer, &path).await.map_err(|http| {
        ApiError::unreachable(name, format!("through the backend: {direct}; over HTTP: {http}"))
    })
}

/// Merges two lists by time and returns the last `max` lines. Unlike sorting, this preserves the
/// order within each list if a member's clock was set back.
pub(crate) fn merge(mut left: Vec<Line>, mut right: Vec<Line>, max: usize) -> Vec<Line> {
    let newest_first = std::iter::from_fn(|| {
        // During a handover, two members have the same lines.
        if left.last() == right.last() {
            right.pop();
            return left.pop();
        }
        let is_left_newer = left.last().map(|it| &it.at) > right.last().map(|it| &it.at);
        if is_left_newer { left.pop() } else { right.pop() }
    });
    let mut lines: Vec<_> = newest_first.take(max).collect();
    lines.reverse();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_the_latest_lines_in_the_order_of_each_member() {
        let line = |at: char| Line {
            at: at.into(),
            member: String::new(),
            run: 1,
            stream: Pen::Stdout,
            text: String::new(),
        };
        let lines = |times: &str| times.chars().map(line).collect();
        for (max, expected) in [(9, "123498"), (3, "498"), (0, "")] {
            let merged = merge(lines("1298"), lines("34"), max);
            assert_eq!(merged.into_iter().map(|it| it.at).collect::<String>(), expected);
        }
    }
}

//! `pogo logs`: prints a program's output, whichever members have run it.

use std::{collections::VecDeque, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http_body_util::BodyExt;
use hyper::{Method, body::Incoming};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    api::{Client, path_of},
    colour::faint,
    events::Lines,
    groups,
    outcome::{Answered, ClientError, is_absent},
    printing::{note, print, print_to_reader},
    queries::is_present,
};
use crate::text::{printable, printable_json};

/// Error codes that can occur temporarily while a child moves between members.
const TRANSIENT_CODES: [&str; 2] = ["no_logs", "member_unreachable"];
/// The delay before reopening a stream. Each attempt queries all members.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of past lines that an agent sends at the start of a stream.
const MAX_PAST_LINES: usize = 1_000;

/// Recognizes the lines that an agent sends again after a reconnect.
#[derive(Debug, Default)]
struct Printed {
    recent: VecDeque<Line>,
    /// Lines from earlier streams that the current stream has not repeated yet.
    repeatable: VecDeque<Line>,
}

impl Printed {
    fn begin_stream(&mut self) {
        self.repeatable.clone_from(&self.recent);
    }

    /// Records a line. Returns false if it was printed before the reconnect.
    fn insert(&mut self, line: Line) -> bool {
        if let Some(index) = self.repeatable.iter().position(|earlier| *earlier == line) {
            self.repeatable.remove(index);
            return false;
        }
        if self.recent.len() == MAX_PAST_LINES {
            self.recent.pop_front();
        }
        self.recent.push_back(line);
        true
    }
}

/// The event that replaces lines which a slow reader has missed.
#[derive(Debug, Deserialize)]
struct Gap {
    missed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Line {
    /// The replica that wrote the line, if a group was named.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    child: Option<String>,
    at: String,
    member: String,
    run: u64,
    stream: String,
    text: String,
}

impl Line {
    fn format(&self, as_json: bool) -> String {
        if !as_json {
            return self.to_text();
        }
        // A struct of strings and numbers always serializes.
        printable_json(&serde_json::to_string(self).unwrap_or_default()) + "\n"
    }

    fn to_text(&self) -> String {
        let time = self.at.get(11..19).unwrap_or(&self.at);
        let child = self.child.as_ref().map_or_default(|id| printable(id) + " ");
        let head = format!(
            "{} {child}{}/{} {:<6} ",
            printable(time),
            printable(&self.member),
            self.run,
            self.stream
        );
        faint(&head) + &printable(&self.text) + "\n"
    }
}

/// Prints the output of a child, or of all replicas of a group.
pub(super) async fn show(
    client: &Client,
    name: &str,
    lines: usize,
    follow: bool,
) -> Result<Answered, ClientError> {
    let replicas = groups::replicas(client, name).await?;
    let source = |id, is_replica| Source { id, is_replica, lines };
    let mut sources: Vec<_> =
        replicas.iter().map(|replica| source(replica.id.as_str(), true)).collect();
    if sources.is_empty() {
        sources.push(source(name, false));
    }

    if follow {
        let mut streams: FuturesUnordered<_> =
            sources.iter().map(|source| follow_source(client, source)).collect();
        while let Some(end) = streams.next().await {
            if end? == End::ReaderGone {
                break;
            }
        }
        return Ok(Answered::Done);
    }

    let mut all = Vec::new();
    let mut failures = Vec::new();
    for source in &sources {
        match client.agent.request::<Vec<Line>>(Method::GET, &source.path(false)?, None).await {
            Ok(lines) => all.extend(lines.into_iter().map(|line| source.attribute(line))),
            Err(error) if source.is_replica && error.affects_one_child() => failures.push(error),
            Err(error) => return Err(error),
        }
    }

    if sources.len() > 1 {
        all.sort_by(|a, b| a.at.cmp(&b.at));
        all.drain(..all.len().saturating_sub(lines));
    }

    print(&all.iter().map(|line| line.format(client.json)).collect::<String>())?;
    failures.iter().for_each(note);
    Ok(if failures.len() < sources.len() { Answered::Done } else { Answered::Refused })
}

/// A child whose output is printed.
struct Source<'a> {
    id: &'a str,
    is_replica: bool,
    lines: usize,
}

impl Source<'_> {
    fn path(&self, follow: bool) -> Result<String, ClientError> {
        Ok(format!("{}/logs?lines={}&follow={follow}", path_of(self.id)?, self.lines))
    }

    fn attribute(&self, line: Line) -> Line {
        Line { child: self.is_replica.then(|| self.id.to_owned()), ..line }
    }
}

/// The reason why following a child has ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    ChildGone,
    ReaderGone,
}

async fn follow_source(client: &Client, source: &Source<'_>) -> Result<End, ClientError> {
    let path = source.path(true)?;
    // A replica that has not started yet must not end the output of the others.
    let mut may_retry = source.is_replica;
    let mut printed = Printed::default();

    loop {
        match client.agent.open(&path).await {
            Ok(body) => {
                if print_stream(client, source, body, &mut printed).await {
                    return Ok(End::ReaderGone);
                }
                // The child moved or its member exited. Reconnect to find the new instance.
            }
            Err(ClientError::Refused { code, .. })
                if TRANSIENT_CODES.contains(&code.as_str()) && may_retry => {}
            Err(error) if may_retry && is_absent(&error) => return Ok(End::ChildGone),
            Err(error) => return Err(error),
        }

        may_retry = true;
        sleep(RECONNECT_DELAY).await;
        if !is_present(client, source.id).await? {
            return Ok(End::ChildGone);
        }
    }
}

/// Prints log lines until the stream ends. Returns `true` if stdout was closed.
async fn print_stream(
    client: &Client,
    source: &Source<'_>,
    mut body: Incoming,
    printed: &mut Printed,
) -> bool {
    printed.begin_stream();
    let mut pieces = Lines::default();
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        for event in pieces.take(data) {
            let Some(event) = event.strip_prefix("data:") else { continue };
            let text = match serde_json::from_str::<Line>(event) {
                Ok(line) if !printed.insert(line.clone()) => continue,
                Ok(line) if !client.json || source.is_replica => {
                    source.attribute(line).format(client.json)
                }
                _ => match serde_json::from_str(event) {
                    Ok(Gap { missed }) if !client.json => {
                        format!("({missed} lines skipped to keep up; see the agent's log)\n")
                    }
                    _ => printable_json(event.trim_start()) + "\n",
                },
            };

            // The reader may close the pipe at any time, as `head` does.
            if print_to_reader(&text).is_err() {
                return true;
            }
        }
    }
    false
}

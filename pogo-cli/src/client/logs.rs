//! `pogo logs`: prints a program's output, whichever members have run it.

use std::{collections::VecDeque, time::Duration};

use http_body_util::BodyExt;
use hyper::{Method, body::Incoming};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Answered, Client, ClientError,
    children::{self, path_of},
    colour::faint,
    events::Lines,
    print, print_to_reader,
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
        if let Some(index) = self.repeatable.iter().position(|it| *it == line) {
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
    at: String,
    member: String,
    run: u64,
    stream: String,
    text: String,
}

impl Line {
    fn to_text(&self) -> String {
        let time = self.at.get(11..19).unwrap_or(&self.at);
        let head = format!(
            "{} {}/{} {:<6} ",
            printable(time),
            printable(&self.member),
            self.run,
            self.stream
        );
        faint(&head) + &printable(&self.text) + "\n"
    }
}

pub(super) async fn show(
    client: &Client,
    id: &str,
    lines: usize,
    follow: bool,
) -> Result<Answered, ClientError> {
    let path = format!("{}/logs?lines={lines}&follow={follow}", path_of(id)?);
    let mut is_open = false;
    if !follow {
        let lines: Vec<Line> = client.agent.request(Method::GET, &path, None).await?;
        let text = if client.json {
            let lines: serde_json::Result<String> =
                lines.iter().map(|line| Ok(serde_json::to_string(line)? + "\n")).collect();
            printable_json(&lines.map_err(std::io::Error::from)?)
        } else {
            lines.iter().map(Line::to_text).collect()
        };
        print(&text)?;
        return Ok(Answered::Done);
    }
    let mut printed = Printed::default();
    loop {
        match client.agent.open(&path).await {
            Ok(body) => {
                if print_stream(client, body, &mut printed).await {
                    return Ok(Answered::Done);
                }
                // The child moved or its member exited. Reconnect to find the new instance.
            }
            Err(ClientError::Refused { code, .. })
                if TRANSIENT_CODES.contains(&code.as_str()) && is_open => {}
            Err(error) => return Err(error),
        }
        is_open = true;
        sleep(RECONNECT_DELAY).await;
        if !children::is_present(client, id).await? {
            return Ok(Answered::Done);
        }
    }
}

/// Prints log lines until the stream ends. Returns `true` if stdout was closed.
async fn print_stream(client: &Client, mut body: Incoming, printed: &mut Printed) -> bool {
    printed.begin_stream();
    let mut pieces = Lines::default();
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        for event in pieces.take(data) {
            let Some(event) = event.strip_prefix("data:") else { continue };
            let text = match serde_json::from_str::<Line>(event) {
                Ok(line) if !printed.insert(line.clone()) => continue,
                Ok(line) if !client.json => line.to_text(),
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

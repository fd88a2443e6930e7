//! `pogo logs`: prints a program's output, whichever member runs it.

use http_body_util::BodyExt;
use hyper::{Method, body::Incoming};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Answered, Client, ClientError,
    children::{self, path_of},
    colour::faint,
    events::Lines,
    members::POLL_INTERVAL,
    print, print_to_reader,
};
use crate::text::{printable, printable_json};

/// Error codes that can occur temporarily while a child moves between members.
const TRANSIENT_CODES: [&str; 2] = ["no_logs", "member_unreachable"];

#[derive(Debug, Serialize, Deserialize)]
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
    loop {
        match client.agent.open(&path).await {
            Ok(body) => {
                if print_stream(client, body).await {
                    return Ok(Answered::Done);
                }
                // The child moved or its member exited. Reconnect to find the new instance.
            }
            Err(ClientError::Refused { code, .. })
                if TRANSIENT_CODES.contains(&code.as_str()) && is_open => {}
            Err(error) => return Err(error),
        }
        is_open = true;
        sleep(POLL_INTERVAL).await;
        if !children::is_present(client, id).await? {
            return Ok(Answered::Done);
        }
    }
}

/// Prints log lines until the stream ends. Returns `true` if stdout was closed.
async fn print_stream(client: &Client, mut body: Incoming) -> bool {
    let mut pieces = Lines::default();
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        for event in pieces.take(data) {
            let Some(event) = event.strip_prefix("data:") else { continue };
            let text = match serde_json::from_str::<Line>(event) {
                Ok(line) if !client.json => line.to_text(),
                _ => printable_json(event.trim_start()) + "\n",
            };
            // The reader may close the pipe at any time, as `head` does.
            if print_to_reader(&text).is_err() {
                return true;
            }
        }
    }
    false
}

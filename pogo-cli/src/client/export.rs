//! `pogo export`: prints the names and states of one kind of entity as JSON lines.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use clap::Args;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use tokio::time::{Instant, timeout};

use super::{
    api::Client,
    options::Target,
    outcome::{Answered, ClientError},
    printing::print_to_reader,
};
use crate::text::{exact_name, option_name, printable, printable_json, segment};

/// How long the agent may send nothing. It is silent while it skips deleted entities.
const TIMEOUT: Duration = Duration::from_mins(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the names and states of one kind of entity as JSON lines, without waking them
///
/// Each line is {"name": NAME, "state": STATE}, in the order of the names. Progress and errors go to
/// stderr. The exit code is 1 if the export is incomplete or a state cannot be read. This needs the
/// full-access token.
///
/// The entities keep running, so each state is read at its own moment. For a backup, use `pogo snapshot save`.
///
/// An export has exact numbers, but no keys, alarms or outboxes. The agent does not have to run the kind.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Kind of entity, such as `account`
    #[arg(value_parser = option_name)]
    kind: String,
    /// Export only entities whose names begin with this text; a name is the id without KIND/
    #[arg(long)]
    prefix: Option<String>,
    /// Connection and output options
    #[command(flatten)]
    target: Target,
}

/// One line of the response. The state is passed on as text, so that its numbers stay exact.
#[derive(Debug, Deserialize)]
struct Line {
    name: Option<String>,
    error: Option<String>,
    #[serde(default)]
    done: bool,
}

/// What has been printed so far.
#[derive(Debug, Default)]
struct Progress {
    exported: u64,
    unreadable: u64,
    is_complete: bool,
}

pub(crate) async fn run(args: ExportArgs) -> Result<Answered, ClientError> {
    let client = Client::of(&args.target)?;
    let response = open(&client, &args).await?;

    let mut progress = Progress::default();
    let result = copy(&client, response, &mut progress).await;
    let Progress { exported, unreadable, .. } = progress;

    let problem = match result {
        Err(reason) => reason,
        Ok(()) if unreadable > 0 => format!("{unreadable} could not be read"),
        Ok(()) => {
            let is_id =
                args.prefix.is_some_and(|prefix| prefix.starts_with(&format!("{}/", args.kind)));
            let hint = if is_id && exported == 0 { "; --prefix takes no KIND/" } else { "" };
            drop(writeln!(io::stderr(), "entities exported: {exported}{hint}"));
            return Ok(Answered::Done);
        }
    };
    Err(ClientError::Ended(format!(
        "the export is incomplete, with {exported} of the entities: {problem}"
    )))
}

/// Waits until the agent has joined, then sends the request.
async fn open(client: &Client, args: &ExportArgs) -> Result<Incoming, ClientError> {
    // Unlike a stream, an ordinary request is retried during the join.
    client.agent.text("/v1/members").await?;
    let prefix = exact_name(args.prefix.as_deref().unwrap_or_default());
    let path = format!("/v1/export?kind={}&prefix={}", segment(&args.kind), segment(&prefix));
    client.agent.open(&path).await
}

/// Prints the complete lines of `response`. Returns the reason if it ends before its last line.
async fn copy(
    client: &Client,
    mut response: Incoming,
    progress: &mut Progress,
) -> Result<(), String> {
    let mut line = Vec::new();
    let mut shown = Instant::now();
    while !progress.is_complete {
        let frame = timeout(TIMEOUT, response.frame()).await;
        let frame =
            frame.map_err(|_elapsed| format!("the agent has sent nothing for {TIMEOUT:?}"))?;
        let frame = frame.and_then(Result::ok).ok_or("the connection to the agent has closed")?;

        let data = frame.into_data().unwrap_or_default();
        let mut output = String::new();
        let handled = data.split_inclusive(|byte| *byte == b'\n').try_for_each(|piece| {
            line.extend_from_slice(piece);
            if line.ends_with(b"\n") {
                progress.handle(client, &line, &mut output)?;
                line.clear();
            }
            Ok::<_, String>(())
        });

        // A write for each line would take most of the time. The lines before an error are printed too.
        print_to_reader(&output)
            .map_err(|error| format!("cannot write to standard output: {error}"))?;
        handled?;

        if shown.elapsed() >= PROGRESS_INTERVAL {
            shown = Instant::now();
            drop(writeln!(io::stderr(), "exporting: {} so far", progress.exported));
        }
    }
    Ok(())
}

impl Progress {
    fn handle(&mut self, client: &Client, line: &[u8], output: &mut String) -> Result<(), String> {
        match client.agent.read(line).map_err(|error| error.to_string())? {
            Line { name: Some(_), error: None, .. } => {
                output.push_str(&printable_json(&String::from_utf8_lossy(line)));
                self.exported += 1;
            }
            Line { name: Some(_), error: Some(error), .. } => {
                drop(writeln!(io::stderr(), "pogo: {}", printable(&error)));
                self.unreadable += 1;
            }
            Line { name: None, error: Some(error), .. } => return Err(error),
            Line { name: None, error: None, done } => self.is_complete |= done,
        }
        Ok(())
    }
}

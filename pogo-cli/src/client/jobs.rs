//! `pogo history` and `pogo trigger`: the runs of a scheduled job.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use humantime::{format_duration, format_rfc3339_seconds};
use hyper::Method;
use pogo::schedule::{Failure, History, Outcome, RunRecord};
use tokio::time::{Instant, sleep, timeout};

use super::{
    api::{Client, path_of},
    options::Target,
    outcome::{Answered, ClientError},
    table::table,
};
use crate::text::{duration, printable};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `--wait` tolerates an agent that does not respond, for example during its restart.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of `pogo trigger`.
#[derive(Debug, Clone, clap::Args)]
// The id is required, but clap would list it as optional: see `id_and_wait`.
#[command(
    override_usage = "pogo trigger [OPTIONS] <ID>",
    help_template = "{about-with-newline}\n{usage-heading} {usage}\n\nArguments:\n  <ID>  Child id\n\n{all-args}"
)]
pub(crate) struct TriggerArgs {
    /// Child id
    #[arg(required_unless_present = "wait", hide = true)]
    id: Option<String>,
    /// Waits for the outcome, with an optional timeout. Exits with 1 unless the run succeeds
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "")]
    wait: Option<String>,
    /// Connection and output options
    #[command(flatten)]
    target: Target,
}

impl TriggerArgs {
    /// Returns the id and the timeout. In `--wait ID`, clap takes the id for the option's value.
    fn id_and_wait(&self) -> Result<(&str, Option<Duration>), String> {
        match (self.id.as_deref(), self.wait.as_deref()) {
            (None, None | Some("")) => {
                Err("the child id is missing: use `pogo trigger ID --wait`".to_owned())
            }
            (Some(id), None) => Ok((id, None)),
            (Some(id), Some("")) | (None, Some(id)) => Ok((id, Some(Duration::MAX))),
            (Some(id), Some(limit)) => {
                Ok((id, Some(duration(limit).map_err(|error| format!("--wait: {error}"))?)))
            }
        }
    }
}

pub(super) async fn history(client: &Client, id: &str) -> Result<Answered, ClientError> {
    client.show(&fetch(client, id).await?, |history| {
        if history.runs.is_empty() {
            return format!("{} has not run yet\n", printable(id));
        }
        let rows: Vec<_> = history.runs.iter().map(row).collect();
        let failure = history.last_failure.as_ref().map(|failure| {
            let due = format_rfc3339_seconds(failure.run.due);
            format!("\nLatest failure (due {due}): {}\n{}", summary(&failure.run), output(failure))
        });
        table(["DUE", "OUTCOME", "TOOK", "MEMBER", "DETAILS"], &rows) + &failure.unwrap_or_default()
    })?;
    Ok(Answered::Done)
}

pub(super) async fn trigger(args: &TriggerArgs) -> Result<Answered, ClientError> {
    let (id, wait) = args.id_and_wait().map_err(ClientError::Usage)?;
    let client = Client::of(&args.target)?;
    let path = format!("{}/trigger", path_of(id)?);
    let mut run: RunRecord = client.agent.request(Method::POST, &path, None).await?;

    let mut lines = String::new();
    if let Some(limit) = wait {
        run = timeout(limit, wait_for_outcome(&client, id, run)).await.map_err(|_elapsed| {
            ClientError::TooLate(format!(
                "the run of {id:?} has not ended after {limit:?} and continues: see `pogo history`"
            ))
        })??;
        let failure = fetch(&client, id).await.ok().and_then(|history| history.last_failure);
        lines.extend(failure.iter().filter(|failure| failure.run == run).map(output));
    }

    client.show(&run, |run| format!("{}: {}\n{lines}", printable(id), summary(run)))?;

    // Without `--wait`, the exit code must not depend on how quickly the run fails.
    let is_success = if wait.is_some() {
        run.outcome == Outcome::Succeeded
    } else {
        run.outcome != Outcome::Skipped
    };
    Ok(if is_success { Answered::Done } else { Answered::Refused })
}

async fn wait_for_outcome(
    client: &Client,
    id: &str,
    mut run: RunRecord,
) -> Result<RunRecord, ClientError> {
    let mut shown = None;
    while !run.outcome.is_final() {
        if !client.json && shown.replace(run.outcome) != Some(run.outcome) {
            drop(writeln!(io::stderr(), "{}: {}", printable(id), summary(&run)));
        }

        sleep(POLL_INTERVAL).await;
        let runs = match fetch_with_reconnect(|| fetch(client, id)).await {
            Err(ClientError::Refused { code, .. }) if code == "unavailable" => continue,
            // The state is briefly absent after a handover.
            Ok(history) if history.runs.is_empty() => continue,
            result => result?.runs,
        };

        run = runs.into_iter().find(|record| record.trigger == run.trigger).ok_or_else(|| {
            ClientError::Ended(format!(
                "the outcome is unknown: the run has left the history of {id:?}"
            ))
        })?;
    }
    Ok(run)
}

/// Reads the history of a triggered job. Its run continues if this agent is restarted.
async fn fetch_with_reconnect<F>(mut fetch: impl FnMut() -> F) -> Result<History, ClientError>
where
    F: Future<Output = Result<History, ClientError>>,
{
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    while Instant::now() < deadline {
        match fetch().await {
            Err(ClientError::Unreachable { .. } | ClientError::Broken { .. }) => {}
            Err(ClientError::Refused { code, .. })
                if matches!(&*code, "not_ready" | "stopped" | "busy") => {}
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
    }

    Err(ClientError::Ended(format!(
        "the job was triggered, but the agent has been unavailable for {RECONNECT_TIMEOUT:?}: \
         see `pogo history` on another agent for the outcome"
    )))
}

async fn fetch(client: &Client, id: &str) -> Result<History, ClientError> {
    client.agent.request(Method::GET, &format!("{}/runs", path_of(id)?), None).await
}

fn row(run: &RunRecord) -> [String; 5] {
    let details = [
        run.trigger.as_ref().map(|_| "triggered".to_owned()),
        run.reason.clone(),
        run.last_due
            .map(|last| format!("{} due times until {}", run.count, format_rfc3339_seconds(last))),
        run.began.and(run.delayed.as_ref()).map(|reason| format!("delayed: {reason}")),
    ];
    [
        format_rfc3339_seconds(run.due).to_string(),
        run.outcome.to_string(),
        took(run).unwrap_or_default(),
        run.member.as_ref().map_or_default(ToString::to_string),
        details.into_iter().flatten().collect::<Vec<_>>().join("; "),
    ]
}

fn took(run: &RunRecord) -> Option<String> {
    run.took_ms.map(|millis| format_duration(Duration::from_millis(millis)).to_string())
}

/// Describes a run in one line, such as "failed on a after 2s: exit status: 1".
fn summary(run: &RunRecord) -> String {
    let member = run.member.as_ref().map_or_default(|member| format!(" on {member}"));
    let took = took(run).map_or_default(|time| format!(" after {time}"));
    let reason = run.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
    printable(&format!("{}{member}{took}{reason}", run.outcome))
}

fn output(failure: &Failure) -> String {
    failure.output.iter().map(|line| ["  ", &printable(line), "\n"].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_retries_through_a_short_agent_outage_and_fails_after_a_long_one() {
        let after_outage = |seconds| {
            let end = Instant::now() + Duration::from_secs(seconds);
            fetch_with_reconnect(move || async move {
                let source = io::ErrorKind::ConnectionRefused.into();
                let error = ClientError::Unreachable { address: String::new(), source };
                if Instant::now() < end { Err(error) } else { Ok(History::default()) }
            })
        };
        after_outage(20).await.unwrap();
        assert!(after_outage(40).await.unwrap_err().to_string().contains("was triggered"));
    }
}

//! `pogo stop`, `restart`, `pause` and `resume`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hyper::Method;
use pogo::Status;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    api::{Client, POLL_INTERVAL, path_of},
    display, groups,
    options::{Target, WaitOptions},
    outcome::{Answered, ClientError, each, is_absent},
    printing::note,
    queries::find,
    rollout::verifier::Verifier,
    scheduled_runs,
    stored_state::{self, Operation, StateDeletion},
    table::printable,
};
use crate::text::exact_name;

const STOP: Operation =
    Operation { outcome: "nothing was stopped", name: "a stop", remedy: "use `pogo pause`" };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Stop,
    Restart,
    Pause,
    Resume,
}

impl Action {
    /// Returns the command's name and the description of its result.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Stop => ("stop", "has stopped, and is deleted"),
            Self::Restart => ("restart", "has restarted"),
            Self::Pause => ("pause", "is paused"),
            Self::Resume => ("resume", "has resumed"),
        }
    }
}

/// Deletes the children and replica groups called `names`. With `wait`, they stop in the order in which they are named.
pub(super) async fn stop(
    names: &[String],
    target: &Target,
    deletion: StateDeletion,
    wait: Option<Duration>,
) -> Result<Answered, ClientError> {
    let client = &Client::about(names, target)?;
    let mut resolved = BTreeMap::new();
    for name in names {
        resolved.insert(name.as_str(), groups::resolve(client, name).await?);
    }

    if !deletion.is_allowed() {
        let ids = resolved.values().flatten().map(|id| exact_name(id));
        stored_state::check_none(client, ids, STOP).await?;
    }

    each(names, async |name| {
        let ids = resolved.get(name).map_or_default(Vec::as_slice);
        halt(client, Action::Stop, ids, wait).await
    })
    .await
}

/// Pauses the children and replica groups called `names`. With `wait`, they stop in the order in which they are named.
pub(super) async fn pause(
    names: &[String],
    target: &Target,
    wait: Option<Duration>,
) -> Result<Answered, ClientError> {
    let client = &Client::about(names, target)?;
    each(names, async |name| {
        halt(client, Action::Pause, &groups::resolve(client, name).await?, wait).await
    })
    .await
}

/// Restarts or resumes the children and replica groups called `names`.
pub(super) async fn run(
    action: Action,
    names: &[String],
    target: &Target,
    options: WaitOptions,
) -> Result<Answered, ClientError> {
    let client = &Client::about(names, target)?;
    let mut ids = Vec::new();
    let mut seen = BTreeSet::new();
    for name in names {
        let resolved = groups::resolve(client, name).await?;
        ids.extend(resolved.into_iter().filter(|id| seen.insert(id.clone())));
    }

    let Some(mut verifier) = Verifier::new(client, options, &ids).await? else {
        return Ok(send_all(client, action, &ids, false).await?.0);
    };

    let total = ids.len();
    while !ids.is_empty() {
        let batch = verifier.next_batch(&mut ids, action == Action::Resume).await?;
        if options.rolling.is_some() {
            note(format_args!(
                "restarting {} ({} of {total})",
                batch.join(", "),
                total - ids.len()
            ));
        }

        let result = start(client, action, &batch, &mut verifier).await;
        if !matches!(result, Ok(Answered::Done)) {
            if !ids.is_empty() {
                note(format_args!(
                    "the other {} of {total} children were not restarted",
                    ids.len()
                ));
            }
            return result;
        }
    }
    Ok(Answered::Done)
}

/// Restarts or resumes children, and waits until they are healthy.
async fn start(
    client: &Client,
    action: Action,
    ids: &[String],
    verifier: &mut Verifier<'_>,
) -> Result<Answered, ClientError> {
    let (answered, accepted) = send_all(client, action, ids, true).await?;
    verifier.until_healthy(accepted.iter().map(|(id, _)| id.as_str())).await?;
    for (id, outcome) in &accepted {
        show_result(client, action, id, outcome)?;
    }
    Ok(answered)
}

/// Stops or pauses children, and optionally waits until none of them runs.
async fn halt(
    client: &Client,
    action: Action,
    ids: &[String],
    wait: Option<Duration>,
) -> Result<Answered, ClientError> {
    let (answered, accepted) = send_all(client, action, ids, wait.is_some()).await?;
    let Some(wait) = wait else { return Ok(answered) };

    let until = Instant::now() + wait;
    for (id, outcome) in &accepted {
        loop {
            let child = match find(client, id).await {
                Err(error) if action == Action::Stop && is_absent(&error) => break,
                // Once the child is gone, a read finds one with a similar id.
                Ok(child)
                    if outcome
                        .get("id")
                        .is_some_and(|accepted_id| accepted_id != child.id.as_str()) =>
                {
                    break;
                }
                result => result?,
            };
            if action == Action::Pause && child.status == Status::Paused {
                break;
            }

            if Instant::now() >= until {
                let status = printable(&display::status(&child));
                let text = format!("{id} has not stopped after {wait:?}; status: {status}");
                return Err(ClientError::TooLate(text));
            }
            sleep(POLL_INTERVAL).await;
        }
        show_result(client, action, id, outcome)?;
    }
    Ok(answered)
}

fn show_result(
    client: &Client,
    action: Action,
    id: &str,
    outcome: &Value,
) -> Result<(), ClientError> {
    client.show(outcome, |_| format!("{} {}\n", printable(id), action.words().1))
}

/// Sends a request for each child, and returns the accepted ones. Prints them unless the caller waits.
async fn send_all(
    client: &Client,
    action: Action,
    ids: &[String],
    will_wait: bool,
) -> Result<(Answered, Vec<(String, Value)>), ClientError> {
    let mut accepted = Vec::new();
    let answered = each(ids, async |id| {
        // The command's own request reports an error.
        let before = if action == Action::Resume { None } else { find(client, id).await.ok() };
        let outcome = send(client, action, id).await?;
        scheduled_runs::warn(&before, false);

        if !will_wait {
            let (verb, _) = action.words();
            let effect = if action == Action::Stop { " and be deleted" } else { "" };
            client.show(&outcome, |_| format!("{} will {verb}{effect}\n", printable(id)))?;
        }
        accepted.push((id.to_owned(), outcome));
        Ok(Answered::Done)
    })
    .await?;
    Ok((answered, accepted))
}

async fn send(client: &Client, action: Action, id: &str) -> Result<Value, ClientError> {
    let path = path_of(id)?;
    let (name, _) = action.words();
    if action == Action::Stop {
        return client.agent.request(Method::DELETE, &path, None).await;
    }

    client.agent.request(Method::POST, &format!("{path}/{name}"), None).await
}

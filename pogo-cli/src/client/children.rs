//! Commands that list, start and replace children.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use hyper::Method;
use pogo::{
    Args, ChildId, ChildInfo, ChildSpec, Exclusivity, Shutdown, Status, child::Kind,
    cluster::MemberView, monitor::Ending,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    api::{Client, POLL_INTERVAL, path_of},
    app_status, display, folded_list, groups,
    options::{ChildFilter, ReplaceArgs, SpecArgs, StartArgs, WaitOptions},
    outcome::{Answered, ClientError, is_absent},
    paging::Paging,
    queries::{ending, find, read_spec},
    rollout::verifier::Verifier,
    scheduled_runs,
    stored_state::{self, CHANGE_OF_KIND},
    table::{printable, table, table_with_limits},
};
use crate::text::{self, segment};

/// The width limit of each column of `pogo children`. A status can include a long error message.
pub(super) const COLUMN_LIMITS: [usize; 5] = [usize::MAX, usize::MAX, usize::MAX, 60, usize::MAX];

/// Builds the URL query string for a filtered list of children.
pub(super) fn query(filter: &ChildFilter, local: bool) -> String {
    let listing = if local { "local" } else { "global" };
    let mut query = format!("?listing={listing}");

    let labels: Vec<_> =
        filter.labels.iter().map(|(label, value)| format!("{label}={value}")).collect();
    for (name, values) in [
        ("kind", &filter.kinds),
        ("member", &filter.members),
        ("status", &filter.statuses),
        ("label", &labels),
    ] {
        for value in values {
            query.extend(["&", name, "=", &segment(value)]);
        }
    }
    query
}

pub(super) async fn list(
    client: &Client,
    filter: &ChildFilter,
    local: bool,
    paging: &Paging,
    shows_internal: bool,
) -> Result<Answered, ClientError> {
    let query = query(filter, local);
    // With `--kind`, the user has chosen which children to see.
    if !client.json && !shows_internal && filter.kinds.is_empty() {
        return folded_list::show(client, &query, paging).await;
    }

    let page = paging.fetch(client, &query).await?;
    show_all(client, &page.children).await.inspect(|_| page.report_cut())
}

pub(super) async fn show_all(
    client: &Client,
    children: &[ChildInfo],
) -> Result<Answered, ClientError> {
    let notes =
        if client.json { BTreeMap::new() } else { groups::mixed_specs(client, children).await };

    let row = |child: &ChildInfo| display::child_with_note(child, notes.get(&child.id));
    client.show(&children, |children| {
        let rows: Vec<_> = children.iter().map(row).collect();
        table_with_limits(display::CHILD, &rows, COLUMN_LIMITS)
    })?;
    Ok(Answered::Done)
}

pub(super) async fn lookup(client: &Client, id: &str) -> Result<Answered, ClientError> {
    let child = match find(client, id).await {
        Err(ClientError::Refused { mut error, code }) if code == "not_found" => {
            if let Ok(Some(ending)) = ending(client, id).await {
                error = describe_ending(id, &ending).unwrap_or(error);
            }
            return Err(ClientError::Refused { error, code });
        }
        response => response?,
    };

    client.show(&child, |child| {
        let app_status = child.app_status.as_ref().map_or_default(app_status::details);
        table(display::CHILD, &[display::child(child)]) + &app_status
    })?;
    Ok(Answered::Done)
}

/// Describes how a job ended. Returns `None` for a child that was stopped.
fn describe_ending(id: &str, ending: &Ending) -> Option<String> {
    let Ending::Failed { reason } = ending else {
        return matches!(ending, Ending::Completed)
            .then(|| format!("child {id:?} has completed successfully and is no longer running"));
    };

    let reason = printable(reason.trim_start_matches("failed: "));
    Some(format!(
        "child {id:?} has failed and will not be restarted: {reason}\n\
         To repeat it, use `pogo restart` if it came from `pogo apply`, or `pogo start` otherwise.\n\
         To dismiss the failure, use `pogo stop`. The next `pogo apply` that lists the job then runs it again."
    ))
}

/// The result of a request to change one child.
#[derive(Debug, Serialize, Deserialize)]
struct Outcome {
    id: Value,
    result: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    child: Option<ChildInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
}

impl Outcome {
    fn id(&self) -> String {
        self.id.as_str().map_or_else(|| self.id.to_string(), str::to_owned)
    }

    fn has_failed(&self) -> bool {
        matches!(self.result.as_str(), "refused" | "unknown")
    }

    fn to_text(&self) -> String {
        let result = match self.result.as_str() {
            "already_present" => "already exists",
            "refused" => "was refused",
            "unknown" => "was not confirmed",
            _ => "was accepted",
        };
        let reason = self.error.as_ref().map(|error| format!(": {}", printable(error)));
        format!("{} {result}{}\n", printable(&self.id()), reason.unwrap_or_default())
    }
}

pub(super) async fn start(client: &Client, start: &StartArgs) -> Result<Answered, ClientError> {
    let specs = match (&start.file, &start.id, &start.kind) {
        (Some(path), _, _) => text::read_specs(path).map_err(|reason| in_file(path, reason))?,
        (None, Some(id), Some(kind)) => {
            vec![to_value(&spec(id, kind, &start.spec)?)?]
        }
        // Unreachable: clap requires either a file, or an id and a kind.
        (None, _, _) => return Err(io::Error::from(io::ErrorKind::InvalidInput).into()),
    };

    let path = format!("/v1/children?all_or_nothing={}", start.all_or_nothing);
    let bodies = text::in_bodies(&specs, start.all_or_nothing);
    let file = start.file.as_deref().unwrap_or_else(|| Path::new("-"));
    let mut outcomes: Vec<Outcome> = Vec::new();
    for body in bodies.map_err(|reason| in_file(file, reason))? {
        outcomes.extend(client.agent.request_batch::<Outcome>(&path, body).await?);
    }
    warn_of_kinds(client, &specs).await;

    let failed = outcomes.iter().any(Outcome::has_failed);
    let wait = start.wait.filter(|_| !failed);
    let Some(wait) = wait else {
        client.show(&outcomes, |outcomes| outcomes.iter().map(Outcome::to_text).collect())?;
        return Ok(if failed { Answered::Refused } else { Answered::Done });
    };

    let until = Instant::now() + wait;
    let mut children = Vec::new();
    for outcome in &outcomes {
        children.push(wait_until_running(client, &outcome.id(), wait, until).await?);
    }

    client.show(&children, |children| {
        let rows: Vec<_> = children.iter().map(Started::to_text).collect();
        table(display::CHILD, &rows)
    })?;
    Ok(Answered::Done)
}

fn in_file(path: &Path, reason: String) -> ClientError {
    ClientError::File { path: path.to_owned(), reason }
}

/// Warns about kinds that no member offers. Children of such a kind stay pending.
async fn warn_of_kinds(client: &Client, specs: &[Value]) {
    // The start requests were already sent, so a failed lookup must not fail the command.
    let members = client.agent.request::<Vec<MemberView>>(Method::GET, "/v1/members", None).await;
    let Ok(members) = members else { return };
    let kinds: BTreeSet<_> = specs.iter().filter_map(|spec| spec.get("kind")?.as_str()).collect();
    for kind in kinds {
        let offered = members.iter().flat_map(|member| &member.kinds).map(Kind::as_str);
        if let Some(warning) = text::unoffered(kind.trim(), offered) {
            drop(writeln!(io::stderr(), "pogo: {warning}"));
        }
    }
}

/// The successful result of `pogo start --wait` for one child.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Started {
    /// The child is running.
    Runs(Box<ChildInfo>),
    /// The child has already completed.
    Ended {
        id: String,
        #[serde(flatten)]
        ending: Ending,
    },
}

impl Started {
    fn to_text(&self) -> [String; 5] {
        match self {
            Self::Runs(child) => display::child(child),
            Self::Ended { id, .. } => [id.as_str(), "", "", "completed", ""].map(ToOwned::to_owned),
        }
    }
}

pub(super) async fn replace(
    client: &Client,
    id: &str,
    change: &ReplaceArgs,
    options: WaitOptions,
) -> Result<Answered, ClientError> {
    let (spec, replaced) = changed_spec(client, id, change).await?;
    if replaced.as_ref().is_some_and(|old| old.kind != spec.kind) && !change.deletion.is_allowed() {
        stored_state::check_none(client, [&spec.id], CHANGE_OF_KIND).await?;
    }

    let body = to_json(&spec)?;
    let path = format!("{}?replace=existing", path_of(id)?);

    let mut ids = vec![id.to_owned()];
    let mut verifier = Verifier::new(client, options, &ids).await?;
    if let Some(verifier) = &mut verifier {
        verifier.next_batch(&mut ids, false).await?;
    }

    let before = if replaced.is_some() { find(client, id).await.ok() } else { None };
    let mut outcome: Outcome = client.agent.request(Method::PUT, &path, Some(body)).await?;
    let change = before.as_ref().zip(replaced.as_ref()).map(|(child, old)| (child, old, &spec));
    scheduled_runs::warn_of_changes(change, false);

    if let Some(verifier) = &mut verifier {
        verifier.until_healthy([id]).await?;
    }

    // An unchanged spec also counts as accepted: the child has the requested settings.
    "accepted".clone_into(&mut outcome.result);
    client.show(&outcome, Outcome::to_text)?;
    Ok(Answered::Done)
}

fn spec(id: &str, kind: &str, args: &SpecArgs) -> Result<ChildSpec, ClientError> {
    args.placement.warn_of_repeated_labels(&args.labels, &args.require);

    let value: Value = serde_json::from_str(&args.args).map_err(ClientError::Args)?;
    let id = ChildId::new(text::option_name(id)?)?;
    let kind = Kind::new(text::option_name(kind)?)?;
    let mut spec =
        ChildSpec::of_kind(id, kind, Args::from_value(&value)).restart(args.restart.into());

    if let Some(grace) = args.grace {
        spec = spec.shutdown(if grace.is_zero() {
            Shutdown::Immediate
        } else {
            Shutdown::Grace(grace)
        });
    }
    for (label, value) in &args.labels {
        spec = spec.label(label, value);
    }
    for (label, value) in &args.require {
        spec = spec.require(label, value);
    }
    spec = args.placement.apply(spec);
    if args.singleton {
        spec = spec.exclusivity(Exclusivity::Singleton);
    } else if args.strict {
        spec.exclusivity = Some(Exclusivity::Strict);
    } else if let Some(size) = args.quorum {
        spec.exclusivity = Some(Exclusivity::Quorum { size });
    }

    spec.validate()?;
    Ok(spec)
}

fn to_value(value: &ChildSpec) -> Result<Value, ClientError> {
    Ok(serde_json::to_value(value).map_err(io::Error::from)?)
}

fn to_json<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, ClientError> {
    Ok(serde_json::to_vec(value).map_err(io::Error::from)?.into())
}

async fn wait_until_running(
    client: &Client,
    id: &str,
    wait: Duration,
    until: Instant,
) -> Result<Started, ClientError> {
    loop {
        let child = match find(client, id).await {
            Ok(child) => Some(child),
            Err(error) if is_absent(&error) => None,
            Err(error) => return Err(error),
        };

        let mut status = child.as_ref().map(display::status);
        match child {
            Some(child) if child.status == Status::Running => {
                return Ok(Started::Runs(Box::new(child)));
            }
            Some(_) => {}
            // A short job may finish before the first poll.
            None => match ending(client, id).await? {
                Some(ending @ Ending::Completed) => {
                    return Ok(Started::Ended { id: id.to_owned(), ending });
                }
                Some(Ending::Failed { reason }) => {
                    return Err(ClientError::Ended(format!("{id} failed: {}", printable(&reason))));
                }
                Some(_) => status = Some("terminated".to_owned()),
                None => {}
            },
        }

        if Instant::now() >= until {
            let status = status.unwrap_or_else(|| "not present".to_owned());
            let text =
                format!("{id} is not running after {wait:?}; status: {}", printable(&status));
            return Err(ClientError::TooLate(text));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fetches the child's current spec and returns it with `change` applied, and the current spec if more than labels differ.
async fn changed_spec(
    client: &Client,
    id: &str,
    change: &ReplaceArgs,
) -> Result<(ChildSpec, Option<ChildSpec>), ClientError> {
    change.placement.warn_of_repeated_labels(&change.labels, &change.require);
    let mut spec = read_spec(client, id).await?;
    spec.id = ChildId::new(text::exact_name(id))?;
    let mut old = spec.clone();

    if let Some(kind) = &change.kind {
        spec.kind = Kind::new(kind.as_str())?;
    }
    if let Some(args) = &change.args {
        let value: Value = serde_json::from_str(args).map_err(ClientError::Args)?;
        spec.args = Args::from_value(&value);
    }
    if let Some(restart) = change.restart {
        spec.restart = restart.into();
    }
    if let Some(grace) = change.grace {
        spec.shutdown = if grace.is_zero() { Shutdown::Immediate } else { Shutdown::Grace(grace) };
    }
    spec.labels.extend(change.labels.iter().cloned());
    spec.placement.require.extend(change.require.iter().cloned());
    spec = change.placement.apply(spec);
    spec.validate()?;

    // Copying the labels excludes them from the comparison.
    old.labels.clone_from(&spec.labels);
    let replaced = (old != spec).then_some(old);
    Ok((spec, replaced))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_outcome_fails_but_is_not_shown_as_refused() {
        let body =
            json!({"id": "a", "result": "unknown", "code": "unknown_outcome", "error": "timeout"});
        let outcome = serde_json::from_value::<Outcome>(body).unwrap();

        assert!(outcome.has_failed());
        assert_eq!(outcome.to_text(), "a was not confirmed: timeout\n");
    }

    #[test]
    fn long_status_is_complete_and_does_not_pad_other_rows() {
        let long = format!("backoff: {}", "x".repeat(200));
        let rows = ["running", &long].map(|it| ["a", "idle", "m", it, "0"].map(str::to_owned));
        assert_eq!(
            table_with_limits(display::CHILD, &rows, COLUMN_LIMITS),
            format!("{}a   idle  m       {long}  0\n", table(display::CHILD, &rows[..1]))
        );
    }
}

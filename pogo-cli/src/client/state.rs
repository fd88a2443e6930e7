//! `pogo state`: shows a child's stored states, chooses between them, and replaces them. It also drops pending items.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use humantime::format_rfc3339_seconds;
use hyper::Method;
use pogo::snapshot::{ChildState, ReplacedState, StateChoice, StateVersion};
use pogo_core::shell::ShellWord;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::{
    api::{Client, path_of},
    items,
    options::Target,
    outcome::{Answered, ClientError},
    printing::print,
    table::{preview, table},
};
use crate::text::{self, printable, printable_json, printable_name};

/// The largest file that the agent accepts as a state.
const FILE_BYTES: u64 = 4 * 1024 * 1024;
/// How long a replacement may take. It can wait for a failed member, and for the child to stop.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Shows or repairs a child's stored state, its forks and its pending items
///
/// If a child ran twice or a store lost data, the history with more checkpoints wins and the other
/// is retained as a fork. This command needs the full-access token. Use --json to see whole states.
///
/// Choosing a fork or `empty` wins against any longer history that appears later; `current` does not. --bare exits
/// with code 1 if there is no state.
///
/// A new state is refused if it is too large, if the child's type cannot decode it, or if an entity's type would drop
/// one of its fields. Only a member that runs the kind can check the type, so for an entity, give --http such a
/// member. The state of a temporary child cannot be replaced.
///
/// If an entity's keys or messages cannot be decoded, save the output of --json. Then delete the entity with
/// `pogo stop --delete-state`, and use `pogo snapshot restore --revive` or create it again.
///
/// On gossip and libp2p, a replacement is refused while a failed member may still run the child. Restart that member,
/// or use `pogo forget` if its process has ended. A quorum child needs only its quorum, if you query a voter.
///
/// If the child does not stop within 30 s, pause it, wait until it is listed as paused, and repeat the command. A
/// child that you have paused stays paused. Also repeat the command if another replacement does not end within 30 s.
///
/// If the queried member crashes or loses its backend midway, the child has the old or the new state. Check it with
/// `pogo state`. The command's own pause expires after 45 s, and `pogo resume` ends it earlier.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct StateArgs {
    /// Child id
    id: String,
    /// Restarts the child with the fork NAME. `current` deletes the forks instead, and `empty` lets
    /// a child whose checkpoint is missing start without state
    #[arg(long, value_name = "NAME", value_parser = choice)]
    choose: Option<String>,
    /// Restarts the child with the JSON in FILE, and retains the old state as a fork; - reads
    /// standard input. For an entity, FILE has only the value of its own type
    #[arg(long, value_name = "FILE", conflicts_with = "choose")]
    set: Option<PathBuf>,
    /// Prints only the current state, as the JSON that --set takes
    #[arg(long, conflicts_with_all = ["choose", "set"])]
    bare: bool,
    /// Lists an entity's pending messages, effects and results
    #[arg(long, conflicts_with_all = ["choose", "set", "bare"])]
    items: bool,
    /// Prints and removes an item that --items lists, and runs no handler. A message is cancelled
    /// instead: its result handler gets a failure, unless the receiver has already handled it
    #[arg(long, value_name = "ITEM", value_parser = items::parse_id)]
    #[arg(conflicts_with_all = ["choose", "set", "bare", "items"])]
    drop: Option<String>,
    /// Retries a parked message listed by --items
    #[arg(long, value_name = "ITEM", value_parser = items::parse_id)]
    #[arg(conflicts_with_all = ["choose", "set", "bare", "items", "drop"])]
    retry: Option<String>,
    #[command(flatten)]
    target: Target,
}

fn choice(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid.then(|| text.to_owned()).ok_or("expected the name of a fork, `current` or `empty`")
}

pub(crate) async fn run(args: StateArgs) -> Result<Answered, ClientError> {
    let client = Client::of(&args.target)?;
    let child = path_of(&args.id)?;

    if args.items {
        let listed: Vec<_> = request(&client, Method::GET, &format!("{child}/items"), None).await?;
        client.show(&listed, |listed| items::list(listed))?;
        return Ok(Answered::Done);
    }

    if let Some(item) = &args.drop {
        let path = format!("{child}/items/{item}");
        let dropped = request(&client, Method::DELETE, &path, None).await?;
        client.show(&dropped, items::confirmation)?;
        return Ok(Answered::Done);
    }

    if let Some(item) = &args.retry {
        let path = format!("{child}/items/{item}/retry");
        let retried = request(&client, Method::POST, &path, None).await?;
        client.show(&retried, items::retry_confirmation)?;
        return Ok(Answered::Done);
    }

    let path = format!("{child}/state");
    if let Some(file) = &args.set {
        let state = read_state(file)
            .map_err(|error| ClientError::File { path: file.clone(), reason: error.to_string() })?;
        let replaced = request(&client, Method::PUT, &path, Some(state)).await?;
        client.show(&replaced, describe_replacement)?;
        return Ok(Answered::Done);
    }

    let state: ChildState = match &args.choose {
        Some(name) => {
            request(&client, Method::POST, &format!("{path}?choose={name}"), None).await?
        }
        None => request(&client, Method::GET, &path, None).await?,
    };

    if args.bare {
        print(&(printable_json(bare(&state)?) + "\n"))?;
        return Ok(Answered::Done);
    }
    let confirmation = args.choose.as_deref().map_or_default(confirmation);
    client.show(&state, |state| confirmation + &to_text(state))?;
    Ok(Answered::Done)
}

/// Returns the application's part of the current state. It stays text, because parsing would round large numbers.
fn bare(state: &ChildState) -> Result<&str, ClientError> {
    let id = printable_name(state.id.as_str());
    let none = |error| ClientError::Refused { error, code: "no_state".to_owned() };
    let json = match &state.current {
        Some(current) => current.state.get(),
        None if state.is_missing => return Err(none(format!("the checkpoint of {id} is missing"))),
        None => return Err(none(format!("{id} has no stored state"))),
    };

    let Some(fields) = entity_fields(json) else { return Ok(json) };
    let own = fields.get("state").copied().map(RawValue::get);
    own.ok_or_else(|| none(format!("{id} has been deleted, or was never written")))
}

/// Returns the fields of a checkpoint, if it is an entity's.
fn entity_fields(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    pogo_core::entity_format::is_checkpoint(json.as_bytes())
        .then(|| serde_json::from_str(json).ok())?
}

async fn request<T: DeserializeOwned>(
    client: &Client,
    method: Method,
    path: &str,
    body: Option<Bytes>,
) -> Result<T, ClientError> {
    if method == Method::GET {
        client.agent.request(method, path, body).await
    } else {
        client.agent.request_within(TIMEOUT, method, path, body).await.map(|(_, response)| response)
    }
}

/// Reads a file or standard input, and checks that it is JSON.
fn read_state(file: &Path) -> io::Result<Bytes> {
    let state = text::read(file, FILE_BYTES)?;
    serde_json::from_str::<IgnoredAny>(&state)
        .map_err(|error| io::Error::other(format!("it is not valid JSON: {error}")))?;
    Ok(state.into())
}

fn describe_replacement(replaced: &ReplacedState) -> String {
    let id = printable_name(replaced.id.as_str());
    let effect = if replaced.is_paused {
        "has the new state, and stays paused"
    } else {
        "continues with the new state"
    };
    let undo = replaced.fork.as_deref().map(printable).map(|fork| {
        let fork = ShellWord(&fork);
        format!(
            "the old state is retained: --choose {fork} brings it back\n\
             `pogo status` reports a problem while a fork exists: --choose current deletes all forks\n"
        )
    });
    format!("{id} {effect}\n{}", undo.unwrap_or_default())
}

fn confirmation(choice: &str) -> String {
    match choice.into() {
        StateChoice::Current => "the current state stays, and any forks are deleted\n".to_owned(),
        StateChoice::Empty => "the child continues without state\n".to_owned(),
        StateChoice::Fork(_) | _ => format!("the child continues with {choice}\n"),
    }
}

fn to_text(state: &ChildState) -> String {
    let id = printable_name(state.id.as_str());
    let current = state.current.iter().map(|version| row("current", version));
    let mut forks: Vec<_> = state.forks.iter().collect();
    forks.sort_by_key(|fork| Reverse(fork.retained_at_ms));
    let rows: Vec<_> = current.chain(forks.into_iter().map(|fork| row(&fork.name, fork))).collect();

    let summary = match (state.is_missing, &state.current) {
        (true, _) => format!(
            "the checkpoint of {id} is missing: restore a snapshot, or let it start without state with --choose empty\n"
        ),
        (false, None) => format!("{id} has no stored state\n"),
        (false, Some(_)) => String::new(),
    };
    let hint = if state.forks.is_empty() {
        ""
    } else {
        "\n--choose NAME restarts the child with a fork, and --choose current deletes the forks\n"
    };
    let table = if rows.is_empty() {
        String::new()
    } else {
        table(["NAME", "CHECKPOINTS", "RETAINED SINCE", "STATE"], &rows)
    };

    let fields = state.current.as_ref().and_then(|current| entity_fields(current.state.get()));
    let has_items =
        fields.is_some_and(|fields| fields.contains_key("outbox") || fields.contains_key("inbox"));
    let items =
        if has_items { "\n--items lists its pending messages, effects and results\n" } else { "" };
    format!("{summary}{table}{hint}{items}")
}

fn row(name: &str, version: &StateVersion) -> [String; 4] {
    // The formatter cannot print a time after the year 9999.
    let retained = version.retained_at_ms.filter(|millis| *millis < 1 << 47);
    let retained =
        retained.map(|millis| format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(millis)));
    [
        printable(name),
        version.checkpoints.to_string(),
        retained.map_or_default(|time| time.to_string()),
        printable(&preview(version.state.get())),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_state_is_the_stored_text_without_the_records_of_an_entity() {
        let bare_of = |stored: &str| {
            let json = format!(
                r#"{{"id": "a", "is_missing": false, "forks": [],
                    "current": {{"name": "a", "checkpoints": 1, "state": {stored}}}}}"#
            );
            bare(&serde_json::from_str(&json).unwrap()).map(str::to_owned).ok()
        };
        for own in [r#"{"state":340282366920938463463374607431768211455,"a":1.10}"#, "null"] {
            let checkpoint = format!(r#"{{"entity_format":1,"state":{own},"keys":[]}}"#);
            assert_eq!([bare_of(own).unwrap(), bare_of(&checkpoint).unwrap()], [own, own]);
        }
        assert_eq!(bare_of(r#"{"entity_format":1,"keys":[]}"#), None);
    }

    #[test]
    fn table_names_each_fork_and_shortens_long_states() {
        let json = format!(
            r#"{{"id": "a", "is_missing": false,
                "current": {{"name": "0000000a", "checkpoints": 9, "retained_at_ms": null, "state": "{}"}},
                "forks": [{{"name": "0000000c", "checkpoints": 1, "retained_at_ms": 0, "state": [1]}},
                          {{"name": "0000000b", "checkpoints": 1, "retained_at_ms": 9, "state": [2]}}]}}"#,
            "x".repeat(200)
        );
        let text = to_text(&serde_json::from_str(&json).unwrap());
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[1].starts_with("current") && lines[1].ends_with("... (202 bytes)"), "{text}");
        assert!(lines[2].starts_with("0000000b") && lines[2].contains("1970-01-01"), "{text}");
        assert!(text.contains("--choose current"));
    }
}

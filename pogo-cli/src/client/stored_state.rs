//! Keeps `pogo stop` from deleting a stored state unasked.
//!
//! The command makes this check, because `DELETE` is an explicit request on every agent.

use hyper::Method;
use pogo::snapshot::ChildState;

use super::{
    api::{Client, path_of},
    outcome::ClientError,
};
use crate::text::{exact_name, printable_name};

/// The error names at most this many children.
const NAMED: usize = 10;

/// Fails if any of the children has a stored state, or if the agent cannot tell.
pub(super) async fn check_none(
    client: &Client,
    ids: impl IntoIterator<Item = &String>,
) -> Result<(), ClientError> {
    let mut stateful = Vec::new();
    for id in ids.into_iter().map(|id| exact_name(id)) {
        if has_state(client, &id).await.map_err(|error| unknown_state(&id, error))? {
            stateful.push(printable_name(&id));
        }
    }
    if stateful.is_empty() {
        return Ok(());
    }

    let omitted = stateful.len().saturating_sub(NAMED);
    stateful.truncate(NAMED);
    stateful.extend((omitted > 0).then(|| format!("and {omitted} more")));

    let error = format!(
        "nothing was stopped, because a stop would delete the stored state of {}: use `pogo pause` to keep the state, \
         or add --delete-state",
        stateful.join(", ")
    );
    Err(ClientError::Refused { error, code: "has_state".to_owned() })
}

/// A missing checkpoint counts, because a member or a restore can still bring it back.
async fn has_state(client: &Client, id: &str) -> Result<bool, ClientError> {
    let path = format!("{}/state", path_of(id)?);
    let state: ChildState = match client.agent.request(Method::GET, &path, None).await {
        // A wrong path has the same code, but says nothing about the child.
        Err(ClientError::Refused { code, error })
            if matches!(&*code, "not_found" | "bad_id") && !error.starts_with("unknown path") =>
        {
            return Ok(false);
        }
        result => result?,
    };

    // If the child does not exist, a read finds one with a similar id.
    let is_stored = state.current.is_some() || state.is_missing || !state.forks.is_empty();
    Ok(is_stored && state.id.as_str() == id)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors say that nothing was changed")]
fn unknown_state(id: &str, cause: ClientError) -> ClientError {
    let (reason, code) = match cause {
        // The stop itself would be refused for the same reason.
        ClientError::Refused { ref code, .. }
            if matches!(&**code, "unauthorized" | "read_only") =>
        {
            return cause;
        }
        ClientError::Refused { error, code } => (error, code),
        ClientError::Broken { source, .. } => (source.to_string(), "unavailable".to_owned()),
        cause => return cause,
    };

    let error = format!(
        "nothing was stopped, because it is unknown whether {} has a stored state ({reason}): try again, or add --delete-state",
        printable_name(id)
    );
    ClientError::Refused { error, code }
}

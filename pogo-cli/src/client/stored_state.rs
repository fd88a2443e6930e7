//! Keeps a command from deleting a stored state unasked.
//!
//! A stop deletes the state. So does a change of the child's kind, because the new kind starts empty and overwrites it.
//! The commands make this check, because a request to the API is explicit on every agent.

use clap::Args;
use hyper::Method;
use pogo::snapshot::ChildState;
use pogo_backend::Waiver;

use super::{
    api::{Client, path_of},
    outcome::ClientError,
};
use crate::text::printable_name;

/// The error names at most this many children.
const NAMED: usize = 10;

/// The option `--delete-state`.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct StateDeletion {
    /// Continue even if that deletes the stored state of a child; `POGO_ACCEPT_LOSS=yes` implies this
    #[arg(long)]
    delete_state: bool,
}

impl StateDeletion {
    pub(super) fn is_allowed(self) -> bool {
        self.delete_state || Waiver::Loss.is_given()
    }
}

/// An operation that deletes states, in the words of its refusal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Operation {
    /// What the command has done when it refuses.
    pub(super) outcome: &'static str,
    pub(super) name: &'static str,
    /// How to keep the states.
    pub(super) remedy: &'static str,
}

pub(super) const CHANGE_OF_KIND: Operation = Operation {
    outcome: "nothing was changed",
    name: "a change of kind",
    remedy: "give the new kind another id",
};

/// Fails if any of the children has a stored state, or if the agent cannot tell.
pub(super) async fn check_none(
    client: &Client,
    ids: impl IntoIterator<Item = impl ToString>,
    Operation { outcome, name, remedy }: Operation,
) -> Result<(), ClientError> {
    let mut stateful = Vec::new();
    for id in ids.into_iter().map(|id| id.to_string()) {
        if has_state(client, &id).await.map_err(|error| unknown_state(outcome, &id, error))? {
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
        "{outcome}, because {name} would delete the stored state of {}: {remedy} to keep the state, or add --delete-state",
        stateful.join(", ")
    );
    Err(ClientError::Refused { error, code: "has_state".to_owned() })
}

/// Returns whether a child has a stored state. A missing checkpoint counts, because a member or a restore can still bring it back.
pub(super) async fn has_state(client: &Client, id: &str) -> Result<bool, ClientError> {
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
fn unknown_state(outcome: &str, id: &str, cause: ClientError) -> ClientError {
    let (reason, code) = match cause {
        // The operation itself would be refused for the same reason.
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
        "{outcome}, because it is unknown whether {} has a stored state ({reason}): try again, or add --delete-state",
        printable_name(id)
    );
    ClientError::Refused { error, code }
}

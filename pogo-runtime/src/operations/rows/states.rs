//! Reads and replaces the checkpoints of sharded entities.

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::PageQuery,
    node::features::snapshot::{ChildState, NewState, StateChoice, StateVersion},
};
use serde_json::value::RawValue;

use crate::{
    calls::homes::ShardRoute,
    handle::{
        access::{Access, AccessError, rows::PAGE_ROWS},
        rows::{
            edits::{Draft, EditError, edit_row},
            forks::{delete_forks, forks_of, name_of, new_fork},
        },
    },
    operations::snapshot::{
        replacement::{ReplacedState, adapt_state, incomplete},
        state::{ChildStateError, refused},
    },
};

/// Returns `None` if the checkpoint is not valid JSON.
fn version(name: String, retained_at_ms: Option<u64>, checkpoint: &[u8]) -> Option<StateVersion> {
    let state = serde_json::from_slice(checkpoint).ok()?;
    // A row keeps no history.
    Some(StateVersion::new(name, 1, retained_at_ms, state))
}

fn state_error(id: &ChildId, error: EditError) -> ChildStateError {
    match error {
        EditError::Refused(reason) => refused(id, reason),
        EditError::NotApplied(AccessError::Backend(error)) => refused(id, error.to_string()),
        EditError::NotApplied(AccessError::Stopped(stopped)) => stopped.into(),
        EditError::Unknown(error) => incomplete(id, error.to_string()),
    }
}

/// Returns the checkpoint in a row, if it has one.
pub(in crate::operations) async fn row_checkpoint(
    member: &Access,
    id: &ChildId,
) -> Result<Option<Bytes>, AccessError> {
    let row = member.retrying(|| member.load_row(id)).await?;
    Ok(row.contents.map(|contents| contents.value).filter(|value| !value.is_empty()))
}

pub(in crate::operations) async fn row_state(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
) -> Result<ChildState, ChildStateError> {
    let row = member.retrying(|| member.load_row(id)).await?;
    let forks = forks_of(member, id, shard).await?;

    let checkpoint = row.contents.map(|contents| contents.value).filter(|value| !value.is_empty());
    if checkpoint.is_none() && forks.is_empty() && row.status.flags == 0 {
        return Err(ChildStateError::NotFound { id: id.clone() });
    }

    let current = checkpoint.as_ref().and_then(|value| version(name_of(row.expected), None, value));
    let is_missing = checkpoint.is_some() && current.is_none();
    let forks = forks.into_iter().filter_map(|fork| {
        version(fork.notes.name, Some(fork.notes.retained_at.as_millis()), &fork.checkpoint)
    });
    Ok(ChildState::new(id.clone(), current, is_missing, forks.collect()))
}

/// Returns the last id of the next page of `kind`, or `None` at the end, and the checkpoints in it. A checkpoint is `None`
/// if it is not valid JSON.
pub(in crate::operations) async fn checkpoint_page(
    member: &Access,
    kind: Kind,
    prefix: String,
    after: Option<ChildId>,
) -> Result<(Option<ChildId>, Vec<(ChildId, Option<Box<RawValue>>)>), AccessError> {
    let query = PageQuery { prefix, after, ..PageQuery::new(kind, PAGE_ROWS) };
    let page = member.retrying(|| member.page_rows(query.clone())).await?;
    let last = page.last().map(|(head, _)| head.id.clone());

    let rows = page.into_iter().filter(|(_, contents)| !contents.value.is_empty());
    let checkpoints =
        rows.map(|(head, contents)| (head.id, serde_json::from_slice(&contents.value).ok()));
    Ok((last, checkpoints.collect()))
}

/// Replaces the state of an entity, and retains its checkpoint as a fork. A stored state also creates the entity.
pub(in crate::operations) async fn replace_row(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
    new: NewState,
    is_dry_run: bool,
) -> Result<ReplacedState, ChildStateError> {
    let fork = new_fork(member, id, shard).await?;
    let edit = |draft: &mut Draft| {
        if !draft.exists() && matches!(new, NewState::Given(_)) {
            return Ok(None);
        }

        let current = draft.checkpoint.as_deref();
        let checkpoint = adapt_state(member, &shard.kind, true, current, new.clone())?;
        let replaced = ReplacedState {
            id: id.clone(),
            fork: current.map(|_| name_of(draft.row.expected)),
            is_paused: draft.row.notes.pause.is_some(),
        };

        if !is_dry_run {
            draft.replace(checkpoint);
        }
        Ok(Some(replaced))
    };

    let replaced = edit_row(member, id, shard, Some(&fork), edit).await;
    let replaced = replaced.map_err(|error| state_error(id, error))?;
    replaced.ok_or_else(|| ChildStateError::NotFound { id: id.clone() })
}

pub(in crate::operations) async fn choose_row_state(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
    choice: StateChoice,
) -> Result<(), ChildStateError> {
    let state = row_state(member, id, shard).await?;

    let chosen = match choice {
        StateChoice::Current => None,
        StateChoice::Empty => {
            return Err(refused(
                id,
                "a sharded entity cannot start empty: delete it with `pogo stop --delete-state`",
            ));
        }
        StateChoice::Fork(name) => {
            let fork = state.forks.iter().find(|fork| fork.name == name);
            let fork = fork.ok_or_else(|| refused(id, format!("it has no fork {name:?}")))?;

            let checkpoint = NewState::Stored(fork.state.get().to_owned().into());
            replace_row(member, id, shard, checkpoint, false).await?;
            Some(name)
        }
        _ => return Err(refused(id, "this choice is not supported")),
    };

    let deleted = delete_forks(member, id, shard, |fork| {
        chosen.as_ref().is_none_or(|name| fork.name == *name)
    });
    deleted.await.map_err(|error| match (chosen.is_some(), state_error(id, error)) {
        (true, ChildStateError::Refused { reason, .. }) => incomplete(id, reason),
        (_, error) => error,
    })
}

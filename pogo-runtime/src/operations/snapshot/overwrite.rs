//! Sets a child back to its saved state, whatever it has stored since (R41).

use pogo_core::{
    node::{
        StartChildError, StartMode,
        features::snapshot::{NewState, SavedChild, Source},
    },
    spec::ChildSpec,
};

use super::{
    SnapshotError,
    replacement::{adapt_state, check_replacement, replace_state},
    state::{ChildStateError, refused},
};
use crate::handle::{access::Access, lookup::is_entity};

/// How often an entity is created. It finishes again if it is not paused soon enough, because it has no state.
const CREATIONS: usize = 5;

/// Replaces the state of `child` with the saved one. Returns `false` if the snapshot has no state for it, or if it
/// does not exist and an ordinary restore can create it.
pub(super) async fn overwrite(
    member: &Access,
    child: &SavedChild,
    is_dry_run: bool,
) -> Result<bool, SnapshotError> {
    try_overwrite(member, child, is_dry_run).await.map_err(|error| {
        if let ChildStateError::Stopped(stopped) = error {
            return stopped.into();
        }
        SnapshotError::NotOverwritten { id: child.id.clone(), reason: error.to_string() }
    })
}

async fn try_overwrite(
    member: &Access,
    child: &SavedChild,
    is_dry_run: bool,
) -> Result<bool, ChildStateError> {
    let (Some(spec), Some(record), Some(state)) =
        (child.runnable_spec(), child.state.clone(), child.saved_state())
    else {
        return Ok(false);
    };
    let id = &child.id;
    let source = Source::Saved(record);

    for _ in 0..=CREATIONS {
        let result = if is_dry_run {
            check_replacement(member, id, &source).await
        } else {
            replace_state(member, id, &source).await.map(drop)
        };
        if !matches!(result, Err(ChildStateError::NotFound { .. })) {
            return result.map(|()| true);
        }

        // An ordinary restore would bring back the saved outbox, and leaves a deleted entity alone.
        if !is_entity(member.handle(), id).await? {
            return Ok(false);
        }

        adapt_state(member, &spec.kind, true, None, NewState::Stored(state.clone()))
            .map_err(|reason| refused(id, reason))?;
        if is_dry_run {
            return Ok(true);
        }
        create_entity(member, &spec).await?;
    }

    Err(refused(id, "it keeps finishing before it can be paused; try again"))
}

/// Creates the child of an entity without state, as a call would.
async fn create_entity(member: &Access, spec: &ChildSpec) -> Result<(), ChildStateError> {
    let specs = vec![spec.clone()];
    match member.start_each(specs, StartMode::OnDemand).await.pop() {
        // After a conflict, a call has created it.
        None | Some(Ok(_) | Err(StartChildError::Conflict { .. })) => Ok(()),
        Some(Err(error)) => Err(refused(&spec.id, format!("it cannot be created: {error}"))),
    }
}

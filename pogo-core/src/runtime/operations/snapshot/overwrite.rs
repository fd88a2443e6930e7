//! Sets a child back to its saved state, whatever it has stored since (R41).

use super::{
    SnapshotError,
    state::{ChildStateError, refused},
};
use crate::{
    node::{
        StartChildError, StartMode,
        features::snapshot::{NewState, SavedChild, Source},
    },
    runtime::handle::{
        batch,
        supervisor::{Batch, Supervisor},
    },
    spec::ChildSpec,
};

/// How often an entity is created. It finishes again if it is not paused soon enough, because it has no state.
const CREATIONS: usize = 5;

impl<B> Supervisor<B> {
    /// Replaces the state of `child` with the saved one. Returns `false` if the snapshot has no state for it, or if it
    /// does not exist and an ordinary restore can create it.
    pub(super) async fn overwrite(
        &self,
        child: &SavedChild,
        is_dry_run: bool,
    ) -> Result<bool, SnapshotError> {
        self.try_overwrite(child, is_dry_run).await.map_err(|error| {
            if let ChildStateError::Stopped(stopped) = error {
                return stopped.into();
            }
            SnapshotError::NotOverwritten { id: child.id.clone(), reason: error.to_string() }
        })
    }

    async fn try_overwrite(
        &self,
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
                self.check_replacement(id, &source).await
            } else {
                self.replace_state(id, &source).await.map(drop)
            };
            if !matches!(result, Err(ChildStateError::NotFound { .. })) {
                return result.map(|()| true);
            }
            // An ordinary restore would bring back the saved outbox, and leaves a deleted entity alone.
            if !self.is_entity(id).await? {
                return Ok(false);
            }
            self.adapt_state(&spec.kind, true, None, NewState::Stored(state.clone()))
                .map_err(|reason| refused(id, reason))?;
            if is_dry_run {
                return Ok(true);
            }
            self.create_entity(&spec).await?;
        }
        Err(refused(id, "it keeps finishing before it can be paused; try again"))
    }

    /// Creates the child of an entity without state, as a call would.
    async fn create_entity(&self, spec: &ChildSpec) -> Result<(), ChildStateError> {
        let specs = vec![spec.clone()];
        match batch::start(&self.inner, specs, StartMode::OnDemand, Batch::EachAlone).await.pop() {
            // After a conflict, a call has created it.
            None | Some(Ok(_) | Err(StartChildError::Conflict { .. })) => Ok(()),
            Some(Err(error)) => Err(refused(&spec.id, format!("it cannot be created: {error}"))),
        }
    }
}

//! The gate: nothing leaves an entity unless its instance is known to be current.

use pogo_core::mutant::is_mutated;
use pogo_runtime::{CheckpointError, internal};

use crate::{
    Consistency,
    kind::{EntityChild, Settings},
};

/// Returns whether this instance may act on its stored state without asking the backend.
pub(crate) fn is_open(child: &EntityChild, settings: &Settings) -> bool {
    settings.consistency == Consistency::Available
        || internal::is_confirmed(child)
        || is_mutated("gate is open")
}

/// Returns a future that succeeds if this instance is current now, or at a later time.
pub(crate) fn pass(
    child: &EntityChild,
    settings: &Settings,
) -> impl Future<Output = Result<(), CheckpointError>> + use<> {
    let child = (!is_open(child, settings)).then(|| child.clone());
    async move {
        match child {
            Some(child) => internal::confirm(&child).await,
            None => Ok(()),
        }
    }
}

//! The gate: nothing leaves an entity unless its instance is known to be current.

use pogo_core::{
    mutant::is_mutated,
    runtime::{CheckpointError, ChildContext},
};

use crate::{Consistency, Entity, Stored};

/// Returns whether this instance may act on its stored state without asking the backend.
pub(crate) fn is_open<E: Entity>(child: &ChildContext<Stored<E>>) -> bool {
    E::CONSISTENCY == Consistency::Available || child.is_confirmed() || is_mutated("gate is open")
}

/// Returns a future that succeeds if this instance is current now, or at a later time.
pub(crate) fn pass<E: Entity>(
    child: &ChildContext<Stored<E>>,
) -> impl Future<Output = Result<(), CheckpointError>> + use<E> {
    let child = (!is_open(child)).then(|| child.clone());
    async move {
        match child {
            Some(child) => child.confirm().await,
            None => Ok(()),
        }
    }
}

//! Derives from an entity's checkpoint what its row must record.

use pogo_core::entity_format::{Outbox, Parts};

use crate::host::{OutboxStatus, Workload};

/// Returns the work that a checkpoint needs.
pub(crate) fn workload_of(checkpoint: &[u8]) -> Workload {
    match Parts::of(checkpoint) {
        Some(Parts { outbox: true, .. }) => Workload::Outbox,
        Some(Parts { state: false, inbox: false, .. }) => Workload::Cleanup,
        Some(_) | None => Workload::None,
    }
}

/// Returns the status of the outbox in a checkpoint that has not run yet.
pub(crate) fn outbox_of(checkpoint: &[u8]) -> OutboxStatus {
    OutboxStatus { has_only_effects: Outbox::of(checkpoint).has_only_effects(), retry: None }
}

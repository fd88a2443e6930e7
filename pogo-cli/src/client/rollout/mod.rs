//! Paces changes to children and verifies their health, for deploys, rollbacks and restarts.

pub(super) mod budget;
pub(super) mod cluster;
pub(super) mod conflicts;
pub(super) mod failed_moves;
pub(super) mod pacer;
mod requests;
pub(super) mod verifier;
pub(super) mod watch;

use pogo::ChildSpec;

/// Returns whether the specs differ only in their labels, so that the change restarts nothing.
pub(super) fn changes_only_labels(old: &ChildSpec, new: &ChildSpec) -> bool {
    let mut relabelled = old.clone();
    relabelled.labels.clone_from(&new.labels);
    relabelled == *new
}

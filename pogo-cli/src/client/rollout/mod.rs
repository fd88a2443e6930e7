//! Paces changes to children and verifies their health, for deploys, rollbacks and restarts.

pub(super) mod budget;
pub(super) mod cluster;
pub(super) mod conflicts;
pub(super) mod failed_moves;
mod legacy;
pub(super) mod pacer;
mod requests;
pub(super) mod verifier;
pub(super) mod watch;

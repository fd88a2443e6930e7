//! The messages from the driver to a subscriber: a snapshot, followed by batches of events (R27).

pub(crate) mod filter;
pub(crate) mod queue;

use pogo_core::{
    membership::Health,
    node::{ChildInfo, MemberView},
};
use serde::Serialize;

use self::queue::Reader;

/// The cluster as one member sees it at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Snapshot {
    /// All members, sorted by name.
    pub members: Vec<MemberView>,
    /// All children in the cluster, sorted by id.
    pub children: Vec<ChildInfo>,
    /// The backend's health.
    pub health: Health,
}

/// A snapshot and a reader for the events that follow it.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) snapshot: Snapshot,
    pub(crate) events: Reader,
}

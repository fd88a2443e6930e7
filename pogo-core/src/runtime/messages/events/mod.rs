//! The messages from the driver to a subscriber: a snapshot, followed by batches of events (R27).

pub(in crate::runtime) mod filter;
pub(in crate::runtime) mod queue;

use serde::Serialize;

use self::queue::Reader;
use crate::{
    membership::Health,
    node::{ChildInfo, MemberView},
};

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
pub(in crate::runtime) struct Subscription {
    pub(in crate::runtime) snapshot: Snapshot,
    pub(in crate::runtime) events: Reader,
}

//! The record in which a member shares the member failures that it knows of (R11, R17).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{BootId, MemberName};

/// The value of the owned record `f`. A member publishes it only while it is not empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(in crate::node) struct FailuresRecord {
    /// The crashed processes of each member that keeps crashing.
    pub(in crate::node) crash_loops: BTreeMap<MemberName, Vec<BootId>>,
    /// How often each member was declared failed and turned out to be alive, if that has happened repeatedly.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::node) evictions: BTreeMap<MemberName, usize>,
    /// Whether the publisher is on probation.
    pub(in crate::node) probation: bool,
    /// Whether that probation follows stalls, so that the publisher's instances rank below their duplicates (R8).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::node) stalling: bool,
    /// The members that failed and have not returned. Empty if no child requires a quorum.
    pub(in crate::node) missing: BTreeSet<MemberName>,
    /// The members that an operator has forgotten. This repeats the shared records, which a
    /// returning member may receive only after it has counted the publisher towards a quorum.
    pub(in crate::node) forgotten: BTreeSet<MemberName>,
}

impl FailuresRecord {
    pub(in crate::node) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

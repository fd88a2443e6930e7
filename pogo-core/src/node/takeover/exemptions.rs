//! The children that need no takeover wait, because a lost voter cannot have started them.
//!
//! A voter starts only the children that it owns or that are released to it. Suppose that this member owns a child and has
//! not released it. Suppose also that the lost voter's last view agreed with this member's view. The lost voter can then
//! become the owner in three ways, each of which ends the exemption:
//!
//! * The child's spec changes.
//! * This member is cordoned.
//! * The lost voter completes a takeover wait for this member. By then, this member has lost its quorum.

use std::collections::BTreeMap;

use super::event::QuorumChild;
use crate::{
    id::{BootId, ChildId},
    mutant::is_mutated,
    record::Version,
};

/// The children that only this member could run when the voters in `lost` failed.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Exemptions {
    lost: Vec<BootId>,
    children: BTreeMap<ChildId, Version>,
    /// The value of `Facts::cordons` when the last voter was added.
    cordons: u32,
}

impl Exemptions {
    /// Returns the lost voters that cannot be running `child`.
    pub(super) fn harmless_for(&self, child: &QuorumChild, cordons: u32) -> &[BootId] {
        let Some(version) = self.children.get(&child.id) else { return &[] };
        let has_same_owner = version.is_same_change(child.version) && cordons == self.cordons;
        if has_same_owner || is_mutated("exemption outlives the ownership") {
            &self.lost
        } else {
            &[]
        }
    }

    /// Adds a lost voter, and replaces the exempt children.
    pub(super) fn add(&mut self, lost: BootId, children: Vec<QuorumChild>, cordons: u32) {
        self.lost.push(lost);
        self.children = children.into_iter().map(|child| (child.id, child.version)).collect();
        self.cordons = cordons;
    }

    /// Removes a voter that has returned.
    pub(super) fn forget(&mut self, boot: BootId) {
        self.lost.retain(|it| *it != boot);
    }
}

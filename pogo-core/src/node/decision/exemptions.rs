//! The quorum children that need no takeover wait, because a lost voter cannot have started them (R17).
//!
//! A voter starts only what it owns or what is released to it. If its last view agreed with this member's, it can own a
//! child of this member only after this member has lost its quorum or has been cordoned, or after the spec has changed.

use std::collections::BTreeMap;

use super::context::PlanContext;
use crate::{
    id::{BootId, ChildId},
    node::{
        Node,
        child::{Child, Local},
        wire::Suspension,
    },
    record::Version,
};

/// The children that this member had to itself when some voters were lost. Regaining a quorum discards them.
#[derive(Debug, Clone, Default)]
pub(super) struct Exemptions {
    lost: Vec<BootId>,
    children: BTreeMap<ChildId, Version>,
    /// This member's count of cordons at that time.
    cordons: u32,
}

impl Exemptions {
    /// Returns the lost voters that cannot be running `child`.
    pub(super) fn harmless_for(&self, child: &Child, cordons: u32) -> &[BootId] {
        let is_unchanged = child.live_spec().is_some_and(|(spec, version)| {
            self.children.get(&spec.id).is_some_and(|it| it.is_same_change(version))
        });
        if is_unchanged && cordons == self.cordons { &self.lost } else { &[] }
    }

    /// Forgets a voter that has returned.
    pub(super) fn forget(&mut self, boot: BootId) {
        self.lost.retain(|it| *it != boot);
    }
}

/// Finds the children that the voter `lost` cannot be running. It must still be in the view.
pub(in crate::node) fn before_loss(node: &mut Node, lost: BootId) {
    // A voter that is still joining, or has just returned, may not have seen this member.
    let has_agreed = node.session.is_live()
        && node.members.have_voters_agreed()
        && node
            .members
            .get(lost)
            .and_then(|it| it.view.as_ref())
            .is_some_and(|it| it.names(node.boot));
    if !node.validity.uses_quorum() || !has_agreed {
        return;
    }
    let context = node.context();
    let exempt = node.children.iter().filter(|(_, child)| is_only_here(child, &context));
    let children =
        exempt.filter_map(|(id, child)| Some((id.clone(), child.live_spec()?.1))).collect();
    let exemptions = &mut node.losses.exemptions;
    exemptions.lost.push(lost);
    exemptions.children = children;
    exemptions.cordons = node.session.cordons;
}

/// Returns whether this member owns the child, and no other can have been given it since it last ran.
fn is_only_here(child: &Child, context: &PlanContext<'_>) -> bool {
    let Some((spec, _)) = child.live_spec() else { return false };
    let is_at_rest = child.suspension() == Some(Suspension::Idle) || child.stored().is_woken_here();
    child.owner() == Some(context.me)
        && child.local().map_or(is_at_rest, Local::is_active)
        && child.reports().next().is_none()
        && !child.has_rejections()
        && context.is_placed_by_hash(spec)
        && context.wait_for_losses(child, spec).is_over(context.now)
}

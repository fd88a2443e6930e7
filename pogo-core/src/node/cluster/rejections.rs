//! The members that cannot run a particular child, and their effect on placement (R31).

use super::{
    child::Child,
    eligible_members::{PoolId, Pools},
    members::Members,
};
use crate::{
    id::{BootId, ChildId, MemberName},
    membership::Gone,
    node::{Feature, Node, wire::OwnedKey},
    placement::{ChildKey, precedes},
};

impl Child {
    pub(in crate::node) fn has_rejections(&self) -> bool {
        !self.rare().rejections.is_empty()
    }

    pub(in crate::node) fn is_rejected_by(&self, boot: BootId) -> bool {
        self.rejection_by(boot).is_some()
    }

    /// Returns the reason why a member cannot run this child, if it has published one.
    pub(in crate::node) fn rejection_by(&self, boot: BootId) -> Option<&str> {
        self.rare().rejections.iter().find(|(by, _)| *by == boot).map(|(_, reason)| reason.as_str())
    }
}

impl Members {
    /// Returns whether a member takes rejections into account when it computes owners.
    pub(in crate::node) fn reads_rejections(&self, boot: BootId) -> bool {
        self.get(boot).is_some_and(|member| member.supports(Feature::Rejections))
    }
}

impl Pools {
    /// Returns `chosen`, or the highest-ranked remaining member if `chosen` rejects the child.
    pub(in crate::node) fn unless_rejected(
        &self,
        pool: PoolId,
        key: ChildKey,
        chosen: BootId,
        child: &Child,
    ) -> Option<BootId> {
        if !child.is_rejected_by(chosen) {
            return Some(chosen);
        }
        self.candidates(pool)
            .filter(|(boot, _)| !child.is_rejected_by(*boot))
            .reduce(|best, next| if precedes(key, &next.1, &best.1) { next } else { best })
            .map(|(boot, _)| boot)
    }
}

impl Node {
    /// Sets or removes a member's rejection, and recomputes the child's owner.
    pub(in crate::node) fn set_rejection(
        &mut self,
        id: &ChildId,
        by: BootId,
        reason: Option<String>,
    ) {
        if let Some(member) = self.members.get_mut(by) {
            if reason.is_some() {
                member.rejected.insert(id.clone());
            } else {
                member.rejected.remove(id);
            }
        }
        let child = if reason.is_some() { self.children.entry(id) } else { self.children.edit(id) };
        let Some(child) = child else { return };
        child.change_rare(|rare| {
            rare.rejections.retain(|(other, _)| *other != by);
            rare.rejections.extend(reason.map(|reason| (by, reason)));
        });
        self.children.place(id);
        self.recheck_balance(id);
    }

    /// Returns the members that reject a child, with their reasons.
    pub(in crate::node) fn rejecting_members(&self, child: &Child) -> Vec<(MemberName, String)> {
        let ids = self.members.iter().map(|member| &member.info.id);
        ids.filter_map(|id| Some((id.name.clone(), child.rejection_by(id.boot)?.to_owned())))
            .collect()
    }

    /// Removes a live member's rejections that are absent from a snapshot.
    pub(super) fn sweep_rejections(&mut self, boot: BootId, gone: &Gone) {
        for id in self.members.get(boot).map(|it| it.rejected.clone()).unwrap_or_default() {
            if gone.owned(boot, &OwnedKey::Rejection(id.clone()).to_key()) {
                self.set_rejection(&id, boot, None);
            }
        }
    }
}

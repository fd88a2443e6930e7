//! Applies the rejections that members publish (R31).

use crate::{
    id::{BootId, ChildId, MemberName},
    membership::Gone,
    node::{Node, child::Child, wire::OwnedKey},
};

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

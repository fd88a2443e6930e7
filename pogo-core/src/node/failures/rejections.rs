//! Publishes this member's rejections, and applies those of all members (R31).

use std::time::Duration;

use crate::{
    id::{BootId, ChildId, MemberName},
    membership::Gone,
    node::{
        Event, Node,
        child::{Child, Evidence},
        timers::Timer,
        wire::OwnedKey,
    },
};

/// The interval at which failed checks are repeated.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

impl Node {
    /// Publishes that this member cannot run a child.
    pub(in crate::node) fn publish_rejection(
        &mut self,
        id: &ChildId,
        reason: String,
        evidence: Evidence,
    ) {
        let Some(child) = self.children.get_mut(id) else { return };
        self.rejections.insert(id.clone(), evidence);
        if evidence == Evidence::Check {
            self.timers.arm_by(Timer::Recheck, self.now.mono + RECHECK_INTERVAL);
        }
        if child.rejection_by(self.boot) == Some(reason.as_str()) {
            return;
        }
        child.note(self.now.wall, "rejected: this member cannot run the child");
        self.set_rejection(id, self.boot, Some(reason.clone()));
        self.publisher.rejection_changed(id);
        self.emit_event(Event::Rejected { id: id.clone(), reason });
    }

    /// Publishes that this member no longer rejects a child.
    pub(in crate::node) fn remove_rejection(&mut self, id: &ChildId) {
        self.rejections.remove(id);
        self.set_rejection(id, self.boot, None);
        self.publisher.rejection_changed(id);
        self.emit_event(Event::RejectionWithdrawn { id: id.clone() });
        // Until its peers have seen the withdrawal, another member may consider itself the owner.
        self.await_agreement();
    }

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
        child.set_rejection(by, reason);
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
    pub(in crate::node) fn sweep_rejections(&mut self, boot: BootId, gone: &Gone) {
        for id in self.members.get(boot).map_or_default(|it| it.rejected.clone()) {
            if gone.owned(boot, &OwnedKey::Rejection(id.clone()).to_key()) {
                self.set_rejection(&id, boot, None);
            }
        }
    }
}

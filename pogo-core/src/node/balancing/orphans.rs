//! Starts or forwards the balanced orphans of which this member is the hash owner.

use crate::{
    id::{BootId, ChildId},
    node::{
        Node,
        child::{Child, run},
    },
    spec::Exclusivity,
};

impl Node {
    /// Prepares a local instance, unless the child is a balanced orphan that belongs elsewhere.
    pub(in crate::node) fn prepare_or_forward(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        if self.awaits_view_barrier(child) {
            self.balancer.awaits_views = true;
            self.children.block(id);
        } else if let Some(to) = self.forwarding_target(id, child) {
            self.balancer.mark_forwarded(id);
            self.with_child(id, |view| run::forward(view, to));
        } else {
            self.with_child(id, run::prepare);
        }
    }

    fn forwarding_target(&self, id: &ChildId, child: &Child) -> Option<BootId> {
        let to = self.balance().forwarding_target(id)?;
        // The release would not carry earlier failures, or the need to look for unannounced state.
        let has_history = child.releases().next().is_some()
            || child.rare().former.is_some()
            || (child.may_have_state(&self.session) && child.unused_state().is_none());
        (!has_history && !self.session.is_read_only).then_some(to)
    }

    fn is_balanced_quorum_child(&self, child: &Child) -> bool {
        child.live_spec().is_some_and(|(spec, _)| {
            self.balancer.applies_to(spec)
                && matches!(self.config.exclusivity_of(spec), Exclusivity::Quorum { .. })
        })
    }

    /// Returns whether a quorum orphan must wait until all views are equal.
    ///
    /// A balanced child moves without its hash owner, which may see the old report disappear before
    /// the new one arrives. The old holder changes every view when it withdraws its release, leaves
    /// or fails. The new holder's next view then follows its report (R17).
    fn awaits_view_barrier(&self, child: &Child) -> bool {
        self.is_balanced_quorum_child(child)
            && !child.releases().any(|report| report.released_to() == Some(self.boot))
            && !self.members.are_many()
            && !self.members.views_agree()
    }

    /// Retries the starts that wait for equal views, if the views are equal now.
    pub(in crate::node) fn unblock_quorum_orphans(&mut self) {
        if self.balancer.awaits_views && self.members.views_agree() {
            self.balancer.awaits_views = false;
            self.children.unblock();
        }
    }
}

//! Starts or forwards the balanced orphans of which this member is the hash owner.

use std::sync::Arc;

use crate::{
    id::{BootId, ChildId},
    node::{
        Node,
        child::Child,
        runs::Local,
        wire::{MoveReason, Offer},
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
            self.forward_orphan(id, to);
        } else {
            self.prepare(id);
        }
    }

    fn forwarding_target(&self, id: &ChildId, child: &Child) -> Option<BootId> {
        let to = self.balance().forwarding_target(id)?;
        // The release would not carry earlier failures, or the need to look for unannounced state.
        let has_history = child.releases().next().is_some()
            || child.rare().former.is_some()
            || (self.may_have_state(child) && child.unused_state().is_none());
        (!has_history && !self.session.is_read_only).then_some(to)
    }

    /// Releases an orphan to another member without running it (R7).
    fn forward_orphan(&mut self, id: &ChildId, to: BootId) {
        let Some(child) = self.children.edit(id) else { return };
        let Some((spec, version)) = child.live_spec() else { return };
        let mut local = Local::new(version, Arc::clone(spec), self.now.mono);
        local.extras_mut().offer = Some(Offer { to, reason: MoveReason::Forwarded });
        let state = child.unused_state();
        child.detail_mut().local = Some(Box::new(local));
        child.detail_mut().note(self.now.wall, MoveReason::Forwarded.description());
        self.children.index_local(id);
        self.balancer.mark_forwarded(id);
        self.begin_release(id, to, state);
    }

    /// Prevents a second start through a release, before the local instance or release of a child is removed.
    pub(in crate::node) fn guard_release(&mut self, id: &ChildId) {
        let Some((child, local)) = self.children.get(id).and_then(|it| Some((it, it.local()?)))
        else {
            return;
        };
        // The recipient may already see a stopped child started again, or a suspended one woken (R32).
        let spec = child.live_spec().map_or(&local.spec, |(spec, _)| spec);
        let awaited = match self.config.exclusivity_of(spec) {
            Exclusivity::Quorum { .. }
                if child.local_release().is_some() && self.balancer.applies_to(spec) =>
            {
                return self.raise_view_barrier();
            }
            Exclusivity::Available => {
                // The recipient's report may be in transit, or unread because this process was suspended.
                let is_unseen =
                    |to: &BootId| !child.report_by(*to).is_some_and(|it| it.is_holder());
                // The author of a release that this member has used may have withdrawn it, and may start the child.
                let used = || {
                    child
                        .reports()
                        .find(|it| local.attempt > 0 && it.report.released_to() == Some(self.boot))
                };
                child.local_release().filter(is_unseen).or_else(|| Some(used()?.by))
            }
            Exclusivity::Quorum { .. } | Exclusivity::Strict => None,
        };
        if let Some((member, child)) = awaited.zip(self.children.get_mut(id)) {
            child.change_rare(|it| it.passed_on = Some((member, self.now.mono)));
        }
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

    /// Makes every member publish a new view.
    fn raise_view_barrier(&mut self) {
        // The parity, which says whether this member is cordoned, is unchanged.
        self.session.cordons = self.session.cordons.wrapping_add(2);
        let view = self.members.view(self.session.cordons);
        self.on_member_view(self.boot, Some(view));
    }

    /// Retries the starts that wait for equal views, if the views are equal now.
    pub(in crate::node) fn wake_quorum_orphans(&mut self) {
        if self.balancer.awaits_views && self.members.views_agree() {
            self.balancer.awaits_views = false;
            self.children.unblock();
        }
    }
}

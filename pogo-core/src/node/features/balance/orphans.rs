//! Starts or forwards the balanced orphans of which this member is the hash owner.

use std::time::Duration;

use crate::{
    id::{BootId, ChildId},
    node::{
        Node,
        child::{Child, StartHold, run},
    },
    spec::Exclusivity,
};

/// How long an idle mark is expected after the withdrawal of the report that was sent with it.
const IDLE_MARK_DELAY: Duration = Duration::from_millis(250);

impl Node {
    /// Delays the start of a quorum child that may have become idle on the member `by`, whose report is being withdrawn.
    /// The release of a forwarded idle child would have to expire before a later wake (R17).
    pub(in crate::node) fn await_idle_mark(&mut self, id: &ChildId, by: BootId) {
        let may_be_idle = self.children.get(id).is_some_and(|child| {
            self.is_balanced_quorum_child(child)
                && child.activation().is_on_demand
                && child.suspension().is_none()
                && child.report_by(by).is_some_and(|it| it.is_holder())
        });
        if may_be_idle && let Some(child) = self.children.get_mut(id) {
            let until = self.now.mono + IDLE_MARK_DELAY;
            child.hold_start(StartHold::IdleMark { until });
        }
    }

    /// Prepares a local instance, unless the child is a balanced orphan that belongs elsewhere.
    pub(in crate::node) fn prepare_or_forward(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        if let Some(to) = self.forwarding_target(id, child) {
            self.balancer.mark_forwarded(id);
            self.with_child(id, |view| run::forward(view, to));
        } else {
            self.with_child(id, run::prepare);
        }
    }

    fn forwarding_target(&self, id: &ChildId, child: &Child) -> Option<BootId> {
        let to = self.balance().forwarding_target(id)?;
        // The last holder has probably lost its quorum, and is now the least loaded member. It could not use a release that
        // it reads meanwhile (R17), so the child would stay down until that expires.
        if self.is_balanced_quorum_child(child) && child.stored().may_be_unannounced() {
            return None;
        }
        // The release would not carry earlier failures, or the need to look for unannounced state.
        let has_history = child.releases().next().is_some()
            || child.rare().former.is_some()
            || (child.may_have_state(&self.session) && child.available_state().is_none());
        (!has_history && !self.session.is_read_only).then_some(to)
    }

    fn is_balanced_quorum_child(&self, child: &Child) -> bool {
        child.live_spec().is_some_and(|(spec, _)| {
            self.balancer.applies_to(spec)
                && matches!(self.config.exclusivity_of(spec), Exclusivity::Quorum { .. })
        })
    }

    /// Retries the starts that wait for equal views, if the views are equal now.
    pub(in crate::node) fn unblock_quorum_orphans(&mut self) {
        if self.balancer.awaits_views && self.members.voters_agree() {
            self.balancer.awaits_views = false;
            self.children.unblock();
        }
    }
}

//! Tracks whether the membership views have settled (R6).

use std::time::Duration;

use super::blocker::StartBlocker;
use crate::{
    membership::Role,
    node::{Node, timers::Timer},
};

/// The reason that blocks all takeovers, the reason that blocks starts of children without a
/// holder, the membership change counter, and whether the voters agree while other members do not.
pub(in crate::node) type Gates = (Option<StartBlocker>, Option<StartBlocker>, u64, bool);

impl Node {
    /// Returns how long a membership change may take to reach every member, or `None` if that is
    /// not known yet.
    pub(in crate::node) fn view_settle(&self) -> Option<Duration> {
        let from_backend = self.session.capabilities.as_ref().map(|backend| backend.view_settle);
        self.config.view_settle.or(from_backend)
    }

    /// Delays starts of children without a holder until membership views settle (R6).
    pub(in crate::node) fn begin_settling(&mut self, role: Role) {
        let Some(settle) = self.view_settle() else { return };
        let until = self.members.begin_settling(self.now.mono, settle, role);
        self.timers.arm(Timer::Settle, until);
    }

    pub(in crate::node) fn try_settle(&mut self) {
        if self.session.is_live() && self.members.try_settle(self.now.mono) {
            self.timers.disarm(&Timer::Settle);
            // The views have yet to agree on a member that is still joining.
            self.session.settled_once |= !self.config.awaits_checks;
            self.children.unblock();
        } else if self.members.is_settling() && !self.session.is_live() {
            // The session ended. The next session restarts the settling period.
            self.timers.disarm(&Timer::Settle);
        }

        if self.session.is_live() && self.members.try_agree_voters() {
            self.children.unblock();
        }
    }

    /// Returns the current start conditions. When they change, the status of pending children
    /// changes too.
    pub(in crate::node) fn gates(&self) -> Gates {
        let only_voters = self.members.have_voters_agreed() && !self.members.have_agreed();
        let context = self.context();
        (context.member_blocker(), context.view_blocker(), self.members.changes(), only_voters)
    }
}

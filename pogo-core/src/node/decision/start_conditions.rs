//! Member-wide conditions that block starts: joining, too few members, a mass loss or unsettled
//! membership views (R6, R12, R22).

use std::time::Duration;

use crate::{
    membership::Role,
    node::{Node, PendingReason, timers::Timer},
};

/// The reason that blocks all takeovers, the reason that blocks starts of children without a
/// holder, the membership change counter, and whether the voters agree while other members do not.
pub(in crate::node) type Gates = (Option<PendingReason>, Option<PendingReason>, u64, bool);

impl Node {
    pub(super) fn takeover_gate(&self) -> Option<PendingReason> {
        if !self.session.is_live() {
            return Some(PendingReason::Joining);
        }
        let want = self.config.min_members.get();
        if self.members.most_seen() < want as usize {
            let have = u32::try_from(self.members.serving().count()).unwrap_or(u32::MAX);
            return Some(PendingReason::WaitingForMembers { have, want });
        }
        None
    }

    pub(super) fn orphan_gate(&self) -> Option<PendingReason> {
        if self.session.mass_loss {
            Some(PendingReason::MassLoss)
        } else if self.members.is_settling() {
            Some(PendingReason::ViewSettling)
        } else {
            None
        }
    }

    /// Returns how long a membership change may take to reach every member, or `None` if that is
    /// not known yet.
    pub(in crate::node) fn view_settle(&self) -> Option<Duration> {
        let from_backend = self.session.capabilities.as_ref().map(|it| it.view_settle);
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
            self.session.settled_once = true;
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
        (self.takeover_gate(), self.orphan_gate(), self.members.changes(), only_voters)
    }
}

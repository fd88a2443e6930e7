//! A store loses its data while some members are away, and one survives to record the loss.

use std::time::Duration;

use pogo_core::id::MemberName;

use super::{Cluster, millis};
use crate::{
    plan::{Op, StoreOp},
    promise::loss_window,
};

/// The longest lease. A plan lasts for several leases.
const MAX_LEASE: Duration = Duration::from_secs(5);
/// The time after the recording of the loss within which members return and restart.
const AFTERMATH_MILLIS: u64 = 15_000;

impl Cluster {
    /// Adds the loss and the faults before it, and advances the time until further faults may follow.
    pub(super) fn lose_data(&mut self) {
        let delay = self.builder.pick(&[1, 30, 60]).unwrap_or_default();
        let options = &mut self.builder.plan.options;
        options.operator_delay = Duration::from_secs(delay);
        options.lease_ttl = options.lease_ttl.min(MAX_LEASE);
        options.detection = options.lease_ttl + Duration::from_secs(1);

        // The first absence lasts long enough for successors to write, and for the next absence to take them away.
        let (before, after) = loss_window(options);
        let from = self.builder.now + 2_000;
        let last_fault = from + 2 * self.detection() + self.builder.below(5_000);
        let lost_at = last_fault + millis(before) + 2;
        let recorded_at = lost_at + millis(after) + 2;

        let mut witnesses = self.hosts.clone();
        let count = self.builder.pick(&[0, 1, 2, 2, 2, 2]).unwrap_or_default();
        for (turn, member) in self.builder.take(&mut witnesses, count).into_iter().enumerate() {
            let is_early = turn == 0 && self.builder.chance(900);
            self.builder.now = if is_early { from } else { last_fault };
            let returns_at = recorded_at + self.builder.below(AFTERMATH_MILLIS);
            self.remove_until(member, returns_at);
        }

        let is_restored = self.builder.chance(400);
        if is_restored {
            self.builder.now = self.builder.below(lost_at);
            self.builder.op(Op::Store(StoreOp::BackUp));
        }
        self.builder.now = lost_at;
        self.builder.op(Op::Store(if is_restored { StoreOp::Restore } else { StoreOp::Wipe }));

        // From now on, only the store may know of the loss.
        for witness in witnesses {
            self.builder.now = recorded_at + self.builder.below(AFTERMATH_MILLIS / 10);
            if self.builder.chance(800) {
                self.crash(&witness);
                self.reboot(witness);
            }
        }
        self.builder.now = recorded_at;
    }

    /// Crashes, pauses or disconnects a member until the time `until`.
    fn remove_until(&mut self, member: MemberName, until: u64) {
        match self.builder.below(3) {
            0 => {
                self.crash(&member);
                self.builder.plan.at(until, Op::Boot(member));
            }
            1 => {
                let lasts = Duration::from_millis(until - self.builder.now);
                self.builder.op(Op::Pause { member, lasts });
            }
            _ => {
                self.builder.op(Op::Store(StoreOp::CutOff(member.clone(), true)));
                self.builder.plan.at(until, Op::Store(StoreOp::CutOff(member, false)));
            }
        }
    }
}

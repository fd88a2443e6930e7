//! Generates non-voters and clients that come and go (R17).

use std::time::Duration;

use pogo_core::id::MemberName;

use super::Cluster;
use crate::plan::Op;

impl Cluster {
    /// Adds such members to some plans. Call this last, because they take part in the existing partitions and requests.
    pub(super) fn add_non_voters(&mut self, from: u64, per_mille: u64, may_crash: bool) {
        self.builder.switch_random_stream("non-voters");
        if !self.builder.chance(per_mille) {
            return;
        }
        for member in ["nonvoter0", "nonvoter1", "client0"].into_iter().flat_map(str::parse) {
            if self.builder.chance(750) {
                self.involve(&member);
                self.come_and_go(&member, from, may_crash);
            }
        }
    }

    fn involve(&mut self, member: &MemberName) {
        let mut ops = std::mem::take(&mut self.builder.plan.ops);
        for (_, op) in &mut ops {
            match op {
                Op::Cut(groups) => {
                    if let Some(group) = groups.get_mut(usize::from(self.builder.chance(500))) {
                        group.insert(member.clone());
                    }
                }
                // All clocks follow the same time server.
                Op::Step { members, .. } if members.len() >= self.hosts.len() => {
                    members.insert(member.clone());
                }
                Op::Start { via, .. } | Op::Replace { via, .. } | Op::Terminate { via, .. }
                    if self.builder.chance(150) =>
                {
                    via.clone_from(member);
                }
                _ => {}
            }
        }
        self.builder.plan.ops = ops;
    }

    fn come_and_go(&mut self, member: &MemberName, from: u64, may_crash: bool) {
        let length = self.shape.seconds * 1_000;
        self.builder.now = from + self.builder.below(length / 4 + 1);
        while self.builder.now < from + length {
            self.builder.op(Op::Boot(member.clone()));
            self.builder.wait(0, length);
            if self.builder.now >= from + length {
                return;
            } else if may_crash && self.builder.chance(500) {
                self.crash(member);
            } else {
                let deadline = Duration::from_secs(60);
                self.builder.op(Op::Drain { member: member.clone(), deadline });
            }
            self.builder.wait(100, 10_000);
        }
    }
}

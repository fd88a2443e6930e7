//! Infrastructure faults: firewalls that reject or drop connections, cluster-wide clock steps, and
//! reuse of an unreachable member's name.
//!
//! These use a separate random stream, so they do not change the rest of the plan.

use std::time::Duration;

use pogo_core::id::MemberName;

use super::{
    Cluster,
    faults::{Family, any_backend, gossip_only},
};
use crate::plan::Op;

/// Whether random clusters include infrastructure faults and coverage requires their states.
pub(crate) const INFRASTRUCTURE_FAULTS: bool = true;

/// The infrastructure fault generators.
pub(super) const FAMILIES: &[Family] =
    &[gossip_only(refuse), gossip_only(forget), any_backend(step_together), gossip_only(take_over)];

impl Cluster {
    /// Adds each kind of infrastructure fault with probability 1/4.
    pub(super) fn add_infrastructure_faults(&mut self, from: u64) {
        self.builder.switch_random_stream("ordinary hosts");
        for family in FAMILIES {
            if (family.fits)(self.shape.backend) && self.builder.chance(250) {
                self.spread(from, 1 + self.shape.seconds / 20, family.events);
            }
        }
    }
}

/// Makes a firewall reject all traffic, or only streams, in one direction.
fn refuse(cluster: &mut Cluster) {
    let (from, to) = cluster.two_groups();
    let streams = cluster.builder.chance(500);
    cluster.builder.op(Op::Refuse { from: from.clone(), to: to.clone(), streams });
    cluster.builder.wait(500, 12_000);
    cluster.builder.op(Op::HealLinks { from, to });
}

fn forget(cluster: &mut Cluster) {
    let (from, to) = cluster.two_groups();
    cluster.builder.op(Op::Forget { from, to });
}

/// Steps all wall clocks by the same amount, up to ten minutes, as a shared time server would.
fn step_together(cluster: &mut Cluster) {
    let by = cluster.builder.duration(1, 600_000);
    let millis = i64::try_from(by.as_millis()).unwrap_or(0);
    let millis = if cluster.builder.chance(500) { millis } else { -millis };
    let members = cluster.hosts.iter().cloned().collect();
    cluster.builder.op(Op::Step { members, millis });
}

/// Gives an isolated or paused member's name to another machine, which keeps it for a while after
/// the member returns.
fn take_over(cluster: &mut Cluster) {
    let (Some(name), Ok(host)) =
        (cluster.any_member(), format!("twin{}", cluster.twins).parse::<MemberName>())
    else {
        return;
    };
    cluster.twins += 1;
    let detection = cluster.detection();
    let away = detection * 2 + cluster.builder.below(10_000);
    let is_cut = cluster.builder.chance(500);
    cluster.builder.op(if is_cut {
        Op::Cut(vec![[name.clone()].into()])
    } else {
        Op::Pause { member: name.clone(), lasts: Duration::from_millis(away) }
    });
    let from = cluster.builder.now;
    cluster.builder.wait(0, away);
    cluster.builder.op(Op::Twin { host: host.clone(), name, stays: true });
    cluster.builder.now = from + away;
    if is_cut {
        cluster.builder.op(Op::Heal);
    }
    cluster.builder.wait(0, 20_000);
    let silent = cluster.builder.chance(500);
    cluster.builder.op(Op::Crash { member: host, silent });
}

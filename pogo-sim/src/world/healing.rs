//! Ends all faults after a plan, for every member or only for a core subset.
//!
//! If the plan names a core, the other members stay crashed, isolated or paused. Their events are
//! ignored from then on, and the steady-state invariants apply only to the core.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{id::MemberName, spec::Exclusivity};

use super::{World, clients::Action};
use crate::{
    plan::{Plan, roles::votes},
    trace_event::Fact,
};

/// A pause duration longer than any simulation.
const FOR_EVER: Duration = Duration::from_hours(365 * 24);

impl World {
    pub(crate) fn heal_all(&mut self) {
        self.record(Fact::Phase("heal"));
        self.end_twins();
        self.heal();
        self.heal_store();
        self.backend.calm();
        self.delay(self.options.delay);
        self.abandon_others();
        self.unstall_all();
        self.unblock_all();
        self.set_clocks_right();
        self.boot_enough(true);
    }

    /// Undoes wall clock steps, because peers reject a member whose clock is far off.
    fn set_clocks_right(&mut self) {
        for name in self.expected_hosts().cloned().collect::<Vec<_>>() {
            let now = self.hosts.get(&name).map_or(0, |host| host.clock.skew_millis);
            let off = self.clock_of(&name).skew_millis.saturating_sub(now);
            if off != 0 {
                self.step([name].into(), off);
            }
        }
    }

    /// Permanently crashes, pauses or isolates every member outside the core, if the plan has one.
    fn abandon_others(&mut self) {
        let core = self.options.core.clone();
        let others = self.hosts.keys().filter(|name| !core.is_empty() && !core.contains(*name));
        let others: Vec<MemberName> = others.cloned().collect();
        let mut cut = BTreeSet::new();
        for name in &others {
            let is_paused = self.process(name).map(|(_, up)| up.stall.is_paused());
            let how = match (is_paused, self.draws.below("abandon", name.as_str(), 0, 3)) {
                (None, _) => "down",
                (_, 0) => {
                    self.crash(name, true);
                    "dead"
                }
                (Some(true), _) | (_, 1) => {
                    self.pause(name, FOR_EVER);
                    "paused"
                }
                _ => {
                    cut.insert(name.clone());
                    "cut off"
                }
            };
            self.record(Fact::Abandoned { host: name.clone(), how });
            if let Some(host) = self.hosts.get_mut(name) {
                host.is_abandoned = true;
            }
            self.lose_calls(name);
        }
        if !others.is_empty() {
            self.backend.cut_off(self.true_clock(), &cut);
            self.lose_changes();
            // The core cannot converge until it has detected these failures.
            let noticed = self.now + self.options.detection + self.options.lease_ttl;
            self.earliest_convergence = self.earliest_convergence.max(noticed);
        }
    }

    /// Boots and readmits every member. Returns whether the effects of all faults have ended.
    pub(crate) fn recover(&mut self) -> bool {
        for name in self.expected_hosts().cloned().collect::<Vec<_>>() {
            self.boot(&name);
        }
        self.readmit_members();
        self.now >= self.earliest_convergence
            && self.picture.hosts.values().all(|it| it.synced && !it.leaving)
            && self.check_converged().is_ok()
    }

    /// Boots voters until every quorum and minimum size is met. If none is running, does so only
    /// if `even_alone` is set: a child could crash a lone member forever, with no peer to count it
    /// (R11).
    pub(super) fn boot_enough(&mut self, even_alone: bool) {
        let names: Vec<MemberName> =
            self.expected_hosts().filter(|it| votes(it)).cloned().collect();
        let down = names.iter().filter(|name| self.process(name).is_none());
        let down: Vec<MemberName> = down.cloned().collect();
        let live = names.len() - down.len();
        if live == 0 && !even_alone {
            return;
        }
        for name in down.iter().take(self.needed.saturating_sub(live)) {
            self.boot(name);
        }
    }

    /// Uncordons running members that are forgotten or on probation, as an operator would. A quorum
    /// may need them, and a probation that ended later would move children in steady state.
    pub(super) fn readmit_members(&mut self) {
        let is_excluded = |name: &&MemberName| {
            let process = self.process(name).filter(|_| self.picture.cordoned.contains(*name));
            process.is_some_and(|(_, up)| {
                let members = up.node.inspect().members();
                members.iter().any(|it| it.is_me && (it.forgotten || it.probation))
            })
        };
        let excluded: Vec<_> = self.expected_hosts().filter(is_excluded).cloned().collect();
        for name in excluded {
            self.submit(name.clone(), Action::Uncordon(name));
        }
    }

    /// Returns the members that have not been abandoned.
    pub(super) fn expected_hosts(&self) -> impl Iterator<Item = &MemberName> {
        self.hosts.iter().filter(|(_, host)| !host.is_abandoned).map(|(name, _)| name)
    }
}

/// Returns the number of members needed to meet the minimum size and every quorum (R12, R17).
pub(super) fn needed(plan: &Plan) -> usize {
    if plan.options.quorum.is_some() {
        // A candidate may have to wait for any listed voter (R42).
        return usize::MAX;
    }
    let plans = plan.ops.iter().filter_map(|(_, op)| op.specs()?.1.exclusivity);
    let sizes = plans.chain([plan.options.mode]).map(|exclusivity| match exclusivity {
        Exclusivity::Quorum { size } => size.get(),
        _ => 1,
    });
    let needed = sizes.chain([plan.options.min_members.get()]).max().unwrap_or(1);
    usize::try_from(needed).unwrap_or(usize::MAX)
}

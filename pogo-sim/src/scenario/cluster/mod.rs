//! Generates random plans. The seed determines the settings, faults and workload.
//!
//! Each kind of fault is enabled with probability 1/2 (swarm testing), because faults can mask each
//! other. Settings cover their valid range, including extremes, and are printed with the plan. Some plans have
//! no faults at all, because P7 holds only without them.

#[cfg(feature = "kit")]
pub(crate) mod application;
mod expulsions;
mod faults;
pub(crate) mod infrastructure_faults;
mod life_cycle;
mod member_failures;
mod moves;
mod non_voters;
mod only_children;
mod options;
pub mod profiles;
mod races;
mod store;
mod voters;
mod workload;

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Exclusivity,
};

use super::plan_builder::{PlanBuilder, children, members};
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, ChildPlan, Op, Plan},
};

/// The size, mode, backend and duration of a random cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// The number of members, at least two.
    pub nodes: usize,
    /// The number of children.
    pub children: usize,
    /// The default exclusivity mode. Gossip has no locks, so strict becomes quorum there.
    pub mode: Exclusivity,
    /// The simulated backend.
    pub backend: BackendKind,
    /// The duration of faults and client requests, in seconds.
    pub seconds: u64,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            nodes: 5,
            children: 20,
            mode: Exclusivity::Available,
            backend: BackendKind::Hub,
            seconds: 60,
        }
    }
}

/// Generates the plan for `seed` with the given cluster parameters.
pub fn plan(shape: Shape, seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    builder.plan.options = options::draw(Draws::new(seed), shape);
    let mut cluster = Cluster {
        builder,
        shape,
        hosts: members(0, shape.nodes.max(2)),
        ids: children(0, shape.children),
        twins: 0,
    };
    cluster.form();
    let from = cluster.builder.now;
    let is_faultless = Draws::new(seed).chance("cluster option", "planned changes only", 0, 150);
    if is_faultless {
        cluster.schedule_planned_changes(from);
        cluster.add_move_obstacles(from);
    } else {
        cluster.schedule(from);
        cluster.choose_core();
        if infrastructure_faults::INFRASTRUCTURE_FAULTS {
            cluster.add_infrastructure_faults(from);
        }
        cluster.add_races(from);
        cluster.add_move_obstacles(from);
        cluster.add_member_failures(from);
    }
    cluster.add_life_cycles(from);
    // The invariants of rebalancing assume that every member can run every child.
    let options = &cluster.builder.plan.options;
    if !options.groups && options.max_load.is_none() {
        cluster.add_non_voters(from, 600, true);
    }
    cluster.add_voter_list(from);
    if !is_faultless {
        cluster.add_expulsions(from);
        cluster.add_only_children(from);
    }
    let mut plan = cluster.builder.plan;
    store::remove_lock_breaking_faults(&mut plan);
    plan.ops.sort_by_key(|(at, _)| *at);
    plan
}

/// A builder for a random cluster's plan.
struct Cluster {
    builder: PlanBuilder,
    shape: Shape,
    hosts: Vec<MemberName>,
    ids: Vec<ChildId>,
    twins: usize,
}

impl Cluster {
    /// Boots the members, some possibly late, and starts the initial children.
    fn form(&mut self) {
        let early =
            if self.builder.chance(250) { self.hosts.len().div_ceil(2) } else { self.hosts.len() };
        let (first, later) = self.hosts.split_at(early);
        let first = first.to_vec();
        let later = later.to_vec();
        let within = [0, 500, 5_000];
        let within = self.builder.pick(&within).unwrap_or(500);
        self.builder.boot(&first, within);
        let from = self.builder.now;
        for member in later {
            self.builder.now = from + self.builder.below(self.shape.seconds * 500 + 1);
            self.builder.op(Op::Boot(member));
        }
        self.builder.now = from;
        let all_well = self.builder.chance(500);
        for child in self.ids.clone() {
            let mut plan = self.child_plan(&child);
            if all_well {
                plan = ChildPlan { exclusivity: plan.exclusivity, ..ChildPlan::default() };
            }
            if let Some(via) = self.builder.pick(&first) {
                self.builder.op(Op::Start { via, children: vec![child], plan });
            }
            self.builder.wait(0, 30);
        }
    }

    /// Enables a random subset of the fault and request generators and schedules their events.
    fn schedule(&mut self, from: u64) {
        let seconds = self.shape.seconds;
        for family in faults::FAMILIES.iter().chain(store::FAMILIES) {
            if (family.fits)(self.shape.backend) && self.builder.chance(500) {
                self.spread(from, 1 + seconds / 20, family.events);
            }
        }
        for family in workload::FAMILIES {
            if self.builder.chance(500) {
                self.spread(from, 1 + seconds / 6, *family);
            }
        }
        self.builder.now = from + seconds * 1_000;
        self.builder.op(Op::Heal);
    }

    /// Calls a generator up to `most` times, each at a random time in the run.
    fn spread(&mut self, from: u64, most: u64, happens: fn(&mut Self)) {
        for _ in 0..=self.builder.below(most) {
            self.builder.now = from + self.builder.below(self.shape.seconds * 1_000 + 1);
            happens(self);
        }
    }

    /// For half of the seeds, selects a majority to recover and leaves the other members faulty.
    fn choose_core(&mut self) {
        if self.builder.chance(500) {
            let mut others = self.hosts.clone();
            let core = self.builder.take(&mut others, self.hosts.len() / 2 + 1);
            self.builder.plan.options.core = core.into_iter().collect();
        }
    }

    fn any_member(&mut self) -> Option<MemberName> {
        self.builder.pick(&self.hosts)
    }

    fn any_child(&mut self) -> Option<ChildId> {
        self.builder.pick(&self.ids)
    }

    /// Returns a random non-empty proper subset of the members.
    fn some_members(&mut self) -> Vec<MemberName> {
        let most = self.hosts.len().saturating_sub(1).max(1) as u64;
        let count = usize::try_from(1 + self.builder.below(most)).unwrap_or(1);
        let mut all = self.hosts.clone();
        self.builder.take(&mut all, count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(backend: BackendKind, nodes: usize) -> Shape {
        Shape { nodes, backend, ..Shape::default() }
    }

    #[test]
    fn generated_plan_is_deterministic_and_round_trips_through_text() {
        for backend in [BackendKind::Hub, BackendKind::Gossip, BackendKind::Store] {
            for seed in 0..20 {
                let shape = shape(backend, 3 + usize::try_from(seed).unwrap() * 2);
                let made = plan(shape, seed);
                assert_eq!(made.to_string().parse::<Plan>().unwrap(), made);
                assert_eq!(plan(shape, seed), made);
                assert!(made.ops.is_sorted_by_key(|(at, _)| *at));
            }
        }
    }

    #[test]
    fn each_fault_appears_in_some_but_not_all_plans() {
        let plans: Vec<String> =
            (0..60).map(|seed| plan(shape(BackendKind::Gossip, 5), seed).to_string()).collect();
        let stores: Vec<String> =
            (0..60).map(|seed| plan(shape(BackendKind::Store, 5), seed).to_string()).collect();
        for word in [
            " pause ",
            " slow ",
            " twin ",
            " jump ",
            " step ",
            " cut ",
            " cut-link ",
            " heal-link ",
            " clog ",
            " crash ",
            " drain ",
            " shutdown ",
            " cordon ",
            " forget-member ",
            " fail ",
            " delay ",
            " replace ",
            " terminate ",
            " restart ",
            " update ",
            " checkpoint ",
            " serve ",
            " idle ",
            " pause-child ",
            " resume-child ",
            " apply ",
            " set-state ",
            " repair ",
            "retention=10000ms",
            "stop=block",
            "state=huge",
            "=panic",
            "core=m",
            " boot nonvoter0",
            " boot client0",
            "exclusivity=",
        ] {
            let with = plans.iter().filter(|plan| plan.contains(word)).count();
            assert!((1..60).contains(&with), "{word} is in {with} of 60 plans");
        }
        for word in [
            "outage", "cut-off", "deny", "gap", "compact", "stale", "failover", "wipe", "restore",
            "hang", "full", "expel",
        ] {
            let word = format!(" store {word}");
            let with = stores.iter().filter(|plan| plan.contains(&word)).count();
            assert!((1..60).contains(&with), "{word} is in {with} of 60 plans");
        }
    }

    #[test]
    fn strict_mode_is_used_only_on_backends_with_claims() {
        let strict = |backend| Shape { mode: Exclusivity::Strict, ..shape(backend, 5) };
        assert_eq!(plan(strict(BackendKind::Hub), 1).options.mode, Exclusivity::Strict);
        for seed in 0..20 {
            let text = plan(strict(BackendKind::Gossip), seed).to_string();
            assert!(!text.contains("strict"), "seed {seed}");
        }
    }
}

//! Small, dense plans that satisfy the preconditions of the promises.

mod data_loss;
mod founding;
mod requests;

use std::{num::NonZeroU32, time::Duration};

use pogo_core::spec::Exclusivity;

use super::{
    Cluster, PlanBuilder, Shape, children, faults, infrastructure_faults, members, options, store,
    voters,
};
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, Op, Options, Plan, Profile, Trigger, TriggeredFault},
    promise::Role,
    store::Strength,
};

/// Generates the plan of `profile` for `seed`. The profile must [have plans](Profile::is_on) for `backend`.
pub fn plan(profile: Profile, backend: BackendKind, seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let shape = draw_shape(&mut builder, profile, backend);
    let has_faults = profile == Profile::DataLoss || builder.chance(900);
    builder.plan.options = draw_options(&mut builder, profile, shape, has_faults);

    let hosts = members(0, shape.nodes);
    let mut cluster = Cluster { builder, shape, hosts, ids: children(0, shape.children), twins: 0 };
    cluster.found(has_faults);
    let from = cluster.builder.now;
    cluster.add_requests(from, has_faults);

    cluster.builder.now = from;
    if profile == Profile::DataLoss {
        cluster.lose_data();
    } else if has_faults {
        cluster.add_replacements(from);
    }
    if has_faults {
        cluster.add_covered_faults();
        cluster.add_new_machines(from);
    } else {
        cluster.deploy();
    }

    let mut plan = cluster.builder.plan;
    plan.ops.sort_by_key(|(at, _)| *at);
    plan
}

/// Small plans reach more races in each second of CPU time, so only one in ten is large.
fn draw_shape(builder: &mut PlanBuilder, profile: Profile, backend: BackendKind) -> Shape {
    let is_available = match profile {
        Profile::Available => true,
        Profile::DataLoss => builder.chance(250),
        Profile::Core | Profile::Placement => false,
    };
    let mode = if is_available { Exclusivity::Available } else { Exclusivity::Strict };

    if builder.chance(100) {
        return Shape { mode, backend, ..Shape::default() };
    }
    // Twelve children have each of the placement rules.
    let children = if profile == Profile::Placement { 12 } else { 4 };
    Shape { nodes: builder.pick(&[3, 3, 3, 4]).unwrap_or(3), children, mode, backend, seconds: 30 }
}

fn draw_options(
    builder: &mut PlanBuilder,
    profile: Profile,
    shape: Shape,
    has_faults: bool,
) -> Options {
    let mut options = options::draw(Draws::new(builder.plan.seed), shape);
    if !has_faults {
        let Options { backend, mode, clock_skew, max_load, max_moves, costs, settle, .. } = options;
        let latency = builder.duration(1, 20);
        options = Options {
            backend,
            latency,
            clock_skew,
            mode,
            max_moves,
            check_moves: true,
            max_load,
            settle,
            costs,
            ..Options::default()
        };
    }

    if profile == Profile::Placement {
        options.groups |= options.max_load.is_none() || builder.chance(300);
        options.max_starts = builder.pick(&[0, 0, 1, 4]).and_then(NonZeroU32::new);
    } else {
        options =
            Options { max_load: None, groups: false, costs: false, max_starts: None, ..options };
    }

    // `memory://` cannot lose a reply.
    let is_in_memory = shape.backend == BackendKind::Hub;
    let quorum = match options.mode {
        Exclusivity::Quorum { size } => Some(size),
        _ => None,
    };

    // Only a timeout lets four members found a cluster with five seats.
    let lacks_founders = quorum.is_some_and(|size| shape.nodes + 1 < 2 * size.get() as usize);
    Options {
        accept_loss: lacks_founders,
        proofs: builder.pick(&[0, 500, 1_000, 1_000]).unwrap_or_default(),
        seeds: u32::try_from(shape.nodes).unwrap_or(u32::MAX),
        lost_replies: if is_in_memory { 0 } else { options.lost_replies },
        disks: shape.backend == BackendKind::Gossip,
        strength: Strength::Linearizable,
        default_restarts: true,
        quorum,
        singletons: true,
        profile: Some(profile),
        ..options
    }
}

impl Cluster {
    /// Drains and restarts each member in turn.
    fn deploy(&mut self) {
        for member in self.hosts.clone() {
            self.builder.wait(2_000, 5_000);
            self.builder
                .op(Op::Drain { member: member.clone(), deadline: Duration::from_secs(60) });
            self.builder.wait(5_000, 6_000);
            self.builder.op(Op::Boot(member));
        }
    }

    /// Adds faults that every promise covers, from the current time on.
    fn add_covered_faults(&mut self) {
        let from = self.builder.now;
        let earlier = std::mem::take(&mut self.builder.plan.ops);

        // With many faults at once, few writes are acknowledged.
        let per_mille = self.builder.pick(&[80, 150, 300]).unwrap_or_default();
        let further = [faults::any_backend(faults::power_failure)];
        let families =
            [faults::FAMILIES, store::FAMILIES, infrastructure_faults::FAMILIES, &further];
        for family in families.into_iter().flatten() {
            if (family.fits)(self.shape.backend) && self.builder.chance(per_mille) {
                self.spread(from, 2, family.events);
            }
        }
        for events in [faults::outlast_failover, fault_after_event] {
            if self.builder.chance(500) {
                self.spread(from, 3, events);
            }
        }

        if self.builder.plan.options.quorum.is_some() && self.builder.chance(200) {
            let fault =
                if self.builder.chance(750) { voters::lose_disk } else { voters::clone_disk };
            self.spread(from, 1, fault);
        }

        // The harness ends the faults that would last longer.
        let end = Duration::from_millis(from + self.shape.seconds * 1_500);
        let plan = &mut self.builder.plan;
        plan.ops.retain(|(at, op)| *at < end && Role::of(op, &plan.options) == Role::Fault);
        plan.ops.extend(earlier);
        plan.at(from + self.shape.seconds * 1_000, Op::Heal);
    }
}

/// Crashes or pauses a member right after an event. A drain often causes that event.
fn fault_after_event(cluster: &mut Cluster) {
    let Some(trigger) = cluster.builder.pick(&Trigger::ALL) else { return };
    let delay = cluster.builder.duration(1, 256).saturating_sub(Duration::from_millis(1));
    let lasts = cluster.builder.duration(100, 3 * cluster.detection());
    let pause = cluster.builder.chance(500).then_some(lasts);
    cluster.builder.op(Op::After(TriggeredFault { trigger, delay, pause }));

    if cluster.builder.chance(700) {
        faults::leave(cluster);
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{promise::Preconditions, runner::Cases};

    fn plans(profile: Profile) -> impl Iterator<Item = Plan> {
        let backends = Cases::BACKENDS.into_iter().filter(move |backend| profile.is_on(*backend));
        backends.flat_map(move |backend| (0..100).map(move |seed| plan(profile, backend, seed)))
    }

    #[test]
    fn every_plan_satisfies_the_preconditions_of_its_profile() {
        for profile in Profile::ALL {
            for plan in plans(profile) {
                let given = Preconditions::of(&plan);
                let is_satisfied = match profile {
                    Profile::Core | Profile::Placement => {
                        given.is_exclusive(&"c0".parse().unwrap())
                    }
                    Profile::Available => given.keeps_data,
                    Profile::DataLoss => given.has_witness,
                };

                assert!(is_satisfied, "{given:?}\n{plan}");
                assert_eq!(plan.to_string().parse::<Plan>().unwrap(), plan);
            }
        }
    }

    #[test]
    fn some_plans_only_deploy() {
        let faultless = plans(Profile::Core).filter(|plan| Preconditions::of(plan).is_faultless);
        assert!((10..60).contains(&faultless.count()));
    }
}

//! Maps each seed of a batch to a plan.

use std::ops::RangeInclusive;

use super::Case;
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, CLUSTER, Mode, Profile},
    scenario::{
        Scenario,
        cluster::{self, Shape, profiles},
    },
};

/// The scenario name reported for a plan loaded from a file.
pub const FILE: &str = "file";

/// Generates a plan per seed, cycling through modes and backends and picking random sizes.
#[derive(Debug, Clone)]
pub struct Cases {
    /// The plan generator.
    pub source: Source,
    /// The combinations of mode and backend to cycle through.
    pub kinds: Vec<(Mode, BackendKind)>,
    /// The range of member counts. Profiles and named scenarios ignore it.
    pub nodes: RangeInclusive<u64>,
    /// The range of child counts. Profiles and named scenarios ignore it.
    pub children: RangeInclusive<u64>,
    /// The duration of faults and requests, in seconds. Profiles and named scenarios ignore it.
    pub seconds: u64,
}

/// The generator of a batch's plans.
#[derive(Debug, Clone, Copy)]
pub enum Source {
    /// Random clusters.
    Cluster,
    /// The random plans of a profile, which the promises judge.
    Profile(Profile),
    /// A named scenario.
    Scenario(&'static Scenario),
}

impl Cases {
    /// All simulated backends.
    pub const BACKENDS: [BackendKind; 3] =
        [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip];

    /// Returns the supported combinations of mode and backend that match the given filters.
    pub fn kinds(mode: Option<Mode>, backend: Option<BackendKind>) -> Vec<(Mode, BackendKind)> {
        let modes = Mode::ALL.into_iter().filter(|it| mode.is_none_or(|only| only == *it));
        let kinds = modes.flat_map(|mode| Self::BACKENDS.map(|backend| (mode, backend)));
        kinds
            .filter(|(mode, kind)| mode.is_on(*kind) && backend.is_none_or(|only| only == *kind))
            .collect()
    }

    /// Generates the test case for `seed`.
    pub fn case(&self, seed: u64) -> Case {
        let turn = usize::try_from(seed % self.kinds.len().max(1) as u64).unwrap_or(0);
        let first = (Mode::Available, BackendKind::Hub);
        let (mode, backend) = self.kinds.get(turn).copied().unwrap_or(first);
        match self.source {
            Source::Scenario(scenario) => Case::of_scenario(scenario, backend, seed),
            Source::Profile(profile) => {
                let plan = profiles::plan(profile, self.backend_of(profile, seed), seed);
                let mode = Mode::of(plan.options.mode);
                Case { plan, scenario: profile.name(), mode, check: None }
            }
            Source::Cluster => {
                let plan = cluster::plan(self.shape(mode, backend, seed), seed);
                Case { plan, scenario: CLUSTER, mode, check: None }
            }
        }
    }

    /// Alternates between the store and gossip. `memory://` is only for tests, so it gets one seed in 21.
    fn backend_of(&self, profile: Profile, seed: u64) -> BackendKind {
        let preferred = match seed % 21 {
            0 => BackendKind::Hub,
            turn if turn % 2 == 0 => BackendKind::Store,
            _ => BackendKind::Gossip,
        };
        let is_selected = |backend: &BackendKind| {
            profile.is_on(*backend) && self.kinds.iter().any(|(_, kind)| kind == backend)
        };

        let mut backends = [preferred].into_iter().chain(Self::BACKENDS);
        backends.find(is_selected).unwrap_or(BackendKind::Store)
    }

    fn shape(&self, mode: Mode, backend: BackendKind, seed: u64) -> Shape {
        let drawn = |what: &str, sizes: &RangeInclusive<u64>| {
            let count = sizes.end().saturating_sub(*sizes.start()).saturating_add(1);
            sizes.start() + Draws::new(seed).below(what, "", 0, count)
        };
        let nodes = drawn("nodes", &self.nodes);
        let whole = |size: u64| usize::try_from(size).unwrap_or(usize::MAX);
        Shape {
            nodes: whole(nodes),
            children: whole(drawn("children", &self.children)),
            mode: mode.exclusivity(nodes),
            backend,
            seconds: self.seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario;

    fn cases(source: Source, mode: Option<Mode>, backend: Option<BackendKind>) -> Cases {
        let kinds = Cases::kinds(mode, backend);
        Cases { source, kinds, nodes: 2..=7, children: 5..=40, seconds: 60 }
    }

    #[test]
    fn seeds_cycle_through_modes_and_backends() {
        let all = cases(Source::Cluster, None, None);
        let mut seen: Vec<_> = (0..all.kinds.len() as u64)
            .map(|seed| (all.case(seed).mode, all.case(seed).plan.options.backend.to_string()))
            .collect();
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), all.kinds.len(), "{seen:?}");
        assert!(!seen.contains(&(Mode::Strict, "gossip".to_owned())), "gossip has no claims");
        assert_eq!(Cases::kinds(Some(Mode::Strict), Some(BackendKind::Gossip)), []);
    }

    #[test]
    fn sizes_are_in_range_and_deterministic() {
        let all = cases(Source::Cluster, Some(Mode::Quorum), None);
        let mut nodes: Vec<usize> = (0..200)
            .map(|seed| {
                let shape = all.shape(Mode::Quorum, BackendKind::Hub, seed);
                assert_eq!(shape, all.shape(Mode::Quorum, BackendKind::Hub, seed));
                assert!((5..=40).contains(&shape.children));
                shape.nodes
            })
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        assert_eq!(nodes, [2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn scenario_keeps_its_own_sizes() {
        let swarm = scenario::find("swarm").unwrap();
        let case = cases(Source::Scenario(swarm), None, Some(BackendKind::Hub)).case(3);
        assert_eq!((case.plan, case.scenario), ((swarm.plan)(3), "swarm"));
    }
}

//! Chooses the children that a rolling operation may stop now, by the core's rule for voluntary stops.
//!
//! A child that is not ready goes first and never waits. A ready child waits while it is in a scheduled run, while its
//! group has used up its [`disruption_budget`], and while it is the last ready child of its group.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use pogo::{ChildId, ChildSpec, backend::placement::disruption_budget};

use super::cluster::Children;
use crate::{
    client::{
        readiness::{is_disrupted, is_ready, is_suspended},
        scheduled_runs::is_in_progress,
    },
    text::REPLICA_OF,
};

/// Replicas are a group too, because they may be colocated or share their `spread` group with other children.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Spread(String),
    Replicas(String),
}

/// The groups of each child.
#[derive(Debug, Default)]
pub(crate) struct Groups(BTreeMap<ChildId, Vec<Group>>);

/// The children of one group, except paused and idle ones.
#[derive(Debug, Default)]
struct Tally {
    size: usize,
    ready: usize,
    disrupted: usize,
}

/// The limits of one batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) size: usize,
    /// Whether the children that are down may exceed `size`.
    pub(crate) takes_all_down: bool,
    pub(crate) interrupts_runs: bool,
}

/// The reason why a ready child may not stop now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    ScheduledRun,
    Budget,
    LastReady,
    /// The operation has broken another child of the group.
    BrokenSibling,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ScheduledRun => "it is in a scheduled run",
            Self::Budget => "other children of its group are starting or moving",
            Self::LastReady => "it is the last ready replica of its group",
            Self::BrokenSibling => "the same change has made a ready replica of its group fail",
        })
    }
}

impl Groups {
    pub(crate) fn new(specs: &[ChildSpec]) -> Self {
        let groups = |spec: &ChildSpec| {
            let spread = spec.placement.spread().map(|name| Group::Spread(name.to_owned()));
            let replicas = spec.labels.get(REPLICA_OF).cloned().map(Group::Replicas);
            (spec.id.clone(), spread.into_iter().chain(replicas).collect())
        };
        Self(specs.iter().map(groups).collect())
    }

    fn of(&self, id: &ChildId) -> &[Group] {
        self.0.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the children that are in a group with one of `ids`.
    pub(crate) fn siblings<'i>(
        &self,
        ids: impl IntoIterator<Item = &'i ChildId>,
    ) -> BTreeSet<&ChildId> {
        let groups: BTreeSet<_> = ids.into_iter().flat_map(|id| self.of(id)).collect();
        self.0.keys().filter(|id| self.of(id).iter().any(|group| groups.contains(group))).collect()
    }

    /// Counts the selected children. One that `children` lacks is broken: neither ready nor disrupted.
    fn tally(
        &self,
        children: &Children,
        select: impl Fn(&ChildId) -> bool,
    ) -> BTreeMap<&Group, Tally> {
        let mut tallies = BTreeMap::<_, Tally>::new();
        for (id, groups) in self.0.iter().filter(|(id, _)| select(id)) {
            let child = children.get(id);
            for group in groups.iter().filter(|_| !child.is_some_and(is_suspended)) {
                let tally = tallies.entry(group).or_default();
                tally.size += 1;
                tally.ready += usize::from(child.is_some_and(is_ready));
                tally.disrupted += usize::from(child.is_some_and(is_disrupted));
            }
        }
        tallies
    }

    /// Returns the next batch among `candidates`, and the obstacle of each candidate that has to wait. The ready
    /// siblings of the children in `broken` wait.
    pub(crate) fn next_batch(
        &self,
        mut candidates: Vec<ChildId>,
        children: &Children,
        broken: &BTreeSet<ChildId>,
        limits: Limits,
    ) -> (Vec<ChildId>, Vec<(ChildId, Obstacle)>) {
        let ready = |id: &ChildId| children.get(id).filter(|child| is_ready(child));
        // Among the ready children, stopping those that have crashed before costs the least.
        candidates.sort_by_cached_key(|id| ready(id).map(|child| child.restarts == 0));

        let mut tallies = self.tally(children, |_| true);
        let held = self.siblings(broken);
        let mut batch = Vec::new();
        let mut waiting = Vec::new();
        for id in candidates {
            let child = ready(&id);
            if batch.len() >= limits.size && (child.is_some() || !limits.takes_all_down) {
                break;
            }

            let mut groups = self.of(&id).iter().filter_map(|group| tallies.get(group));
            let obstacle = match child {
                None => None,
                Some(_) if held.contains(&id) => Some(Obstacle::BrokenSibling),
                Some(child) if is_in_progress(child) && !limits.interrupts_runs => {
                    Some(Obstacle::ScheduledRun)
                }
                Some(_) => groups.find_map(Tally::obstacle),
            };
            if let Some(obstacle) = obstacle {
                waiting.push((id, obstacle));
                continue;
            }

            // The later candidates must see this child as stopped.
            let is_counted =
                children.get(&id).is_some_and(|child| is_disrupted(child) || is_suspended(child));
            for group in self.of(&id) {
                let tally = tallies.entry(group).or_default();
                tally.ready -= usize::from(child.is_some());
                tally.disrupted += usize::from(!is_counted);
            }
            batch.push(id);
        }
        (batch, waiting)
    }

    /// Returns those of `ids` that a group needs, because none of its remaining children is ready.
    pub(crate) fn needed(&self, ids: &[ChildId], children: &Children) -> BTreeSet<ChildId> {
        let leaving: BTreeSet<_> = ids.iter().collect();
        let remaining = self.tally(children, |id| !leaving.contains(id));
        let is_needed = |id: &&ChildId| {
            let lacks_ready = |group| remaining.get(group).is_some_and(|tally| tally.ready == 0);
            children.get(*id).is_some_and(is_ready) && self.of(id).iter().any(lacks_ready)
        };
        ids.iter().filter(is_needed).cloned().collect()
    }
}

impl Tally {
    const fn obstacle(&self) -> Option<Obstacle> {
        if self.disrupted >= disruption_budget(self.size) {
            Some(Obstacle::Budget)
        } else if self.size > 1 && self.ready <= 1 {
            Some(Obstacle::LastReady)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use pogo::Status;
    use serde_json::json;

    use super::*;

    /// Parses groups such as `rs rb`: a letter for each replica that is ready, starting, in backoff, paused or busy
    /// with a job. The groups are named `a`, `b` and so on.
    fn cluster(text: &str) -> (Groups, Children) {
        let mut specs = Vec::new();
        let mut children = Children::new();
        for (group, states) in ('a'..).zip(text.split(' ')) {
            for (index, state) in states.chars().enumerate() {
                let id = format!("{group}{index}");
                let spec = json!({"id": id, "kind": "idle", "spread": group.to_string()});
                specs.push(crate::text::spec(spec).unwrap());
                let status = match state {
                    's' => Status::Starting,
                    'b' => Status::Backoff { last: String::new() },
                    'p' => Status::Paused,
                    _ => Status::Running,
                };
                let child = json!({
                    "id": id, "kind": "idle", "restarts": 0, "generation": 1, "labels": {}, "status": status,
                    "finding": {"running_since": (state == 'j').then_some("now")}
                });
                children.insert(id.parse().unwrap(), serde_json::from_value(child).unwrap());
            }
        }
        (Groups::new(&specs), children)
    }

    fn ids(text: &str) -> Vec<ChildId> {
        text.split_whitespace().map(|id| id.parse().unwrap()).collect()
    }

    const THREE: Limits = Limits { size: 3, takes_all_down: false, interrupts_runs: false };

    #[test]
    fn batch_keeps_to_the_budget_of_each_group() {
        for (states, expected) in [
            ("rr rrrr", "a0 b0"),
            ("r r r r", "a0 b0 c0"),
            ("rrrrrrrr", "a0 a1"),
            ("rrrrrrrb", "a7 a0"),
            ("rrbs", "a2 a3"),
            ("bbbb", "a0 a1 a2"),
            ("j r", "b0"),
        ] {
            let (groups, children) = cluster(states);
            let all = children.keys().cloned().collect();
            assert_eq!(
                groups.next_batch(all, &children, &[].into(), THREE).0,
                ids(expected),
                "{states}"
            );
        }
    }

    #[test]
    fn ready_child_waits_only_for_a_reason() {
        for (states, broken, expected) in [
            ("rrs", "", Some(Obstacle::Budget)),
            ("rrb", "", None),
            ("rrb", "a2", Some(Obstacle::BrokenSibling)),
            ("rr b", "b0", None),
            ("rb", "", Some(Obstacle::LastReady)),
            ("rp", "", None),
            ("j", "", Some(Obstacle::ScheduledRun)),
        ] {
            let (groups, children) = cluster(states);
            let broken = ids(broken).into_iter().collect();
            let (_, waiting) = groups.next_batch(ids("a0"), &children, &broken, THREE);
            assert_eq!(waiting.first().map(|(_, it)| *it), expected, "{states}");
        }
    }

    #[test]
    fn surplus_replica_is_needed_until_a_remaining_one_is_ready() {
        for (states, surplus, needed) in
            [("brb", "a1 a2", "a1"), ("rr", "a1", ""), ("rr", "a0 a1", ""), ("pr", "a1", "")]
        {
            let (groups, children) = cluster(states);
            assert_eq!(
                groups.needed(&ids(surplus), &children),
                ids(needed).into_iter().collect(),
                "{states}"
            );
        }
    }
}

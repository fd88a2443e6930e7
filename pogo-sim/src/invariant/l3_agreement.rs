//! L3: in steady state, all members agree on membership, specs and owners, and no healthy child is
//! starting or stopping.

use std::collections::BTreeSet;

use pogo_core::{
    id::{BootId, ChildId},
    time::Timestamp,
};

use super::{Counted, Law, Ledger, Violation};
use crate::{
    observed_state::{Instance, Picture},
    oracle::Oracle,
    steady_state::{Rest, is_healthy},
};

pub(crate) const AGREEMENT: &str = "L3 agreement";

#[derive(Debug, Default)]
pub(super) struct Agreement {
    ledger: Ledger,
}

impl Agreement {
    fn check_running(&self, child: &ChildId, instances: &[Instance]) -> Result<(), Violation> {
        if instances.iter().all(Instance::is_running) {
            return Ok(());
        }
        let hosts: Vec<&str> = instances.iter().map(|one| one.host.as_str()).collect();
        let hosts = hosts.join(" and ");
        self.broken(Some(child), format_args!("the child is still starting or stopping on {hosts}"))
    }
}

impl Counted for Agreement {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Agreement {
    fn name(&self) -> &'static str {
        AGREEMENT
    }

    fn may_rest(
        &mut self,
        _now: Timestamp,
        picture: &Picture,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        // This only ends an attempt early. `at_rest` repeats the check, and counts its allowances.
        let moving = picture.instances.iter().find(|(child, all)| {
            all.iter().any(|one| !one.is_running()) && is_healthy(child, picture, oracle)
        });
        moving.map_or(Ok(()), |(child, all)| self.check_running(child, all))
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (child, all) in &rest.picture.instances {
            self.ledger.excuse(self.check_running(child, all), rest.failure_allowances(child))?;
        }
        let live: BTreeSet<BootId> = rest.picture.hosts.values().map(|host| host.boot).collect();
        let Some((first, example)) = rest.nodes.first_key_value() else { return Ok(()) };
        for (host, node) in &rest.nodes {
            self.ledger.count();
            if node.members != live {
                let seen = &node.members;
                return self.broken(
                    None,
                    format_args!("{host} lists {seen:?}, but the live members are {live:?}"),
                );
            }
            if node.view != example.view {
                return self.broken(None, format_args!("views of {host} and {first} differ"));
            }
            if node.cordoned != example.cordoned {
                return self.broken(None, format_args!("{host} and {first} disagree on cordons"));
            }
            if node.specs != example.specs {
                return self.broken(None, format_args!("specs of {host} and {first} differ"));
            }
            for (child, known) in &node.known {
                if example.known.get(child) != Some(known) {
                    return self.broken(
                        Some(child),
                        format_args!("{host} and {first} disagree on the child's record or owner"),
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::steady_state::NodeView;

    fn broken_by(change: impl FnOnce(&mut NodeView)) -> bool {
        let mut world = World::of(Agreement::default(), &["a", "b"]);
        world.all_know(Some((stamp(5), true)), "a");
        world.rests().unwrap();
        change(world.nodes.get_mut(&name("b")).unwrap());
        world.rests().is_err()
    }

    #[test]
    fn each_difference_is_a_violation() {
        assert!(broken_by(|node| node.members.clear()));
        assert!(broken_by(|node| node.view = 7));
        assert!(broken_by(|node| node.specs = 7));
        assert!(broken_by(|node| node.cordoned = [boot("a")].into()));
        assert!(broken_by(|node| {
            node.known.get_mut(&child()).unwrap().owner = Some(name("b"));
        }));
        assert!(broken_by(|node| node.known.get_mut(&child()).unwrap().record = None));
    }

    #[test]
    fn starting_or_stopping_child_in_steady_state_is_a_violation() {
        let mut world = World::of(Agreement::default(), &["a"]);
        world.starts("a", 1).unwrap();
        assert!(world.rests().is_err());
        world.readies("a", 1).unwrap();
        world.all_know(None, "a");
        world.rests().unwrap();
        world.stops("a", 1).unwrap();
        assert!(world.rests().is_err());
    }

    #[test]
    fn dead_member_listed_by_all_members_is_a_violation() {
        let mut world = World::of(Agreement::default(), &["a", "b"]);
        world.all_know(None, "a");
        world.crashes("b");
        assert!(world.rests().is_err());
    }
}

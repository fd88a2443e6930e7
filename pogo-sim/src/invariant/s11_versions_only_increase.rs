//! S11: the incarnations and record versions that a member sees never decrease.
//!
//! Also, no view contains two processes with the same name, because placement would treat them as
//! one member (R13).

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, Incarnation, MemberName},
    record::Stamp,
    time::Timestamp,
};

use super::{Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, steady_state::Rest, trace_event::Fact};

#[derive(Debug, Default)]
pub(super) struct Monotone {
    ledger: Ledger,
    /// The latest incarnation that each process has seen of each other process.
    told: BTreeMap<(BootId, BootId), Incarnation>,
    /// The record that each process had for each child at the last steady-state check.
    known: BTreeMap<(BootId, ChildId), Stamp>,
    /// The member name of each process.
    names: BTreeMap<BootId, MemberName>,
    /// The member name used by each extra host that runs a duplicate of a member.
    machines: BTreeMap<MemberName, MemberName>,
}

impl Monotone {
    fn check_view(&self, host: &MemberName, members: &[BootId]) -> Result<(), Violation> {
        let mut seen = BTreeSet::new();
        for name in members.iter().filter_map(|boot| self.names.get(boot)) {
            self.ledger.count();
            if !seen.insert(name) {
                return self.broken(None, format_args!("{host} sees two processes named {name}"));
            }
        }
        Ok(())
    }
}

impl Counted for Monotone {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Monotone {
    fn name(&self) -> &'static str {
        "S11 monotone"
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Twin { host, name } => drop(self.machines.insert(host.clone(), name.clone())),
            Fact::Booted { host, boot } => {
                let name = self.machines.get(host).unwrap_or(host);
                self.names.insert(*boot, name.clone());
            }
            Fact::Views { host, members } => return self.check_view(host, members),
            _ => {}
        }
        let Fact::Sees { host, boot, incarnation, status: Some(_) } = fact else { return Ok(()) };
        let Some(reader) = picture.hosts.get(host) else { return Ok(()) };
        let before = self.told.insert((reader.boot, *boot), *incarnation);
        let Some(before) = before else { return Ok(()) };
        self.ledger.count();
        if before <= *incarnation {
            return Ok(());
        }
        self.broken(
            None,
            format_args!("{host} saw incarnation {incarnation} of {boot:?} after {before}"),
        )
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (host, node) in &rest.nodes {
            let Some(boot) = rest.picture.hosts.get(host).map(|host| host.boot) else { continue };
            for (child, known) in &node.known {
                let Some((stamp, _)) = known.record else { continue };
                let before = self.known.insert((boot, child.clone()), stamp);
                self.ledger.count();
                if before > Some(stamp) {
                    return self.broken(
                        Some(child),
                        format_args!(
                            "{host} has record {stamp:?}, older than its earlier {before:?}"
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::membership::MemberStatus;

    use super::{super::fixture::*, *};

    #[test]
    fn older_incarnation_after_a_newer_one_is_a_violation() {
        let mut world = World::of(Monotone::default(), &["a", "b"]);
        let told = |number| Fact::Sees {
            host: name("a"),
            boot: boot("b"),
            incarnation: Incarnation::new(number),
            status: Some(MemberStatus::Active),
        };
        world.see(&told(3)).unwrap();
        world.see(&told(3)).unwrap();
        assert!(world.see(&told(2)).is_err());
    }

    #[test]
    fn view_with_two_incarnations_of_one_name_is_a_violation() {
        let mut world = World::of(Monotone::default(), &["a", "b"]);
        world.see(&Fact::Booted { host: name("b"), boot: boot("later") }).unwrap();
        let views = |members| Fact::Views { host: name("a"), members };
        world.see(&views(vec![boot("a"), boot("later")])).unwrap();
        assert!(world.see(&views(vec![boot("a"), boot("b"), boot("later")])).is_err());
    }

    #[test]
    fn older_record_after_a_newer_one_is_a_violation() {
        let mut world = World::of(Monotone::default(), &["a", "b"]);
        world.all_know(Some((stamp(5), true)), "a");
        world.rests().unwrap();
        world.all_know(Some((stamp(4), true)), "a");
        assert!(world.rests().is_err());
        world.all_know(Some((stamp(6), false)), "a");
        world.rests().unwrap();
    }
}

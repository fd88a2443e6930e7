//! S26: in steady state, a child is paused if its last acknowledged request was a pause, and not otherwise (R32).
//!
//! Calls, restarts, replacements and lists do not resume it. All members agree on whether a child is paused, and a
//! paused child has no instance. No child is still idle, because the harness calls every idle child
//! that no alarm must wake. In the test kit, a child may stay idle if all members agree on that.

use pogo_core::{id::ChildId, node::Status, time::Timestamp};

use super::{Counted, Law, Ledger, Violation};
use crate::steady_state::Rest;

#[derive(Debug, Default)]
pub(super) struct Suspension {
    ledger: Ledger,
}

impl Suspension {
    fn check(&self, child: &ChildId, rest: &Rest<'_>) -> Result<(), Violation> {
        self.ledger.count();
        let is_alive = |boot| rest.picture.hosts.values().any(|it| it.boot == boot);
        let expected =
            rest.oracle.is_paused(child, is_alive).unwrap_or_else(|| rest.is_paused(child));
        for (host, node) in &rest.nodes {
            let Some(status) = node.children.get(child).map(|it| &it.status) else { continue };
            let must_wake = *status == Status::Idle && !rest.is_idle(child);
            if must_wake || (*status == Status::Paused) != expected {
                let what = format_args!(
                    "{host} lists the child as {status:?}, expected paused: {expected}"
                );
                return self.broken(Some(child), what);
            }
        }
        match rest
            .picture
            .of(child)
            .first()
            .filter(|_| rest.is_paused(child) || rest.is_idle(child))
        {
            Some(instance) => {
                self.broken(Some(child), format_args!("{} runs a suspended child", instance.host))
            }
            None => Ok(()),
        }
    }
}

impl Counted for Suspension {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Suspension {
    fn name(&self) -> &'static str {
        "S26 suspension"
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        rest.oracle.children().try_for_each(|child| self.check(child, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::{oracle::Toggle, plan::ChildPlan};

    fn holds(world: &mut World<Suspension>, statuses: [Status; 2]) -> bool {
        for (node, status) in world.nodes.values_mut().zip(statuses) {
            node.children.get_mut(&child()).unwrap().status = status;
        }
        world.rests().is_ok()
    }

    #[test]
    fn last_acknowledged_pause_or_resume_decides() {
        use Status::{Idle, Paused, Running};
        let mut world = World::of(Suspension::default(), &["a", "b"]);
        let accepts = |world: &mut World<Suspension>, toggle: Option<Toggle>| {
            let index = world.oracle.changes(&child()).len();
            world.accepts(Some(ChildPlan::default()), stamp(5));
            if let Some(toggle) = toggle {
                world.oracle.mark_toggle(&child(), index, toggle);
            }
        };
        accepts(&mut world, None);
        world.all_know(Some((stamp(5), true)), "a");
        assert!(holds(&mut world, [Running, Running]));
        assert!(!holds(&mut world, [Paused, Paused]) && !holds(&mut world, [Idle, Idle]));
        accepts(&mut world, Some(Toggle::Pause));
        accepts(&mut world, None);
        assert!(!holds(&mut world, [Running, Running]) && !holds(&mut world, [Paused, Running]));
        assert!(holds(&mut world, [Paused, Paused]));
        world.starts("a", 1).unwrap();
        assert!(world.rests().is_err());
        accepts(&mut world, Some(Toggle::Resume));
        assert!(holds(&mut world, [Running, Running]));
    }
}

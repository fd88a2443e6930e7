//! Internal consistency checks (S12), which the simulator runs after every step.

use std::collections::BTreeMap;

use super::{KindCounts, Listing, Node, Violation, child::Local, timers::Timer};
use crate::id::Kind;

impl Node {
    /// Checks that the node's internal state is consistent.
    ///
    /// # Errors
    /// Returns the first violated invariant.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        let violation = |what: String| Err(Violation { law: "S12", what });
        for (id, child) in self.children.iter() {
            if child.local().is_some_and(Local::is_active)
                && child.needs_claim(&self.config)
                && child.detail().claim.token().is_none()
            {
                return violation(format!("{id}: a strict run without a claim"));
            }
            if child.detail().claim.needs_release() && !child.needs_claim(&self.config) {
                return violation(format!("{id}: a claim is held without a strict instance"));
            }
            if child.detail().wanted_here != self.moves.wants(id) {
                return violation(format!(
                    "{id}: the handover request flag disagrees with the move queue"
                ));
            }
            if child.detail().wanted_here && child.local().is_some_and(|it| it.run().is_some()) {
                return violation(format!(
                    "{id}: a handover is requested although the child runs here"
                ));
            }
            if let Some(due) = child.detail().due
                && !self.timers.has(&Timer::Child(id.clone()), due)
            {
                return violation(format!("{id}: its deadline is missing from the timer queue"));
            }
            if child.live_spec().is_some() != child.pool.is_some() {
                return violation(format!(
                    "{id}: a child must have a pool exactly if it has a spec"
                ));
            }
            if let (Some(owner), Some(pool)) = (child.owner(), child.pool)
                && !self.children.pools.is_eligible(pool, owner)
            {
                return violation(format!("{id}: its owner is not eligible"));
            }
            let best =
                self.balance().sticky_owner(child).or_else(|| self.children.hash_owner(id, child));
            if child.pool.is_some() && best != child.owner() {
                return violation(format!("{id}: placement selects another owner"));
            }
        }
        if let Some(id) = self.start_limits.leaked(&self.children) {
            return violation(format!("{id}: it counts as a start, but has no instance"));
        }
        let due = self.children.iter().filter(|(_, child)| child.detail().due.is_some()).count();
        if due != self.timers.subjects().filter(|it| matches!(it, Timer::Child(_))).count() {
            return violation("a child timer has no matching child".to_owned());
        }
        Ok(())
    }

    /// Checks the counts by kind against a full listing. All outputs must have been polled.
    ///
    /// # Errors
    /// Returns both results if they differ.
    pub fn check_counts(&self) -> Result<(), Violation> {
        let mut listed = BTreeMap::<Kind, KindCounts>::new();
        for child in self.inspect().children(Listing::Global) {
            let counts = listed.entry(child.kind).or_default();
            *counts.by_status.entry(child.status.name()).or_default() += 1;
            counts.unhealthy += u64::from(child.unhealthy.is_some());
        }
        for child in self.inspect().children(Listing::Local) {
            listed.entry(child.kind).or_default().local += 1;
        }
        let counted = self.inspect().kind_counts();
        if counted == listed {
            return Ok(());
        }
        Err(Violation { law: "L8", what: format!("lists {listed:?}, but counts {counted:?}") })
    }
}

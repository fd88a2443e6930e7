//! Internal consistency checks (S12), which the simulator runs after every step.

use super::{Node, Violation, child::Local, timers::Timer};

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
        let due = self.children.iter().filter(|(_, child)| child.detail().due.is_some()).count();
        if due != self.timers.subjects().filter(|it| matches!(it, Timer::Child(_))).count() {
            return violation("a child timer has no matching child".to_owned());
        }
        Ok(())
    }
}

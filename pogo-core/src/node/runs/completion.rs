//! Builds the record of a finished child, with the error that ended it (R4).

use std::sync::Arc;

use crate::{
    id::ChildId,
    node::{Feature, Node, register},
    record::{Record, Stage},
};

/// The maximum number of characters of a stored error.
const FAILURE_CHARS: usize = 1_024;

impl Node {
    /// Returns the record that marks a child as finished.
    pub(super) fn completion_record(&self, id: &ChildId) -> Option<Record> {
        let child = self.children.get(id)?;
        let desired = child.desired()?;
        // A run that ends by itself still has its instance.
        let is_interrupted = child.local().is_none() && child.reports().next().is_none();
        let failure = child
            .local()
            .and_then(|local| local.extras().failure.as_deref())
            .or_else(|| is_interrupted.then_some("it was stopped before it finished"))
            .zip(self.session.me.as_ref())
            .map(|(text, me)| {
                Arc::new((me.name.clone(), text.chars().take(FAILURE_CHARS).collect::<String>()))
            });
        // A 0.1.0 member finds the error only in a report that has the record's version.
        if self.members.all_support(Feature::Sets) {
            register::finished(desired, failure)
        } else {
            self.staged_record(id, Stage::Done)
        }
    }
}

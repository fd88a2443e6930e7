//! Builds the record of a finished child, with the error that ended it (R4).

use std::sync::Arc;

use crate::{
    id::ChildId,
    node::{
        Feature, Node,
        wire::{Encoding, SpecRecord},
    },
    record::{Record, Stage, Stamp, Version},
};

/// The maximum number of characters of a stored error.
const FAILURE_CHARS: usize = 1_024;

impl Node {
    /// Returns the record that marks a child as finished. An error changes the value, so it needs
    /// the next version, which loses to any concurrent change by a client.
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
        let changed = desired
            .value()
            .filter(|it| it.failure != failure && self.members.all_support(Feature::Sets));
        let with_failure = changed.and_then(|value| {
            let bytes = SpecRecord { failure, ..value }.write(Encoding::Short).ok()?;
            let ran = desired.version;
            let version = Version::of(ran.hlc, ran.author, Some(&bytes)).succeeding(ran);
            let stamp = Stamp { version, stage: Stage::Done };
            (version > ran).then_some(Record { stamp, value: Some(bytes) })
        });
        with_failure.or_else(|| self.staged_record(id, Stage::Done))
    }
}

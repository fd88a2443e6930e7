//! State that an instance left for another one as it gave way to that (R8, R9).

use super::local::Phase;
use crate::{
    id::{BootId, ChildId},
    node::{
        Event, Node, Output,
        wire::{StateRecord, state_key},
    },
};

impl Node {
    /// Gives `value` to the instance here, for which `by` left it. Where that has gone on elsewhere
    /// meanwhile its state follows it, but not to `by`, whose report may be older than the state.
    pub(in crate::node) fn absorb(&mut self, id: &ChildId, by: BootId, value: StateRecord) {
        let Some(child) = self.children.get_mut(id) else { return };
        let local = child.local.as_ref();
        let running = local.filter(|local| matches!(local.phase, Phase::Running { .. }));
        let keeps = local.is_some_and(|local| local.keeps);
        let mut others = child.reports.iter().filter(|seen| seen.is_running() && seen.by != by);
        let heir = others.next().map(|seen| seen.by);
        let is_wanted = child.wanted().is_some();
        let lineage = child.last_lineage.next();
        let follows =
            |to| StateRecord { lineage, absorb_by: Some(to), ..value.clone() }.pack().ok();
        if let Some(run) = running.and_then(|local| local.run) {
            self.emit(Output::Absorb { child: id.clone(), run, state: value.state });
        } else if let Some(bytes) = heir.filter(|_| is_wanted && !keeps).and_then(follows) {
            child.last_lineage = lineage;
            self.put_fact(state_key(id), Some(bytes));
        } else if is_wanted {
            let reason = "the instance that was to take it over has ended".to_owned();
            self.tell(Event::HandoverLost { id: id.clone(), reason });
        }
        // It took the place of what the instance here keeps.
        self.keep_again(id);
    }
}

//! The runs of this member that can be asked.

use std::sync::{Arc, PoisonError, RwLock};

use rustc_hash::FxHashMap;

use crate::{id::ChildId, runtime::run::Run};

/// Runs by their child. Where two of one child overlap, the later one is asked.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Here(RwLock<FxHashMap<ChildId, Arc<Run>>>);

impl Here {
    /// A run begins.
    pub(in crate::runtime) fn begin(&self, run: Arc<Run>) {
        let mut runs = self.0.write().unwrap_or_else(PoisonError::into_inner);
        runs.insert(run.start.child.clone(), run);
    }

    /// Nothing of a run is left.
    pub(in crate::runtime) fn end(&self, run: &Run) {
        let mut runs = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if runs.get(&run.start.child).is_some_and(|it| it.start.run == run.start.run) {
            runs.remove(&run.start.child);
        }
    }

    pub(super) fn run(&self, child: &ChildId) -> Option<Arc<Run>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(child).cloned()
    }
}

//! The record in which a member publishes the result of its drain (R23).

use serde::{Deserialize, Serialize};

use crate::{
    id::ChildId,
    node::{DrainReport, Drained, StopDelay},
};

/// The most bytes of ids in one record.
const BYTES: usize = 256 * 1024;
/// The bytes that an entry takes besides its id.
const ENTRY_BYTES: usize = 20;

/// The value of the owned record `d`, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(in crate::node) struct DrainRecord {
    moved: Vec<ChildId>,
    stopped: Vec<ChildId>,
    left_behind: Vec<ChildId>,
    not_ready: Vec<ChildId>,
    state_lost: Vec<ChildId>,
    interrupted: Vec<ChildId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    aborted: Vec<ChildId>,
    overridden: Vec<(ChildId, StopDelay)>,
    omitted: usize,
}

impl From<DrainReport> for DrainRecord {
    /// Keeps as many entries as fit, and those that decide the drain's success first.
    fn from(report: DrainReport) -> Self {
        let mut budget = Budget { bytes: BYTES, omitted: report.omitted };
        let left_behind = budget.keep(report.children.left_behind, |id| id);
        let not_ready = budget.keep(report.not_ready, |id| id);
        let state_lost = budget.keep(report.state_lost, |id| id);
        let interrupted = budget.keep(report.interrupted, |id| id);
        let aborted = budget.keep(report.aborted, |id| id);
        let overridden = budget.keep(report.overridden, |(id, _)| id);
        let stopped = budget.keep(report.children.stopped, |id| id);
        let moved = budget.keep(report.children.moved, |id| id);
        let omitted = budget.omitted;
        Self {
            moved,
            stopped,
            left_behind,
            not_ready,
            state_lost,
            interrupted,
            aborted,
            overridden,
            omitted,
        }
    }
}

impl From<DrainRecord> for DrainReport {
    fn from(record: DrainRecord) -> Self {
        let DrainRecord {
            moved,
            stopped,
            left_behind,
            not_ready,
            state_lost,
            interrupted,
            aborted,
            overridden,
            omitted,
        } = record;
        let children = Drained { moved, stopped, left_behind };
        Self { children, state_lost, interrupted, not_ready, overridden, omitted, aborted }
    }
}

struct Budget {
    bytes: usize,
    omitted: usize,
}

impl Budget {
    fn keep<T>(&mut self, mut entries: Vec<T>, id: impl Fn(&T) -> &ChildId) -> Vec<T> {
        entries.retain(|entry| {
            self.bytes = self.bytes.saturating_sub(id(entry).as_str().len() + ENTRY_BYTES);
            self.omitted += usize::from(self.bytes == 0);
            self.bytes > 0
        });
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::{super::to_json, *};

    #[test]
    fn large_result_is_truncated_and_keeps_its_failures() {
        let ids: Vec<_> = (0..20_000).map(|n| ChildId::new(format!("room/{n}")).unwrap()).collect();
        let children = Drained { moved: ids.clone(), ..Drained::default() };
        let report =
            DrainReport { children, not_ready: ids[..1].to_vec(), ..DrainReport::default() };
        let record = DrainRecord::from(report);
        assert!(to_json(&record).unwrap().len() <= BYTES);
        let report = DrainReport::from(record);
        assert!(!report.is_complete());
        assert_eq!(report.children.moved.len() + report.omitted, ids.len());
    }
}

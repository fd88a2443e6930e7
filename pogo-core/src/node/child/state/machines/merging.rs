//! Merging: tracks the forks that a run has received from superseded instances (R8).

use std::collections::VecDeque;

use crate::{history::Branch, node::StateUsage};

/// The forks that an instance's run must merge.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Merging {
    mode: Mode,
    /// The forks that the run has received and not read, oldest first.
    unread: VecDeque<Branch>,
    /// Whether the run could not decode a fork.
    has_failed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// No run has asked for forks.
    Ignores,
    /// A run has called `absorbed`.
    Merges,
}

/// What follows from a run's report about a fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::child) enum AfterUsage {
    Nothing,
    /// The run has merged this fork, so its record is no longer needed.
    Delete(Branch),
    /// The run will never read the fork.
    ReportLoss,
}

impl Merging {
    pub(super) const fn new() -> Self {
        Self { mode: Mode::Ignores, unread: VecDeque::new(), has_failed: false }
    }

    pub(in crate::node::child) fn merges(&self) -> bool {
        self.mode == Mode::Merges
    }

    /// Records that a run has asked for forks.
    pub(in crate::node::child) const fn enable(&mut self) {
        self.mode = Mode::Merges;
    }

    pub(in crate::node::child) fn deliver(&mut self, fork: Branch) {
        self.unread.push_back(fork);
    }

    /// Handles what the run has done with the oldest fork that it has not read.
    pub(in crate::node::child) fn on_usage(&mut self, usage: StateUsage) -> AfterUsage {
        if usage == StateUsage::DoesNotMerge {
            return AfterUsage::ReportLoss;
        }
        self.has_failed |= usage == StateUsage::MergeFailed;
        let merged = self.unread.pop_front().filter(|_| usage == StateUsage::Merged);
        merged.map_or(AfterUsage::Nothing, AfterUsage::Delete)
    }

    /// Forgets the forks of a run that has exited. Returns whether one that it should have merged must be reported.
    pub(in crate::node::child) fn end_run(&mut self) -> bool {
        let has_unread = !std::mem::take(&mut self.unread).is_empty() && self.merges();
        std::mem::take(&mut self.has_failed) || has_unread
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::BootId;

    fn fork(number: u64) -> Branch {
        Branch::new(BootId::from_random(1), &[number])
    }

    fn with_two_forks() -> Merging {
        let mut merging = Merging::new();
        merging.enable();
        merging.deliver(fork(1));
        merging.deliver(fork(2));
        merging
    }

    #[test]
    fn merged_forks_are_deleted_in_order_of_delivery() {
        let mut merging = with_two_forks();
        assert_eq!(merging.on_usage(StateUsage::Merged), AfterUsage::Delete(fork(1)));
        assert_eq!(merging.on_usage(StateUsage::Merged), AfterUsage::Delete(fork(2)));
        assert!(!merging.end_run());
    }

    #[test]
    fn undecodable_fork_is_retained_and_reported_at_the_exit() {
        let mut merging = with_two_forks();
        assert_eq!(merging.on_usage(StateUsage::MergeFailed), AfterUsage::Nothing);
        assert_eq!(merging.on_usage(StateUsage::Merged), AfterUsage::Delete(fork(2)));
        assert!(merging.end_run());
        assert!(!merging.end_run());
    }

    #[test]
    fn unread_fork_is_reported_at_the_exit_if_the_run_merges_and_at_once_otherwise() {
        assert!(with_two_forks().end_run());
        let mut merging = Merging::new();
        merging.deliver(fork(1));
        assert_eq!(merging.on_usage(StateUsage::DoesNotMerge), AfterUsage::ReportLoss);
        assert!(!merging.end_run());
    }
}

//! Decides whether a check passes, and counts the checks of one invariant and their allowances.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use serde::Serialize;

use super::{Allowance, Allowances};

/// The checks that one invariant has made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CheckCounts {
    /// The number of checks.
    pub checked: u64,
    /// The checks to which an allowance applied, so that they could not fail.
    pub excused: u64,
    /// The excused checks that would otherwise have failed.
    pub needed: u64,
    /// The counts of each allowance that applied, by name.
    pub allowances: BTreeMap<&'static str, AllowanceCounts>,
}

/// The checks of one invariant to which one allowance applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AllowanceCounts {
    /// The number of those checks. Other allowances may have applied to them too.
    pub excused: u64,
    /// The checks that would have failed without this allowance alone.
    pub needed: u64,
}

impl CheckCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.checked += other.checked;
        self.excused += other.excused;
        self.needed += other.needed;
        for (name, counts) in &other.allowances {
            let sum = self.allowances.entry(name).or_default();
            sum.excused += counts.excused;
            sum.needed += counts.needed;
        }
    }
}

/// The record of one invariant's checks. It is shared, so that a check can borrow the rest of its invariant.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    counts: RefCell<CheckCounts>,
    disabled: Cell<Allowances>,
}

impl Ledger {
    /// Counts a check that has no allowance.
    pub(super) fn count(&self) {
        self.counts.borrow_mut().checked += 1;
    }

    /// Counts a check, and returns whether its rule `holds` or an allowance applies.
    #[must_use]
    pub(super) fn accepts(&self, holds: bool, allowances: Allowances) -> bool {
        self.count();
        let allowances = allowances.without(self.disabled.get());
        if allowances.is_empty() {
            return holds;
        }
        let mut counts = self.counts.borrow_mut();
        counts.excused += 1;
        counts.needed += u64::from(!holds);
        for allowance in allowances.iter() {
            let uses = counts.allowances.entry(allowance.name()).or_default();
            uses.excused += 1;
            uses.needed += u64::from(!holds && allowances.len() == 1);
        }
        true
    }

    /// Counts a check whose rule holds.
    pub(super) fn pass(&self, allowances: Allowances) {
        _ = self.accepts(true, allowances);
    }

    /// Counts a check, and returns its `result` unless an allowance applies.
    pub(super) fn excuse<E>(&self, result: Result<(), E>, allowances: Allowances) -> Result<(), E> {
        if self.accepts(result.is_ok(), allowances) { Ok(()) } else { result }
    }

    pub(super) fn disable(&self, allowance: Allowance) {
        self.disabled.set(self.disabled.get() | allowance.when(true));
    }

    /// Returns the counts, and resets them.
    pub(super) fn take(&self) -> CheckCounts {
        self.counts.take()
    }

    pub(super) fn add(&self, counts: &CheckCounts) {
        self.counts.borrow_mut().add(counts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowance_is_needed_only_if_nothing_else_lets_the_check_pass() {
        let ledger = Ledger::default();
        let jump = Allowance::ClockJump.when(true);
        assert!(ledger.accepts(true, jump));
        assert!(ledger.accepts(false, jump));
        assert!(ledger.accepts(false, jump | Allowance::FailingChild.when(true)));
        assert!(!ledger.accepts(false, Allowance::FailingChild.when(false)));
        let counts = ledger.take();
        assert_eq!([counts.checked, counts.excused, counts.needed], [4, 3, 2]);
        assert_eq!(counts.allowances["clock-jump"], AllowanceCounts { excused: 3, needed: 1 });
        assert_eq!(counts.allowances["failing-child"], AllowanceCounts { excused: 1, needed: 0 });
    }

    #[test]
    fn disabled_allowance_excuses_nothing() {
        let ledger = Ledger::default();
        ledger.disable(Allowance::ClockJump);
        assert!(!ledger.accepts(false, Allowance::ClockJump.when(true)));
        assert!(ledger.accepts(false, Allowance::FailingChild.when(true)));
    }
}

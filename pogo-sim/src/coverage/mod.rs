//! Counts the interesting states that simulation runs reach, and the checks of the invariants.
//!
//! An invariant proves little if no run exercises it. States are detected from facts and from node
//! inputs and outputs, so the core needs no test hooks. If a large batch misses a state, either the
//! plan generator or the product has regressed.

mod collector;
mod matrix;
mod states;

use std::{collections::BTreeMap, fmt};

use self::states::{By, STATES, State};
pub(crate) use self::{
    collector::Watch,
    states::{KEPT_IN_FULL, REFUTED, RENEWED_LATE, UNCONFIRMED},
};
use crate::{
    invariant::CheckCounts,
    plan::{BackendKind, Mode},
};

/// The number of seeds that is expected to reach every state.
pub const ENOUGH: u64 = 2_000;

/// The width of a matrix column, in characters.
const COLUMN: usize = 12;

/// The coverage counts of one run or of a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of runs that reached each state, by state name.
    reached: BTreeMap<&'static str, u64>,
    /// The number of inputs, by child status and kind of input.
    cells: BTreeMap<(&'static str, &'static str), u64>,
    /// The number of runs, by mode and backend.
    runs: BTreeMap<(Mode, String), u64>,
    /// The checks of each invariant, by its name.
    checks: BTreeMap<&'static str, CheckCounts>,
}

impl Coverage {
    /// Adds the counts of `other` to these counts.
    pub fn add(&mut self, other: &Self) {
        for (name, runs) in &other.reached {
            *self.reached.entry(name).or_default() += runs;
        }
        for (cell, inputs) in &other.cells {
            *self.cells.entry(*cell).or_default() += inputs;
        }
        for (name, counts) in &other.checks {
            self.checks.entry(name).or_default().add(counts);
        }
        for (kind, runs) in &other.runs {
            *self.runs.entry(kind.clone()).or_default() += runs;
        }
    }

    /// Returns each state with the number of runs that reached it. If the simulator cannot reach a
    /// state yet, the error names the missing feature.
    pub fn states(&self) -> impl Iterator<Item = (&'static str, Result<u64, &'static str>)> {
        STATES.iter().map(|state| match state.by {
            By::Waits(what) => (state.name, Err(what)),
            _ => (state.name, Ok(self.reached.get(state.name).copied().unwrap_or(0))),
        })
    }

    /// Returns the states that the batch should have reached but did not.
    ///
    /// The list is empty until there are [`ENOUGH`] runs. A state that needs a particular mode or
    /// backend is required only if the batch included it.
    pub fn missing(&self) -> Vec<&'static str> {
        if self.runs.values().sum::<u64>() < ENOUGH {
            return Vec::new();
        }
        let is_due = |state: &&State| {
            let mut runs = self.runs.keys();
            runs.any(|(mode, backend)| {
                state.mode.is_none_or(|needed| needed == *mode)
                    && state.backend.is_none_or(|needed| needed == backend)
            })
        };
        let missing = STATES.iter().filter(|state| {
            !matches!(state.by, By::Waits(_)) && !self.reached.contains_key(state.name)
        });
        missing.filter(is_due).map(|state| state.name).collect()
    }

    /// Returns the number of (child status, input) combinations that occurred.
    pub fn cells(&self) -> usize {
        self.cells.len()
    }

    /// Returns the checked and excused counts of each invariant, by its id and name.
    pub const fn checks(&self) -> &BTreeMap<&'static str, CheckCounts> {
        &self.checks
    }

    /// Prints one line per invariant, and below it one per allowance that applied.
    fn write_checks(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n   checked    excused   share     needed  invariant and its allowances")?;
        let mut checks: Vec<_> = self.checks.iter().collect();
        // A shorter id has a lower number.
        checks.sort_by_key(|(name, _)| (name.chars().next(), name.find(' ')));
        for (name, CheckCounts { checked, excused, needed, allowances }) in checks {
            let share = |part: u64| {
                let permille = (part * 1_000 + checked / 2) / checked.max(&1);
                format!("{:>4}.{}%", permille / 10, permille % 10)
            };
            writeln!(f, "{checked:>10} {excused:>10} {} {needed:>10}  {name}", share(*excused))?;
            for (name, it) in allowances {
                writeln!(
                    f,
                    "{:>21} {} {:>10}    {name}",
                    it.excused,
                    share(it.excused),
                    it.needed
                )?;
            }
        }
        Ok(())
    }

    /// Counts one run with this mode and backend.
    pub(crate) fn count_run(&mut self, mode: Mode, backend: BackendKind) {
        *self.runs.entry((mode, backend.to_string())).or_default() += 1;
    }

    fn reach(&mut self, name: &'static str) {
        self.reached.insert(name, 1);
    }

    /// Marks the matching states as reached and removes them from `open`.
    fn reach_first<F>(
        &mut self,
        open: &mut Vec<(&'static str, F)>,
        is_reached: impl Fn(&F) -> bool,
    ) {
        open.retain(|(name, by)| {
            let reached = is_reached(by);
            if reached {
                self.reach(name);
            }
            !reached
        });
    }
}

/// Prints one line per state, followed by the checks and the matrix of statuses and inputs.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>8}  state", "seeds")?;
        for (name, reached) in self.states() {
            match reached {
                Ok(runs) => writeln!(f, "{runs:>8}  {name}")?,
                Err(what) => writeln!(f, "{:>8}  {name} (waits for {what})", "-")?,
            }
        }
        self.write_checks(f)?;
        writeln!(f, "\nnode inputs, by the status of the child at the time")?;
        write!(f, "{:<16}", "")?;
        for phase in matrix::PHASES {
            write!(f, "{phase:>COLUMN$}")?;
        }
        writeln!(f)?;
        for input in matrix::INPUTS {
            write!(f, "{input:<16}")?;
            for phase in matrix::PHASES {
                match self.cells.get(&(*phase, *input)) {
                    Some(count) => write!(f, "{count:>COLUMN$}")?,
                    None => write!(f, "{:>COLUMN$}", "-")?,
                }
            }
            writeln!(f)?;
        }
        let all = matrix::PHASES.len() * matrix::INPUTS.len();
        write!(f, "{} of {all} cells reached", self.cells.len())
    }
}

#[cfg(test)]
mod tests;

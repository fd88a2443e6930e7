//! The set of due times that have started. It prevents repeats after the clock is set back.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::{
    cron::CronSchedule,
    record::{from_millis, to_millis},
};

const MAX_RANGES: usize = 8;

/// Sorted, inclusive ranges of Unix milliseconds. To bound their number, they may also cover due
/// times that were skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Started(Vec<(u64, u64)>);

impl Started {
    pub(crate) fn all_until(millis: u64) -> Self {
        Self(vec![(0, millis)])
    }

    pub(crate) fn contains(&self, due: SystemTime) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&to_millis(due)))
    }

    pub(crate) fn insert(&mut self, due: SystemTime, cron: &CronSchedule) {
        if self.contains(due) {
            return;
        }
        let millis = to_millis(due);
        let index = self.0.partition_point(|(first, _)| *first < millis);
        match index.checked_sub(1).and_then(|previous| self.0.get_mut(previous)) {
            Some((_, last)) if cron.after(from_millis(*last)) == Some(due) => *last = millis,
            _ => self.0.insert(index, (millis, millis)),
        }
        if self.0.len() > MAX_RANGES {
            self.close_gap(millis);
        }
    }

    /// Closes the gap that is smallest for its age. A corrected clock returns to a large, recent one.
    fn close_gap(&mut self, now: u64) {
        let gaps = self.0.iter().zip(self.0.iter().skip(1)).enumerate();
        let gap = gaps.max_by_key(|(_, (left, right))| {
            now.abs_diff(right.0).min(now.abs_diff(left.1)).saturating_mul(1_000)
                / right.0.abs_diff(left.1).max(1)
        });
        if let Some((index, (&(first, _), &(_, last)))) = gap {
            self.0.splice(index..=index + 1, [(first, last)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounded_set_keeps_every_start_and_the_gap_of_a_clock_jump() {
        let cron = CronSchedule::new("@every 1s", None).unwrap();
        let seconds = (0..300).chain(90_000..90_300).chain(400..700).step_by(3);
        let mut dues = seconds.map(|second| from_millis(second * 1_000));
        let mut started = Started::default();
        for due in dues.clone() {
            assert!(!started.contains(due));
            started.insert(due, &cron);
        }
        assert!(dues.all(|due| started.contains(due)));
        assert_eq!(started.0.len(), MAX_RANGES);
    }
}

//! Finds the child that successive member crashes have in common (R11).
//!
//! Each crash narrows the suspects to those that were running on the crashed member. Innocent children
//! move together with the culprit, so the remaining suspects then start in turns.

use std::time::Duration;

use crate::{
    id::{BootId, MemberId},
    node::wire::{Measure, Suspicion},
};

/// A child that has run for longer than this before a crash is detected is no suspect.
pub(in crate::node) const LONGEST_RUN: Duration = Duration::from_secs(90);
/// The number of successive crashes from which the suspects are named.
const NAME_FROM: u32 = 3;
/// The number of successive crashes from which the suspects start in turns.
const SEPARATE_FROM: u32 = 4;
/// The number of successive crashes from which the last suspect is quarantined.
const QUARANTINE_FROM: u32 = 6;
/// A series of crashes is not a coincidence if random crashes produce it at most once in this many cases.
const ODDS: usize = 256;
/// The maximum number of turns after one crash.
const TURNS: usize = 4;
/// The number of crashes that a record lists.
const LISTED_CRASHES: usize = 8;

/// A child that was running at a crash and at the one before it.
#[derive(Debug)]
pub(in crate::node) struct Suspect {
    pub(in crate::node) earlier: Suspicion,
    /// How long the child had run when the crash was detected.
    pub(in crate::node) age: Duration,
}

/// Returns the limit of a wait, after `further_crashes` beyond the one that first delays the child.
pub(super) const fn wait_limit(further_crashes: u32) -> Duration {
    Duration::from_secs(4).saturating_mul(4_u32.saturating_pow(further_crashes))
}

/// Returns how many successive crashes of random members may have a child in common by chance.
pub(in crate::node) fn crashes_by_chance(children: usize, members: usize) -> u32 {
    // The probability of k such crashes is at most children / members^k.
    (children.max(1).saturating_mul(ODDS) - 1).ilog(members.max(2))
}

/// Returns the suspicion of each of the `suspects` after `member` has crashed with `running` children.
/// `by_chance` is the result of [`crashes_by_chance`].
pub(in crate::node) fn narrow(
    member: &MemberId,
    suspects: Vec<Suspect>,
    running: usize,
    by_chance: u32,
) -> Vec<Suspicion> {
    let total = suspects.len();
    let is_alone = total == 1;
    let extend = |(rank, Suspect { earlier, age }): (usize, Suspect)| {
        let mut latest = earlier.latest;
        latest.push((member.boot, member.name.clone()));
        latest.drain(..latest.len().saturating_sub(LISTED_CRASHES));
        let count = earlier.count.saturating_add(1);
        // If only one member crashes, that member is the likelier cause.
        let is_one_member = latest.iter().all(|(_, name)| *name == member.name);
        let measure = match earlier.measure {
            Measure::Quarantine { retries } => {
                Measure::Quarantine { retries: retries.saturating_add(1) }
            }
            Measure::Separate { .. } if earlier.is_alone && count >= QUARANTINE_FROM => {
                Measure::Quarantine { retries: 0 }
            }
            Measure::Watch if count < SEPARATE_FROM || is_one_member => Measure::Watch,
            // The last suspect waits while the cleared children run, in case one of them is the culprit.
            Measure::Watch | Measure::Separate { .. } if is_alone => {
                Measure::Separate { turn: u32::from(running > 1) }
            }
            Measure::Watch | Measure::Separate { .. } => {
                let turn = rank * TURNS.min(total) / total;
                Measure::Separate { turn: u32::try_from(turn).unwrap_or(0) }
            }
        };
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let longest_run_ms = earlier.longest_run_ms.max(age_ms);
        Suspicion { count, latest, longest_run_ms, is_alone, measure, by_chance }
    };
    let mut suspicions: Vec<_> = suspects.into_iter().enumerate().map(extend).collect();
    // Turns must have one length, or they would overlap.
    let longest = suspicions.iter().map(|it| it.longest_run_ms).max().unwrap_or(0);
    for suspicion in &mut suspicions {
        suspicion.longest_run_ms = longest;
    }
    suspicions
}

impl Suspicion {
    /// Returns the suspicion of a child that was running at the crash of `member`, and at no earlier one.
    pub(in crate::node) fn first(member: &MemberId) -> Self {
        Self {
            count: 1,
            latest: vec![(member.boot, member.name.clone())],
            longest_run_ms: 0,
            is_alone: false,
            measure: Measure::Watch,
            by_chance: 0,
        }
    }

    /// Iterates over the processes of the latest crashes, oldest first.
    pub(in crate::node) fn boots(&self) -> impl DoubleEndedIterator<Item = BootId> {
        self.latest.iter().map(|(boot, _)| *boot)
    }

    pub(in crate::node) fn last_crash(&self) -> Option<BootId> {
        self.boots().next_back()
    }

    pub(in crate::node) const fn is_named(&self) -> bool {
        self.count >= NAME_FROM
    }

    pub(in crate::node) const fn is_culprit(&self) -> bool {
        matches!(self.measure, Measure::Quarantine { .. })
    }

    /// Returns the limit of the child's wait. It grows only once while chance can explain the crashes.
    pub(in crate::node) fn wait_limit(&self) -> Duration {
        let unexplained = self.count.saturating_sub(self.by_chance);
        wait_limit(self.count.saturating_sub(SEPARATE_FROM).min(unexplained.saturating_add(1)))
    }

    /// Returns how long the child must run without a crash to be cleared.
    pub(in crate::node) fn trial(&self) -> Duration {
        match self.measure {
            Measure::Watch | Measure::Quarantine { .. } => LONGEST_RUN,
            Measure::Separate { .. } => {
                let longest = Duration::from_millis(self.longest_run_ms).min(LONGEST_RUN);
                longest * 3 / 2 + Duration::from_secs(1)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Incarnation;

    fn member(name: &str, boot: u128) -> MemberId {
        let name = name.parse().unwrap();
        MemberId { name, incarnation: Incarnation::new(1), boot: BootId::from_random(boot) }
    }

    /// Returns the suspicions after crashes of the named members. Each crash keeps that many suspects.
    fn after(crashes: &[(&str, usize)], running: usize) -> Vec<Suspicion> {
        let (first, total) = crashes[0];
        let mut suspicions = vec![Suspicion::first(&member(first, 0)); total];
        for (boot, (name, kept)) in (1..).zip(&crashes[1..]) {
            let age = Duration::from_secs(30);
            let suspects =
                suspicions.into_iter().take(*kept).map(|earlier| Suspect { earlier, age });
            suspicions = narrow(&member(name, boot), suspects.collect(), running, 0);
        }
        suspicions
    }

    fn measures(crashes: &[(&str, usize)], running: usize) -> Vec<Measure> {
        after(crashes, running).into_iter().map(|it| it.measure).collect()
    }

    #[test]
    fn three_crashes_name_the_suspects_and_delay_none() {
        let suspicions = after(&[("a", 9), ("a", 9), ("b", 3)], 9);
        assert!(suspicions.iter().all(|it| it.is_named() && it.measure == Measure::Watch));
        assert!(!after(&[("a", 9), ("b", 3)], 9)[0].is_named());
    }

    #[test]
    fn fourth_crash_divides_the_suspects_into_at_most_four_turns() {
        let turns = |total| measures(&[("a", 9), ("a", 9), ("b", 8), ("a", total)], 9);
        assert_eq!(turns(2), [0, 1].map(|turn| Measure::Separate { turn }));
        assert_eq!(turns(6), [0, 0, 1, 2, 2, 3].map(|turn| Measure::Separate { turn }));
    }

    #[test]
    fn turn_outlasts_the_longest_run() {
        let suspicions = after(&[("a", 2), ("a", 2), ("b", 2), ("a", 2)], 9);
        assert_eq!(suspicions[0].trial(), Duration::from_secs(46));
    }

    #[test]
    fn waits_stay_short_while_chance_can_explain_the_crashes() {
        let limits = |children, members| {
            let by_chance = crashes_by_chance(children, members);
            [4, 5, 6, 7, 11, 12].map(|count| {
                let suspicion = Suspicion { count, by_chance, ..Suspicion::first(&member("a", 0)) };
                suspicion.wait_limit().as_secs()
            })
        };
        assert_eq!(limits(50, 5)[..4], [4, 16, 64, 256]);
        assert_eq!(limits(1_000, 3), [4, 16, 16, 16, 16, 64]);
    }

    #[test]
    fn crashes_of_one_member_stop_no_child() {
        assert_eq!(measures(&[("a", 1); 20], 1), [Measure::Watch]);
    }

    #[test]
    fn last_suspect_is_quarantined_only_after_a_turn_of_its_own() {
        let crashes = [("a", 9), ("a", 9), ("b", 3), ("a", 3), ("c", 1), ("a", 1), ("a", 1)];
        assert_eq!(measures(&crashes[..5], 9), [Measure::Separate { turn: 1 }]);
        assert_eq!(measures(&crashes[..6], 9), [Measure::Quarantine { retries: 0 }]);
        assert_eq!(measures(&crashes, 9), [Measure::Quarantine { retries: 1 }]);
    }

    #[test]
    fn only_child_of_its_member_does_not_wait_for_its_turn() {
        let crashes = [("a", 1), ("b", 1), ("a", 1), ("b", 1)];
        assert_eq!(measures(&crashes, 1), [Measure::Separate { turn: 0 }]);
    }
}

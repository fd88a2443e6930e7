//! Judges a run by what its clients saw: requests, replies, reported losses and final reads.
//!
//! The rules come from `docs/library/state.md` and `entities.md`. This module knows nothing about the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use pogo_core::id::ChildId;

use super::{
    Model,
    conditions::Conditions,
    linearizability::{Search, Verdict},
};
use crate::invariant::Violation;

const DURABLE: &str = "C1 acknowledged writes survive";
const ONCE: &str = "C2 writes are applied at most once";
const LINEARIZABLE: &str = "C3 linearizable";
const ALARMS: &str = "C4 alarms fire on time";
pub(super) const AVAILABLE: &str = "C5 available";
pub(super) const INVARIANT: &str = "C6 invariants hold";

/// The number of calls that a violation of linearizability lists.
const CALLS_SHOWN: usize = 12;
/// How far a plan can move a member's wall clock from the true time.
const MAX_CLOCK_ERROR: Duration = Duration::from_mins(5);
/// A pending alarm is a violation if it is this late after the faults.
pub(super) const ALARM_OVERDUE: Duration = Duration::from_secs(60);

/// What a state or the reply to a read contains. Create it from the numbers of its writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Contents {
    /// The numbers of the writes, in any order. A write that was applied twice appears twice.
    pub writes: Vec<u32>,
    /// The alarms, if the state records them.
    pub alarms: Vec<Alarm>,
}

impl From<Vec<u32>> for Contents {
    fn from(writes: Vec<u32>) -> Self {
        Self { writes, alarms: Vec::new() }
    }
}

/// The due time of an alarm, and the time at which it was handled.
pub type Alarm = (SystemTime, Option<SystemTime>);

/// The summary of a fault test that has passed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultReport {
    /// A hash of everything that the members did and the clients saw.
    pub trace_hash: u64,
    /// Whether a store or disk lost data, which weakens the guarantees.
    pub has_lost_data: bool,
    /// The number of acknowledged writes that are in the final state.
    pub kept: usize,
    /// The number of those that are in a retained fork instead.
    pub forked: usize,
    /// The number of those whose loss was reported.
    pub reported: usize,
    /// The number of those that were lost without a report, after both data loss and the exit of a member.
    pub unreported: usize,
    /// The number of children whose history was found to be linearizable, up to any loss of data.
    pub linearizable: usize,
    /// The number of children for which that check reached its limit of steps without a verdict.
    pub undecided: usize,
    /// Whether the [invariants](super::FaultTest::invariant) applied to this run.
    pub has_checked_invariants: bool,
    /// Whether they were also checked on a restored [backup](super::FaultTest::backup).
    pub has_checked_backup: bool,
    /// The number of messages that were [marked as cancelled](super::FaultTest::cancel_messages). Some were applied anyway.
    pub cancellations: usize,
    /// The number of members that the test's own fatal request or message has crashed.
    pub crashed_by_input: usize,
}

/// The result of all attempts of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Acknowledged(Duration),
    Refused,
    Unknown,
}

#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Write {
    pub(super) began: Duration,
    pub(super) outcome: Outcome,
}

impl Write {
    /// Returns the time by which the write has certainly taken effect.
    const fn ended(self) -> Duration {
        if let Outcome::Acknowledged(at) = self.outcome { at } else { Duration::MAX }
    }
}

#[derive(Debug, Hash)]
pub(super) struct Read {
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) contents: Contents,
}

/// An attempt to write that an entity's handler has declined.
#[derive(Debug, Hash)]
pub(super) struct Rejection {
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) number: u32,
}

/// Everything that was seen of one child. Times count from the start of the run.
#[derive(Debug, Default, Hash)]
pub(super) struct History {
    /// The number of its messages that an operator has marked as cancelled.
    pub(super) cancellations: usize,
    pub(super) writes: BTreeMap<u32, Write>,
    pub(super) deletes: BTreeMap<u32, Write>,
    pub(super) rejections: Vec<Rejection>,
    pub(super) reads: Vec<Read>,
    /// The end and a description of each attempt, in that order.
    pub(super) calls: Vec<(Duration, String)>,
    /// The errors of calls through members that were not leaving.
    pub(super) failures: Vec<String>,
    /// When a loss of state was last reported.
    pub(super) last_report: Option<Duration>,
    /// The time that the wall clocks skipped after write 0.
    pub(super) skipped: Duration,
    pub(super) last: Contents,
    pub(super) forks: Vec<Contents>,
    /// The stored alarms that were pending before the final read woke the child, with the time since they were due.
    pub(super) overdue: Vec<Duration>,
}

/// Checks the history of one child.
pub(super) struct Checker<'a> {
    pub(super) child: &'a ChildId,
    pub(super) model: &'a Model,
    pub(super) history: &'a History,
    pub(super) conditions: &'a Conditions,
}

impl Checker<'_> {
    /// Returns the first violation. Adds the acknowledged writes to `report`.
    pub(super) fn check(&self, report: &mut FaultReport) -> Result<(), Violation> {
        let History { reads, last, forks, failures, overdue, .. } = self.history;
        for contents in reads.iter().map(|it| &it.contents).chain([last]).chain(forks) {
            self.check_contents(contents)?;
        }
        if self.model.records_writes {
            self.check_durability(report)?;
            self.check_linearizability(report)?;
        }
        if let Some(late) = overdue.iter().find(|it| **it >= ALARM_OVERDUE) {
            return self.violation(ALARMS, format!("an alarm has been due for {late:?}"));
        }
        match failures.first().filter(|_| !self.conditions.has_faults) {
            Some(error) => {
                self.violation(AVAILABLE, format!("a call failed without a fault, {error}"))
            }
            None => Ok(()),
        }
    }

    fn check_contents(&self, contents: &Contents) -> Result<(), Violation> {
        let mut seen = BTreeSet::new();
        for number in &contents.writes {
            let problem = match self.history.writes.get(number).map(|it| it.outcome) {
                None => "was never sent",
                Some(Outcome::Refused) => "was refused",
                Some(_) if !seen.insert(number) => "was applied twice",
                Some(_) => continue,
            };
            return self.violation(
                ONCE,
                format!("write {number} {problem}: a state has {:?}", contents.writes),
            );
        }
        let earliness = |(due, handled): &Alarm| {
            due.duration_since((*handled)?).ok().filter(|it| !it.is_zero())
        };
        match contents.alarms.iter().find_map(earliness) {
            Some(early) => self.violation(ALARMS, format!("an alarm was handled {early:?} early")),
            None => Ok(()),
        }
    }

    /// Returns the writes that the child may not have let expire.
    fn lasting_writes(&self) -> impl Iterator<Item = (u32, Write)> {
        self.history.writes.iter().map(|(number, write)| (*number, *write)).filter(
            |(number, write)| {
                let skipped = if *number == 0 { self.history.skipped } else { Duration::ZERO };
                let age = self.conditions.end.saturating_sub(write.began) + skipped;
                self.model.lifetime.is_none_or(|it| age + MAX_CLOCK_ERROR < it)
            },
        )
    }

    fn check_durability(&self, report: &mut FaultReport) -> Result<(), Violation> {
        let history = self.history;
        let conditions = self.conditions;
        let may_fork = conditions.may_diverge || conditions.last_data_loss.is_some();
        for (number, write) in self.lasting_writes() {
            let Outcome::Acknowledged(at) = write.outcome else { continue };
            let replaces = |other: &u32| {
                self.model.overwrites
                    && history.writes.get(other).is_some_and(|it| it.ended() >= write.began)
            };
            let is_in = |contents: &Contents| {
                contents.writes.iter().any(|it| *it == number || replaces(it))
            };
            let follows = |time: Option<Duration>| time >= Some(write.began);
            let deletes = |it: &Write| it.outcome != Outcome::Refused && it.ended() >= write.began;
            if history.deletes.values().any(deletes) {
                continue;
            }
            if is_in(&history.last) {
                report.kept += 1;
            } else if may_fork && history.forks.iter().any(is_in) {
                report.forked += 1;
            } else if may_fork && follows(history.last_report) {
                report.reported += 1;
            } else if follows(conditions.last_data_loss) && follows(conditions.last_exit) {
                // Perhaps no running member and no stored record knew of the state.
                report.unreported += 1;
            } else {
                let last = &history.last.writes;
                return self.violation(DURABLE, format!("write {number} was acknowledged at {at:?}, but the final read returned {last:?}"));
            }
        }
        Ok(())
    }

    fn check_linearizability(&self, report: &mut FaultReport) -> Result<(), Violation> {
        let Some(until) = self.conditions.linearizable_until else { return Ok(()) };
        let writes = self.lasting_writes().collect();
        match (Search { model: self.model, history: self.history, writes }).judge(until) {
            Verdict::Linearizable => report.linearizable += 1,
            Verdict::Undecided => report.undecided += 1,
            Verdict::Violated(at) => {
                let calls = self.history.calls.iter().filter(|(ended, _)| *ended <= at);
                let earlier = calls.clone().count().saturating_sub(CALLS_SHOWN);
                let calls: Vec<_> = calls.skip(earlier).map(|(_, it)| it.as_str()).collect();
                let what = format!("no order of the calls explains the response at {at:?}:");
                return self.violation(LINEARIZABLE, format!("{what}\n  {}", calls.join("\n  ")));
            }
        }
        Ok(())
    }

    fn violation(&self, law: &'static str, what: String) -> Result<(), Violation> {
        Err(Violation { law, child: Some(self.child.clone()), what })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    /// Changes a valid run, and returns the rule that it then breaks. Write `n` lasts from second `10 n` to `10 n + 1`.
    fn broken_by(
        change: impl FnOnce(&mut History, &mut Conditions, &mut Model),
    ) -> Option<&'static str> {
        let outcomes = [
            Outcome::Acknowledged(at(11)),
            Outcome::Acknowledged(at(21)),
            Outcome::Refused,
            Outcome::Unknown,
        ];
        let writes =
            (1..).zip(outcomes).map(|(n, outcome)| (n, Write { began: at(10) * n, outcome }));
        let mut history =
            History { writes: writes.collect(), last: vec![1, 2].into(), ..History::default() };
        let mut conditions = Conditions {
            has_faults: true,
            linearizable_until: Some(Duration::MAX),
            ..Conditions::default()
        };
        let child = "a/0".parse().unwrap();
        let mut model = Model::new("a");
        change(&mut history, &mut conditions, &mut model);
        let checker =
            Checker { child: &child, model: &model, history: &history, conditions: &conditions };
        checker.check(&mut FaultReport::default()).err().map(|it| it.law)
    }

    #[test]
    fn final_state_has_each_acknowledged_write_once_and_no_refused_one() {
        let cases: [(&[u32], _); 6] = [
            (&[2, 1], None),
            (&[1, 2, 4], None),
            (&[2], Some(DURABLE)),
            (&[1, 2, 2], Some(ONCE)),
            (&[1, 2, 3], Some(ONCE)),
            (&[1, 2, 9], Some(ONCE)),
        ];
        for (last, expected) in cases {
            assert_eq!(broken_by(|it, _, _| it.last = last.to_vec().into()), expected, "{last:?}");
        }
    }

    #[test]
    fn only_a_later_write_overwrites() {
        for (last, expected) in [(1, Some(DURABLE)), (2, None), (4, None)] {
            assert_eq!(
                broken_by(|it, _, model| {
                    it.last = vec![last].into();
                    model.overwrites = true;
                }),
                expected
            );
        }
    }

    #[test]
    fn fork_or_later_report_excuses_a_loss_only_if_histories_may_fork() {
        for (is_exclusive, fork, report, expected) in [
            (false, 2, 0, None),
            (false, 1, 30, None),
            (false, 1, 15, Some(DURABLE)),
            (true, 2, 30, Some(DURABLE)),
        ] {
            let broken = broken_by(|it, conditions, _| {
                it.last = vec![1].into();
                it.forks = vec![vec![fork].into()];
                it.last_report = Some(at(report));
                conditions.may_diverge = !is_exclusive;
            });
            assert_eq!(broken, expected);
        }
    }

    #[test]
    fn silent_loss_needs_both_data_loss_and_an_exit() {
        for (loss, exit, expected) in
            [(30, 30, None), (30, 5, Some(DURABLE)), (5, 30, Some(DURABLE))]
        {
            let broken = broken_by(|it, conditions, _| {
                it.last = Contents::default();
                conditions.last_data_loss = Some(at(loss));
                conditions.last_exit = Some(at(exit));
            });
            assert_eq!(broken, expected);
        }
    }

    #[test]
    fn reads_agree_with_real_time() {
        for (reads, is_valid) in [
            (vec![(15, vec![1]), (20, vec![1, 2]), (50, vec![1, 2]), (60, vec![1, 2, 4])], true),
            (vec![(25, vec![1])], false),
            (vec![(15, vec![1, 2])], false),
            (vec![(20, vec![1]), (20, vec![2])], false),
            (vec![(50, vec![1, 2, 4]), (60, vec![1, 2])], false),
        ] {
            let read = |(second, writes): &(u64, Vec<u32>)| Read {
                began: at(*second),
                ended: at(second + 1),
                contents: writes.clone().into(),
            };
            let broken = broken_by(|it, _, _| it.reads = reads.iter().map(read).collect());
            assert_eq!(broken, (!is_valid).then_some(LINEARIZABLE), "{reads:?}");
        }
    }

    fn read(second: u64, writes: &[u32]) -> Read {
        Read { began: at(second), ended: at(second + 1), contents: writes.to_vec().into() }
    }

    #[test]
    fn deletion_takes_effect_at_most_once() {
        let done = Outcome::Acknowledged(at(16));
        for (outcome, reads, is_valid) in [
            (done, [read(17, &[]), read(25, &[2])], true),
            (done, [read(17, &[1]), read(25, &[2])], false),
            (done, [read(17, &[]), read(25, &[1, 2])], false),
            (Outcome::Refused, [read(17, &[]), read(25, &[2])], false),
            (Outcome::Unknown, [read(17, &[1]), read(25, &[1, 2])], true),
            (Outcome::Unknown, [read(17, &[1]), read(25, &[])], true),
            (Outcome::Unknown, [read(17, &[]), read(25, &[])], false),
        ] {
            let case = format!("{outcome:?}, {reads:?}");
            let broken = broken_by(|it, _, _| {
                it.deletes.insert(0, Write { began: at(15), outcome });
                it.reads = reads.into();
            });
            assert_eq!(broken, (!is_valid).then_some(LINEARIZABLE), "{case}");
        }
    }

    #[test]
    fn rejection_needs_a_current_state_and_an_unused_key() {
        for (second, number, is_valid) in [(30, 3, true), (15, 3, false), (30, 2, false)] {
            let broken = broken_by(|it, _, model| {
                model.rejects = Some(|writes, _| writes.len() >= 2);
                it.rejections.push(Rejection { began: at(second), ended: at(second + 1), number });
            });
            assert_eq!(broken, (!is_valid).then_some(LINEARIZABLE), "{number} at {second}");
        }
    }

    #[test]
    fn data_loss_excuses_only_later_reads() {
        for (until, expected) in [(24, None), (27, Some(LINEARIZABLE))] {
            let broken = broken_by(|it, conditions, _| {
                it.reads.push(read(25, &[1]));
                conditions.linearizable_until = Some(at(until));
            });
            assert_eq!(broken, expected);
        }
    }

    #[test]
    fn search_ends_at_its_limit() {
        let mut history = History::default();
        history.reads.extend((0..40).map(|_| read(1, &[])).chain([read(20, &[])]));
        let writes = [(0, Write { began: at(10), outcome: Outcome::Acknowledged(at(11)) })].into();
        let search = Search { model: &Model::new("a"), history: &history, writes };
        assert_eq!(search.judge(Duration::MAX), Verdict::Undecided);
    }

    #[test]
    fn alarm_is_neither_early_nor_lost() {
        let due = SystemTime::UNIX_EPOCH + at(5);
        assert_eq!(broken_by(|it, _, _| it.last.alarms.push((due, Some(due)))), None);
        assert_eq!(
            broken_by(|it, _, _| it.last.alarms.push((due, Some(due - at(1))))),
            Some(ALARMS)
        );
        assert_eq!(broken_by(|it, _, _| it.overdue.push(ALARM_OVERDUE)), Some(ALARMS));
    }

    #[test]
    fn call_may_fail_only_with_faults() {
        for (has_faults, expected) in [(true, None), (false, Some(AVAILABLE))] {
            let failures = vec!["timeout".to_owned()];
            assert_eq!(
                broken_by(|it, run, _| {
                    it.failures = failures;
                    run.has_faults = has_faults;
                }),
                expected
            );
        }
    }
}

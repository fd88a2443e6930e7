//! The state machine that retries rejections after failed runs, in rounds with growing delays.
//!
//! A round withdraws one rejection, the *canary*. It withdraws the rest unless that child fails.

use std::{collections::BTreeMap, time::Duration};

use crate::{id::ChildId, time::Timestamp};

const FIRST_DELAY: Duration = Duration::from_secs(10);
const DELAY_FACTOR: u32 = 4;
/// The delay is reset after this long without rejections.
const RESET_AFTER: Duration = Duration::from_secs(3_600);

/// A rejection that may be retried.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) id: ChildId,
    /// Whether the child would move to this member.
    pub(super) would_return: bool,
    /// Whether the child may be the canary now.
    pub(super) is_suitable: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Retries {
    phase: Phase,
    /// The number of rounds since the last reset.
    rounds: u32,
    /// The canary of the latest round.
    canary: Option<ChildId>,
    /// The retried children that have neither failed nor succeeded, each with the time of its withdrawal.
    withdrawn: BTreeMap<ChildId, Timestamp>,
    /// When this member last became free of rejections.
    idle_since: Timestamp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Scheduled(Timestamp),
    AwaitsCanary,
}

impl Retries {
    pub(super) fn withdrawn(&self) -> impl Iterator<Item = &ChildId> {
        self.withdrawn.keys()
    }

    /// Returns when the next round is due. That time is in the past while a round is in progress or postponed.
    pub(super) fn due_at(&self) -> Option<Timestamp> {
        match self.phase {
            Phase::Idle if self.withdrawn.is_empty() => None,
            Phase::Scheduled(at) if self.withdrawn.is_empty() => Some(at),
            Phase::Idle | Phase::Scheduled(_) | Phase::AwaitsCanary => Some(Timestamp::ZERO),
        }
    }

    /// Records a failure of a child on this member. Returns whether it was being retried.
    pub(super) fn on_failure(&mut self, id: &ChildId, now: Timestamp) -> bool {
        if self.phase == Phase::AwaitsCanary && self.canary.as_ref() == Some(id) {
            self.schedule(now);
        }

        self.withdrawn.remove(id).is_some()
    }

    /// Ends the retries for which `is_over` holds. It receives the time of the withdrawal.
    pub(super) fn conclude(&mut self, is_over: impl Fn(&ChildId, Timestamp) -> bool) {
        self.withdrawn.retain(|id, at| !is_over(id, *at));
    }

    /// Returns the rejections to withdraw now. `candidates` must be sorted by id.
    pub(super) fn advance(&mut self, candidates: &[Candidate], now: Timestamp) -> Vec<ChildId> {
        let is_canary_open = self.canary.as_ref().is_some_and(|it| self.withdrawn.contains_key(it));

        match self.phase {
            Phase::Idle if !candidates.is_empty() => {
                if now.since(self.idle_since) >= RESET_AFTER {
                    self.rounds = 0;
                }
                self.schedule(now);
                Vec::new()
            }
            Phase::Scheduled(_) if candidates.is_empty() => self.end_round(candidates, now),
            Phase::Scheduled(at) if at <= now => self.begin_round(candidates, now),
            Phase::AwaitsCanary if !is_canary_open => self.end_round(candidates, now),
            Phase::Idle | Phase::Scheduled(_) | Phase::AwaitsCanary => Vec::new(),
        }
    }

    fn schedule(&mut self, now: Timestamp) {
        let delay = FIRST_DELAY.saturating_mul(DELAY_FACTOR.saturating_pow(self.rounds));
        self.phase = Phase::Scheduled(now + delay);
    }

    fn begin_round(&mut self, candidates: &[Candidate], now: Timestamp) -> Vec<ChildId> {
        if !candidates.iter().any(|it| it.would_return) {
            self.rounds += 1;
            return self.end_round(candidates, now);
        }

        // The children take turns, so that one with a problem of its own does not hold up the others.
        let mut suitable = candidates.iter().filter(|it| it.would_return && it.is_suitable);
        let next = suitable.clone().find(|it| Some(&it.id) > self.canary.as_ref());
        let Some(Candidate { id, .. }) = next.or_else(|| suitable.next()) else {
            return Vec::new();
        };

        self.rounds += 1;
        self.phase = Phase::AwaitsCanary;
        self.canary = Some(id.clone());
        self.withdrawn.insert(id.clone(), now);
        vec![id.clone()]
    }

    fn end_round(&mut self, rest: &[Candidate], now: Timestamp) -> Vec<ChildId> {
        self.phase = Phase::Idle;
        self.idle_since = now;
        self.withdrawn.extend(rest.iter().map(|it| (it.id.clone(), now)));

        rest.iter().map(|it| it.id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates() -> [Candidate; 3] {
        ["a", "b", "c"].map(|id| Candidate {
            id: id.parse().unwrap(),
            would_return: id != "c",
            is_suitable: true,
        })
    }

    fn at(second: u64) -> Timestamp {
        Timestamp::from_start(Duration::from_secs(second))
    }

    #[test]
    fn lasting_fault_costs_seven_moves_on_its_first_day() {
        let mut retries = Retries::default();
        let mut canaries = String::new();

        for now in (0..86_400).step_by(10).map(at) {
            for id in retries.advance(&candidates(), now) {
                canaries.push_str(id.as_str());
                assert!(retries.on_failure(&id, now));
            }
        }

        assert_eq!(canaries, "abababa");
    }

    #[test]
    fn success_withdraws_the_rest_and_only_a_quiet_hour_resets_the_delay() {
        let all = candidates();
        let mut retries = Retries::default();
        retries.advance(&all, at(0));
        assert_eq!(retries.advance(&all, at(10)).len(), 1);
        assert_eq!(retries.advance(&all[1..], at(15)).len(), 0);

        retries.conclude(|_, _| true);
        assert_eq!(retries.advance(&all[1..], at(20)).len(), 2);
        retries.conclude(|_, _| true);

        for (second, delay) in [(3_619, 40), (3_620, 10)] {
            let mut retries = retries.clone();
            retries.advance(&all, at(second));
            assert_eq!(retries.due_at(), Some(at(second + delay)));
        }
    }

    #[test]
    fn round_waits_for_a_suitable_canary_unless_no_child_would_return() {
        let all = candidates().map(|it| Candidate { is_suitable: false, ..it });
        let mut retries = Retries::default();
        retries.advance(&all, at(0));

        assert_eq!(retries.advance(&all, at(500)).len(), 0);
        assert_eq!(retries.clone().advance(&candidates(), at(501)).len(), 1);
        assert_eq!(retries.advance(&all[2..], at(501)).len(), 1);
    }
}

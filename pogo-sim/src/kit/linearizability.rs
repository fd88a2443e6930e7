//! Translates the history of a child for the search for a linearization.
//!
//! The sequential model is a set of writes. All attempts of a write form one operation, and each rejection is another.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Model,
    checker::{History, Outcome, Read, Write},
    orders::{Operation, has_order},
};

/// The limit of one search. Unlike a timeout, it gives the same verdict on every machine.
const MAX_STEPS: u32 = 2_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Linearizable,
    /// No linearization explains the responses up to this time.
    Violated(Duration),
    /// The search has reached its limit.
    Undecided,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct State {
    present: BTreeSet<u32>,
    /// Includes deleted writes, because their keys remain.
    applied: BTreeSet<u32>,
    unknown_deletes: usize,
}

#[derive(Debug, Clone)]
enum Action {
    Read(BTreeSet<u32>),
    Write(u32),
    Reject(u32),
    Delete,
    /// A deletion with an unknown outcome. These are interchangeable, so the search tries them only in this order.
    UnknownDelete(usize),
}

#[derive(Debug, Clone)]
struct Step<'a> {
    action: Action,
    model: &'a Model,
    /// Whether the child had no writes besides those of the sequential model.
    is_state_known: bool,
}

impl Step<'_> {
    /// Returns the next state, or `None` if the response is impossible in `state`.
    fn apply(&self, state: &State) -> Option<State> {
        let rejects = |number| {
            let rule = self.model.rejects.filter(|_| self.is_state_known)?;
            Some(rule(&state.present, number))
        };
        let is_possible = match &self.action {
            Action::Read(writes) => *writes == state.present,
            Action::Write(number) => rejects(*number) != Some(true),
            Action::Reject(number) => {
                !state.applied.contains(number) && rejects(*number) != Some(false)
            }
            Action::Delete => true,
            Action::UnknownDelete(index) => *index == state.unknown_deletes,
        };
        let mut next = is_possible.then(|| state.clone())?;
        match self.action {
            Action::Read(_) | Action::Reject(_) => {}
            Action::Write(number) => {
                if self.model.overwrites {
                    next.present.clear();
                }
                next.present.insert(number);
                next.applied.insert(number);
            }
            Action::Delete => next.present.clear(),
            Action::UnknownDelete(_) => {
                next.present.clear();
                next.unknown_deletes += 1;
            }
        }
        Some(next)
    }
}

pub(super) struct Search<'a> {
    pub(super) model: &'a Model,
    pub(super) history: &'a History,
    /// The writes that cannot have expired. The search ignores all others.
    pub(super) writes: BTreeMap<u32, Write>,
}

impl Search<'_> {
    /// Judges the responses up to `until`, and finds the first one that is impossible.
    pub(super) fn judge(&self, until: Duration) -> Verdict {
        let verdict = self.judge_prefix(until);
        if !matches!(verdict, Verdict::Violated(_)) {
            return verdict;
        }
        let times = self.history.calls.iter().map(|(ended, _)| *ended).filter(|it| *it < until);
        let mut verdicts = times.map(|it| self.judge_prefix(it));
        verdicts.find(|it| matches!(it, Verdict::Violated(_))).unwrap_or(verdict)
    }

    fn judge_prefix(&self, until: Duration) -> Verdict {
        let reads: Vec<_> = self.history.reads.iter().filter(|it| it.ended <= until).collect();
        let (actions, first_omitted) = self.actions(&reads, until);
        let only_grows = self.history.deletes.is_empty() && !self.model.overwrites;
        // If the state only grows, a later read proves that the omitted writes were absent.
        let last_proof = reads.iter().map(|it| it.began).max().filter(|_| only_grows);
        let known_until = first_omitted.max(last_proof.unwrap_or_default());
        let operations = actions.into_iter().map(|(began, ended, action)| {
            let is_state_known = ended < known_until && self.model.lifetime.is_none();
            Operation { began, ended, action: Step { action, model: self.model, is_state_known } }
        });

        match has_order(operations.collect(), MAX_STEPS, Step::apply) {
            Some(true) => Verdict::Linearizable,
            Some(false) => Verdict::Violated(until),
            None => Verdict::Undecided,
        }
    }

    /// Returns the operations with their start and end, and the start of the first omitted write.
    ///
    /// A write with an unknown outcome is omitted if no read has seen it. Each such write would double the search.
    fn actions(
        &self,
        reads: &[&Read],
        until: Duration,
    ) -> (Vec<(Duration, Duration, Action)>, Duration) {
        let mut actions = Vec::new();
        for read in reads {
            let seen = read.contents.writes.iter().filter(|it| self.writes.contains_key(it));
            actions.push((read.began, read.ended, Action::Read(seen.copied().collect())));
        }
        for rejection in self.history.rejections.iter().filter(|it| it.ended <= until) {
            actions.push((rejection.began, rejection.ended, Action::Reject(rejection.number)));
        }
        let may_apply = |write: &Write| write.outcome != Outcome::Refused && write.began <= until;
        let acknowledged = |write: &Write| match write.outcome {
            Outcome::Acknowledged(at) if at <= until => Some(at),
            _ => None,
        };
        let mut first_omitted = Duration::MAX;
        for (number, write) in self.writes.iter().filter(|(_, it)| may_apply(it)) {
            let seen = reads.iter().filter(|it| it.contents.writes.contains(number));
            match seen.map(|it| it.ended.max(write.began)).chain(acknowledged(write)).min() {
                Some(ended) => actions.push((write.began, ended, Action::Write(*number))),
                None => first_omitted = first_omitted.min(write.began),
            }
        }
        let mut unknown = 0;
        for delete in self.history.deletes.values().filter(|it| may_apply(it)) {
            if let Some(ended) = acknowledged(delete) {
                actions.push((delete.began, ended, Action::Delete));
            } else {
                actions.push((delete.began, Duration::MAX, Action::UnknownDelete(unknown)));
                unknown += 1;
            }
        }
        (actions, first_omitted)
    }
}

//! The sequential specification of a cart, against which Porcupine checks a history.
//!
//! A write with an unknown outcome may take effect at any later time, or never. That also holds if another attempt with
//! its key was rejected. A write that was not applied must never take effect.

use std::{collections::BTreeMap, mem, time::Duration};

use porcupine_rs::{
    CheckResult, Model, Operation, check_operations_info, check_operations_timeout,
};

use super::{
    history::Call,
    requests::{Action, CAPACITY, Item, Outcome, Request},
};

const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// A time after the end of every call.
const END: i64 = i64::MAX - 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Linearizable,
    /// Has the index of the first call that the longest valid order cannot explain.
    Violation(usize),
    TimedOut,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Cart {
    /// The cart is missing if it has no items.
    items: Vec<Item>,
    /// The reply for each used key. No key expires during a run.
    replies: BTreeMap<usize, Vec<Item>>,
}

impl Cart {
    fn execute(&mut self, request: Request) -> Outcome {
        if let Some(reply) = request.key.and_then(|key| self.replies.get(&key)) {
            return Outcome::Ok(reply.clone());
        }
        let reply = match request.action {
            Action::Read | Action::StaleRead if self.items.is_empty() => return Outcome::Missing,
            Action::Read | Action::StaleRead => self.items.clone(),
            Action::Add(item) if self.items.len() < CAPACITY => {
                self.items.push(item);
                self.items.clone()
            }
            Action::Delete(last) if self.items.last() == Some(&last) => mem::take(&mut self.items),
            Action::Add(_) | Action::Delete(_) => return Outcome::Rejected(self.items.clone()),
        };
        if let Some(key) = request.key {
            self.replies.insert(key, reply.clone());
        }
        Outcome::Ok(reply)
    }
}

#[derive(Debug, Clone)]
enum Step {
    Completed(Request, Outcome),
    /// A write that either changes the cart with this reply, or is ordered after `End`.
    Unknown(Request, Outcome),
    End,
}

impl Model for Cart {
    /// `None` after [`Step::End`].
    type State = Option<Self>;
    type Op = Step;
    /// The index of the call.
    type Metadata = usize;

    fn init() -> Self::State {
        Some(Self::default())
    }

    fn step(state: &Self::State, op: &Step) -> (bool, Self::State) {
        let Some(before) = state else { return (true, None) };
        let mut cart = before.clone();
        let is_valid = match op {
            Step::Completed(request, outcome) => cart.execute(*request) == *outcome,
            Step::Unknown(request, outcome) => {
                cart.execute(*request) == *outcome && cart != *before
            }
            Step::End => return (true, None),
        };
        (is_valid, Some(cart))
    }
}

/// Checks the calls to one cart.
pub(crate) fn check(history: &[Call]) -> Verdict {
    let mut operations: Vec<_> =
        (0..history.len()).filter_map(|at| operation(history, at)).collect();
    operations.push(Operation {
        client_id: None,
        call_time: END,
        return_time: END + 1,
        op: Step::End,
        metadata: None,
    });
    // `check_operations_info_timeout` would report a timeout as a violation.
    match check_operations_timeout(&operations, SEARCH_TIMEOUT) {
        CheckResult::Ok => Verdict::Linearizable,
        CheckResult::Unknown => Verdict::TimedOut,
        CheckResult::Illegal => {
            let (_, info) = check_operations_info(&operations);
            let longest = info.partial_linearizations[0].iter().max_by_key(|it| it.len());
            let operations = info.partition_ops[0].iter().enumerate();
            let rest = operations.filter(|(at, _)| longest.is_none_or(|it| !it.contains(at)));
            let (_, first) = rest.min_by_key(|(_, it)| it.return_time).unwrap();
            Verdict::Violation(first.metadata.unwrap())
        }
    }
}

/// Returns `None` if the call cannot have influenced any outcome.
fn operation(history: &[Call], at: usize) -> Option<Operation<Cart>> {
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap();
    let Call { request, began, ended, outcome, .. } = &history[at];
    let (op, return_time) = match (outcome, request.action) {
        (Outcome::Unknown(_), Action::Add(item) | Action::Delete(item)) => {
            (Step::Unknown(*request, infer_reply(history, item)?), i64::MAX)
        }
        (Outcome::Unknown(_) | Outcome::NotApplied(_), _) => return None,
        _ => (Step::Completed(*request, outcome.clone()), nanos(ended.unwrap())),
    };
    Some(Operation {
        client_id: None,
        call_time: nanos(*began),
        return_time,
        op,
        metadata: Some(at),
    })
}

/// Returns the only possible reply of a write that adds `item`, or deletes a cart that ends with it.
///
/// Without this, the search would try every order of the unknown writes. If no caller saw the item, no outcome depends on
/// it, because clients name only items that they have seen in a deletion.
fn infer_reply(history: &[Call], item: Item) -> Option<Outcome> {
    history.iter().filter_map(Call::items).find_map(|items| {
        let position = items.iter().position(|&it| it == item)?;
        Some(Outcome::Ok(items[..=position].to_vec()))
    })
}

#[cfg(test)]
mod tests {
    use super::{
        Action::{Add, Delete, Read},
        Verdict::{Linearizable, Violation},
        *,
    };

    const UNKNOWN: Outcome = Outcome::Unknown(String::new());

    fn ok(items: &[Item]) -> Outcome {
        Outcome::Ok(items.to_vec())
    }

    /// Checks calls that do not overlap. Each attempt to add the item 9 has the same key.
    fn verdict(calls: &[(Action, Outcome)]) -> Verdict {
        let calls = calls.iter().cloned().zip(0..).map(|((action, outcome), at)| Call {
            member: 0,
            request: Request {
                cart: 0,
                idles: false,
                timeout: Duration::ZERO,
                action,
                key: (action == Add(9)).then_some(9),
            },
            began: Duration::from_secs(2 * at),
            ended: Some(Duration::from_secs(2 * at + 1)),
            outcome,
        });
        check(&calls.collect::<Vec<_>>())
    }

    #[test]
    fn outdated_response_is_a_violation() {
        let after_writes = |call| verdict(&[(Add(1), ok(&[1])), (Add(2), ok(&[1, 2])), call]);
        assert_eq!(after_writes((Read, ok(&[1, 2]))), Linearizable);
        assert_eq!(after_writes((Read, ok(&[1]))), Violation(2));
        assert_eq!(after_writes((Read, Outcome::Missing)), Violation(2));
        assert_eq!(after_writes((Delete(2), Outcome::Rejected(vec![1]))), Violation(2));
        assert_eq!(after_writes((Add(3), ok(&[1, 3]))), Violation(2));
    }

    #[test]
    fn unknown_write_may_apply_late_or_never_but_is_not_undone() {
        let mut calls = vec![(Add(1), UNKNOWN)];
        for call in [
            (Read, Outcome::Missing),
            (Read, ok(&[1])),
            (Delete(1), UNKNOWN),
            (Read, ok(&[1])),
            (Read, Outcome::Missing),
        ] {
            calls.push(call);
            assert_eq!(verdict(&calls), Linearizable);
        }
        calls.push((Read, ok(&[1])));
        assert_eq!(verdict(&calls), Violation(6));
    }

    #[test]
    fn visible_write_that_was_not_applied_is_a_violation() {
        let calls = [(Add(1), Outcome::NotApplied(String::new())), (Read, ok(&[1]))];
        assert_eq!(verdict(&calls), Violation(1));
    }

    #[test]
    fn key_applies_once_even_after_a_deletion() {
        let after_retry =
            |call| verdict(&[(Add(9), UNKNOWN), (Delete(9), ok(&[9])), (Add(9), ok(&[9])), call]);
        assert_eq!(after_retry((Read, Outcome::Missing)), Linearizable);
        assert_eq!(after_retry((Read, ok(&[9]))), Violation(3));
    }
}

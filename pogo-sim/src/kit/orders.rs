//! Searches for an order of concurrent operations that a sequential model accepts.
//!
//! This is the depth-first search of Wing and Gong, with Lowe's cache of visited configurations.

use std::{hash::Hash, time::Duration};

use rustc_hash::FxHashSet;

/// An operation with the times of its call and its response.
pub(super) struct Operation<T> {
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) action: T,
}

/// A prefix of an order, with the next operation that it has yet to try.
struct Prefix<S> {
    state: S,
    /// The indexes of the operations that are not in the prefix, in the order of their calls.
    rest: Vec<usize>,
    next: usize,
}

/// Returns whether `apply` accepts the operations in some order that respects real time. Returns `None` after `max_steps`.
pub(super) fn has_order<T, S: Clone + Default + Eq + Hash>(
    mut operations: Vec<Operation<T>>,
    max_steps: u32,
    apply: impl Fn(&T, &S) -> Option<S>,
) -> Option<bool> {
    operations.sort_by_key(|operation| operation.began);

    let mut steps = 0..max_steps;
    let mut visited = FxHashSet::default();
    let mut path =
        vec![Prefix { state: S::default(), rest: (0..operations.len()).collect(), next: 0 }];

    while let Some(prefix) = path.last_mut() {
        if prefix.rest.is_empty() {
            return Some(true);
        }

        // An operation cannot precede one that had ended before its call.
        let mut candidates = prefix.rest.iter().filter_map(|index| operations.get(*index));
        let first_end = candidates.by_ref().take(prefix.next).map(|earlier| earlier.ended).min();
        let candidate =
            candidates.next().filter(|next| first_end.is_none_or(|end| next.began <= end));
        let Some(candidate) = candidate else {
            path.pop();
            continue;
        };

        steps.next()?;
        let position = prefix.next;
        prefix.next += 1;
        let Some(state) = apply(&candidate.action, &prefix.state) else { continue };

        let mut rest = prefix.rest.clone();
        rest.remove(position);
        if visited.insert((gaps(&rest, operations.len()), state.clone())) {
            path.push(Prefix { state, rest, next: 0 });
        }
    }
    Some(false)
}

/// Identifies a sorted subset of `0..count` in little memory. Its end is usually one long run of consecutive indexes.
fn gaps(rest: &[usize], count: usize) -> (usize, Vec<usize>) {
    let run =
        rest.iter().rev().zip((0..count).rev()).take_while(|(index, expected)| *index == expected);
    let run = run.count();
    (run, rest.iter().copied().take(rest.len() - run).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy)]
    enum Register {
        Write(u8),
        Read(u8),
    }

    fn check(history: &[(u64, u64, Register)], max_steps: u32) -> Option<bool> {
        let operations = history.iter().map(|&(began, ended, action)| Operation {
            began: Duration::from_secs(began),
            ended: Duration::from_secs(ended),
            action,
        });

        has_order(operations.collect(), max_steps, |action, state: &u8| match *action {
            Register::Write(value) => Some(value),
            Register::Read(value) => (value == *state).then_some(value),
        })
    }

    #[test]
    fn read_may_miss_only_a_concurrent_write() {
        let write = (0, 5, Register::Write(1));
        assert_eq!(check(&[write, (5, 6, Register::Read(0))], 100), Some(true));
        assert_eq!(check(&[write, (6, 7, Register::Read(0))], 100), Some(false));
    }

    #[test]
    fn value_cannot_return_while_its_successor_is_being_written() {
        let history =
            [(0, 9, Register::Write(1)), (1, 2, Register::Read(1)), (3, 4, Register::Read(0))];
        assert_eq!(check(&history, 100), Some(false));
        assert_eq!(check(&history, 1), None);
    }
}

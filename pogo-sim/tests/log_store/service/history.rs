//! Checks the calls to one list against a sequential model.

use std::collections::BTreeSet;

use porcupine_rs::{Model, Operation, check_operations};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    pub(super) began: u32,
    pub(super) ended: u32,
    /// The argument of a write.
    pub(super) pushed: Option<u32>,
    /// The list after the call, or `None` if the outcome is unknown.
    pub(super) response: Option<Vec<u32>>,
    /// Whether the store had lost data when the call ended.
    pub(super) follows_loss: bool,
}

impl Model for Call {
    type State = Vec<u32>;
    type Op = Self;
    type Metadata = ();

    fn init() -> Vec<u32> {
        Vec::new()
    }

    fn step(state: &Vec<u32>, op: &Self) -> (bool, Vec<u32>) {
        let next: Vec<u32> = state.iter().copied().chain(op.pushed).collect();
        (op.response.as_ref().is_none_or(|response| *response == next), next)
    }
}

/// Judges the responses up to the first loss of data, and those from the tick `recovered` on.
///
/// A loss can undo any write. The recovered list must still have no write twice, and be the same for all members.
pub(super) fn is_linearizable(calls: &[Call], recovered: u32) -> bool {
    let last_lists: BTreeSet<_> = calls
        .iter()
        .filter(|call| call.began > recovered)
        .filter_map(|call| call.response.as_ref())
        .collect();
    let is_unique = |list: &&Vec<u32>| list.iter().collect::<BTreeSet<_>>().len() == list.len();

    last_lists.len() == 1
        && last_lists.iter().all(is_unique)
        && check_operations(&operations(calls))
}

fn operations(calls: &[Call]) -> Vec<Operation<Call>> {
    let mut calls = calls.to_vec();
    for call in calls.iter_mut().filter(|call| call.follows_loss) {
        call.response = None;
    }

    // A write with an unknown outcome ends with the first response that shows it. If there is none, it is omitted.
    let first_sight = |number: u32| {
        let shows =
            |call: &&Call| call.response.as_ref().is_some_and(|list| list.contains(&number));
        calls.iter().filter(shows).map(|call| call.ended).min()
    };

    let operations = calls.iter().filter_map(|call| {
        let ended = if call.response.is_some() { call.ended } else { first_sight(call.pushed?)? };
        Some(Operation {
            client_id: None,
            call_time: call.began.into(),
            return_time: ended.into(),
            op: call.clone(),
            metadata: None,
        })
    });
    operations.collect()
}

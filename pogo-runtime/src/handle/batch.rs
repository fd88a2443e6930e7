//! Starting, replacing or terminating many children in one request.

use std::collections::BTreeMap;

use pogo_core::{
    capacity::list_for,
    id::ChildId,
    node::{Reply, Request, RequestError, StartChildError, StartMode, Started, Terminated},
    spec::ChildSpec,
};
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::supervisor::{Batch, Inner};
use crate::messages::command::Command;

/// The number of children per node request, unless the batch is all-or-nothing.
const CHUNK_SIZE: usize = 1_000;

type Outcome = Result<Started, StartChildError>;

/// Validates the specs locally and submits the valid ones to the node. Returns one result per spec.
pub(crate) async fn start(
    inner: &Inner,
    specs: Vec<ChildSpec>,
    mode: StartMode,
    batch: Batch,
) -> Vec<Outcome> {
    let mut refusals = refusals(inner, &specs);
    let all_or_nothing = batch == Batch::AllOrNothing;
    if refusals.is_empty() {
        return if all_or_nothing {
            ask(inner, specs, mode, true).await
        } else {
            submit_in_chunks(inner, specs, mode).await
        };
    }

    let indices = 0..specs.len();
    if all_or_nothing && let Some(reason) = refusals.values().next().map(ToString::to_string) {
        let together = || StartChildError::RefusedTogether { reason: reason.clone() };
        return indices
            .map(|index| Err(refusals.remove(&index).unwrap_or_else(together)))
            .collect();
    }

    let good = specs.into_iter().enumerate().filter(|(index, _)| !refusals.contains_key(index));
    let mut outcomes =
        submit_in_chunks(inner, good.map(|(_, spec)| spec).collect(), mode).await.into_iter();

    let outcome = |index| match refusals.remove(&index) {
        Some(refusal) => Err(refusal),
        None => outcomes.next().unwrap_or_else(stopping),
    };
    indices.map(outcome).collect()
}

/// Submits the terminations as several concurrent requests. Returns one result per id.
pub(super) async fn terminate(
    inner: &Inner,
    ids: Vec<ChildId>,
) -> Vec<Result<Terminated, RequestError>> {
    let mut parts = Vec::new();
    for ids in ids.chunks(CHUNK_SIZE) {
        let request = Request::TerminateMany(ids.to_vec());
        parts.push((ids.len(), inner.ask(move |reply| Command::Client(request, reply))));
    }

    let mut outcomes = list_for(ids.len());
    for (count, part) in parts {
        outcomes.extend(match part.await {
            Ok(Reply::TerminatedMany(outcomes)) => outcomes,
            // The supervisor stopped before it read the request.
            Ok(_) | Err(_) => vec![Err(RequestError::Stopping); count],
        });
    }
    outcomes
}

/// Returns the validation errors, keyed by the index of the spec.
fn refusals(inner: &Inner, specs: &[ChildSpec]) -> BTreeMap<usize, StartChildError> {
    let mut seen = FxHashSet::with_capacity_and_hasher(specs.len(), FxBuildHasher);
    let checks = specs.iter().map(|spec| {
        if seen.insert(&spec.id) {
            inner.kinds.check(spec)
        } else {
            Err(StartChildError::Duplicate { id: spec.id.clone() })
        }
    });
    checks.enumerate().filter_map(|(index, check)| Some((index, check.err()?))).collect()
}

/// Submits the specs as several concurrent requests, so that the driver can do other work between
/// them.
async fn submit_in_chunks(inner: &Inner, specs: Vec<ChildSpec>, mode: StartMode) -> Vec<Outcome> {
    if specs.len() <= CHUNK_SIZE {
        return ask(inner, specs, mode, false).await;
    }

    let mut outcomes = list_for(specs.len());
    let mut specs = specs.into_iter().peekable();
    let mut parts = Vec::new();
    while specs.peek().is_some() {
        parts.push(ask(inner, specs.by_ref().take(CHUNK_SIZE).collect(), mode, false));
    }

    // Collect the replies one at a time, so that each reuses the memory of the previous one.
    for part in parts {
        outcomes.extend(part.await);
    }
    outcomes
}

/// Submits one request immediately, even if the returned future is never polled.
fn ask(
    inner: &Inner,
    specs: Vec<ChildSpec>,
    mode: StartMode,
    all_or_nothing: bool,
) -> impl Future<Output = Vec<Outcome>> {
    let count = specs.len();
    let request = Request::Start { specs, mode, all_or_nothing };
    let answer = (count > 0).then(|| inner.ask(move |reply| Command::Client(request, reply)));

    async move {
        let Some(answer) = answer else { return Vec::new() };
        match answer.await {
            Ok(Reply::Started(outcomes)) => outcomes,
            // The supervisor stopped before it read the request.
            Ok(_) | Err(_) => std::iter::repeat_with(stopping).take(count).collect(),
        }
    }
}

fn stopping() -> Outcome {
    Err(RequestError::Stopping.into())
}

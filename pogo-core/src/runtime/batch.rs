//! Starting many children in one request.

use std::collections::BTreeMap;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::{
    driver::Command,
    supervisor::{Batch, Inner},
};
use crate::{
    node::{Reply, Request, RequestError, StartChildError, StartMode, Started},
    room::list_for,
    spec::ChildSpec,
};

/// Children in one request to the node where they need not stand together.
const PART: usize = 1_000;

type Outcome = Result<Started, StartChildError>;

/// Refuses here what needs no cluster, and asks the node for the rest; one outcome per spec.
pub(super) async fn start(inner: &Inner, specs: Vec<ChildSpec>, batch: Batch) -> Vec<Outcome> {
    let mut refusals = refusals(inner, &specs);
    let all_or_nothing = batch == Batch::AllOrNothing;
    if refusals.is_empty() {
        return if all_or_nothing {
            ask(inner, specs, true).await
        } else {
            ask_in_parts(inner, specs).await
        };
    }
    let places = 0..specs.len();
    if all_or_nothing && let Some(reason) = refusals.values().next().map(ToString::to_string) {
        let together = || StartChildError::RefusedTogether { reason: reason.clone() };
        return places.map(|place| Err(refusals.remove(&place).unwrap_or_else(together))).collect();
    }
    let good = specs.into_iter().enumerate().filter(|(place, _)| !refusals.contains_key(place));
    let mut outcomes = ask_in_parts(inner, good.map(|(_, spec)| spec).collect()).await.into_iter();
    let outcome = |place| match refusals.remove(&place) {
        Some(refusal) => Err(refusal),
        None => outcomes.next().unwrap_or_else(stopping),
    };
    places.map(outcome).collect()
}

/// What is wrong with specs, by their places.
fn refusals(inner: &Inner, specs: &[ChildSpec]) -> BTreeMap<usize, StartChildError> {
    let mut seen = FxHashSet::with_capacity_and_hasher(specs.len(), FxBuildHasher);
    let checks = specs.iter().map(|spec| {
        if seen.insert(&spec.id) {
            inner.kinds.check(spec)
        } else {
            Err(StartChildError::Duplicate { id: spec.id.clone() })
        }
    });
    checks.enumerate().filter_map(|(place, check)| Some((place, check.err()?))).collect()
}

/// Asks for each part by itself, all at once: the driver does other work between two.
async fn ask_in_parts(inner: &Inner, specs: Vec<ChildSpec>) -> Vec<Outcome> {
    if specs.len() <= PART {
        return ask(inner, specs, false).await;
    }
    let mut outcomes = list_for(specs.len());
    let mut specs = specs.into_iter().peekable();
    let mut parts = Vec::new();
    while specs.peek().is_some() {
        parts.push(ask(inner, specs.by_ref().take(PART).collect(), false));
    }
    // One by one, so that the next has the room of the last.
    for part in parts {
        outcomes.extend(part.await);
    }
    outcomes
}

/// The request is sent by this call, whatever becomes of the future.
fn ask(
    inner: &Inner,
    specs: Vec<ChildSpec>,
    all_or_nothing: bool,
) -> impl Future<Output = Vec<Outcome>> {
    let asked = specs.len();
    let request = Request::Start { specs, mode: StartMode::Start, all_or_nothing };
    let answer = (asked > 0).then(|| inner.ask(move |reply| Command::Client(request, reply)));
    async move {
        let Some(answer) = answer else { return Vec::new() };
        match answer.await {
            Ok(Reply::Started(outcomes)) => outcomes,
            // The only other answer is that of a supervisor that stops.
            Ok(_) | Err(_) => std::iter::repeat_with(stopping).take(asked).collect(),
        }
    }
}

fn stopping() -> Outcome {
    Err(RequestError::Stopping.into())
}

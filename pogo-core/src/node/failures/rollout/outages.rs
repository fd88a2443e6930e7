//! Keeps an outage of all members from halting or resuming a rollout.
//!
//! The members do not recover at the same moment. The first one would be a witness against the others, so a failure during an
//! outage is *excused*: it is no evidence, even afterwards. The child's next failure is judged anew.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    condition::{Condition, instances},
    confirmation::is_silent,
    faults::{FEWEST_UNWELL, Observer},
    trial::Finding,
};
use crate::{
    id::{BootId, ChildId, Kind},
    membership::Health,
    node::{
        Node,
        child::{Child, Evidence},
    },
    time::Timestamp,
};

/// An outage of the store counts for this much longer, because the other members have yet to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(10);
/// The longest time that the witnesses get to recover, after an outage of the store has ended or one of their dependency has begun.
/// It covers a quarantine and a restart window.
const RECOVERY_TIME: Duration = Duration::from_secs(300);

/// Returns whether this member's store is failing, or was until recently.
pub(super) fn is_store_failing(node: &Node) -> bool {
    has_store_failed_within(node, RECONNECT_TIME)
}

pub(super) fn has_store_failed_within(node: &Node, period: Duration) -> bool {
    let session = &node.session;
    let is_store = session.capabilities.as_ref().is_some_and(|backend| backend.lease_ttl.is_some());
    let has_just_recovered = session.degraded_at.is_some_and(|at| node.now.mono.since(at) < period);

    is_store && (session.health != Health::Healthy || has_just_recovered)
}

/// Returns when an outage next loses an effect on the trial.
pub(super) fn deadline(node: &Node) -> Option<Timestamp> {
    if node.rollout.trial.is_proven() {
        return None;
    }

    let store_recovered_at = node.session.degraded_at;
    let deadlines = [
        store_recovered_at.map(|at| at + RECONNECT_TIME),
        store_recovered_at.map(|at| at + RECOVERY_TIME),
        node.rollout.dependency_failed_at.map(|at| at + RECOVERY_TIME),
    ];
    deadlines.into_iter().flatten().filter(|at| *at > node.now.mono).min()
}

/// Returns when a kind that this failing process cannot run began to fail on the other members too.
pub(super) fn dependency_failed_at(observer: Observer<'_>) -> Option<Timestamp> {
    let node = observer.node;
    if node.rollout.trial.fault().is_none() || node.rollout.trial.is_proven() {
        return None;
    }

    node.rollout.dependency_failed_at.or_else(|| {
        let failing_kinds = kinds_that_fail_elsewhere(observer);
        let has_failed_widely = |id| {
            let unwell = kind_of(node, id).and_then(|kind| failing_kinds.get(kind));
            unwell.is_some_and(|count| *count >= FEWEST_UNWELL)
        };

        failing_children(observer).any(has_failed_widely).then_some(node.now.mono)
    })
}

/// Returns whether a failing process must keep its verdict despite `finding`, because an outage may hide its fault or its witnesses.
pub(super) fn upholds_verdict(observer: Observer<'_>, finding: &Finding) -> bool {
    let node = observer.node;
    if node.rollout.trial.fault().is_none() {
        return false;
    }
    if is_store_failing(node) {
        return true;
    }

    // Only an outage of the store can stop this process's own children, and so hide its fault.
    let is_recent = |at| node.now.mono.since(at) < RECOVERY_TIME;
    let may_be_recovering = has_store_failed_within(node, RECOVERY_TIME)
        || (*finding != Finding::NoFault
            && node.rollout.dependency_failed_at.is_some_and(is_recent));

    let is_unwell_on_witness =
        |(holder, condition)| condition == Condition::Unwell && observer.witness(holder).is_some();
    may_be_recovering
        && node.children.iter().any(|(id, child)| {
            instances(child, node.boot).any(is_unwell_on_witness) && observer.is_baseline(id, child)
        })
}

/// Returns the children that this process rejects or that are unwell here, if they have not failed since an outage.
pub(super) fn excused_children(observer: Observer<'_>) -> BTreeSet<ChildId> {
    let node = observer.node;
    if node.rollout.trial.is_proven() {
        return BTreeSet::new();
    }

    let failing_kinds = LazyCell::new(|| kinds_that_fail_elsewhere(observer));
    let is_in_outage = |id: &ChildId| {
        is_store_failing(node)
            || kind_of(node, id).is_some_and(|kind| failing_kinds.contains_key(kind))
    };

    // A confirmed fault is older than the outage.
    let may_excuse = node.rollout.trial.fault().is_none();
    let is_excused =
        |id: &&ChildId| node.rollout.excused.contains(*id) || (may_excuse && is_in_outage(id));

    failing_children(observer).filter(is_excused).cloned().collect()
}

/// Iterates over the children that are unwell on this process, or that it rejects after a failed run.
fn failing_children(observer: Observer<'_>) -> impl Iterator<Item = &ChildId> {
    let unwell = observer
        .local_baseline()
        .filter(|(_, local)| Condition::of_local(local) == Condition::Unwell)
        .map(|(_, local)| &local.spec().id);
    let rejected = observer
        .node
        .rejections
        .iter()
        .filter(|(_, evidence)| **evidence == Evidence::Run)
        .map(|(id, _)| id);

    unwell.chain(rejected)
}

fn kind_of<'a>(node: &'a Node, id: &ChildId) -> Option<&'a Kind> {
    let (spec, _) = node.children.get(id).and_then(Child::live_spec)?;
    Some(&spec.kind)
}

/// The children of one kind on one other member.
#[derive(Default)]
struct Tally {
    well: usize,
    /// Only baseline children count, because the others may have problems of their own.
    unwell: usize,
}

/// Returns the kinds that are unwell on other members, each with the number of those instances, unless a witness mostly runs the kind well.
/// Scans every child.
fn kinds_that_fail_elsewhere(observer: Observer<'_>) -> BTreeMap<&Kind, usize> {
    let node = observer.node;
    let mut failing = BTreeMap::new();
    let mut tallies = BTreeMap::<(&Kind, BootId), Tally>::new();

    for (id, child) in node.children.iter().filter(|(_, child)| child.has_instance()) {
        let Some((spec, _)) = child.live_spec() else { continue };

        for (holder, condition) in
            instances(child, node.boot).filter(|(holder, _)| *holder != node.boot)
        {
            let tally = tallies.entry((&spec.kind, holder)).or_default();
            match condition {
                // A rejected child may have arrived only after the outage.
                Condition::Well => tally.well += usize::from(!child.is_rejected_by(node.boot)),
                Condition::Unwell => {
                    tally.unwell += usize::from(observer.is_baseline(id, child));
                    *failing.entry(&spec.kind).or_default() += 1;
                }
                Condition::Unknown => {}
            }
        }
    }

    // The children of a member that has crashed seem to run well until it is declared failed. Only a witness is asked for an echo.
    for ((kind, holder), tally) in tallies {
        let is_credible = observer.witness(holder).is_some() && !is_silent(node, holder);
        if is_credible && tally.well > 0 && tally.well >= tally.unwell {
            failing.remove(kind);
        }
    }
    failing
}

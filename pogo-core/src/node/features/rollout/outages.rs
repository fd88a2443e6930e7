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
    faults::Observer,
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
/// The longest time that the witnesses get to recover from an outage of the store. It covers a quarantine and a restart window.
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

/// Returns when the latest outage of the store next loses an effect on the trial.
pub(super) fn deadline(node: &Node) -> Option<Timestamp> {
    let recovered_at = node.session.degraded_at.filter(|_| !node.rollout.trial.is_proven())?;
    let deadlines = [recovered_at + RECONNECT_TIME, recovered_at + RECOVERY_TIME];

    deadlines.into_iter().find(|at| *at > node.now.mono)
}

/// Returns whether a failing process must keep its verdict, because an outage of the store may hide its fault or its witnesses.
pub(super) fn upholds_verdict(observer: Observer<'_>) -> bool {
    let node = observer.node;
    if node.rollout.trial.fault().is_none() || !has_store_failed_within(node, RECOVERY_TIME) {
        return false;
    }

    let is_unwell_on_witness =
        |(holder, condition)| condition == Condition::Unwell && observer.witness(holder).is_some();
    is_store_failing(node)
        || node.children.iter().any(|(id, child)| {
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
        let spec = node.children.get(id).and_then(Child::live_spec);
        is_store_failing(node) || spec.is_some_and(|(spec, _)| failing_kinds.contains(&spec.kind))
    };

    // A confirmed fault is older than the outage.
    let may_excuse = node.rollout.trial.fault().is_none();
    let is_excused =
        |id: &&ChildId| node.rollout.excused.contains(*id) || (may_excuse && is_in_outage(id));

    let unwell = observer
        .local_baseline()
        .filter(|(_, local)| Condition::of_local(local) == Condition::Unwell)
        .map(|(_, local)| &local.spec().id);
    let rejected = node
        .rejections
        .iter()
        .filter(|(_, evidence)| matches!(evidence, Evidence::Run | Evidence::LostState))
        .map(|(id, _)| id);

    unwell.chain(rejected).filter(is_excused).cloned().collect()
}

/// The children of one kind on one other member.
#[derive(Default)]
struct Tally {
    well: usize,
    /// Only baseline children count, because the others may have problems of their own.
    unwell: usize,
}

/// Returns the kinds that are unwell on another member, and that no other member mostly runs well. Scans every child.
fn kinds_that_fail_elsewhere(observer: Observer<'_>) -> BTreeSet<&Kind> {
    let node = observer.node;
    let mut failing = BTreeSet::new();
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
                    failing.insert(&spec.kind);
                }
                Condition::Unknown => {}
            }
        }
    }

    for ((kind, _), tally) in tallies {
        if tally.well > 0 && tally.well >= tally.unwell {
            failing.remove(kind);
        }
    }
    failing
}

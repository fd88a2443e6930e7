//! Decides from the plan alone which promises apply. The quotations are from `docs/`.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::{Exclusivity, Restart},
};

use crate::{
    plan::{BackendKind, ChildPlan, Op, Options, Plan, Start, Stop, StoreOp},
    store::Strength,
};

/// The conditions of the promises that a plan satisfies.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub(crate) struct Preconditions {
    /// Whether the backend loses no data. "An acknowledged change survives [...] while the store keeps it", and on gossip
    /// "with `data=DIR` [...] also a stop or power failure of all members".
    pub(crate) keeps_data: bool,
    /// Whether no disk is emptied either. Unlike a checkpoint, a request needs no quorum, and survives only "while one member
    /// that has it is alive".
    pub(crate) keeps_requests: bool,
    /// Whether a store loses data once, and a member survives to record that. "After a store has lost data, the running
    /// members write back the records that they know."
    pub(crate) has_witness: bool,
    /// Whether all members see the requests in one order. "On gossip and libp2p, a member that has not received the pause yet
    /// may run the child until it does."
    pub(crate) orders_requests: bool,
    /// Whether the plan only drains and restarts one member at a time. "In a healthy cluster, every mode runs one instance of
    /// each child."
    pub(crate) is_faultless: bool,
    is_on_store: bool,
    /// The children that are no singletons, or that a fault of the plan can duplicate.
    duplicable: BTreeSet<ChildId>,
    /// "The child is stopped [...]: the state is deleted."
    stopped: BTreeSet<ChildId>,
    /// The children that are not meant to keep running.
    ending: BTreeSet<ChildId>,
}

/// Where an acknowledged checkpoint must be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// In the state of every later start, and in the final state. Only an operator can give it up.
    EveryStart,
    /// In the final state. A duplicate may start without it, but "an outdated instance's `checkpoint` fails".
    FinalState,
    /// In the final state or in a fork, unless its loss is reported.
    ForkOrReport,
    None,
}

/// What an operation means for the preconditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A request or an action of a child.
    Workload,
    /// A fault or an operator's command that every promise covers.
    Fault,
    /// A loss of the store's data.
    Loss,
    /// A fault that can grant a claim or a quorum twice: "the resource that the child writes to must check the fencing token".
    Duplication,
    /// An operator or an old disk discards acknowledged data.
    Discard,
}

impl Role {
    pub(crate) fn of(op: &Op, options: &Options) -> Self {
        match op {
            Op::Start { .. }
            | Op::Replace { .. }
            | Op::Update { .. }
            | Op::Terminate { .. }
            | Op::Restart { .. }
            | Op::PauseChild { .. }
            | Op::ResumeChild { .. }
            | Op::Checkpoint { .. }
            | Op::Idle { .. }
            | Op::Alarm { .. }
            | Op::Serve { .. }
            | Op::Store(StoreOp::BackUp) => Self::Workload,
            Op::Store(StoreOp::Wipe | StoreOp::Restore) => Self::Loss,
            Op::Jump { .. }
            | Op::Twin { .. }
            | Op::ForgetMember { .. }
            | Op::Store(StoreOp::Expire(_) | StoreOp::Unclaim(_)) => Self::Duplication,
            Op::Store(StoreOp::Failover(_)) if options.strength == Strength::BestEffort => {
                Self::Discard
            }
            Op::Apply { .. }
            | Op::RestoreSnapshot { .. }
            | Op::ReplaceDisk { is_empty: false, .. }
            | Op::Store(StoreOp::RestoreAbove | StoreOp::RestoreWithRows | StoreOp::WipeWithRows) => {
                Self::Discard
            }
            _ => Self::Fault,
        }
    }
}

impl Preconditions {
    pub(crate) fn of(plan: &Plan) -> Self {
        let options = &plan.options;
        let has = |role| plan.ops.iter().any(|(_, op)| Role::of(op, options) == role);
        let specs = || plan.ops.iter().filter_map(|(_, op)| op.specs());

        let is_stored = options.backend != BackendKind::Gossip || options.disks;
        let keeps_data = is_stored && !loses_disks(plan) && !has(Role::Loss) && !has(Role::Discard);
        let is_on_store = options.backend == BackendKind::Store;
        let is_faultless = keeps_data && is_faultless(plan);

        let may_duplicate = has(Role::Duplication);
        let duplicable = specs().filter(|(_, spec)| may_duplicate || !is_singleton(spec, options));
        let stopped = plan.ops.iter().filter_map(|(_, op)| match op {
            Op::Terminate { child, .. } => Some(child.clone()),
            _ => None,
        });
        let ending = specs().filter(|(_, spec)| !keeps_running(spec));

        Self {
            keeps_data,
            keeps_requests: keeps_data
                && !plan.ops.iter().any(|(_, op)| matches!(op, Op::ReplaceDisk { .. })),
            has_witness: is_on_store && !has(Role::Discard) && has_witness(plan),
            orders_requests: is_on_store || is_faultless,
            is_faultless,
            is_on_store,
            duplicable: duplicable.flat_map(|(children, _)| children.iter().cloned()).collect(),
            stopped: stopped.collect(),
            ending: ending.flat_map(|(children, _)| children.iter().cloned()).collect(),
        }
    }

    pub(crate) fn is_exclusive(&self, child: &ChildId) -> bool {
        self.keeps_data && !self.duplicable.contains(child)
    }

    pub(super) fn is_healthy(&self, child: &ChildId) -> bool {
        !self.ending.contains(child)
    }

    pub(super) fn durability(&self, child: &ChildId) -> Durability {
        let may_be_deleted = self.stopped.contains(child) || self.ending.contains(child);

        if may_be_deleted || !(self.keeps_data || self.has_witness) {
            Durability::None
        } else if !self.duplicable.contains(child) {
            Durability::EveryStart
        } else if self.is_on_store && self.keeps_data {
            Durability::FinalState
        } else {
            Durability::ForkOrReport
        }
    }

    pub(super) fn keeps_alarm(&self, child: &ChildId) -> bool {
        self.is_exclusive(child) && self.durability(child) == Durability::EveryStart
    }
}

/// Returns the time that a witness needs before a loss to see the latest writes, and afterwards to rejoin and record it.
pub(crate) fn loss_window(options: &Options) -> (Duration, Duration) {
    let exchange = options.slack() + Duration::from_millis(100);
    (exchange, 2 * options.lease_ttl + 2 * exchange + Duration::from_secs(5))
}

/// Returns whether `spec` has the mode that `Builder::singleton` would choose, and can be stopped.
fn is_singleton(spec: &ChildPlan, options: &Options) -> bool {
    let mode = options.quorum.map_or(Exclusivity::Strict, |size| Exclusivity::Quorum { size });

    // "A task that blocks its thread cannot be killed."
    spec.exclusivity.unwrap_or(options.mode) == mode
        && !spec.start_first
        && !matches!(spec.stop, Stop::Blocks(_))
}

/// Returns whether the voters of the plan do not survive the faults of its disks. "Pogo tolerates one copy under a new name",
/// and a voter with an empty disk "must first get a seat and copy the records".
fn loses_disks(plan: &Plan) -> bool {
    let faults = plan
        .ops
        .iter()
        .filter(|(_, op)| matches!(op, Op::ReplaceDisk { .. } | Op::CloneDisk { .. }));
    let has_peers = plan.options.quorum.is_some_and(|size| size.get() > 1);

    faults.count() > usize::from(has_peers)
}

fn keeps_running(spec: &ChildPlan) -> bool {
    spec.is_healthy() && spec.restart == Restart::Permanent
}

/// Returns whether the plan has no fault, and starts each drained member again before it drains the next.
fn is_faultless(plan: &Plan) -> bool {
    let mut drained = None;
    for (_, op) in &plan.ops {
        match op {
            Op::Boot(member) => _ = drained.take_if(|drained| *drained == member),
            Op::Drain { member, .. } if drained.is_none() => drained = Some(member),
            _ if Role::of(op, &plan.options) == Role::Workload => {}
            _ => return false,
        }
    }

    // "A join that some members learn of late because packets are lost" can duplicate a child.
    let Options { loss, tail, in_flight, lost_replies, .. } = plan.options;
    let mut specs = plan.ops.iter().filter_map(|(_, op)| op.specs());
    [loss, tail, in_flight, lost_replies] == [0; 4] && specs.all(|(_, spec)| moves_cleanly(spec))
}

/// Returns whether an instance hands its state over before its successor starts, and crashes no member.
fn moves_cleanly(spec: &ChildPlan) -> bool {
    let is_fatal = matches!(spec.start, Start::Kills(_));
    spec.stop == ChildPlan::default().stop && !(spec.start_first || spec.huge || is_fatal)
}

/// Returns whether the plan has one loss, no fault around it, and a member that no earlier fault has affected.
///
/// "Until the other members have reconnected and recorded that loss, a new process can serve the older checkpoint."
fn has_witness(plan: &Plan) -> bool {
    let with_role =
        |role| plan.ops.iter().filter(move |(_, op)| Role::of(op, &plan.options) == role);
    let [(lost_at, _)] = with_role(Role::Loss).collect::<Vec<_>>()[..] else { return false };
    let (before, after) = loss_window(&plan.options);
    let window = lost_at.saturating_sub(before)..=*lost_at + after;

    let mut booted = BTreeSet::new();
    let mut affected = BTreeSet::new();
    for (at, op) in with_role(Role::Fault).filter(|(at, _)| at <= window.end()) {
        let Some(member) = sole_target(*at, op, &window) else { return false };
        if matches!(op, Op::Boot(_)) { &mut booted } else { &mut affected }.insert(member);
    }

    // At the end of the plan, the harness ends all faults.
    let is_long_enough = plan.ops.iter().any(|(at, _)| at > window.end());
    is_long_enough && !booted.is_subset(&affected)
}

/// Returns the only member that a fault affects, unless the fault begins or ends within `window`.
fn sole_target<'a>(
    at: Duration,
    op: &'a Op,
    window: &RangeInclusive<Duration>,
) -> Option<&'a MemberName> {
    let member = match op {
        Op::Pause { member, lasts } if !window.contains(&(at + *lasts)) => member,
        Op::Boot(member) | Op::Crash { member, .. } | Op::Store(StoreOp::CutOff(member, _)) => {
            member
        }
        _ => return None,
    };

    (!window.contains(&at)).then_some(member)
}

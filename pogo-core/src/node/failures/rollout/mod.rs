//! Tells a broken release or member from a problem that all members have (R31).
//!
//! The rules are in `design/algorithm/ownership.md`. A *review* reads the cluster state, advances the state machines, and
//! publishes the verdict. Reviews are rate-limited, and a proven process without rejections or new lists needs none.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `trial`, `retries` | The state machines |
//! | `condition`, `faults`, `predecessors` | The evidence for the trial |
//! | `confirmation` | Delays a change of the verdict until a witness has responded |
//! | `outages` | Discounts the evidence that an outage of all members has caused |
//! | `relocation` | Rejects failing children, and executes the retries |
//! | `only_child` | Lets the only child of a kind try other members |
//! | `lists` | Watches the children that an agreed list has changed |
//! | `checks` | Reads the verdicts of all members |

pub mod checks;
pub mod condition;
mod confirmation;
mod faults;
mod lists;
mod only_child;
mod outages;
mod predecessors;
mod relocation;
mod retries;
mod trial;

use std::{collections::BTreeSet, time::Duration};

use self::{
    condition::{Condition, Survey, holder_in},
    confirmation::{AwaitedEchoes, PendingChange},
    faults::Observer,
    lists::WatchedLists,
    only_child::TentativeRejections,
    retries::Retries,
    trial::{Finding, Observation, Trial},
};
pub(in crate::node) use self::{predecessors::before_departure, relocation::on_failure};
pub use crate::node::wire::TrialStage;
use crate::{
    id::{ChildId, MemberName},
    membership::Role,
    node::{
        Node,
        child::Child,
        cluster::Member,
        timers::Timer,
        wire::{Suspension, TrialRecord},
    },
    time::Timestamp,
};

/// The time from an input to the next review. A review may scan all children, so each child adds to it.
const REVIEW_DELAY: Duration = Duration::from_millis(200);
const REVIEW_DELAY_PER_CHILD: Duration = Duration::from_micros(2);
/// The time between reviews while a round of retries is in progress or postponed.
const RETRY_POLL: Duration = Duration::from_secs(1);

/// This process's trial and retries, and what it knows about earlier processes.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Rollout {
    /// A hybrid clock time that is later than the children and members in the first snapshot.
    pub(in crate::node) joined_at: Option<u64>,
    /// Hashes of the reasons that each departed member gave, oldest member first.
    pub(in crate::node) former_rejections: Vec<(MemberName, BTreeSet<u64>)>,
    pub(in crate::node) lists: WatchedLists,
    /// The children of the first snapshot that are not part of the baseline.
    unwell_at_join: BTreeSet<ChildId>,
    trial: Trial,
    pending_change: Option<PendingChange>,
    awaited_echoes: AwaitedEchoes,
    /// When the children of this failing process began to fail on the other members too.
    dependency_failed_at: Option<Timestamp>,
    /// The children whose latest failure on this member was part of an outage.
    excused: BTreeSet<ChildId>,
    retries: Retries,
    /// These children are not part of the baseline either.
    tentative: TentativeRejections,
    /// The latest survey for failing children, with its expiry.
    survey: Option<(Timestamp, Survey)>,
    is_review_requested: bool,
}

impl Rollout {
    pub(in crate::node) fn verdict(&self) -> TrialRecord {
        TrialRecord {
            stage: self.trial.stage(),
            fault: self.trial.fault().cloned(),
            failing_lists: self.lists.failing(),
        }
    }
}

/// Begins the trial, if this is the first snapshot of the process.
pub(in crate::node) fn on_snapshot(node: &mut Node) {
    if node.rollout.joined_at.is_some() {
        return;
    }

    let latest_member = node.members.iter().filter_map(joined_at).max().unwrap_or_default();
    node.rollout.joined_at = Some(latest_member.max(node.generators.hlc.last()).saturating_add(1));

    let mut has_baseline = false;
    for (id, child) in node.children.iter().filter(|(_, it)| it.live_spec().is_some()) {
        // On a failing member, the cause is probably not the child.
        let holder =
            holder_in(Condition::Unwell, child, node.boot).and_then(|it| node.members.get(it));
        if holder.is_some_and(|it| stage_of(it) != Some(TrialStage::Failing)) {
            node.rollout.unwell_at_join.insert(id.clone());
        } else {
            has_baseline |= child.suspension() != Some(Suspension::Paused);
        }
    }

    let role = node.config.metadata.role();
    has_baseline &= role != Role::Client;
    node.rollout.trial = Trial::begin(node.now.mono, has_baseline);

    // Even without a baseline, a candidate waits for its vote.
    let awaits_share = has_baseline || node.granted_metadata().role() != role;
    node.rollout
        .trial
        .observe(node.now.mono, Observation { awaits_share, ..Observation::default() });
}

/// Schedules a review if the last input may have changed its result.
pub(in crate::node) fn request_review(node: &mut Node) {
    let rollout = &node.rollout;
    let is_settled = rollout.trial.is_proven()
        && node.rejections.is_empty()
        && rollout.trial.fault().is_none()
        && rollout.pending_change.is_none()
        && rollout.retries.due_at().is_none()
        && rollout.lists.is_empty();
    if is_settled || rollout.is_review_requested || !node.session.is_live() {
        return;
    }

    node.rollout.is_review_requested = true;
    node.timers.arm_by(Timer::Review, node.now.mono + review_interval(node));
}

pub(in crate::node) fn review(node: &mut Node) {
    node.rollout.is_review_requested = false;

    // The verdict of a leaving member must outlast its children, because its successor depends on it.
    if !node.session.is_live() || node.is_leaving() {
        return;
    }

    let now = node.now.mono;
    relocation::retry_rejections(node);
    if outages::is_store_failing(node) {
        node.rollout.lists.forget_unless_failing();
    }
    node.rollout.lists.review(&node.children, node.boot, now);

    advance_trial(node);
    if node.members.get(node.boot).and_then(verdict_of) != Some(&node.rollout.verdict()) {
        node.refresh_metadata();
    }

    let rollout = &node.rollout;
    let next_poll = now + RETRY_POLL.max(review_interval(node));
    let next_retry = rollout.retries.due_at().map(|at| at.max(next_poll));
    let deadlines = [
        rollout.trial.deadline(now),
        rollout.pending_change.and_then(PendingChange::deadline),
        rollout.awaited_echoes.deadline(now),
        outages::deadline(node),
        rollout.lists.deadline(),
        next_retry,
        only_child::deadline(node),
    ];
    if let Some(at) = deadlines.into_iter().flatten().min() {
        node.timers.arm_by(Timer::Review, at);
    }
}

fn advance_trial(node: &mut Node) {
    node.rollout.excused = Observer::of(node).map_or_default(outages::excused_children);
    node.rollout.dependency_failed_at = Observer::of(node).and_then(outages::dependency_failed_at);

    let Some(observer) = Observer::of(node) else { return };
    let mut observation = observer.observe();
    let witnesses = observer.confirming_witnesses(&observation.finding);

    if !confirmation::confirm(node, &witnesses) {
        // The last verdict stands, even if it is `Waiting`.
        observation.finding = Finding::Undecided;
        observation.awaits_share = true;
    }
    if matches!(observation.finding, Finding::Witnessed(..)) {
        // The outage is over, and another one may uphold the verdict anew.
        node.rollout.dependency_failed_at = None;
    }
    node.rollout.trial.observe(node.now.mono, observation);
}

fn review_interval(node: &Node) -> Duration {
    REVIEW_DELAY + REVIEW_DELAY_PER_CHILD * u32::try_from(node.children.len()).unwrap_or(u32::MAX)
}

/// Returns `None` until the member's record has arrived.
fn joined_at(member: &Member) -> Option<u64> {
    member.record.as_ref()?.joined_at
}

/// Returns `None` until the member's record has arrived.
fn verdict_of(member: &Member) -> Option<&TrialRecord> {
    member.record.as_ref()?.trial.as_ref()
}

fn stage_of(member: &Member) -> Option<TrialStage> {
    verdict_of(member).map(|it| it.stage)
}

/// Returns whether the child was created before a member joined. Only a start raises this clock value.
fn predates(child: &Child, joined_at: Option<u64>) -> bool {
    child.live_spec().is_some_and(|(_, version)| Some(version.hlc) < joined_at)
}

//! Finds this process's faults and their witnesses in the local copy of the cluster state.

use std::{cell::LazyCell, collections::BTreeMap};

use super::{
    condition::{Condition, Survey, holder_in, instances},
    confirmation::MOST_WITNESSES,
    joined_at, outages, predates,
    predecessors::KnownReasons,
    stage_of,
    trial::{Finding, Observation},
};
use crate::{
    id::{BootId, ChildId, Kind},
    membership::{MemberStatus, Role},
    node::{
        Node, StopDelay,
        child::{Child, Evidence, Local},
        cluster::Member,
        wire::{Fault, Suspension, TrialStage},
    },
    spec::Restart,
};

/// The most characters of a child's error in the metadata record.
const REASON_CHARS: usize = 1_000;

/// The fewest unwell children that are a fault of their kind. A single child may have a problem of its own.
pub(super) const FEWEST_UNWELL: usize = 2;

/// Reads the cluster state on behalf of this process's trial.
#[derive(Clone, Copy)]
pub(super) struct Observer<'a> {
    pub(super) node: &'a Node,
    me: &'a Member,
}

/// The local baseline instances of one kind.
#[derive(Default)]
struct Tally<'a> {
    unwell: Vec<&'a Local>,
    is_any_well: bool,
    is_any_unknown: bool,
}

impl<'a> Observer<'a> {
    pub(super) fn of(node: &'a Node) -> Option<Self> {
        Some(Self { node, me: node.members.get(node.boot)? })
    }

    pub(super) fn observe(self) -> Observation {
        let trial = &self.node.rollout.trial;
        if trial.is_proven() {
            return Observation { finding: self.rejection_fault(), ..Observation::default() };
        }

        let mut finding =
            self.rejection_fault().or_stronger(self.kind_fault()).or_stronger(self.crash_fault());
        if outages::upholds_verdict(self, &finding) {
            finding = finding.or_stronger(Finding::Undecided);
        }

        // Without this check, a verdict that stands could leave no member ready. Witnesses that the store has evicted will return.
        let session = &self.node.session;
        let is_store_failing = outages::is_store_failing(self.node);
        let is_dismissed =
            session.is_cordon_requested || (self.witnesses().next().is_none() && !is_store_failing);
        if is_dismissed && finding != Finding::NoFault {
            finding = Finding::Unwitnessed;
        }

        Observation {
            finding,
            awaits_share: trial.is_waiting() && self.awaits_share(),
            does_work: self
                .local_baseline()
                .any(|(_, it)| Condition::of_local(it) == Condition::Well),
            // A store can stay full or read-only for hours, while pods are replaced.
            is_store_unreachable: is_store_failing && !session.is_full && !session.is_read_only,
        }
    }

    /// Returns the members of which one must confirm a finding. There are none unless it changes the verdict.
    pub(super) fn confirming_witnesses(self, finding: &Finding) -> Vec<BootId> {
        let has_verdict = self.node.rollout.trial.fault().is_some();
        let is_dismissed = self.node.session.is_cordon_requested;

        match finding {
            Finding::Witnessed(_, witnesses) if !has_verdict => witnesses.clone(),
            // A fault also disappears if the children stop because their lease cannot be renewed.
            Finding::NoFault | Finding::Unwitnessed if has_verdict && !is_dismissed => {
                self.witnesses().map(|member| member.info.id.boot).take(MOST_WITNESSES).collect()
            }
            Finding::NoFault
            | Finding::Unwitnessed
            | Finding::Undecided
            | Finding::Witnessed(..) => Vec::new(),
        }
    }

    pub(super) fn is_baseline(self, id: &ChildId, child: &Child) -> bool {
        predates(child, joined_at(self.me))
            && child.suspension() != Some(Suspension::Paused)
            && !self.node.rollout.unwell_at_join.contains(id)
            && !self.node.rollout.tentative.contains(id)
    }

    pub(super) fn local_baseline(self) -> impl Iterator<Item = (&'a Child, &'a Local)> {
        self.node.children.local().filter_map(move |(id, child)| {
            let local = child.local().filter(|it| it.is_instance())?;
            let counts = self.is_baseline(id, child) && !child.is_rejected_by(self.node.boot);

            counts.then_some((child, local))
        })
    }

    fn is_earlier(self, member: &Member) -> bool {
        joined_at(member) < joined_at(self.me)
    }

    fn is_witness(self, member: &Member) -> bool {
        let is_serving = member.info.status == MemberStatus::Active && member.role != Role::Client;
        if !is_serving || member.info.id.boot == self.node.boot {
            return false;
        }

        match stage_of(member) {
            _ if self.node.rollout.trial.is_proven() => self.is_earlier(member),
            Some(TrialStage::Passing | TrialStage::Proven) => true,
            Some(TrialStage::Waiting | TrialStage::Inconclusive) | None => self.is_earlier(member),
            Some(TrialStage::Failing) => false,
        }
    }

    fn witnesses(self) -> impl Iterator<Item = &'a Member> {
        self.node.members.iter().filter(move |it| self.is_witness(it))
    }

    pub(super) fn witness(self, boot: BootId) -> Option<&'a Member> {
        self.node.members.get(boot).filter(|it| self.is_witness(it))
    }

    /// Returns the finding for a fault that has these witnesses.
    fn judge(self, witnesses: impl Iterator<Item = &'a Member>, description: String) -> Finding {
        let witnesses: BTreeMap<_, _> =
            witnesses.map(|member| (member.info.id.boot, self.is_earlier(member))).collect();
        let Some(&has_earlier_witness) = witnesses.values().max() else {
            return Finding::Unwitnessed;
        };

        let fault = Fault { description, has_earlier_witness };
        Finding::Witnessed(fault, witnesses.into_keys().take(MOST_WITNESSES).collect())
    }

    /// Finds the baseline children that this process rejects. Once it is proven, only incompatibilities count.
    fn rejection_fault(self) -> Finding {
        let node = self.node;
        let is_proven = node.rollout.trial.is_proven();
        let known_reasons = KnownReasons::of(&node.members, self.me);

        let mut retried = node.rollout.retries.withdrawn();
        let is_retrying = !is_proven
            && retried.any(|id| node.children.get(id).is_some_and(|it| self.is_baseline(id, it)));
        let mut finding = if is_retrying { Finding::Undecided } else { Finding::NoFault };
        let mut witnessed = Vec::new();

        for (id, evidence) in &node.rejections {
            let Some(child) = node.children.get(id) else { continue };
            let Some(reason) = child.rejection_by(node.boot) else { continue };

            let is_eligible =
                child.live_spec().is_some_and(|(it, _)| self.me.mismatch(it).is_none());
            let counts = !is_proven || matches!(evidence, Evidence::Check | Evidence::Incompatible);
            if !counts
                || !is_eligible
                || !self.is_baseline(id, child)
                || known_reasons.contains(reason)
            {
                continue;
            }

            match holder_in(Condition::Well, child, node.boot).and_then(|it| self.witness(it)) {
                Some(_) if node.rollout.excused.contains(id) => {
                    finding = finding.or_stronger(Finding::Unwitnessed);
                }
                Some(witness) => witnessed.push((id, reason, witness)),
                None if self.is_on_its_way(child) => finding = Finding::Undecided,
                None => finding = finding.or_stronger(Finding::Unwitnessed),
            }
        }

        let Some((first, reason, _)) = witnessed.first() else { return finding };
        let description = describe_rejections(witnessed.len(), first, reason);

        self.judge(witnessed.iter().map(|(_, _, witness)| *witness), description)
    }

    /// Returns whether a rejected child has yet to succeed or fail on a member that keeps it and has finished waiting.
    fn is_on_its_way(self, child: &Child) -> bool {
        let members = &self.node.members;
        let is_outcome = |(holder, condition)| match condition {
            _ if child.is_rejected_by(holder) || !members.is_active(holder) => false,
            Condition::Well => members.get(holder).and_then(stage_of) != Some(TrialStage::Waiting),
            Condition::Unwell => true,
            Condition::Unknown => false,
        };

        child.suspension().is_none() && !instances(child, self.node.boot).any(is_outcome)
    }

    /// Finds a kind that has several permanent baseline children on this process, all of which are unwell.
    fn kind_fault(self) -> Finding {
        let mut kinds = BTreeMap::<&Kind, Tally<'_>>::new();
        for (child, local) in self.local_baseline() {
            if local.spec().restart != Restart::Permanent || child.activation().is_on_demand {
                continue;
            }

            let tally = kinds.entry(&local.spec().kind).or_default();
            match Condition::of_local(local) {
                Condition::Well => tally.is_any_well = true,
                Condition::Unwell => tally.unwell.push(local),
                Condition::Unknown => tally.is_any_unknown = true,
            }
        }

        let survey = LazyCell::new(|| Survey::of(&self.node.children, self.node.boot));
        let findings = kinds.into_iter().filter_map(|(kind, mut tally)| {
            if tally.is_any_well || tally.unwell.is_empty() {
                return None;
            }
            if tally.is_any_unknown {
                return Some(Finding::Undecided);
            }
            if tally.unwell.len() < FEWEST_UNWELL {
                return None;
            }

            tally.unwell.retain(|local| !self.node.rollout.excused.contains(&local.spec().id));
            if tally.unwell.len() < FEWEST_UNWELL {
                return Some(Finding::Unwitnessed);
            }

            let first = tally.unwell.first()?;
            let id = &first.spec().id;
            let reason = first.extras().unhealthy.clone().unwrap_or_else(|| first.failures().last());
            let description = format!(
                "its children of the kind {kind} fail or are unhealthy, although other members run that kind; for \
                 example {id}: {reason:.REASON_CHARS$}"
            );

            Some(self.judge(survey.members(kind).filter_map(|it| self.witness(it)), description))
        });

        findings.fold(Finding::NoFault, Finding::or_stronger)
    }

    fn crash_fault(self) -> Finding {
        if !self.me.failures.probation || self.me.failures.stalling {
            return Finding::NoFault;
        }

        // A child that crashes every member leaves none of them proven.
        let proven = self.witnesses().filter(|it| stage_of(it) == Some(TrialStage::Proven));
        self.judge(proven, "it keeps crashing, although other members do not".to_owned())
    }

    fn awaits_share(self) -> bool {
        let node = self.node;

        // A candidate with a seat owns its quorum children only once it votes (R42).
        let is_candidate =
            node.config.metadata.role() == Role::Voter && self.me.role != Role::Voter;
        let quorum = node.session.quorum.as_ref();
        let has_seat = quorum
            .is_some_and(|it| it.is_admitting || it.unusable.contains_key(&self.me.info.id.name));

        !node.session.settled_once
            || (is_candidate && has_seat)
            || node.balance().expects_first_offer()
            || node
                .children
                .iter()
                .any(|(id, child)| self.is_untried(id, child) && self.is_baseline(id, child))
    }

    fn is_untried(self, id: &ChildId, child: &Child) -> bool {
        let node = self.node;
        if child.suspension().is_some() || child.is_temporary() {
            return false;
        }
        if child.is_rejected_by(node.boot) {
            // Only the retry of an excused rejection shows whether this process can run the child.
            let awaits_retry = node.rollout.excused.contains(id)
                && node.rejections.get(id) == Some(&Evidence::Run);

            return awaits_retry
                || (self.is_on_its_way(child)
                    && holder_in(Condition::Well, child, node.boot).is_none());
        }
        if let Some(local) = child.local() {
            return local.is_unproven();
        }

        child.owner() == Some(node.boot)
            && child.reports().any(|it| {
                let stays = node.members.keeps(it.by)
                    || it.is_stuck()
                    || matches!(it.report.stop_delay(), Some(StopDelay::Busy | StopDelay::Storage));
                it.report.failures == 0 && !stays
            })
    }
}

fn describe_rejections(count: usize, first: &ChildId, reason: &str) -> String {
    format!(
        "it cannot run {count} of the children that other members run, such as {first}: {reason:.REASON_CHARS$}"
    )
}

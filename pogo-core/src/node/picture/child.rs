//! A child in a node: what is desired of it, who reports it, and this member's own instance.

use std::sync::Arc;

use bytes::Bytes;

use super::{pools::PoolId, strikes::Strikes};
use crate::{
    id::{BootId, ChildId, FencingToken, Lineage, MemberName},
    node::{
        runs::{Former, Local},
        wire::{Report, ReportPhase, SpecRecord},
    },
    placement::ChildKey,
    record::{Stage, Stamp, Version},
    spec::{ChildSpec, Restart},
    time::{Timestamp, WallTime},
};

/// Transitions kept for `explain`.
const HISTORY: usize = 10;

/// Everything that a node knows of one child. Every member has one for every child, so what few have is boxed.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(in crate::node) struct Child {
    pub(in crate::node) key: ChildKey,
    /// The spec record, tombstones and completed ones too.
    pub(in crate::node) desired: Option<Desired>,
    /// Who else reports it; few, so a list.
    pub(in crate::node) reports: Vec<Seen>,
    /// This member's instance, or what is left of it.
    pub(in crate::node) local: Option<Box<Local>>,
    /// Where the members that may own it are listed; none while it is not wanted.
    pub(in crate::node) pool: Option<PoolId>,
    /// The member that placement names.
    pub(in crate::node) owner: Option<BootId>,
    /// A handed-over state that no instance has used yet, by the feed.
    pub(in crate::node) state: Option<Lineage>,
    pub(super) state_stamp: Option<Box<Stamp>>,
    /// Whether an instance here has used the state of that stamp.
    pub(in crate::node) is_state_used: bool,
    /// Whether the backend has refused the mark of that.
    pub(in crate::node) is_mark_refused: bool,
    /// Whether its last holder may have stopped it, and no report names its state: it was released to nobody, the
    /// release went before its taker was heard of, or only its claim has told of that holder (R9).
    pub(in crate::node) was_put_down: bool,
    /// The highest lineage seen, so that the next is newer.
    pub(in crate::node) last_lineage: Lineage,
    pub(in crate::node) strikes: Strikes,
    /// Whether an instance of it was ready since it was asked for.
    pub(in crate::node) has_run: bool,
    /// The token of the claim, while this member holds it.
    pub(in crate::node) claim: Option<FencingToken>,
    /// Whether it may have passed on, and is asked for again.
    pub(in crate::node) claim_in_doubt: bool,
    /// Whether it is being given back; it must not be asked for before that is done.
    pub(in crate::node) claim_releasing: bool,
    /// Whether this member asks for it (R7).
    pub(in crate::node) wanted_here: bool,
    pub(in crate::node) history: Vec<(WallTime, &'static str)>,
    /// Its deadline in the table, while it has one.
    pub(in crate::node) due: Option<Timestamp>,
    pub(super) queued: Queued,
    rare: Option<Box<Rare>>,
}

/// What few children have.
#[derive(Debug, Clone)]
pub(in crate::node) struct Rare {
    /// What a terminated child was, until its last run has ended.
    pub(in crate::node) terminated: Option<Arc<ChildSpec>>,
    /// Failures of a dropped instance of this member, which its next one is charged with.
    pub(in crate::node) former: Option<Box<Former>>,
    /// Its crashed member is waited for until then (R14).
    pub(in crate::node) not_before: Option<Timestamp>,
    /// Who was released it last by a report that is gone, and since when (R7).
    pub(in crate::node) passed_on: Option<(BootId, Timestamp)>,
    /// The member that holds its claim, when asked last.
    pub(in crate::node) claim_held_by: Option<MemberName>,
}

impl Rare {
    const NONE: Self = Self {
        terminated: None,
        former: None,
        not_before: None,
        passed_on: None,
        claim_held_by: None,
    };

    const fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                terminated: None,
                former: None,
                not_before: None,
                passed_on: None,
                claim_held_by: None
            }
        )
    }
}

/// What a child waits for in the queues of [`Children`](super::Children).
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Queued {
    /// To be reconciled.
    pub(super) dirty: bool,
    /// To be told to observers.
    pub(super) changed: bool,
}

/// The spec record of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Desired {
    pub(in crate::node) stamp: Stamp,
    /// The value; `None` is a tombstone.
    pub(in crate::node) value: Option<(Arc<ChildSpec>, SpecRecordHead)>,
    /// The bytes, to put the record back where a store lost it (R15).
    pub(in crate::node) bytes: Option<Bytes>,
}

/// A spec record without its spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct SpecRecordHead {
    pub(in crate::node) generation: crate::id::Generation,
    pub(in crate::node) restarts_asked: u64,
    pub(super) over: Option<Box<Version>>,
}

impl Desired {
    pub(super) fn new(stamp: Stamp, record: Option<SpecRecord>, bytes: Option<Bytes>) -> Self {
        let value = record.map(|record| {
            let head = SpecRecordHead {
                generation: record.generation,
                restarts_asked: record.restarts_asked,
                over: record.over.map(Box::new),
            };
            (record.spec, head)
        });
        Self { stamp, value, bytes }
    }

    /// The spec, where it stands and is not complete.
    pub(in crate::node) fn spec(&self) -> Option<&Arc<ChildSpec>> {
        match (self.stamp.stage, &self.value) {
            (Stage::Live | Stage::Spent(_), Some((spec, _))) => Some(spec),
            (Stage::Done, _) | (_, None) => None,
        }
    }

    /// Whether two members asked for the same at one moment, neither knowing of the other's write (R3).
    pub(super) fn asks_the_same(&self, other: &Self) -> bool {
        self.value.is_some() && self.value == other.value
    }

    /// The process that took the one start of a temporary child (R5).
    pub(in crate::node) const fn spent_by(&self) -> Option<BootId> {
        match self.stamp.stage {
            Stage::Spent(boot) => Some(boot),
            Stage::Live | Stage::Done => None,
        }
    }
}

/// Another member's report, and since when it says so.
#[derive(Debug, Clone)]
pub(in crate::node) struct Seen {
    pub(in crate::node) by: BootId,
    pub(in crate::node) report: Report,
    /// Since when its phase is this one, here.
    pub(in crate::node) since: Timestamp,
    /// Whether this member saw it become ready: a report learnt anew is not a young run (R11).
    pub(super) saw_ready: bool,
}

impl Seen {
    /// Whether it names an instance, as against a release or a completion.
    pub(in crate::node) const fn is_holder(&self) -> bool {
        !matches!(self.report.phase, ReportPhase::Released { .. } | ReportPhase::Done)
    }

    /// Whether it names an instance that was told to stop.
    pub(in crate::node) const fn is_ending(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Stopping | ReportPhase::Moving { .. })
    }

    /// Whether it names an instance that was aborted and does not end.
    pub(in crate::node) const fn is_stuck(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Stuck)
    }

    pub(in crate::node) const fn is_running(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Running)
    }
}

impl Child {
    pub(super) fn new(id: &ChildId) -> Self {
        Self {
            key: ChildKey::new(id.as_str()),
            desired: None,
            reports: Vec::new(),
            local: None,
            pool: None,
            owner: None,
            state: None,
            state_stamp: None,
            is_state_used: false,
            is_mark_refused: false,
            was_put_down: false,
            last_lineage: Lineage::default(),
            strikes: Strikes::default(),
            has_run: false,
            claim: None,
            claim_in_doubt: false,
            claim_releasing: false,
            wanted_here: false,
            history: Vec::new(),
            due: None,
            queued: Queued::default(),
            rare: None,
        }
    }

    pub(in crate::node) fn rare(&self) -> &Rare {
        static NONE: Rare = Rare::NONE;
        self.rare.as_deref().unwrap_or(&NONE)
    }

    /// Changes what is rare, which takes room only while there is any.
    pub(in crate::node) fn change_rare<T>(&mut self, change: impl FnOnce(&mut Rare) -> T) -> T {
        let mut first = Rare::NONE;
        let answer = change(self.rare.as_deref_mut().unwrap_or(&mut first));
        if !first.is_empty() {
            self.rare = Some(Box::new(first));
        } else if self.rare().is_empty() {
            self.rare = None;
        }
        answer
    }

    /// The spec that should run, and its version.
    pub(in crate::node) fn wanted(&self) -> Option<(&Arc<ChildSpec>, Version)> {
        let desired = self.desired.as_ref()?;
        desired.spec().map(|spec| (spec, desired.stamp.version))
    }

    /// Whether it is wanted, and nobody holds it.
    pub(super) fn is_pending(&self) -> bool {
        let is_here = self.local.as_deref().is_some_and(Local::is_instance);
        !is_here && !self.reports.iter().any(Seen::is_holder) && self.wanted().is_some()
    }

    /// Whether a run may begin on its claim (R25).
    pub(in crate::node) const fn is_sure_of_its_claim(&self) -> bool {
        self.claim.is_some() && !self.claim_in_doubt
    }

    pub(in crate::node) fn is_temporary(&self) -> bool {
        self.wanted().is_some_and(|(spec, _)| spec.restart == Restart::Temporary)
    }

    /// The newest state that no instance has used, or that one would have to be newer than.
    pub(in crate::node) fn unused_state(&self) -> Option<Lineage> {
        self.state.max(self.local.as_ref().and_then(|local| local.missing))
    }

    /// What a release names that has no state to name. Where a used one still stands that is the next, which nobody
    /// wrote: the successor is to take nothing older (R9).
    pub(in crate::node) fn above_used_state(&self) -> Option<Lineage> {
        self.is_mark_refused.then(|| self.last_lineage.next())
    }

    /// Whether the state of this stamp has been used here, or something newer is known.
    pub(in crate::node) fn is_past_state(&self, stamp: Stamp) -> bool {
        let known = self.state_stamp.as_deref();
        known.is_some_and(|known| *known > stamp || (*known == stamp && self.is_state_used))
    }

    /// Whether the handed-over state that stands is what this process wrote.
    pub(in crate::node) fn has_state_by(&self, author: BootId) -> bool {
        self.state_stamp.as_ref().is_some_and(|stamp| stamp.version.author == author)
    }

    pub(in crate::node) fn report_by(&self, boot: BootId) -> Option<&Seen> {
        self.reports.iter().find(|seen| seen.by == boot)
    }

    /// A member says no more of it, and has not crashed.
    pub(super) fn note_put_down(&mut self, by: BootId) {
        // Another version may have been terminated, and its state with it.
        let wanted = self.wanted().map(|(_, version)| version);
        let held_it = |seen: &Seen| {
            let is_unheard = |to| self.report_by(to).is_none();
            (seen.is_holder() || seen.report.released_to().is_some_and(is_unheard))
                && Some(seen.report.version) == wanted
        };
        self.was_put_down |= self.local.is_none() && self.report_by(by).is_some_and(held_it);
    }

    /// Sets or removes another member's report.
    pub(super) fn set_report(&mut self, by: BootId, report: Option<Report>, now: Timestamp) {
        let at = self.reports.iter().position(|seen| seen.by == by);
        self.was_put_down &= report.is_none();
        self.has_run |= report.as_ref().is_some_and(|it| it.phase == ReportPhase::Running);
        if let Some(to) = at.and_then(|at| self.reports.get(at)?.report.released_to())
            && report.as_ref().and_then(Report::released_to) != Some(to)
            && self.report_by(to).is_none()
        {
            self.change_rare(|it| it.passed_on = Some((to, now)));
        } else if report.is_some() && self.rare().passed_on.is_some_and(|it| it.0 == by) {
            self.change_rare(|it| it.passed_on = None);
        }
        match (at.and_then(|at| self.reports.get_mut(at)), report) {
            (Some(seen), Some(report)) => {
                if seen.report.phase != report.phase || seen.report.version != report.version {
                    seen.since = now;
                    seen.saw_ready = seen.report.phase == ReportPhase::Starting
                        && report.phase == ReportPhase::Running;
                }
                seen.report = report;
            }
            (None, Some(report)) => {
                // Nearly always the only one.
                self.reports.reserve_exact(1);
                self.reports.push(Seen { by, report, since: now, saw_ready: false });
                self.reports.sort_unstable_by_key(|seen| seen.by);
            }
            (_, None) => self.reports.retain(|seen| seen.by != by),
        }
        if self.reports.is_empty() {
            self.change_rare(|it| it.terminated = None);
        }
    }

    pub(in crate::node) fn note(&mut self, wall: WallTime, what: &'static str) {
        if self.history.len() == HISTORY {
            self.history.remove(0);
        }
        self.history.push((wall, what));
    }

    /// Whether nothing is known of it that is worth keeping.
    pub(in crate::node) fn is_blank(&self) -> bool {
        self.desired.is_none()
            && self.reports.is_empty()
            && self.local.is_none()
            && self.claim.is_none()
            && !self.claim_releasing
            && self.state.is_none()
            && self.strikes.is_empty()
    }
}

//! The instance reports that other members publish for a child.
//!
//! Usually the only report is the owner's, saying that the desired version is starting or running.
//! That report is stored in compact form, as a phase and a time, and expanded on demand.

use std::borrow::Cow;

use crate::{
    id::BootId,
    node::{
        Status,
        child::{Child, StartHold},
        wire::{Report, ReportPhase},
    },
    time::Timestamp,
};

/// A report received from another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct RemoteReport {
    pub(in crate::node) by: BootId,
    pub(in crate::node) report: Report,
    /// When this member first saw the report in its current phase.
    pub(in crate::node) since: Timestamp,
    /// Whether this member saw the run become ready. If not, `since` says nothing about the run's
    /// age.
    pub(in crate::node) saw_ready: bool,
}

impl RemoteReport {
    /// Returns whether the report describes a live instance rather than a release or completion.
    pub(in crate::node) const fn is_holder(&self) -> bool {
        !matches!(self.report.phase, ReportPhase::Released { .. } | ReportPhase::Done)
    }

    /// Returns whether the instance was asked to stop.
    pub(in crate::node) const fn is_ending(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Stopping | ReportPhase::Moving { .. })
    }

    /// Returns whether the instance was aborted but has not exited.
    pub(in crate::node) const fn is_stuck(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Stuck)
    }

    pub(in crate::node) const fn is_running(&self) -> bool {
        matches!(self.report.phase, ReportPhase::Running)
    }
}

/// The compact form of the owner's report.
#[derive(Debug, Clone, Copy)]
pub(super) enum CompactReport {
    Starting,
    Running { saw_ready: bool },
}

impl Child {
    /// Iterates over other members' reports, ordered by boot id.
    pub(in crate::node) fn reports(&self) -> impl Iterator<Item = Cow<'_, RemoteReport>> {
        let others = self.detail().reports.iter().map(Cow::Borrowed);
        self.compact_report().map(Cow::Owned).into_iter().chain(others)
    }

    pub(in crate::node) fn report_by(&self, boot: BootId) -> Option<Cow<'_, RemoteReport>> {
        self.reports().find(|seen| seen.by == boot)
    }

    /// Iterates over the other members that report this child.
    pub(in crate::node) fn reporters(&self) -> impl Iterator<Item = BootId> {
        let others = self.detail().reports.iter().map(|seen| seen.by);
        self.compact.and_then(|_| self.owner()).into_iter().chain(others)
    }

    pub(in crate::node) fn is_reported(&self) -> bool {
        self.compact.is_some() || !self.detail().reports.is_empty()
    }

    /// Returns whether another member reports an instance.
    pub(in crate::node) fn is_held_elsewhere(&self) -> bool {
        self.compact.is_some() || self.detail().reports.iter().any(RemoteReport::is_holder)
    }

    /// Iterates over the reports that release this child to a successor.
    pub(in crate::node) fn releases(&self) -> impl Iterator<Item = &Report> {
        let reports = self.detail().reports.iter().map(|seen| &seen.report);
        reports.filter(|report| report.released_to().is_some())
    }

    /// Returns the child's status if its only report is in compact form.
    pub(in crate::node) fn compact_status(&self) -> Option<Status> {
        self.compact.map(|compact| match compact {
            CompactReport::Starting => Status::Starting,
            CompactReport::Running { .. } => Status::Running,
        })
    }

    /// Returns the reports that are stored in full.
    pub(in crate::node) fn full_reports(&self) -> &[RemoteReport] {
        &self.detail().reports
    }

    fn compact_report(&self) -> Option<RemoteReport> {
        self.expand(self.compact?, self.since)
    }

    fn expand(&self, compact: CompactReport, since: Timestamp) -> Option<RemoteReport> {
        let (phase, saw_ready) = match compact {
            CompactReport::Starting => (ReportPhase::Starting, false),
            CompactReport::Running { saw_ready } => (ReportPhase::Running, saw_ready),
        };

        let version = self.desired()?.version;
        let report = Report {
            version,
            phase,
            restarts: 0,
            failures: 0,
            token: None,
            endpoint: None,
            more: None,
        };
        Some(RemoteReport { by: self.owner()?, report, since, saw_ready })
    }

    /// Stores `seen` in compact form if that loses nothing. Returns whether it did.
    fn fold(&mut self, seen: &RemoteReport) -> bool {
        let saw_ready = seen.saw_ready;
        let compact = if seen.is_running() {
            CompactReport::Running { saw_ready }
        } else {
            CompactReport::Starting
        };

        let is_compact = self.expand(compact, seen.since).as_ref() == Some(seen);
        if is_compact {
            self.compact = Some(compact);
            self.since = seen.since;
        }
        is_compact
    }

    /// Compacts the list of reports if it has a single entry that qualifies.
    fn fold_list(&mut self) {
        let is_alone = |list: &&mut Vec<RemoteReport>| list.len() == 1;
        let list = self.detail_if_any().map(|detail| &mut detail.reports).filter(is_alone);
        if let Some(list) = list.map(std::mem::take)
            && !list.first().is_some_and(|seen| self.fold(seen))
        {
            self.detail_mut().reports = list;
        }
    }

    /// Changes the owner or spec without altering the compact report, which is derived from both.
    pub(super) fn keeping_reports(&mut self, change: impl FnOnce(&mut Self)) {
        let compact = self.compact_report();
        self.compact = None;
        change(self);
        match compact {
            Some(seen) => self.add_report(seen),
            None => self.fold_list(),
        }
    }

    /// Adds a report. The child must not already have one from that member.
    fn add_report(&mut self, seen: RemoteReport) {
        if !self.is_reported() && self.fold(&seen) {
            return;
        }

        let compact = self.compact_report();
        self.compact = None;
        let list = &mut self.detail_mut().reports;
        list.reserve_exact(1 + usize::from(compact.is_some()));
        list.extend(compact.into_iter().chain([seen]));
        list.sort_unstable_by_key(|seen| seen.by);
    }

    fn take_report(&mut self, by: BootId) -> Option<RemoteReport> {
        if self.compact.is_some() {
            return self
                .compact_report()
                .filter(|seen| seen.by == by)
                .inspect(|_| self.compact = None);
        }

        let list = &mut self.detail_if_any()?.reports;
        let index = list.iter().position(|seen| seen.by == by)?;
        Some(list.remove(index))
    }

    /// Records that a member withdrew its report without crashing, and so may have stored state.
    pub(in crate::node) fn note_report_withdrawn(&mut self, by: BootId) {
        // Another spec version may have been terminated, which deletes its state.
        let wanted = self.live_spec().map(|(_, version)| version);
        let may_have_stored = |seen: Cow<'_, RemoteReport>| {
            let is_unheard = |to| self.report_by(to).is_none();
            (seen.is_holder() || seen.report.released_to().is_some_and(is_unheard))
                && Some(seen.report.version) == wanted
        };
        if self.local().is_none() && self.report_by(by).is_some_and(may_have_stored) {
            self.stored_mut().holder_vanished();
        }
    }

    /// Sets or removes another member's report.
    pub(in crate::node) fn set_report(
        &mut self,
        by: BootId,
        report: Option<Report>,
        now: Timestamp,
    ) {
        let former = self.take_report(by);
        if let Some(stored) = self.stored_if_any().filter(|_| report.is_some()) {
            stored.holder_known();
        }
        self.has_run |= report.as_ref().is_some_and(|report| report.phase == ReportPhase::Running);

        let is_new = |report: &Report| {
            former.as_ref().is_none_or(|former| {
                (&former.report.phase, former.report.version) != (&report.phase, report.version)
            })
        };
        let has_changed = report.as_ref().is_some_and(is_new);

        // If an offered instance disappears, this member may have missed its release.
        let recipient = |seen: &RemoteReport| {
            let offered = seen.report.offer().filter(|_| report.is_none());
            seen.report.released_to().or_else(|| offered.map(|offer| offer.to))
        };
        if let Some(to) = former.as_ref().and_then(recipient)
            && report.as_ref().and_then(Report::released_to) != Some(to)
            && to != by
            && self.report_by(to).is_none()
        {
            self.hold_start(StartHold::WithdrawnRelease { recipient: to, at: now });
        } else if has_changed && self.awaits_report_by(by) {
            self.change_rare(|rare| rare.holds.retain(|hold| hold.awaited_member() != Some(by)));
        }

        let Some(report) = report else {
            self.fold_list();
            if !self.is_reported() {
                self.change_rare(|rare| rare.terminated = None);
            }
            return;
        };

        let (since, saw_ready) = former.map_or((now, false), |former| {
            let was = &former.report;
            if !has_changed {
                return (former.since, former.saw_ready);
            }
            (now, was.phase == ReportPhase::Starting && report.phase == ReportPhase::Running)
        });
        self.add_report(RemoteReport { by, report, since, saw_ready });
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use proptest::{collection::vec, option};

    use super::*;
    use crate::{
        node::register::Desired,
        record::{Record, Stage, Stamp, Version},
    };

    fn version(number: u32) -> Version {
        Version::of(number.into(), BootId::from_random(9), None)
    }

    fn report(phase: u32, number: u32, restarts: u32) -> Report {
        let phases = [ReportPhase::Starting, ReportPhase::Running, ReportPhase::Stopping];
        let version = version(number);
        let phase = phases[phase as usize].clone();
        Report { version, phase, restarts, failures: 0, token: None, endpoint: None, more: None }
    }

    proptest::proptest! {
        #[test]
        fn compact_reports_match_a_plain_list_without_allocating(
            steps in vec((0..4, 0..2_u32, option::weighted(0.7, (0..3_u32, 0..2_u32, 0..4_u32))), 0..40),
        ) {
            let mut child = Child::default();
            let mut plain = BTreeMap::<BootId, RemoteReport>::new();
            for (now, (what, number, said)) in (0..).map(Timestamp::from_nanos).zip(steps) {
                let by = BootId::from_random(number.into());
                match (what, said) {
                    (0, _) => child.set_owner(said.map(|_| Arc::new(by))),
                    (1, _) => {
                        let stamp = Stamp { version: version(number), stage: Stage::Live };
                        child.set_desired(said.map(|_| Desired::new(Record { stamp, value: None }, None, Timestamp::ZERO)));
                    }
                    (_, None) => {
                        child.set_report(by, None, now);
                        plain.remove(&by);
                    }
                    (_, Some((phase, number, restarts))) => {
                        let report = report(phase, number, restarts / 3);
                        child.set_report(by, Some(report.clone()), now);
                        let new = RemoteReport { by, report: report.clone(), since: now, saw_ready: false };
                        let seen = plain.entry(by).or_insert(new);
                        if (&seen.report.phase, seen.report.version) != (&report.phase, report.version) {
                            seen.since = now;
                            seen.saw_ready = seen.report.phase == ReportPhase::Starting && phase == 1;
                        }
                        seen.report = report;
                    }
                }
                assert!(child.reports().eq(plain.values().map(Cow::Borrowed)));
                assert!(child.reporters().eq(plain.keys().copied()));
                let is_compact = |seen: &RemoteReport| {
                    (Some(seen.by), Some(seen.report.version)) == (child.owner(), child.desired().map(|it| it.version))
                        && seen.report.restarts == 0
                        && !seen.is_ending()
                };
                let takes_no_room = plain.len() <= 1 && plain.values().all(is_compact);
                let status = |it: &RemoteReport| if it.is_running() { Status::Running } else { Status::Starting };
                assert_eq!(child.compact_status(), plain.values().next().filter(|_| takes_no_room).map(status));
                child.tidy();
                assert_eq!(child.detail_if_any().is_none(), takes_no_room);
            }
        }
    }
}

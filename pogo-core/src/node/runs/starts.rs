//! Prepares and launches runs.
//!
//! A run may first need a published `Starting` report (R11), an at-most-once start marker (R5), a
//! claim (R18) and its state (R9). These are requested concurrently.

use std::{sync::Arc, time::Duration};

use super::{
    failed_moves::Check,
    local::{Local, Needs, Phase},
};
use crate::{
    id::{BootId, ChildId, RunId, StateSequence},
    membership::{Expect, Health, Put},
    mutant::is_mutated,
    node::{
        Event, Node, Output, StartChild,
        child::Child,
        outbox::Purpose,
        wire::{Report, ReportPhase, spec_key},
    },
    record::{Record, Stage, Stamp, Version},
};

impl Child {
    /// Returns whether the local instance has no attempt, reserved start or announced state to lose.
    fn is_start_only_decided(&self) -> bool {
        self.local().is_some_and(|it| {
            let inheritance = self.inheritance(it);
            it.is_unstarted() && (inheritance.is_lost || !inheritance.is_behind)
        })
    }
}

impl Node {
    /// Creates a local instance and requests the prerequisites of its run.
    pub(in crate::node) fn prepare(&mut self, id: &ChildId) {
        let former =
            self.children.get_mut(id).and_then(|child| child.change_rare(|it| it.former.take()));
        let Some(child) = self.children.get(id) else { return };
        let Some((spec, version)) = child.live_spec() else { return };
        let released = last_release(child, version, self.boot);
        let mut local = Local::new(version, Arc::clone(spec), self.now.mono);
        local.returns = self.validity.returns();
        local.is_on_probation = child.needs_probation(released);
        let mut waits = former.and_then(|former| former.apply_to(&mut local, self.now.mono));
        let mut excessive = false;
        if let Some(report) = released.filter(|_| !is_mutated("release forgets failures")) {
            local.failures.inherit(report, &self.config.restart, self.now.mono);
            excessive = local.failures.is_excessive(&self.config.restart);
            // Resume the local backoff only if the child also failed on the previous holder.
            waits = waits.filter(|_| report.failures > 0);
        }
        let may_have_state = self.may_have_state(child) || self.state_quorum(spec).is_some();
        let needs = Needs {
            report: !is_mutated("start before its report is told"),
            spent: child.is_temporary() && !is_mutated("temporary start is not marked first"),
            claim: self.config.is_strict(spec) && !child.detail().claim.is_confirmed(),
            state: may_have_state && !is_mutated("handed-over state is not read"),
            crashes: child.detail().crashes.against(version) > 0
                && !child.detail().crashes.is_recorded(),
        };
        let crashed_too_often =
            child.detail().crashes.are_too_many(version, self.members.name(self.boot));
        if crashed_too_often {
            let later = self.blame_for_crashes(child, &mut local);
            waits = Some(Phase::Quarantined { until: self.quarantine_until() + later });
        } else if excessive {
            let until = self.now.mono + self.config.restart.quarantine_retry;
            waits = Some(Phase::Quarantined { until });
        }
        let begins = waits.is_none();
        local.phase = waits.unwrap_or(Phase::Preparing(needs));
        let wall = self.now.wall;
        if let Some(child) = self.children.edit(id) {
            child.detail_mut().note(
                wall,
                if begins { "preparing" } else { "delayed because of earlier failures" },
            );
            child.change_rare(|it| it.not_before = None);
            child.forget_claim_denial();
            if !child.is_rejected_by(self.boot) {
                child.detail_mut().check = Check::Needed;
            }
            child.detail_mut().local = Some(Box::new(local));
        }
        self.children.index_local(id);
        self.publisher.report_changed(id);
        if needs.crashes {
            self.put_crashes(id);
        }
        if begins {
            self.ask_for_needs(id, needs);
        }
    }

    /// Blames the child for the crashes of its members, and returns its extra quarantine (R11).
    fn blame_for_crashes(&self, child: &Child, local: &mut Local) -> Duration {
        let version = local.version;
        let why = format!(
            "{} members crashed while starting this child",
            child.detail().crashes.against(version)
        );
        local.failures.blame(&self.config.restart, why);
        // Children that started together share the blame for a crash, so retry them at
        // different times.
        (self.config.restart.quarantine_retry / 3)
            .saturating_mul(child.detail().crashes.turn(version))
    }

    /// Cancels prepared starts after an eviction. Other members may run those children before this
    /// one rejoins (R22).
    pub(in crate::node) fn undo_decided_starts(&mut self) {
        let decided = self.children.local().filter(|(_, child)| child.is_start_only_decided());
        let decided: Vec<ChildId> = decided.map(|(id, _)| id.clone()).collect();
        for id in decided {
            self.drop_local(&id, "start cancelled: this member was evicted");
        }
    }

    /// Starts the new spec version on this member, even if it is cordoned.
    pub(in crate::node) fn restart_here(&mut self, id: &ChildId) {
        let wanted = self
            .children
            .get(id)
            .is_some_and(|child| child.live_spec().is_some() && child.suspension().is_none());
        if wanted {
            self.prepare(id);
        } else {
            self.drop_local(id, "stopped");
        }
    }

    /// Prepares another attempt of the local instance.
    pub(in crate::node) fn prepare_again(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        let needs = Needs {
            // A quarantine for member crashes may have postponed the first attempt.
            spent: child.is_temporary()
                && child.desired().is_some_and(|it| it.spent_by().is_none()),
            // A retry can crash the member too, so report it first. During an outage, restart
            // without waiting.
            report: self.session.is_live() && self.session.health == Health::Healthy,
            claim: self.config.is_strict(&local.spec) && !child.detail().claim.is_confirmed(),
            state: child.must_read_again() || self.may_have_unread_state(child),
            crashes: false,
        };
        self.set_phase(id, Phase::Preparing(needs), "retrying");
        self.ask_for_needs(id, needs);
    }

    fn ask_for_needs(&mut self, id: &ChildId, needs: Needs) {
        if needs.state {
            self.read_state(id);
        }
        if needs.claim {
            self.acquire_claim(id);
        }
        if needs.spent {
            self.reserve_single_start(id);
        }
    }

    /// Writes the at-most-once start marker of a temporary child (R5).
    fn reserve_single_start(&mut self, id: &ChildId) {
        let Some(record) = self.staged_record(id, Stage::Spent(self.boot)) else { return };
        let expect = if self.session.has_compare_and_set() {
            let version = record.stamp.version;
            Expect::Exactly(Stamp { version, stage: Stage::Live })
        } else {
            Expect::Newer
        };
        let put = Put { key: spec_key(id), record, expect };
        self.outbox.put(put, Purpose::Spent(id.clone()));
    }

    /// Adopts a new version without running the child again. Either two members concurrently wrote
    /// the same spec (R3), or only labels changed (R30).
    pub(in crate::node) fn adopt_desired_version(&mut self, id: &ChildId, former: Stamp) {
        let Some(child) = self.children.edit(id) else { return };
        let Some((spec, version)) = child.live_spec() else { return };
        let spec = Arc::clone(spec);
        // A set may copy this member's start marker before its write is acknowledged (R33).
        let has_marker = child.desired().is_some_and(|it| it.spent_by() == Some(self.boot));
        let is_it = |local: &&mut Local| {
            // Storing a failure raises the hash of the version (R4).
            let has_ended =
                former.stage == Stage::Done && local.version.is_same_change(former.version);
            (local.version == former.version || has_ended)
                && (has_marker || !local.is_reserving_start())
        };
        let Some(local) = child.local_mut().filter(is_it) else { return };
        (local.version, local.spec) = (version, spec);
        let is_reserving = local.is_reserving_start();
        self.publisher.report_changed(id);
        if is_reserving
            && former.stage != Stage::Done
            && let Some(record) = self.known_record(id)
        {
            let put = Put { key: spec_key(id), record, expect: Expect::Newer };
            return self.outbox.put(put, Purpose::Spent(id.clone()));
        }
        let marker = match former.stage {
            Stage::Live => None,
            Stage::Spent(_) => self.staged_record(id, former.stage),
            Stage::Done => self.completion_record(id),
        };
        if let Some(record) = marker {
            self.merge_shared(&spec_key(id), record.clone());
            self.outbox.put_in_background(spec_key(id), record);
        }
    }

    /// Drops the instance of version `of` after its start marker was rejected, and reconciles
    /// again. An instance of another version awaits its own response.
    pub(in crate::node) fn drop_unspent(&mut self, id: &ChildId, of: Version) {
        let local = self.children.get(id).and_then(Child::local);
        if local.is_some_and(|it| it.version == of && it.is_reserving_start()) {
            self.drop_local(id, "dropped: could not reserve the temporary child's single start");
        }
        self.children.revisit(id);
    }

    pub(in crate::node) fn on_spent(&mut self, id: &ChildId, record: &Record) {
        let version = record.stamp.version;
        self.meet(id, |local, needs| {
            if local == version {
                needs.spent = false;
            }
        });
    }

    pub(in crate::node) fn on_crashes_stored(&mut self, id: &ChildId) {
        self.meet(id, |_, needs| needs.crashes = false);
    }

    /// Updates the prerequisites of an instance that is being prepared.
    pub(in crate::node) fn meet(&mut self, id: &ChildId, met: impl FnOnce(Version, &mut Needs)) {
        let Some(child) = self.children.edit(id) else { return };
        let Some(local) = child.local_mut() else { return };
        if let Phase::Preparing(needs) = &mut local.phase {
            met(local.version, needs);
        }
    }

    /// Postpones the start timeout of a run that is not ready yet (R10).
    pub(in crate::node) fn extend_start(&mut self, id: &ChildId, run: RunId, by: Duration) {
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut)
            && local.run == Some(run)
            && let Phase::Starting { since } = &mut local.phase
        {
            *since = *since + by;
            self.children.revisit(id);
        }
    }

    /// Starts the run of a prepared instance.
    pub(in crate::node) fn launch(&mut self, id: &ChildId) {
        self.last_run = self.last_run.next();
        let run = self.last_run;
        let since = self.now.mono;
        let wall = self.now.wall;
        let is_strict = self.children.get(id).is_some_and(|child| self.needs_claim(child));
        // Subscribers already see the child as starting. Only a retry needs an event, because it
        // clears the previous endpoint and status.
        let is_first =
            self.children.get(id).and_then(Child::local).is_some_and(|it| it.attempt == 0);
        self.children.revisit(id);
        let child = if is_first { self.children.get_mut(id) } else { self.children.edit(id) };
        let Some(child) = child else { return };
        child.detail_mut().note(wall, "started");
        // A claim granted after the child stopped being strict is about to be released.
        let token = child
            .detail()
            .claim
            .token()
            .filter(|_| is_strict && !is_mutated("start bears no token"));
        let Some(local) = child.local_mut() else { return };
        local.run = Some(run);
        local.attempt = local.attempt.saturating_add(1);
        local.clear_published_status();
        local.phase = Phase::Starting { since };
        let attempt = local.attempt;
        let spec = Arc::clone(&local.spec);
        self.track_run_validity(&spec);
        let inherited = self.inherit(id, run);
        let start = StartChild { child: id.clone(), run, spec, attempt, inherited, token };
        self.emit(Output::StartChild(start));
        self.emit_event(Event::RunStarted { id: id.clone(), run, attempt });
    }
}

/// Returns the report that releases this version, preferring a release to `me`.
fn last_release(child: &Child, version: Version, me: BootId) -> Option<&Report> {
    child
        .releases()
        .filter(|report| report.version == version)
        .max_by_key(|report| (report.released_to() == Some(me), lineage_of(report)))
}

const fn lineage_of(report: &Report) -> Option<StateSequence> {
    match &report.phase {
        ReportPhase::Released { lineage, .. } => *lineage,
        ReportPhase::Starting
        | ReportPhase::Running
        | ReportPhase::Stopping
        | ReportPhase::Moving { .. }
        | ReportPhase::Backoff { .. }
        | ReportPhase::Quarantined { .. }
        | ReportPhase::Stuck
        | ReportPhase::Done => None,
    }
}

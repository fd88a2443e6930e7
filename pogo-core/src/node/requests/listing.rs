//! Read-only queries about children and members.

use std::{collections::BTreeMap, sync::Arc};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    capacity::list_for,
    id::{ChildId, Kind, MemberId, MemberName},
    membership::Health,
    mutant::is_mutated,
    node::{
        ChildInfo, Ending, Event, FailedChild, KindCounts, Listing, MemberView, Node,
        PendingReason, Status, StuckWrites, View,
        child::{Child, Local, StopCause},
        features::holds::STATE_IS_BEING_REPLACED,
        register::Desired,
        table::Class,
        wire::{Report, ReportPhase},
    },
    record::{Stamp, Version},
    spec::ChildSpec,
    time::Timestamp,
};

/// Read-only access to a node's state.
#[derive(Debug, Clone, Copy)]
pub struct Inspect<'a>(&'a Node);

impl<'a> Inspect<'a> {
    pub(in crate::node) const fn new(node: &'a Node) -> Self {
        Self(node)
    }

    pub(in crate::node) const fn node(self) -> &'a Node {
        self.0
    }

    /// Returns this member's identity, or `None` before the first join.
    pub fn me(&self) -> Option<&'a MemberId> {
        self.0.session.me.as_ref()
    }

    /// Returns whether the first snapshot was read, `min_members` was reached, and views have
    /// settled once. A candidate that can get a seat when it joins must also have been admitted (R42).
    pub fn is_ready(&self) -> bool {
        let session = &self.0.session;
        let awaits_admission = session.granted_role.is_some() && !session.have_admissions_ended;
        session.settled_once && !awaits_admission && self.0.context().member_blocker().is_none()
    }

    /// Returns the kind of a child's local run, even if the child has been terminated.
    pub fn kind_of_run(self, id: &ChildId) -> Option<&'a Kind> {
        Some(&self.0.children.get(id)?.local()?.spec().kind)
    }

    /// Returns the backend's health.
    pub const fn health(&self) -> &'a Health {
        &self.0.session.health
    }

    /// Returns the members, sorted by name.
    pub fn members(&self) -> Vec<MemberView> {
        let mut members: Vec<_> =
            self.0.members.iter().map(|member| member.to_view(self.0.boot)).collect();
        members.sort_by(|a, b| a.id.cmp(&b.id));
        members
    }

    /// Returns the children, sorted by id.
    pub fn children(&self, listing: Listing) -> Vec<ChildInfo> {
        match listing {
            Listing::Global => {
                let mut all = list_for(self.0.children.len());
                all.extend(
                    self.0.children.sorted().filter_map(|(id, child)| self.0.info_of(&id, child)),
                );
                all
            }
            Listing::Local => self
                .0
                .children
                .local()
                .filter(|(_, child)| child.local().is_some_and(Local::is_instance))
                .filter_map(|(id, child)| self.0.info_of(id, child))
                .collect(),
        }
    }

    /// Returns a child, or `None` if it is not listed.
    pub fn child(&self, id: &ChildId) -> Option<ChildInfo> {
        self.0.child_info(id)
    }

    /// Returns the number of listed children.
    pub fn count(&self) -> usize {
        self.0.children.iter().filter(|(_, child)| self.0.is_listed(child)).count()
    }

    /// Returns the number of listed children of each kind that has any.
    ///
    /// The counts include every change whose event has been polled. The cost does not depend on the number of children.
    pub fn kind_counts(&self) -> BTreeMap<Kind, KindCounts> {
        self.0.children.kind_counts()
    }

    /// Returns the first `limit` children whose ids begin with `prefix` and sort after `after`, sorted by id.
    ///
    /// The node keeps no ordered index, so each call compares all ids. It needs memory only for the page.
    pub fn children_page(
        &self,
        prefix: &str,
        after: Option<&ChildId>,
        limit: usize,
    ) -> Vec<ChildInfo> {
        let ids = self.0.children.first_ids(limit, |id, child| {
            after.is_none_or(|after| id > after)
                && id.as_str().starts_with(prefix)
                && self.0.is_listed(child)
        });
        ids.into_iter().filter_map(|id| self.0.child_info(id)).collect()
    }

    /// Returns the children, without those that are idle or in a routine wake or idle stop.
    pub fn awaited_children(&self) -> Vec<ChildInfo> {
        let entity_kinds = self.entity_kinds();
        // The record of a child that has ended no longer shows whether a call created it.
        let is_on_demand = |kind: &Kind| {
            entity_kinds.contains(kind) || !self.0.children.modes.on_demand(kind).is_empty()
        };
        let mut awaited = Vec::new();
        for (id, child) in self.0.children.iter() {
            let Some(info) = self.0.info_of(id, child) else { continue };
            let activation = child.activation();
            let has_been_idle = activation.state.is_some() && activation.toggled_at.is_none();
            let goes_idle = activation.is_on_demand
                || has_been_idle
                || activation.suspension == Some(crate::node::wire::Suspension::Idle)
                || (child.live_spec().is_none() && is_on_demand(&info.kind));
            if !(goes_idle && is_part_of_idling(&info)) {
                awaited.push(info);
            }
        }
        awaited.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        awaited
    }

    /// Returns the children that should run and have no instance.
    pub fn pending_ids(self) -> impl Iterator<Item = ChildId> {
        self.0.children.pending_ids()
    }

    /// Returns why this member may not know of children that others have created, if there is a reason.
    pub fn isolation(self) -> Option<String> {
        let session = &self.0.session;
        match &session.health {
            // A full store still serves reads, and gossip does without its disk.
            Health::Degraded { reason } if self.has_store() && !session.is_read_only => {
                Some(format!("this member cannot use its backend: {reason}"))
            }
            _ if !session.is_live() => Some(PendingReason::Joining.to_string()),
            _ if self.has_store() => None,
            _ if self.is_lone_client() => Some("this client cannot reach any member".to_owned()),
            Health::Healthy | Health::Degraded { .. } => {
                let size = self.0.takeover.missing_quorum(self.0.now.mono)?;
                Some(PendingReason::NoQuorum { size }.to_string())
            }
        }
    }

    /// Returns the mode whose guarantee a confirmation of absence must meet, if the backend has a replica on each side of a
    /// partition. An unknown child has no spec, so this follows from the default mode and the quorums in use.
    pub fn mode_of_unknown_children(self) -> Option<crate::spec::Exclusivity> {
        let quorum = self.0.takeover.quorum_sizes().next();
        let mode = quorum
            .map_or(self.0.config.exclusivity, |size| crate::spec::Exclusivity::Quorum { size });
        self.0.session.capabilities.as_ref()?.quorum_records.then_some(mode)
    }

    /// Returns whether one read of the backend shows every acknowledged write.
    pub fn has_store(self) -> bool {
        self.0.session.has_compare_and_set()
    }

    /// Returns the capabilities of the backend, if this member has learned them from a join.
    pub const fn capabilities(self) -> Option<&'a crate::membership::Capabilities> {
        self.0.session.capabilities.as_ref()
    }

    /// Returns whether this member is a client that sees only other clients.
    pub fn is_lone_client(self) -> bool {
        self.0.members.iter().all(|it| it.role == crate::membership::Role::Client)
    }

    /// Returns the size of the quorum that this member cannot reach, if it does not vote.
    pub fn quorum_out_of_reach(&self) -> Option<std::num::NonZeroU32> {
        let votes = self.0.members.own_role() == crate::membership::Role::Voter;
        self.0.takeover.missing_quorum(self.0.now.mono).filter(|_| !votes && !self.has_store())
    }

    /// Returns the live members whose release cannot form a cluster with this one, sorted by name (R28).
    ///
    /// Returns `None` while this member is reading a snapshot, because it may have only some of a member's records.
    pub fn unsupported_members(&self) -> Option<Vec<MemberName>> {
        let session = &self.0.session;
        if !session.is_live() || session.diff.is_in_progress() {
            return None;
        }

        let unsupported = self.0.members.iter().filter(|member| member.is_unsupported());
        let mut names: Vec<_> = unsupported.map(|member| member.info.id.name.clone()).collect();
        names.sort();
        Some(names)
    }

    /// Returns whether the scope has a record of any child, or `None` while the snapshot may still bring one.
    pub fn has_children(self) -> Option<bool> {
        let session = &self.0.session;
        let has_any = self.known() > 0;
        (has_any || (session.is_live() && !session.diff.is_in_progress())).then_some(has_any)
    }

    /// Returns the number of known ids, including terminated children.
    pub fn known(self) -> usize {
        self.0.children.len()
    }

    /// Returns the names that an operator has forgotten (R17).
    pub fn forgotten_names(&self) -> Vec<MemberName> {
        self.0.members.forgotten().iter().cloned().collect()
    }

    /// Returns whether an operator has forgotten the member `name` (R17).
    pub fn is_forgotten(self, name: &MemberName) -> bool {
        self.0.members.forgotten().contains(name)
    }

    /// Returns the members that meet the requirements of `spec`, or the reason why none does.
    /// Cordoned members count, because they keep a child whose spec is replaced.
    ///
    /// # Errors
    /// Returns the reason why a child with this spec would stay pending.
    pub fn matching_members(self, spec: &ChildSpec) -> Result<Vec<MemberName>, PendingReason> {
        let resolved = self.0.check_spec(spec.clone(), true);
        let spec = resolved.as_ref().unwrap_or(spec);
        let members = self.0.members.iter().filter(|it| it.info.metadata.weight > 0);
        let members = members.filter(|it| it.mismatch(spec).is_none());
        let names: Vec<_> = members.map(|it| it.info.id.name.clone()).collect();
        if names.is_empty() { Err(self.0.unplaceable_reason(spec)) } else { Ok(names) }
    }

    /// Returns the number of incoming moves that are queued behind the concurrency limit (R7).
    pub fn moves_held_back(&self) -> usize {
        self.0.moves.held_back()
    }

    /// Returns the member that placement selects for a child.
    pub fn owner(&self, id: &ChildId) -> Option<&'a MemberId> {
        let owner = self.0.children.get(id)?.owner()?;
        self.0.members.id(owner)
    }

    /// Returns the stamp of a child's spec record. The flag is `false` if the child was terminated
    /// or has completed.
    pub fn record(&self, id: &ChildId) -> Option<(Stamp, bool)> {
        let desired = self.0.children.get(id)?.desired()?;
        Some((desired.stamp(), desired.spec().is_some()))
    }

    /// Returns the hybrid clock time of the latest write that this member knows. It can be ahead of the wall clock.
    pub const fn latest_write(&self) -> u64 {
        self.0.generators.hlc.last()
    }

    /// Returns a child's spec even if it has completed, or `None` if it is unknown or terminated.
    pub fn spec(&self, id: &ChildId) -> Option<&'a ChildSpec> {
        let desired = self.0.children.get(id)?.desired()?;
        desired.written_spec().map(Arc::as_ref)
    }

    /// Returns a child's final outcome, or `None` if it is still listed or unknown.
    pub fn ending(&self, id: &ChildId) -> Option<Ending> {
        let child = self.0.children.get(id)?;
        let desired = child.desired().filter(|_| !self.0.is_listed(child))?;
        if desired.written_spec().is_none() {
            return Some(Ending::Terminated);
        }
        let failure = self.0.final_failure(child);
        Some(failure.map_or(Ending::Completed, |(_, reason)| Ending::Failed { reason }))
    }

    /// Returns the children that have ended with a failure, sorted by id.
    pub fn failed_children(&self) -> Vec<FailedChild> {
        let failed = self.0.children.iter().filter_map(|(id, child)| {
            let (member, reason) = self.0.final_failure(child)?;
            Some(FailedChild { id: id.clone(), member, reason })
        });
        let mut failed: Vec<_> = failed.collect();
        failed.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        failed
    }

    /// Returns whether any instance has become ready since the child was started.
    pub fn has_run(&self, id: &ChildId) -> bool {
        self.0.children.get(id).is_some_and(Child::has_run)
    }

    /// Returns whether the local instance is being stopped because it did not become ready in time.
    pub fn has_start_timed_out(&self, id: &ChildId) -> bool {
        let local = self.0.children.get(id).and_then(Child::local);
        local.and_then(Local::stop_cause) == Some(StopCause::StartTimeout)
    }

    /// Returns since when the local instance has overlapped with the instance that supersedes it.
    pub fn beside(&self, id: &ChildId) -> Option<Timestamp> {
        self.0.children.get(id)?.local()?.beside()
    }

    /// Returns the writes that the backend has not acknowledged for 10 s, if there are any.
    pub fn stuck_writes(&self) -> Option<StuckWrites> {
        self.0.send_queue.stuck_writes()
    }

    /// Returns a child's spec unless the child has ended. The child may be idle or paused.
    pub fn wanted(&self, id: &ChildId) -> Option<Arc<ChildSpec>> {
        self.0.children.get(id)?.live_spec().map(|(spec, _)| Arc::clone(spec))
    }

    /// Returns the specs of all children that have not ended, sorted by id.
    pub fn specs(&self) -> Vec<Arc<ChildSpec>> {
        let wanted = self.0.children.sorted().filter_map(|(_, child)| child.live_spec());
        wanted.map(|(spec, _)| Arc::clone(spec)).collect()
    }

    /// Returns this member's view of the membership (R6).
    pub fn view(&self) -> View {
        let view = self.0.members.view(self.0.session.cordons);
        View { members: view.members, digest: view.digest }
    }

    /// Returns a digest of all spec records. Members that have converged have equal digests (L3).
    pub fn specs_digest(&self) -> u64 {
        let specs = self.0.children.iter().filter_map(|(id, child)| {
            let desired = child.desired()?;
            let Version { hlc, author, hash } = desired.version;
            let seed = xxh3_64_with_seed(id.as_str().as_bytes(), hash);
            let stored = u128::from(desired.spec().is_some()) << 64 | u128::from(hlc);
            let write = [author.bits().to_le_bytes(), stored.to_le_bytes()];
            Some(xxh3_64_with_seed(write.as_flattened(), seed))
        });
        specs.fold(0, u64::wrapping_add)
    }
}

impl Node {
    pub(super) fn child_info(&self, id: &ChildId) -> Option<ChildInfo> {
        self.info_of(id, self.children.get(id)?)
    }

    /// Returns whether a child appears in listings: it should be running, or an instance has not
    /// ended yet.
    fn is_listed(&self, child: &Child) -> bool {
        if child.live_spec().is_some() {
            return !child.has_ended(&self.members);
        }
        let local = child.local().is_some_and(|it| it.run().is_some());
        let known = child.desired().and_then(Desired::written_spec).is_some();
        let known = known || child.rare().terminated.is_some();
        local || (known && child.reports().any(|seen| has_run(&seen.report)))
    }

    /// Returns the member, if it is known, and the error of a child that has ended with a failure.
    pub(super) fn final_failure(&self, child: &Child) -> Option<(Option<MemberName>, String)> {
        let desired =
            child.desired().filter(|it| it.written_spec().is_some() && !self.is_listed(child))?;
        let version = desired.version;
        if let Some((member, error)) = desired.failure() {
            return Some((Some(member.clone()), error.clone()));
        }
        if desired.spent_by().is_some() {
            return Some((None, "the member that ran it is gone".to_owned()));
        }
        // The report may arrive before the record.
        let mine = child.local().filter(|it| it.version() == version);
        let mine = mine.and_then(|it| Some((self.boot, it.extras().failure.clone()?)));
        let (by, error) = mine.or_else(|| {
            child
                .reports()
                .filter(|seen| {
                    seen.report.version == version && seen.report.released_to().is_none()
                })
                .filter(|seen| seen.report.phase != ReportPhase::Starting)
                .find_map(|seen| Some((seen.by, seen.report.failure()?.clone())))
        })?;
        Some((self.members.name(by).cloned(), error))
    }

    fn info_of(&self, id: &ChildId, child: &Child) -> Option<ChildInfo> {
        if !self.is_listed(child) {
            return None;
        }
        let spec = child.desired().and_then(Desired::written_spec);
        let spec = spec.or_else(|| child.local().map(Local::spec));
        let spec = spec.or_else(|| child.rare().terminated.as_ref())?;
        let mine = child.local().filter(|it| it.is_instance());
        let info = |member: Option<&MemberName>, status, report: Option<&Report>| ChildInfo {
            id: id.clone(),
            kind: spec.kind.clone(),
            member: member.cloned(),
            endpoint: report.and_then(|it| it.endpoint.clone()),
            status,
            token: report.and_then(|it| it.token),
            restarts: report.map_or(0, |it| it.restarts),
            failed_recently: report.is_some_and(|it| it.failures > 0),
            last_failure: report.and_then(Report::last_failure).cloned().map(Box::new),
            generation: child.desired().and_then(Desired::generation).unwrap_or_default(),
            outdated: report
                .zip(child.live_spec())
                .is_some_and(|(it, (_, version))| it.version < version),
            labels: spec.labels.clone(),
            app_status: report.and_then(|it| it.more.as_ref()?.app_status.clone()),
            unhealthy: report
                .and_then(|it| it.more.as_ref()?.unhealthy.clone())
                .or_else(|| child.state_problem())
                .or_else(|| child.alarm_problem()),
            waits_for: report
                .filter(|it| it.phase == ReportPhase::Starting)
                .and_then(|it| it.failure().cloned())
                .or_else(|| {
                    child
                        .activation()
                        .resumes_after_hold()
                        .then(|| STATE_IS_BEING_REPLACED.to_owned())
                }),
        };
        if let Some(local) = mine {
            let to = local.moving_to().and_then(|to| self.members.name(to)).cloned();
            let report = local.to_report(child.detail().claim.token(), to);
            let me = self.session.me.as_ref().map(|me| &me.name);
            return Some(info(me, status_of(&report), Some(&report)));
        }
        if let Some(status) = child.compact_status() {
            return Some(info(child.owner().and_then(|it| self.members.name(it)), status, None));
        }
        let holders = child.full_reports().iter().filter(|seen| seen.is_holder());
        let Some(best) = holders.max_by_key(|it| (it.is_running(), it.report.version, it.by))
        else {
            if let Some(suspension) = child.suspension() {
                return Some(info(None, Status::suspended(suspension), None));
            }

            let why = self.pending_reason(child, spec);
            let waits_for = self.refine_reason(&why, spec);
            return Some(ChildInfo { waits_for, ..info(None, Status::Pending { why }, None) });
        };
        Some(info(self.members.name(best.by), status_of(&best.report), Some(&best.report)))
    }

    /// Returns why a child has no instance yet.
    fn pending_reason(&self, child: &Child, spec: &ChildSpec) -> PendingReason {
        let context = self.context();
        if let Some(reason) = context.member_blocker().and_then(|it| it.reason()) {
            return reason;
        }
        let Some(owner) = child.owner() else {
            // The members that could run it may be candidates (R42).
            let is_lost = self
                .session
                .quorum
                .as_deref()
                .is_some_and(crate::membership::QuorumHealth::is_lost);
            let lacking = self.member_facts().state_quorum(spec).filter(|_| is_lost);
            return lacking.map_or_else(
                || self.unplaceable_reason(spec),
                |size| PendingReason::NoQuorum { size },
            );
        };
        let mut starter = child.local_release();
        if starter.is_none()
            && let Some(blocker) = context.start_blocker(child, spec)
        {
            if let Some(reason) = blocker.reason() {
                return reason;
            }
            starter = blocker.expected_starter();
        }
        // Of the blockers on another member, only this one is known here.
        if let Some(reason) = context.quorum_size_blocker(spec).and_then(|it| it.reason()) {
            return reason;
        }
        let starters = [starter, self.balance().expected_starter(&spec.id), Some(owner)];
        match starters.into_iter().find_map(|it| self.members.name(it?)) {
            Some(name) => PendingReason::OwnerStarting { owner: name.clone() },
            None => PendingReason::NoMemberAvailable,
        }
    }

    /// Marks the pending children as changed if a condition that blocks starts has changed.
    pub(in crate::node) fn note_gates(&mut self) {
        let gates = self.gates();
        if self.notified_gates != gates {
            self.notified_gates = gates;
            self.children.notify_pending();
        }
    }

    /// Returns the event for the next child that the last input changed, counts that child, and frees its
    /// spare memory. The events are created lazily because they are large and numerous.
    pub(in crate::node) fn next_change(&mut self) -> Option<Event> {
        loop {
            let id = self.children.pop_changed()?;
            let child = self.children.get(&id);
            let is_local = child.and_then(Child::local).is_some_and(Local::is_instance);
            let info = child.and_then(|child| self.info_of(&id, child));
            self.children.count_as(&id, info.as_ref().map(|it| Class::new(it, is_local)));
            match info {
                Some(info) => return Some(Event::Child(info)),
                None if is_mutated("observers miss an end") => {}
                None => return Some(Event::ChildGone { id }),
            }
        }
    }
}

const fn has_run(report: &Report) -> bool {
    matches!(
        report.phase,
        ReportPhase::Starting
            | ReportPhase::Running
            | ReportPhase::Stopping
            | ReportPhase::Moving { .. }
            | ReportPhase::Stuck
    )
}

/// Returns whether a child passes through this status whenever it wakes or goes idle.
const fn is_part_of_idling(child: &ChildInfo) -> bool {
    match &child.status {
        Status::Idle | Status::Starting | Status::Stopping => true,
        // Going idle changes the spec record, which can arrive before the holder's report.
        Status::Running => child.outdated,
        Status::Pending { why } => {
            matches!(why, PendingReason::OwnerStarting { .. } | PendingReason::ClaimHeld { .. })
        }
        Status::Moving { .. }
        | Status::Backoff { .. }
        | Status::Quarantined { .. }
        | Status::Stuck
        | Status::Paused => false,
    }
}

fn status_of(report: &Report) -> Status {
    match &report.phase {
        ReportPhase::Starting => Status::Starting,
        ReportPhase::Running => Status::Running,
        ReportPhase::Stopping | ReportPhase::Released { .. } | ReportPhase::Done => {
            Status::Stopping
        }
        ReportPhase::Moving { to } => Status::Moving { to: to.clone() },
        ReportPhase::Backoff { last } => Status::Backoff { last: last.clone() },
        ReportPhase::Quarantined { last } => Status::Quarantined { last: last.clone() },
        ReportPhase::Stuck => Status::Stuck,
    }
}

//! The local membership view, and whether other members agree with it (R6).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use xxhash_rust::xxh3::xxh3_64;

use super::allow_list::{Allowed, is_http_url, names};
use crate::{
    id::{BootId, ChildId, Kind, MemberId, MemberName},
    membership::{MemberInfo, MemberStatus, Role},
    mutant::is_mutated,
    node::{
        Exclusion, MemberView, PendingReason,
        wire::{FailuresRecord, MetadataRecord, QuorumView, TimingRecord, ViewRecord},
    },
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// In clusters larger than this, settling waits for its timeout instead of for agreement (R6).
const AGREEMENT_MEMBERS: usize = 50;

/// The local information about one member.
#[derive(Debug, Clone)]
pub(in crate::node) struct Member {
    pub(in crate::node) info: MemberInfo,
    pub(in crate::node) role: Role,
    /// Whether the member has been a voter before a change.
    has_voted: bool,
    /// The mode of children whose spec names none. A non-voter runs none of them if that is quorum mode.
    default_mode: Exclusivity,
    /// The member's metadata record, once it has arrived.
    pub(in crate::node) record: Option<Arc<MetadataRecord>>,
    /// Whether the member has published a metadata record that this release cannot decode.
    pub(in crate::node) has_undecodable_record: bool,
    /// The member's allow-lists (R28).
    pub(super) allowed: Allowed,
    /// The member failures that the member knows of.
    pub(in crate::node) failures: FailuresRecord,
    /// Whether the member has returned after an operator forgot it (R17).
    pub(in crate::node) is_forgotten: bool,
    /// The membership view that the member last published.
    pub(in crate::node) view: Option<ViewRecord>,
    /// The children for which the member has requested a handover (R7).
    pub(in crate::node) wants: BTreeSet<ChildId>,
    /// The children that the member cannot run (R31).
    pub(in crate::node) rejected: BTreeSet<ChildId>,
    /// The signals that the member has raised.
    pub(in crate::node) signals: Vec<crate::node::Signal>,
    /// When the lists that the member proposes last changed (R33).
    pub(in crate::node) proposed_at: Timestamp,
}

impl Member {
    fn new(info: MemberInfo, default_mode: Exclusivity) -> Self {
        Self {
            role: info.metadata.role(),
            has_voted: false,
            default_mode,
            info,
            record: None,
            has_undecodable_record: false,
            allowed: Allowed::default(),
            failures: FailuresRecord::default(),
            is_forgotten: false,
            view: None,
            wants: BTreeSet::new(),
            rejected: BTreeSet::new(),
            signals: Vec::new(),
            proposed_at: Timestamp::ZERO,
        }
    }

    /// Returns whether the member retains children that it does not own, because it is cordoned and
    /// not leaving (R23).
    pub(in crate::node) fn keeps(&self) -> bool {
        self.is_cordoned() && self.info.status == MemberStatus::Active
    }

    /// Returns whether the member counts towards a quorum.
    fn votes(&self) -> bool {
        self.role == Role::Voter && !self.is_forgotten
    }

    /// Returns the role in which the member may still act. It publishes a view once it has noticed the loss of its vote (R42).
    pub(in crate::node) fn acting_role(&self) -> Role {
        let is_unaware = |view: &ViewRecord| !view.quorum.non_voters.contains(&self.info.id.boot);
        if self.has_voted && self.view.as_ref().is_some_and(is_unaware) {
            Role::Voter
        } else {
            self.role
        }
    }

    /// Returns the durations that the member has published, if its record has arrived.
    pub(in crate::node) fn timing(&self) -> Option<TimingRecord> {
        self.record.as_ref()?.timing
    }

    /// Returns whether the member's first records have arrived.
    pub(in crate::node) const fn has_published(&self) -> bool {
        self.record.is_some() || self.view.is_some()
    }

    fn is_cordoned(&self) -> bool {
        self.view.as_ref().is_some_and(ViewRecord::is_cordoned)
    }

    /// Returns the member's published count of cordon and uncordon operations.
    pub(in crate::node) fn cordons(&self) -> u32 {
        self.view.as_ref().map_or(0, |view| view.cordons)
    }

    /// Returns whether the member may own any children.
    pub(in crate::node) fn is_candidate(&self) -> bool {
        self.info.status == MemberStatus::Active
            && !self.is_cordoned()
            && self.info.metadata.weight > 0
    }

    /// Returns why the member may not own a child with this spec, if there is a reason.
    pub(in crate::node) fn exclusion(&self, spec: &ChildSpec) -> Option<Exclusion> {
        match self.info.status {
            MemberStatus::Joining => return Some(Exclusion::Joining),
            MemberStatus::Draining => return Some(Exclusion::Draining),
            MemberStatus::Active => {}
        }
        if self.info.metadata.weight == 0 {
            return Some(Exclusion::Observer);
        }
        if self.is_cordoned() {
            return Some(Exclusion::Cordoned);
        }
        self.mismatch(spec)
    }

    /// Returns the first requirement of `spec` that the member does not meet: kind, role, label or
    /// allow-list.
    pub(in crate::node) fn mismatch(&self, spec: &ChildSpec) -> Option<Exclusion> {
        if !self.offers(&spec.kind) {
            return Some(Exclusion::KindNotOffered);
        }
        if self.role != Role::Voter && needs_quorum(spec, self.default_mode) {
            return Some(Exclusion::NonVoter);
        }
        self.unmet_constraint(spec)
    }

    /// Returns the first label that `spec` requires and the member lacks, or else an argument that it does not allow.
    pub(in crate::node) fn unmet_constraint(&self, spec: &ChildSpec) -> Option<Exclusion> {
        let metadata = &self.info.metadata;
        let missing = spec
            .placement
            .require
            .iter()
            .find(|(label, value)| metadata.labels.get(*label) != Some(value))
            .map(|(label, value)| Exclusion::LabelMissing {
                label: label.clone(),
                value: value.clone(),
            });
        missing.or_else(|| {
            let (field, value) = self.allowed.refuses(spec)?;
            Some(Exclusion::NotAllowed { field, value })
        })
    }

    /// Returns whether the member announced `kind` when it joined, or has allowed a value since.
    pub(in crate::node) fn offers(&self, kind: &Kind) -> bool {
        self.info.metadata.kinds.contains(kind) || self.allowed.allows_any(kind)
    }

    fn offered_kinds(&self) -> BTreeSet<Kind> {
        let mut kinds = names(&self.info.metadata.kinds);
        kinds.extend(self.allowed.kinds().cloned());
        kinds.retain(|kind| self.offers(kind));
        kinds
    }

    pub(in crate::node) fn to_view(&self, me: BootId) -> MemberView {
        let record = self.record.as_deref();
        let http = record.and_then(|it| it.http.clone()).filter(|url| is_http_url(url));
        MemberView {
            id: self.info.id.clone(),
            status: self.info.status,
            cordoned: self.is_cordoned(),
            probation: self.failures.probation,
            forgotten: self.is_forgotten,
            weight: self.info.metadata.weight,
            labels: self.info.metadata.labels.clone(),
            kinds: self.offered_kinds(),
            version: self.info.metadata.version.clone(),
            is_me: self.info.id.boot == me,
            role: self.role,
            pogo_version: record.and_then(|it| it.pogo.clone()),
            address: None,
            http,
            features: record.map_or_default(|it| it.features.clone()),
        }
    }
}

/// The live members, and whether their membership views agree.
#[derive(Debug, Clone)]
pub(in crate::node) struct Members {
    me: BootId,
    by_boot: BTreeMap<BootId, Member>,
    /// The names that do not count towards a quorum (R17).
    forgotten: BTreeSet<MemberName>,
    /// The deadline of the current settling period, or `None` once settled.
    settling_until: Option<Timestamp>,
    /// Whether the last settling ended because views agreed.
    agreed: bool,
    /// Whether the views of the voters have agreed since one of them last gained eligibility.
    voters_agreed: bool,
    default_mode: Exclusivity,
    /// The highest number of simultaneously active members seen (R12).
    most_seen: usize,
    /// The highest `min_members` that any member has published as met (R12).
    met_minimum: Option<NonZeroU32>,
    /// Number of membership changes that affected placement or starts.
    changes: u64,
}

/// The effect of a membership change on placement and starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum ViewChange {
    /// The change has no effect.
    None,
    /// A member lost eligibility. Starts need not wait for agreement.
    Removal,
    /// A member gained eligibility. Starts wait until views agree (R6).
    Addition,
}

impl Members {
    pub(in crate::node) const fn new(me: BootId, default_mode: Exclusivity) -> Self {
        Self {
            me,
            by_boot: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            settling_until: None,
            agreed: false,
            voters_agreed: false,
            default_mode,
            most_seen: 0,
            met_minimum: None,
            changes: 0,
        }
    }

    pub(in crate::node) fn get(&self, boot: BootId) -> Option<&Member> {
        self.by_boot.get(&boot)
    }

    pub(in crate::node) fn get_mut(&mut self, boot: BootId) -> Option<&mut Member> {
        self.by_boot.get_mut(&boot)
    }

    pub(in crate::node) fn is_live(&self, boot: BootId) -> bool {
        self.by_boot.contains_key(&boot)
    }

    pub(in crate::node) fn is_active(&self, boot: BootId) -> bool {
        self.by_boot.get(&boot).is_some_and(|it| it.info.status == MemberStatus::Active)
    }

    pub(in crate::node) fn is_draining(&self, boot: BootId) -> bool {
        self.by_boot.get(&boot).is_some_and(|it| it.info.status == MemberStatus::Draining)
    }

    pub(in crate::node) fn name(&self, boot: BootId) -> Option<&MemberName> {
        self.by_boot.get(&boot).map(|member| &member.info.id.name)
    }

    pub(in crate::node) fn id(&self, boot: BootId) -> Option<&MemberId> {
        self.by_boot.get(&boot).map(|member| &member.info.id)
    }

    pub(in crate::node) fn by_name(&self, name: &MemberName) -> Option<&Member> {
        self.by_boot.values().find(|member| member.info.id.name == *name)
    }

    pub(in crate::node) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_boot.values()
    }

    /// Iterates over the live members that count towards a quorum.
    pub(in crate::node) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.iter().filter(|member| member.votes())
    }

    pub(in crate::node) fn is_voter(&self, boot: BootId) -> bool {
        self.get(boot).is_some_and(Member::votes)
    }

    /// Returns the role of a live member. Any other may be a voter.
    pub(in crate::node) fn role(&self, boot: BootId) -> Role {
        self.get(boot).map_or(Role::Voter, |member| member.role)
    }

    pub(in crate::node) fn own_role(&self) -> Role {
        self.role(self.me)
    }

    /// Returns whether only voters may run `spec`.
    pub(super) fn needs_voter(&self, spec: &ChildSpec) -> bool {
        needs_quorum(spec, self.default_mode)
    }

    /// Iterates over the active members, except for clients.
    pub(in crate::node) fn serving(&self) -> impl Iterator<Item = &Member> {
        self.active().filter(|member| member.role != Role::Client)
    }

    /// Returns whether an operator has forgotten this member.
    pub(in crate::node) fn is_self_forgotten(&self) -> bool {
        self.get(self.me).is_some_and(|member| member.is_forgotten)
    }

    pub(in crate::node) const fn forgotten(&self) -> &BTreeSet<MemberName> {
        &self.forgotten
    }

    /// Replaces the forgotten names, and returns the live members that this changes.
    pub(in crate::node) fn set_forgotten(
        &mut self,
        names: BTreeSet<MemberName>,
    ) -> Vec<MemberView> {
        let mut changed = Vec::new();
        for member in self.by_boot.values_mut() {
            let is_forgotten = names.contains(&member.info.id.name);
            if std::mem::replace(&mut member.is_forgotten, is_forgotten) != is_forgotten {
                changed.push(member.to_view(self.me));
            }
        }
        self.forgotten = names;
        self.changes += 1;
        changed
    }

    pub(in crate::node) fn boots(&self) -> Vec<BootId> {
        self.by_boot.keys().copied().collect()
    }

    /// Returns a pending reason if allow-lists are all that prevents any member from running `spec`
    /// (R28).
    pub(in crate::node) fn refusal(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let mut refusal = None;
        for member in self.iter() {
            match member.mismatch(spec) {
                None => return None,
                Some(Exclusion::NotAllowed { field, value }) => {
                    refusal = Some(PendingReason::NoMemberAllows { field, value });
                }
                Some(_) => {}
            }
        }
        refusal
    }

    /// Returns whether `stored` is the spec `wanted`.
    pub(in crate::node) fn is_same_spec(&self, stored: &ChildSpec, wanted: &ChildSpec) -> bool {
        if wanted.exclusivity.is_none() && self.names_mode_of_kind(stored) {
            return ChildSpec { exclusivity: None, ..stored.clone() } == *wanted;
        }
        stored == wanted
    }

    /// Returns whether an entity's spec names the mode of its kind, as it does if a call has created the entity.
    fn names_mode_of_kind(&self, spec: &ChildSpec) -> bool {
        let records = self.iter().filter_map(|member| member.record.as_ref());
        let mut modes = records.filter_map(|record| record.modes.get(&spec.kind));
        spec.exclusivity.is_some() && modes.any(|mode| spec.resolved_exclusivity() == Some(*mode))
    }

    /// Returns whether the member `boot` has requested a handover of `child`.
    pub(in crate::node) fn wants(&self, boot: BootId, child: &ChildId) -> bool {
        self.by_boot.get(&boot).is_some_and(|member| member.wants.contains(child))
    }

    /// Inserts or updates a member, keeping the records that it has published.
    pub(in crate::node) fn upsert(&mut self, info: MemberInfo) -> ViewChange {
        let boot = info.id.boot;
        let before = self.by_boot.get(&boot).map(Self::placement_inputs);
        match self.by_boot.get_mut(&boot) {
            Some(member) => {
                member.has_voted |= member.role == Role::Voter;
                member.role = info.metadata.role();
                member.info = info;
            }
            None => {
                self.by_boot.insert(boot, Member::new(info, self.default_mode));
            }
        }
        if let Some(member) = self.by_boot.get_mut(&boot) {
            member.is_forgotten = self.forgotten.contains(&member.info.id.name);
        }
        self.most_seen = self.most_seen.max(self.serving().count());
        self.count(before, boot)
    }

    /// Stores the metadata record that a member published.
    pub(in crate::node) fn set_record(
        &mut self,
        boot: BootId,
        record: Arc<MetadataRecord>,
    ) -> ViewChange {
        let Some(member) = self.by_boot.get_mut(&boot) else { return ViewChange::None };
        let is_changed = member.allowed.apply(&record);
        // A client can outlive all members, after which the minimum must apply again.
        if member.role != Role::Client {
            self.met_minimum = self.met_minimum.max(record.met_minimum);
        }
        member.record = Some(record);
        if !is_changed {
            return ViewChange::None;
        }
        self.changes += 1;
        ViewChange::Removal
    }

    /// Stores the membership view that a member published.
    pub(in crate::node) fn set_view(
        &mut self,
        boot: BootId,
        view: Option<ViewRecord>,
    ) -> ViewChange {
        let before = self.by_boot.get(&boot).map(Self::placement_inputs);
        if let Some(member) = self.by_boot.get_mut(&boot) {
            member.view = view;
        }
        self.count(before, boot)
    }

    pub(in crate::node) fn remove(&mut self, boot: BootId) -> Option<Member> {
        self.changes += 1;
        self.by_boot.remove(&boot)
    }

    fn count(&mut self, before: Option<(bool, bool, MemberInfo)>, boot: BootId) -> ViewChange {
        let change = self.change(before, boot);
        self.changes += u64::from(change != ViewChange::None);
        change
    }

    /// Returns a counter that increases with every change that affects placement or starts.
    pub(in crate::node) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the properties that affect placement: whether the member is active, whether it may
    /// own children, and its metadata.
    fn placement_inputs(member: &Member) -> (bool, bool, MemberInfo) {
        (member.info.status == MemberStatus::Active, member.is_candidate(), member.info.clone())
    }

    fn change(&self, before: Option<(bool, bool, MemberInfo)>, boot: BootId) -> ViewChange {
        let Some(member) = self.by_boot.get(&boot) else { return ViewChange::None };
        let after = Self::placement_inputs(member);
        let (was_active, was_candidate, old) = match before {
            None if after.0 => return ViewChange::Addition,
            None => return ViewChange::None,
            Some(before) => before,
        };
        // Placement hashes the name, which a member that rejoins may have to change.
        let placed_anew = *old.metadata != *after.2.metadata || old.id.name != after.2.id.name;
        let gained = (after.0 && !was_active) || (after.1 && !was_candidate);
        if gained || (after.0 && placed_anew) {
            ViewChange::Addition
        } else if (was_active && !after.0) || (was_candidate && !after.1) {
            ViewChange::Removal
        } else {
            ViewChange::None
        }
    }

    pub(in crate::node) fn active(&self) -> impl Iterator<Item = &Member> {
        self.by_boot.values().filter(|member| member.info.status == MemberStatus::Active)
    }

    /// Returns whether this member has seen `minimum` members at once, or a member that has met that minimum (R12).
    pub(in crate::node) fn has_met(&self, minimum: NonZeroU32) -> bool {
        self.most_seen >= minimum.get() as usize || self.met_minimum >= Some(minimum)
    }

    pub(in crate::node) const fn most_seen(&self) -> usize {
        self.most_seen
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.by_boot.len()
    }

    /// Builds this member's view record for publishing.
    pub(in crate::node) fn view(&self, cordons: u32) -> ViewRecord {
        let mut read = Vec::with_capacity(64 * self.len());
        let mut members = Vec::with_capacity(self.len());
        for member in self.active() {
            let boot = member.info.id.boot;
            members.push(boot);
            read.extend_from_slice(&boot.bits().to_le_bytes());
            read.extend_from_slice(&member.cordons().to_le_bytes());
            let metadata = &member.info.metadata;
            read.extend_from_slice(&metadata.weight.to_le_bytes());
            for (label, value) in &metadata.labels {
                add_text(&mut read, label);
                add_text(&mut read, value);
            }
            read.push(b'|');
            for kind in &metadata.kinds {
                add_text(&mut read, kind.as_str());
            }
        }
        let inactive = self.iter().filter(|it| it.info.status != MemberStatus::Active);
        let inactive = inactive.map(|member| member.info.id.boot).collect();
        let non_voters = self.iter().filter(|it| it.role != Role::Voter);
        let non_voters = non_voters.map(|member| member.info.id.boot).collect();
        let quorum = QuorumView { non_voters, ..QuorumView::default() };
        ViewRecord { members, digest: xxh3_64(&read), cordons, inactive, quorum }
    }

    /// Starts a settling period, during which children without a holder do not start. Returns its
    /// deadline (R6). `role` is that of the member that has gained eligibility.
    pub(in crate::node) fn begin_settling(
        &mut self,
        now: Timestamp,
        view_settle: Duration,
        role: Role,
    ) -> Timestamp {
        let until = now + view_settle;
        let until = if is_mutated("additions settle at once") { now } else { until };
        self.settling_until = Some(until);
        self.agreed = false;
        self.voters_agreed &= role != Role::Voter;
        until
    }

    pub(in crate::node) const fn is_settling(&self) -> bool {
        self.settling_until.is_some()
    }

    /// Ends the settling period if it has timed out or all active members agree. Returns whether it
    /// just ended or views just came to agree.
    pub(in crate::node) fn try_settle(&mut self, now: Timestamp) -> bool {
        let Some(until) = self.settling_until else {
            // Even after the timeout, quorum children still wait for agreement (R17).
            let is_new = !self.agreed && self.views_agree();
            self.agreed |= is_new;
            return is_new;
        };
        self.agreed = self.views_agree();
        if until <= now || self.agreed {
            self.settling_until = None;
            return true;
        }
        false
    }

    /// Returns whether the views of the voters have just come to agree. Call this after [`try_settle`](Self::try_settle).
    pub(in crate::node) fn try_agree_voters(&mut self) -> bool {
        let has_non_voter = || self.iter().any(|it| it.role != Role::Voter);
        let is_new =
            !self.voters_agreed && (self.agreed || (has_non_voter() && self.voters_agree()));
        self.voters_agreed |= is_new;
        is_new
    }

    /// Like [`have_agreed`](Self::have_agreed), but only for the members that can run quorum children.
    pub(in crate::node) const fn have_voters_agreed(&self) -> bool {
        self.voters_agreed
    }

    /// Like [`are_many`](Self::are_many), but only for the members that can run quorum children.
    pub(in crate::node) fn are_many_voters(&self) -> bool {
        self.active().filter(|it| it.role == Role::Voter).nth(AGREEMENT_MEMBERS).is_some()
    }

    /// Returns whether the views of those members are equal now.
    pub(in crate::node) fn voters_agree(&self) -> bool {
        self.agree(|role| role == Role::Voter)
    }

    /// Returns whether all views have agreed since a member last gained eligibility.
    pub(in crate::node) const fn have_agreed(&self) -> bool {
        self.agreed && self.settling_until.is_none()
    }

    /// Returns whether the cluster is too large to wait for views to agree.
    pub(in crate::node) fn are_many(&self) -> bool {
        self.active().nth(AGREEMENT_MEMBERS).is_some()
    }

    pub(in crate::node) fn views_agree(&self) -> bool {
        !self.are_many() && self.views_are_equal()
    }

    /// Like [`views_agree`](Self::views_agree), but in a cluster of any size.
    pub(in crate::node) fn views_are_equal(&self) -> bool {
        self.agree(|role| role != Role::Client)
    }

    /// Returns whether the other members with these roles have the same view as this one.
    fn agree(&self, counts: fn(Role) -> bool) -> bool {
        let others =
            || self.iter().filter(|it| it.info.id.boot != self.me && counts(it.acting_role()));
        // A joining member may have read its snapshot before this member joined, and could start
        // the same children.
        if others().any(|it| it.info.status == MemberStatus::Joining) {
            return false;
        }
        let mine = self.view(0);
        others().filter(|it| it.info.status == MemberStatus::Active).all(|member| {
            member
                .view
                .as_ref()
                .is_some_and(|view| view.digest == mine.digest && view.members == mine.members)
        })
    }

    /// Returns whether a live member [keeps](Member::keeps) its children under a cordon.
    pub(in crate::node) fn keeps(&self, boot: BootId) -> bool {
        self.get(boot).is_some_and(Member::keeps)
    }
}

fn needs_quorum(spec: &ChildSpec, default_mode: Exclusivity) -> bool {
    matches!(spec.resolved_exclusivity().unwrap_or(default_mode), Exclusivity::Quorum { .. })
}

/// Appends a length-prefixed string, so that adjacent strings hash unambiguously.
fn add_text(read: &mut Vec<u8>, text: &str) {
    read.extend_from_slice(&(text.len() as u64).to_le_bytes());
    read.extend_from_slice(text.as_bytes());
}

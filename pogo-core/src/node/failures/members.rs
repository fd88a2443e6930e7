//! Shares what each member knows about failed members, and derives from it which members count
//! towards a quorum (R11, R17).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    probation::{CrashHistory, Probation},
    suspects::LastCrash,
};
use crate::{
    id::{BootId, Kind, MemberName},
    membership::Guarantee,
    node::{Event, Node, cluster::Member, takeover, wire::FailuresRecord},
    spec::{ChildSpec, Exclusivity},
};

/// This member's knowledge of crash loops.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct MemberFailures {
    pub(in crate::node) history: CrashHistory,
    pub(in crate::node) last_crash: Option<LastCrash>,
    pub(in crate::node) probation: Probation,
    /// The kinds that each lost non-voter offered, if they are known.
    lost_kinds: BTreeMap<MemberName, BTreeSet<Kind>>,
    is_stale: bool,
}

impl MemberFailures {
    /// Requests a call of [`Node::update_failures`] before the next reconciliation.
    pub(in crate::node) const fn invalidate(&mut self) {
        self.is_stale = true;
    }
}

impl Node {
    /// Stores the failures record of a member, which may be this one.
    pub(in crate::node) fn on_member_failures(&mut self, boot: BootId, record: FailuresRecord) {
        let Some(member) = self.members.get_mut(boot) else { return };
        let before = std::mem::replace(&mut member.failures, record);
        let has_new_rank = before.stalling != member.failures.stalling;
        if before.probation != member.failures.probation {
            let view = member.to_view(self.boot);
            self.emit_event(Event::Member(view));
        }
        if has_new_rank {
            self.revisit_duplicates();
        }
        self.failures.invalidate();
    }

    /// Returns this member's failures record, unless it is empty.
    pub(in crate::node) fn own_failures(&self) -> Option<&FailuresRecord> {
        self.members.get(self.boot).map(|me| &me.failures).filter(|it| !it.is_empty())
    }

    /// Updates the probation, the published record and the voters, if any of their inputs changed.
    pub(in crate::node) fn update_failures(&mut self) {
        if !self.failures.is_stale {
            return;
        }
        self.failures.history.expire(self.now.mono);
        self.update_probation();
        self.publish_failures();
        self.update_voters();
        self.failures.is_stale = false;
    }

    fn publish_failures(&mut self) {
        let lost = self.takeover.uses_quorum().then(|| self.takeover.lost().voters(self.now.mono));
        let missing = lost.into_iter().flatten().filter(|it| self.members.by_name(it).is_none());
        let forgotten = self.session.member_records.iter().filter(|(_, (_, it))| it.forgotten);
        let record = FailuresRecord {
            crash_loops: self.failures.history.loops(),
            evictions: self.failures.history.repeated_evictions(),
            probation: self.failures.probation.is_active(),
            stalling: self.failures.probation.is_after_stalls(),
            missing: missing.cloned().collect(),
            forgotten: forgotten.map(|(name, _)| name.clone()).collect(),
        };
        if self.members.get(self.boot).is_some_and(|me| me.failures != record) {
            self.on_member_failures(self.boot, record);
            self.publisher.failures_changed();
        }
    }

    fn update_voters(&mut self) {
        let forgotten = takeover::forgotten_names(&self.members);
        if forgotten != *self.members.forgotten() {
            for view in self.members.set_forgotten(forgotten) {
                self.emit_event(Event::Member(view));
            }
            let has_settled = self.session.settled_once;
            self.notify_takeover(takeover::Event::ForgottenChanged { has_settled });
        }
        let has_one_member_list = self.session.capabilities.as_ref().is_some_and(|it| {
            it.lease_ttl.is_some() && it.compare_and_set == Guarantee::Linearizable
        });
        self.notify_takeover(takeover::Event::FailuresRead { has_one_member_list });
    }

    /// Remembers the kinds of a member that is gone, for as long as it counts as a lost non-voter.
    pub(in crate::node) fn note_lost_kinds(&mut self, member: &Member) {
        let name = &member.info.id.name;
        let lost: BTreeSet<_> = self.takeover.lost().non_voters(self.now.mono).collect();

        self.failures.lost_kinds.retain(|it, _| it != name && lost.contains(it));
        if lost.contains(name) && member.has_published() {
            self.failures.lost_kinds.insert(name.clone(), member.to_view(self.boot).kinds);
        }
    }

    /// Returns the failed members that are neither back nor forgotten. With a `spec`, omits the non-voters that cannot
    /// run that child.
    pub(in crate::node) fn absent_members(
        &self,
        spec: Option<&ChildSpec>,
    ) -> BTreeSet<&MemberName> {
        let may_run = |name: &MemberName, spec: &ChildSpec| {
            !matches!(self.config.exclusivity_of(spec), Exclusivity::Quorum { .. })
                && self.failures.lost_kinds.get(name).is_none_or(|it| it.contains(&spec.kind))
        };

        let lost = self.takeover.lost();
        let non_voters =
            lost.non_voters(self.now.mono).filter(|name| spec.is_none_or(|it| may_run(name, it)));
        lost.voters(self.now.mono)
            .chain(non_voters)
            .filter(|it| {
                self.members.by_name(it).is_none() && !self.members.forgotten().contains(*it)
            })
            .collect()
    }

    /// Returns whether a member with this name is known to have failed.
    pub(in crate::node) fn has_failed(&self, name: &MemberName) -> bool {
        self.members.forgotten().contains(name)
            || self.session.quorum.as_ref().is_some_and(|it| it.names.contains(name))
            || self.takeover.lost().names(self.now.mono).any(|lost| lost == name)
            || self.members.iter().any(|member| member.failures.missing.contains(name))
    }
}

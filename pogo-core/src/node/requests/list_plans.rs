//! What `pogo_runtime::operations::apply` reads from the node to plan a list (R33).

use std::collections::BTreeSet;

use crate::{
    id::{ChildId, MemberName, SetName},
    node::{
        Declaration, Inspect, ListId, StartMode,
        features::sets::{
            Manifest,
            agreement::Agreement,
            amendment::{ListConflict, Verdict},
            plan::{Removal, Step},
        },
    },
    record::Record,
    spec::ChildSpec,
    time::WallTime,
};

impl Inspect<'_> {
    /// Returns whether the backend has compare-and-set, or `None` while this member has no session.
    pub fn has_central_store(self) -> Option<bool> {
        let session = &self.node().session;
        session.is_live().then(|| session.has_compare_and_set())
    }

    /// Returns the newest known manifest of `set`.
    pub fn manifest(self, set: &SetName) -> Option<Manifest> {
        self.node().stored().manifest(set).cloned()
    }

    /// Compares this member's list for a set with the others (R36). Returns `None` while its view may be incomplete.
    pub fn agreement(self, set: &SetName, digest: u64, ours: &Manifest) -> Option<Agreement> {
        let node = self.node();
        node.stored().agreement(node.boot, set, digest, ours).filter(|_| self.is_view_complete())
    }

    /// Returns when a list has brought back a child that it had removed, unless the record has been replaced since.
    pub fn returned_at(&self, id: &ChildId) -> Option<WallTime> {
        let desired = self.node().children.get(id)?.desired()?;
        desired.follows_prune().then(|| WallTime::from_millis(desired.version.hlc))
    }

    /// Returns the live members that declare a fixed list for `set` (R36).
    pub fn declarers(self, set: &SetName) -> BTreeSet<MemberName> {
        let declaring = self.node().members.iter().filter(|member| {
            member.record.as_ref().is_some_and(|record| record.lists.contains_key(set))
        });
        declaring.map(|member| member.info.id.name.clone()).collect()
    }

    fn is_view_complete(self) -> bool {
        self.is_ready()
            && !self.node().is_leaving()
            && self.node().context().view_blocker().is_none()
    }

    /// Judges a list that this process has proposed.
    pub fn verdict(self, set: &SetName, list: ListId) -> Verdict {
        let node = self.node();
        let Some((me, backend)) = self.me().zip(self.capabilities()) else {
            return Verdict::Refuse;
        };
        let is_informed = self.is_view_complete() && self.isolation().is_none();
        let uninformed_self = (!is_informed).then(|| me.name.clone());
        let informed_until = node.now.mono.earlier_by(backend.detection);
        node.stored().verdict(&node.own_lists, set, list, informed_until, uninformed_self)
    }

    /// Returns whether another member applies the set, and no caller has stored `revision` in full.
    pub fn may_other_caller_store(self, set: &SetName, revision: u64) -> bool {
        self.node().stored().may_other_caller_store(self.node().boot, set, revision)
    }

    /// Returns the sets whose callers have different lists under one revision.
    pub fn list_conflicts(&self) -> Vec<ListConflict> {
        self.node().stored().conflicts(self.node().now.mono)
    }

    /// Returns the manifest records of all sets, sorted by name.
    pub fn set_records(self) -> Vec<(SetName, Record)> {
        self.node().sets.iter().map(|(set, (_, record))| (set.clone(), record.clone())).collect()
    }

    /// Plans each spec, in order.
    pub fn plan_list(self, specs: Vec<ChildSpec>, list: &Declaration) -> Vec<Step> {
        let node = self.node();
        let mut conflicts = node.balance().group_conflicts(&specs, StartMode::StartOrReplace);
        node.stored().plan_list(specs, list, |spec, is_first| {
            node.check_spec(spec.clone(), is_first).err().or_else(|| conflicts.remove(&spec.id))
        })
    }

    /// Returns the children that a list with the ids `listed` removes, sorted by id.
    pub fn plan_removals(self, listed: &BTreeSet<ChildId>, list: &Declaration) -> Vec<Removal> {
        let mut removals = self.node().stored().plan_removals(listed, list);
        removals.retain(|it| !self.node().is_shard(&it.id));
        removals
    }
}

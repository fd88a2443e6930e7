//! Keeps children out of the ids of sharded entities, and keeps their shards running (R45).

use super::in_flight::Change;
use crate::{
    id::ChildId,
    membership::MembershipError,
    node::{Node, RequestError, child::Child},
    shard,
};

const fn unsupported(subject: &'static str, what: &'static str) -> RequestError {
    RequestError::Refused(MembershipError::Unsupported { backend: subject, what })
}

impl Node {
    pub(super) fn is_shard(&self, id: &ChildId) -> bool {
        self.children.get(id).and_then(Child::live_spec).is_some_and(|(it, _)| shard::is_shard(it))
    }

    fn is_sharded(&self, kind: &str) -> bool {
        let has_shards = || shard::shard_id(kind, 0).is_ok_and(|first| self.is_shard(&first));

        self.config.sharded_kinds.contains(kind)
            || (self.session.has_compare_and_set() && has_shards())
    }

    /// Fails if `id` belongs to a sharded kind. A child with that id would be a second copy of the entity.
    pub(super) fn check_unsharded(&self, id: &ChildId) -> Result<(), RequestError> {
        if !id.as_str().split_once('/').is_some_and(|(kind, _)| self.is_sharded(kind)) {
            return Ok(());
        }

        let what =
            "starts and lists, because a call creates it. If this was another request, repeat it";
        Err(unsupported("a sharded entity", what))
    }

    /// Returns whether `change` stops the shard `id` while no member runs its kind.
    fn is_retirement(&self, id: &ChildId, change: &Change) -> bool {
        let spec = self.children.get(id).and_then(Child::live_spec);
        matches!(change, Change::Terminate)
            && spec.is_some_and(|(spec, _)| !self.members.iter().any(|it| it.offers(&spec.kind)))
    }

    /// Checks a change just before it is made, because a joining member knows no shards.
    pub(super) fn check_shards(&self, id: &ChildId, change: &Change) -> Result<(), RequestError> {
        let exists = || self.children.get(id).and_then(Child::live_spec).is_some();
        let is_kept =
            matches!(change, Change::Start { .. } | Change::Check { .. } | Change::Restart);
        if !is_kept && self.is_shard(id) && !self.is_retirement(id, change) {
            let what = "stops, pauses and sets, because its entities need it: restart it, or drain its member";
            return Err(unsupported("a shard", what));
        }

        // A child that has raced with the creation of the shards can still be removed.
        if matches!(change, Change::Terminate | Change::Prune(_)) && exists() {
            return Ok(());
        }
        self.check_unsharded(id)
    }
}

//! The members that cannot run a particular child, and their effect on placement (R31).

use super::{
    eligible_members::{PoolId, Pools},
    members::Members,
};
use crate::{
    id::BootId,
    node::Feature,
    placement::{ChildKey, precedes},
};

impl Members {
    /// Returns whether a member takes rejections into account when it computes owners.
    pub(in crate::node) fn reads_rejections(&self, boot: BootId) -> bool {
        self.get(boot).is_some_and(|member| member.supports(Feature::Rejections))
    }
}

impl Pools {
    /// Returns `chosen`, or the highest-ranked remaining member if `chosen` rejects the child.
    pub(in crate::node) fn unless_rejected(
        &self,
        pool: PoolId,
        key: ChildKey,
        chosen: BootId,
        is_rejected_by: impl Fn(BootId) -> bool,
    ) -> Option<BootId> {
        if !is_rejected_by(chosen) {
            return Some(chosen);
        }
        self.candidates(pool)
            .filter(|(boot, _)| !is_rejected_by(*boot))
            .reduce(|best, next| if precedes(key, &next.1, &best.1) { next } else { best })
            .map(|(boot, _)| boot)
    }
}

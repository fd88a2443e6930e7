//! The members that cannot run a particular child, and their effect on placement (R31).

use super::{
    child::Child,
    eligible_members::{PoolId, Pools},
    members::Members,
};
use crate::{
    id::BootId,
    node::Feature,
    placement::{ChildKey, precedes},
};

impl Child {
    pub(in crate::node) fn has_rejections(&self) -> bool {
        !self.rare().rejections.is_empty()
    }

    pub(in crate::node) fn is_rejected_by(&self, boot: BootId) -> bool {
        self.rejection_by(boot).is_some()
    }

    /// Returns the reason why a member cannot run this child, if it has published one.
    pub(in crate::node) fn rejection_by(&self, boot: BootId) -> Option<&str> {
        self.rare().rejections.iter().find(|(by, _)| *by == boot).map(|(_, reason)| reason.as_str())
    }
}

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
        child: &Child,
    ) -> Option<BootId> {
        if !child.is_rejected_by(chosen) {
            return Some(chosen);
        }
        self.candidates(pool)
            .filter(|(boot, _)| !child.is_rejected_by(*boot))
            .reduce(|best, next| if precedes(key, &next.1, &best.1) { next } else { best })
            .map(|(boot, _)| boot)
    }
}

//! What a child's state machines may read about their member.

use std::{num::NonZeroU32, time::Duration};

use super::Local;
use crate::{
    id::BootId,
    membership::Health,
    node::{
        Config,
        cluster::{Leaving, Members, Pools, Session},
        disruption::Disruptions,
        send_queue::SendQueue,
        takeover::{Facts, Liveness, Requirement, Takeover},
    },
    spec::{ChildSpec, Exclusivity, Shutdown, limits::STATE_BYTES},
    time::{Now, Timestamp},
};

/// Read-only facts about this member. They include no other child's entry.
#[derive(Debug)]
pub(in crate::node) struct MemberFacts<'a> {
    pub(in crate::node) boot: BootId,
    pub(in crate::node) now: Now,
    pub(in crate::node) config: &'a Config,
    pub(in crate::node) members: &'a Members,
    pub(in crate::node) pools: &'a Pools,
    pub(in crate::node) session: &'a Session,
    pub(in crate::node) liveness: &'a Liveness,
    /// How many times this member has gained a quorum (R17).
    pub(in crate::node) quorum_gains: u64,
    pub(in crate::node) takeover: &'a Takeover,
    pub(in crate::node) leaving: Leaving,
    pub(in crate::node) send_queue: &'a SendQueue,
    pub(in crate::node) disruptions: &'a Disruptions,
}

impl MemberFacts<'_> {
    pub(super) fn is_leaving(&self) -> bool {
        self.leaving != Leaving::No
    }

    pub(in crate::node) fn requirement_of(&self, spec: &ChildSpec) -> Option<Requirement> {
        self.liveness.backend.requirement(self.config.exclusivity_of(spec), spec.shutdown)
    }

    /// Returns the shutdown mode for a run that has lost its lease or quorum. If the loss is
    /// noticed late, for example after a pause, a strict run gets only the time that remains until
    /// its deadline.
    pub(super) fn last_grace(&self, local: &Local) -> Shutdown {
        let spec = local.spec();
        let Some(requirement) = self.requirement_of(spec) else { return spec.shutdown };
        let shutdown = match requirement {
            Requirement::Lease { .. } => spec.shutdown,
            Requirement::Quorum { .. } => local.first_shutdown(),
        };
        if shutdown == Shutdown::Immediate {
            return shutdown;
        }

        let now = self.now.mono;
        let is_over = self.liveness.is_over(requirement, now, self.members);
        let until = self.liveness.until(requirement, self.members);
        let late = if is_over { now.since(until) } else { Duration::ZERO };

        Shutdown::Grace(self.liveness.backend.last_grace(requirement, shutdown, late))
    }

    /// Returns the longest grace period that a successor is known to wait for. A quorum run that has adopted a longer one
    /// keeps its first until a quorum has confirmed the change (R17).
    pub(super) fn confirmed_shutdown(&self, local: &Local) -> Shutdown {
        let spec = local.spec();
        if self.is_grace_confirmed(spec) { spec.shutdown } else { local.first_shutdown() }
    }

    /// Returns whether this member's quorum is valid and knows the grace period of `spec`, or whether `spec` needs none.
    pub(in crate::node) fn is_grace_confirmed(&self, spec: &ChildSpec) -> bool {
        let Some(quorum @ Requirement::Quorum { .. }) = self.requirement_of(spec) else {
            return true;
        };

        let facts = Facts {
            me: self.boot,
            now: self.now.mono,
            members: self.members,
            configured_quorum: self.session.configured_quorum(),
            cordons: self.session.cordons,
        };
        self.takeover.validity_obstacle(&spec.id, quorum, facts).is_none()
    }

    /// Returns the earliest time at which another member may take over a quorum child that runs here, by the probe
    /// results that were read last (R17).
    pub(super) fn takeover_time(&self, local: &Local) -> Timestamp {
        let requirement = self.requirement_of(local.spec());
        let until = requirement.map(|requirement| self.liveness.until(requirement, self.members));
        let grace = self.liveness.backend.grace_after_loss(self.confirmed_shutdown(local));
        until.unwrap_or(Timestamp::MAX) + grace
    }

    /// Returns how many members must have a checkpoint of `spec`, if the backend does not decide that itself.
    pub(in crate::node) fn state_quorum(&self, spec: &ChildSpec) -> Option<NonZeroU32> {
        let Exclusivity::Quorum { size } = self.config.exclusivity_of(spec) else { return None };
        self.session.capabilities.as_ref()?.quorum_records.then_some(size)
    }

    /// Returns the quorum size that keeps the state of `spec` on one side of a partition of `memory://` (R38).
    pub(super) fn primary_side(&self, spec: &ChildSpec) -> Option<NonZeroU32> {
        let primary = self.session.capabilities.as_ref()?.primary_side?;
        (self.config.is_gated(&spec.kind) && self.state_quorum(spec).is_none()).then_some(primary)
    }

    /// Returns how many members must have a state that an operator writes. On `memory://`, a claim keeps a strict child on
    /// one side of a partition, and an operator has no claim.
    pub(in crate::node) fn replacement_quorum(&self, spec: &ChildSpec) -> Option<NonZeroU32> {
        if self.config.exclusivity_of(spec) == Exclusivity::Strict {
            return self.session.capabilities.as_ref()?.primary_side;
        }
        self.state_quorum(spec).or_else(|| self.primary_side(spec))
    }

    /// Returns whether a store's checkpoint of `spec` stays if it has diverged from this member's copy (R9).
    pub(super) fn defers_to_store(&self, spec: &ChildSpec) -> bool {
        self.session.has_central_store()
            && (self.config.exclusivity_of(spec) != Exclusivity::Available
                || self.config.is_gated(&spec.kind))
    }

    /// Returns whether a commit of `spec` waits after the backend has not applied it. A store can stay full for hours,
    /// and the reads of an entity would wait behind its commit.
    pub(super) fn waits_for_store(&self, spec: &ChildSpec) -> bool {
        let is_full = self.session.is_full || self.session.is_read_only;
        !(is_full && self.config.entities.contains_key(&spec.kind))
    }

    /// Returns an error message if `state` is too large to store.
    pub(super) fn size_error(&self, state: &[u8]) -> Option<String> {
        let capabilities = self.session.capabilities.as_ref();
        let limit = capabilities.map_or(STATE_BYTES, |capabilities| capabilities.max_value_bytes);
        let limit = limit.min(STATE_BYTES);

        let len = state.len();
        (len > limit)
            .then(|| format!("the state has {len} bytes, but the backend allows at most {limit}"))
    }

    /// Returns whether the backend accepts state. Gossip does so even while a disk fails (R3).
    pub(in crate::node) fn can_store(&self) -> bool {
        let capabilities = self.session.capabilities.as_ref();
        let is_store = capabilities.is_some_and(|capabilities| capabilities.lease_ttl.is_some());
        let is_degraded = is_store && self.session.health != Health::Healthy;
        self.session.is_live() && !is_degraded && !self.send_queue.is_state_failing()
    }

    pub(in crate::node) fn has_store_capacity(&self) -> bool {
        self.disruptions.reservations.has_capacity(self.send_queue.bulk_bytes())
    }
}

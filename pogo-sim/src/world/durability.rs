//! Checks the durability of acknowledged changes that only the members store (R3).
//!
//! A change is acknowledged once a second member has it, unless the member is alone. If the last
//! member with a copy exits, the change may legitimately be lost.

use std::time::Duration;

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    node::MembershipRequest,
    record::Stamp,
    time::Timestamp,
};

use super::{World, backend::spec_child};
use crate::{
    invariant::{Allowance, BACKEND_CONTRACT},
    observed_state::Host,
    oracle::{Change, Heard, Outcome},
    plan::{BackendKind, roles::is_client},
    trace_event::Fact,
};

/// How long before a client's acknowledgement the peer with the copy may have exited, excluding
/// network delay.
const JUST_ENDED: Duration = Duration::from_secs(2);

impl World {
    /// Checks that a change that a gossip member acknowledged has been replicated to another
    /// member. `stamp` is from that member's current record, and `base` from its record before the change.
    pub(super) fn check_replicated(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        mut stamp: Stamp,
        base: Option<Stamp>,
    ) {
        // The member may already have combined its change with another, which raises only the hash (R32).
        stamp.version.hash = 0;
        // It may also have stamped its update again, above a concurrent start. That is a further write (R2).
        if stamp.version.is_update() {
            stamp.version.hlc = base.map_or(0, |base| base.version.hlc).min(stamp.version.hlc);
        }
        if self.options.backend != BackendKind::Gossip {
            return;
        }
        // The feed of a leaving member may have ended, so it does not show whether that member is alone.
        let Some(seen) = self.picture.hosts.get(host).filter(|it| !it.leaving) else { return };
        let is_own = stamp.version.is_by(seen.boot);
        // A joining process does not count as a replica, because its join may still be rejected.
        let is_alone = !seen.sees.keys().any(|boot| {
            *boot != seen.boot && seen.sees_member(*boot) && !self.is_client_process(*boot)
        });
        if !is_own || is_alone {
            return;
        }
        let is_replicated = self.is_held_elsewhere(host, child, stamp);
        if !self.laws.accepts(
            BACKEND_CONTRACT,
            is_replicated,
            Allowance::ReplicaEnded.when(self.may_replica_have_ended()),
        ) {
            let what = format!("acknowledges a change to {child} that no other member has");
            self.record(Fact::BackendBroke { host: host.clone(), what });
        }
    }

    /// Returns whether a peer may have exited between its acknowledgement of a write and the reply to the client.
    fn may_replica_have_ended(&self) -> bool {
        if self.last_end == Timestamp::ZERO {
            return false;
        }
        // A pause, a slow process or a partition may have delayed the acknowledgement.
        let heard = self.last_end.max(self.picture.disturbed);
        self.now <= heard + JUST_ENDED + self.picture.delay + self.longest_clog
            || self.picture.has_stalled()
            || self.has_backlog()
    }

    /// Returns whether a member may legitimately miss an existing child. With gossip, a member that
    /// started while isolated knows no children.
    pub(super) fn may_not_know(&self) -> bool {
        self.options.backend == BackendKind::Gossip && self.picture.divided
    }

    /// Returns the newest change to a child that a gossip member can be expected to know.
    ///
    /// Separate clusters persist after a partition, pause or name conflict until the next
    /// connection attempt (R12, R13). A member queries the responsive peers in its view (R3), so it
    /// must know every change that those peers have.
    pub(super) fn heard_by(&self, host: &MemberName, child: &ChildId) -> Heard {
        if self.options.backend != BackendKind::Gossip {
            return Heard::All;
        }
        let others = self.hosts.keys().filter(|other| *other != host);
        let (near, far): (Vec<_>, Vec<_>) = others.partition(|other| self.is_in_reach(host, other));
        let known = near.into_iter().chain([host]).filter_map(|it| self.record_at(it, child));
        let newest = known.max();
        let version = newest.map(|(stamp, _)| stamp.version);
        // Processes that have not joined also store records, but are not queried. A paused process
        // may have more changes in its backlog, where they are not visible.
        let is_paused = |other| self.picture.hosts.get(other).is_some_and(|it| it.paused.is_some());
        let is_unheard = |change: &Change| change.outcome == Outcome::Unknown;
        let may_wait = self.oracle.changes(child).iter().any(is_unheard);
        if far.into_iter().any(|other| {
            (may_wait && is_paused(other)) || self.backend.version_at(other, child) > version
        }) {
            Heard::UpTo(newest)
        } else {
            Heard::All
        }
    }

    /// Returns whether two members have been connected long enough to have synchronized.
    fn is_in_reach(&self, host: &MemberName, other: &MemberName) -> bool {
        let lag = self.options.lag();
        let hosts = &self.picture.hosts;
        let (Some(here), Some(there)) = (hosts.get(host), hosts.get(other)) else { return false };
        let is_stalled = |name| self.picture.is_stalled(name, self.now, lag);
        let has_met = |one: &Host, other: &Host| {
            one.sees.contains_key(&other.boot)
                && one.view.get(&other.boot).is_none_or(|since| *since + lag <= self.now)
        };
        // Check both directions: after a partition or pause, a member may not know yet that its
        // peer has declared it failed.
        !self.picture.divided
            && has_met(here, there)
            && has_met(there, here)
            && !is_stalled(host)
            && !is_stalled(other)
    }

    /// Returns whether a "not found" reply may be stale, because the store lost the child and
    /// another member is restoring it (R15).
    pub(super) fn is_to_be_restored(&self, child: &ChildId) -> bool {
        let has_it = |host| self.record_at(host, child).is_some_and(|(_, live)| live);
        self.has_lost_data && self.hosts.keys().any(has_it)
    }

    /// Returns whether a member wrote a tombstone for the child despite replying "not found". The
    /// store can lose an unacknowledged tombstone that another member then restores (R15).
    pub(super) fn has_terminated(&self, host: &MemberName, child: &ChildId) -> bool {
        let boot = self.picture.hosts.get(host).map(|seen| seen.boot);
        let is_own = |stamp: Stamp| boot.is_some_and(|boot| stamp.version.is_by(boot));
        self.has_lost_data
            && self.record_at(host, child).is_some_and(|(stamp, live)| !live && is_own(stamp))
    }

    /// Returns whether another member may restore a newer spec than the one `host` read. After data
    /// loss, the store shows whichever version was restored first (R15).
    pub(super) fn is_to_be_replaced(&self, host: &MemberName, child: &ChildId) -> bool {
        let here = self.record_at(host, child).map(|(stamp, _)| stamp);
        let is_newer = |there| self.record_at(there, child).map(|(stamp, _)| stamp) > here;
        self.has_lost_data && self.hosts.keys().any(is_newer)
    }

    /// Marks acknowledged changes as possibly lost if a process exit or data loss left no copy.
    pub(super) fn lose_changes(&mut self) {
        if self.options.backend == BackendKind::Hub {
            return;
        }
        // Handover state is lost with the last running member. A paused member may not have it.
        let nobody_is_left = !self
            .picture
            .hosts
            .iter()
            .any(|(name, host)| host.joined && host.paused.is_none() && !is_client(name));
        if self.options.backend == BackendKind::Gossip && nobody_is_left {
            self.record(Fact::Disturbed("the last member has ended"));
        }
        let mut lost = Vec::new();
        for child in self.oracle.children() {
            for (index, change) in self.oracle.changes(child).iter().enumerate() {
                if let Outcome::Accepted { stamp: Some(stamp), .. } = change.outcome
                    && !self.backend.keeps(child, stamp)
                    && self.oracle.collected(child) < Some(stamp)
                    && !self.expected_hosts().any(|host| {
                        self.may_restore(host, child, index) && self.has(host, child, stamp)
                    })
                {
                    lost.push((child.clone(), index));
                }
            }
        }
        for (child, index) in lost {
            self.oracle.answered(&child, index, Outcome::Unknown);
        }
    }

    /// Informs the oracle of the spec records that a request may delete (R19).
    pub(super) fn note_collection(&mut self, request: &MembershipRequest) {
        let MembershipRequest::Collect(batch) = request else { return };
        for (child, stamp) in
            batch.iter().filter_map(|(key, stamp)| Some((spec_child(key)?, *stamp)))
        {
            self.oracle.collect(child, stamp);
        }
    }

    /// Returns whether a member's copy of a change counts. Once a later version exists, the stamps no longer show whether a
    /// pause has survived, so only the copy on a member that will be healed counts for a pause (R15, R32).
    fn may_restore(&self, host: &MemberName, child: &ChildId, change: usize) -> bool {
        let core = &self.options.core;
        core.is_empty()
            || core.contains(host)
            || !(self.has_lost_data && self.oracle.is_pause_or_resume(child, change))
    }

    fn is_client_process(&self, process: BootId) -> bool {
        self.trace.iter().any(|(_, fact)| match fact {
            Fact::Booted { host, boot } => *boot == process && is_client(host),
            _ => false,
        })
    }

    fn is_held_elsewhere(&self, host: &MemberName, child: &ChildId, stamp: Stamp) -> bool {
        self.hosts
            .keys()
            .any(|other| other != host && !is_client(other) && self.has(other, child, stamp))
    }

    fn has(&self, host: &MemberName, child: &ChildId, stamp: Stamp) -> bool {
        self.record_at(host, child).is_some_and(|(there, _)| there.version >= stamp.version)
            || self.backend.keeps_at(host, child, stamp)
    }
}

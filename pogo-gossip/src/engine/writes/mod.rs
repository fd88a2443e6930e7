//! Replicates writes and waits for acknowledgements (R3).
//!
//! A write succeeds once every live peer has acknowledged it, so a lone peer succeeds immediately.
//! After 100 ms, one acknowledgement from a peer that hosts a member is enough. If live peers stay
//! silent for two detection windows, the outcome is reported as ambiguous. A successful shared
//! write is still tracked, so that a leaving member can wait for it to replicate fully. While a
//! write is behind bulk data, its timeout counts from the last progress of that data.
//!
//! A write to a quorum also needs that many voters, even if fewer are alive, and waits for no other member (R9).
//!
//! A client's copy does not count. No write waits for a client, and a client's own write needs one more acknowledgement.
//!
//! A peer whose disk is failing, or a non-voter without a disk, does not count for a spec, a checkpoint or an alarm. If too
//! few other peers have such a record, its outcome is ambiguous, so that the member repeats the write.
//!
//! The at-most-once start marker of a temporary child waits a full detection window for all peers.
//! A peer that lacks the marker would start the child again if the writer died (R5).

#[cfg(test)]
mod tests;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    time::Duration,
};

use pogo_core::{membership::MembershipError, node::Answer, record::Record, time::Timestamp};

use self::write::Write;
pub(super) use self::write::{Payload, Waiter, is_outranked};
use super::{
    CallId, LinkId, SessionId, env::Env, links::Links, quorum::Quorum, timers::Timer,
    topology::Topology,
};
use crate::{
    peer::{Address, PeerId},
    shared_records::{ScopedKey, SharedStore},
};

/// After this long one acknowledgement is enough.
const WAIT_FOR_ALL: Duration = Duration::from_millis(100);
/// Maximum time that a leave waits for earlier writes to reach all peers.
const LEAVE_FLUSH_TIMEOUT: Duration = Duration::from_secs(4);

type Records = Vec<(ScopedKey, Record)>;

/// The state of a new write.
#[derive(Debug)]
pub(super) enum Begun {
    /// The write with this id waits for acknowledgements.
    Pending(u64),
    /// No acknowledgement is needed, so this is the result.
    Done(Resolution),
}

/// The result of a write, for its waiter.
#[derive(Debug)]
pub(super) enum Resolution {
    Answer(Waiter, Answer),
    /// The call fails with `error`. Its session must first get `records` as events: they may still
    /// replicate, and the writer would otherwise be the only member unaware of them.
    Ambiguous {
        call: CallId,
        error: MembershipError,
        records: Records,
    },
}

/// The effects of checking a write, in the order in which to apply them.
#[derive(Debug, Default)]
pub(super) struct Checked {
    pub(super) resolution: Option<Resolution>,
    /// The leaves that no longer wait for a write.
    pub(super) leaves: Vec<Leave>,
}

/// A leave that waits for the writes up to `after` to replicate.
#[derive(Debug)]
pub(super) struct Leave {
    pub(super) session: SessionId,
    pub(super) call: CallId,
    after: u64,
}

/// Writes that some peer has not acknowledged yet.
#[derive(Debug)]
pub(super) struct Writes {
    backend: &'static str,
    /// The failure detection window.
    detection: Duration,
    /// Whether this peer has a data directory that it cannot write to.
    is_disk_failing: bool,
    /// Whether this peer has no data directory, and relies on those of others.
    lacks_disk: bool,
    open: BTreeMap<u64, Write>,
    last: u64,
    /// The version of this peer's owned records that each peer has acknowledged.
    acked: BTreeMap<PeerId, u64>,
    /// Writes to re-evaluate because membership changed.
    to_recheck: BTreeSet<u64>,
    leaves: Vec<Leave>,
}

impl Writes {
    pub(super) const fn new(backend: &'static str, detection: Duration) -> Self {
        Self {
            backend,
            detection,
            is_disk_failing: false,
            lacks_disk: false,
            open: BTreeMap::new(),
            last: 0,
            acked: BTreeMap::new(),
            to_recheck: BTreeSet::new(),
            leaves: Vec::new(),
        }
    }

    #[cfg(any(test, feature = "runtime"))]
    pub(super) const fn set_disk_failing(&mut self, is_failing: bool) {
        self.is_disk_failing = is_failing;
    }

    pub(super) const fn set_lacks_disk(&mut self, lacks_disk: bool) {
        self.lacks_disk = lacks_disk;
    }

    /// Returns an id for a write that another part tracks.
    pub(super) const fn reserve_id(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Registers a write that has been applied locally.
    pub(super) fn begin<A: Address>(
        &mut self,
        waiter: Waiter,
        payload: Payload,
        quorum: Option<Quorum>,
        topology: &Topology<'_, A>,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) -> Begun {
        let mut missing = topology.expected_responders();
        if pogo_core::mutant::is_mutated("write accepted in one's own hands") {
            missing.clear();
        }

        let mut acked = BTreeSet::new();
        match &payload {
            Payload::Shared { records, .. } if records.is_empty() => missing.clear(),
            Payload::Shared { .. } => {}
            // Unchanged records are not resent, so count the earlier acknowledgements.
            Payload::Owned(at) => {
                (acked, missing) =
                    missing.into_iter().partition(|peer| self.acked_version(*peer) >= *at);
            }
        }

        let progressed = env.now.mono;
        let wait = if payload.has_start_marker() { self.detection } else { WAIT_FOR_ALL };
        let for_all = progressed + wait;
        let in_memory = BTreeSet::new();
        let mut write =
            Write { waiter, payload, progressed, for_all, missing, acked, in_memory, quorum };

        if write.missing.is_empty() && write.has_required_acks(topology.view) {
            let lacks_disks = write.lacks_disks(self.is_in_memory(), topology.view);
            return Begun::Done(conclude(self.backend, &mut write, lacks_disks, shared));
        }

        self.last += 1;
        self.open.insert(self.last, write);
        env.timers.arm(Timer::Write(self.last), for_all);
        Begun::Pending(self.last)
    }

    /// Records an acknowledgement. Returns whether it was awaited, so that the write needs a check.
    pub(super) fn ack(&mut self, id: u64, peer: PeerId) -> bool {
        let Some(write) = self.open.get_mut(&id) else { return false };
        let was_missing = write.missing.remove(&peer);
        if was_missing {
            write.acked.insert(peer);
        }
        was_missing
    }

    /// Records that `peer` has our owned records up to version `at`. Returns the writes that this
    /// covers, for [`ack`](Self::ack).
    pub(super) fn ack_version(&mut self, peer: PeerId, at: u64) -> Vec<u64> {
        let acked = self.acked.entry(peer).or_default();
        *acked = at.max(*acked);
        let is_covered =
            |write: &Write| matches!(write.payload, Payload::Owned(number) if number <= at);
        self.open.iter().filter(|(_, write)| is_covered(write)).map(|(id, _)| *id).collect()
    }

    /// Records that the acknowledgement of a write, which follows, does not cover the peer's disk.
    pub(super) fn note_in_memory(&mut self, id: u64, peer: PeerId) {
        if let Some(write) = self.open.get_mut(&id) {
            write.in_memory.insert(peer);
        }
    }

    /// Restarts the timeouts of writes that have reached `peer`, which may still have to fsync them.
    pub(super) fn note_delivery(&mut self, ids: RangeInclusive<u64>, peer: PeerId, now: Timestamp) {
        let delivered = self.open.range_mut(ids);
        for (_, write) in delivered.filter(|(_, write)| write.missing.contains(&peer)) {
            write.progressed = now;
        }
    }

    /// Removes a failed or departed peer from all pending writes. They are rechecked later, so that
    /// simultaneous failures are all processed first.
    pub(super) fn forget(&mut self, peer: PeerId) {
        self.acked.remove(&peer);
        let waiting = self.open.iter_mut().filter_map(|(id, write)| {
            write.acked.remove(&peer);
            write.missing.remove(&peer).then_some(*id)
        });
        self.to_recheck.extend(waiting);
    }

    /// Schedules a recheck of the writes that `peer` acknowledged, because its member joined or
    /// became active. If the recheck waited for the next event, the peer could be dead by then.
    pub(super) fn recheck_acked_by(&mut self, peer: PeerId) {
        let had = self.open.iter().filter(|(_, write)| write.acked.contains(&peer));
        self.to_recheck.extend(had.map(|(id, _)| *id));
    }

    /// Returns the writes that need a check because membership changed.
    pub(super) fn take_rechecks(&mut self) -> BTreeSet<u64> {
        mem::take(&mut self.to_recheck)
    }

    /// Waits for newly joined peers if none of a write's original recipients still holds it.
    /// Returns the links and the shared records to send on them.
    pub(super) fn redirect_if_lost<A: Address>(
        &mut self,
        id: u64,
        topology: &Topology<'_, A>,
    ) -> Option<(Vec<LinkId>, Records)> {
        let write = self.open.get_mut(&id).filter(|write| write.is_lost(topology.view))?;

        let (known, missing): (BTreeSet<PeerId>, BTreeSet<PeerId>) =
            topology.expected_responders().into_iter().partition(|peer| match write.payload {
                Payload::Owned(at) => self.acked.get(peer).is_some_and(|acked| *acked >= at),
                Payload::Shared { .. } => write.acked.contains(peer),
            });
        write.acked.extend(known);
        let added = &missing - &write.missing;
        write.missing = missing;

        // Owned records are already pushed over every new link.
        let Payload::Shared { records, .. } = &write.payload else { return None };
        let links = added.iter().filter_map(|peer| topology.links.subscribed(*peer));
        Some((links.collect(), records.clone()))
    }

    /// Accepts the write `id` if enough peers have it, and stops tracking it once all have it or it
    /// has timed out.
    pub(super) fn check<A: Address>(
        &mut self,
        id: u64,
        topology: &Topology<'_, A>,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) -> Checked {
        let is_in_memory = self.is_in_memory();
        let Some(write) = self.open.get_mut(&id) else { return Checked::default() };
        let now = env.now.mono;
        let has_required_acks = write.has_required_acks(topology.view);
        let is_everywhere = has_required_acks && write.missing.is_empty();
        let lacks_disks = write.lacks_disks(is_in_memory, topology.view);

        let mut timeout = self.detection * 2;
        let mut resolution = None;
        if has_required_acks && write.has_waited_enough(lacks_disks, topology.view, now) {
            write.quorum = None;
            resolution = Some(conclude(self.backend, write, lacks_disks, shared));
            // Keep tracking an accepted shared write, because slow links may still be delivering it.
            timeout =
                if write.is_shared() { timeout.max(LEAVE_FLUSH_TIMEOUT) } else { Duration::ZERO };
        }

        let mut deadline = write.progressed + timeout;
        if !is_everywhere && deadline <= now {
            deadline =
                renew(write, id, topology.links, shared).map_or(deadline, |since| since + timeout);
        }
        if !is_everywhere && now < deadline {
            if !env.timers.is_armed(Timer::Write(id)) {
                env.timers.arm(Timer::Write(id), deadline);
            }
            return Checked { resolution, leaves: Vec::new() };
        }

        env.timers.disarm(Timer::Write(id));
        if let Some(write) = self.open.remove(&id)
            && resolution.is_none()
        {
            resolution = Some(self.time_out(write, lacks_disks, shared));
        }
        Checked { resolution, leaves: self.take_ready_leaves() }
    }

    /// Delays a leave until earlier writes have replicated. The next owners start the member's
    /// children as soon as it leaves, and need their handed-over state (R9). Returns the leaves
    /// that need not wait.
    pub(super) fn delay_leave<A: Address>(
        &mut self,
        session: SessionId,
        call: CallId,
        env: &mut Env<A>,
    ) -> Vec<Leave> {
        self.leaves.push(Leave { session, call, after: self.last });
        env.arm_after(Timer::Leave, LEAVE_FLUSH_TIMEOUT);
        self.take_ready_leaves()
    }

    /// Returns all pending leaves, after their timeout.
    pub(super) fn take_all_leaves(&mut self) -> Vec<Leave> {
        mem::take(&mut self.leaves)
    }

    pub(super) const fn is_disk_failing(&self) -> bool {
        self.is_disk_failing
    }

    /// Returns whether this peer's copy of a write does not count as durable.
    pub(super) const fn is_in_memory(&self) -> bool {
        self.is_disk_failing || self.lacks_disk
    }

    /// Returns the version of this peer's owned records that `peer` has acknowledged.
    pub(super) fn acked_version(&self, peer: PeerId) -> u64 {
        self.acked.get(&peer).copied().unwrap_or_default()
    }

    /// Returns whether a caller still waits for the write `id`, or `None` if the write need not be
    /// sent to `peer` any more.
    pub(super) fn is_awaited(&self, id: u64, peer: PeerId) -> Option<bool> {
        let write = self.open.get(&id).filter(|write| !write.acked.contains(&peer))?;
        Some(write.waiter != Waiter::Nobody)
    }

    /// Returns the id and the records of each shared write that `peer` has not acknowledged.
    pub(super) fn unacknowledged_by(&self, peer: PeerId) -> Vec<(u64, Records)> {
        let missed = self.open.iter().filter(|(_, write)| write.missing.contains(&peer));
        let batches = missed.filter_map(|(id, write)| match &write.payload {
            Payload::Shared { records, .. } => Some((*id, records.clone())),
            Payload::Owned(_) => None,
        });
        batches.collect()
    }

    /// Resolves a write that too few peers have acknowledged. Only a call fails; a join continues.
    fn time_out(&self, mut write: Write, lacks_disks: bool, shared: &SharedStore) -> Resolution {
        let Waiter::Call(call) = write.waiter else {
            return Resolution::Answer(write.waiter, write.payload.answer(shared, lacks_disks));
        };

        let records = write.payload.current_records(shared);
        let reason = if write.quorum.is_some() { "no quorum" } else { "no other member" };
        let reason = format!("{reason} acknowledged the write in time");
        let error = MembershipError::Ambiguous { backend: self.backend, reason };
        Resolution::Ambiguous { call, error, records }
    }

    fn take_ready_leaves(&mut self) -> Vec<Leave> {
        if self.leaves.is_empty() {
            return Vec::new();
        }
        let oldest_shared =
            self.open.iter().find(|(_, write)| write.is_shared()).map(|(id, _)| *id);
        let is_ready = |leave: &mut Leave| oldest_shared.is_none_or(|first| first > leave.after);
        self.leaves.extract_if(.., is_ready).collect()
    }
}

/// Takes the result of a write that has its acknowledgements.
///
/// A spec that no disk has fails like a write that has timed out. It takes effect in memory, so its writer must learn of it.
fn conclude(
    backend: &'static str,
    write: &mut Write,
    lacks_disks: bool,
    shared: &SharedStore,
) -> Resolution {
    match mem::replace(&mut write.waiter, Waiter::Nobody) {
        Waiter::Call(call) if lacks_disks && write.payload.has_spec() => {
            let reason =
                "no working data directory has the write: free some space, or start a voter"
                    .to_owned();
            let error = MembershipError::Ambiguous { backend, reason };
            Resolution::Ambiguous { call, error, records: write.payload.current_records(shared) }
        }
        waiter @ (Waiter::Call(_) | Waiter::Name(..) | Waiter::Nobody) => {
            Resolution::Answer(waiter, write.payload.answer(shared, lacks_disks))
        }
    }
}

/// Returns the last progress of an overdue write that is still on its way to a peer. An accepted
/// write drops its replaced records first, so that a slow peer's backlog cannot outgrow the store.
fn renew<A: Address>(
    write: &mut Write,
    id: u64,
    links: &Links<A>,
    shared: &SharedStore,
) -> Option<Timestamp> {
    let missing = write.missing.iter();
    let progressed = missing.filter_map(|peer| links.last_progress_of_write(*peer, id)).max()?;

    if let (Waiter::Nobody, Payload::Shared { records, .. }) = (write.waiter, &mut write.payload) {
        records
            .retain(|(key, old)| shared.get(key).is_some_and(|stored| stored.stamp == old.stamp));
        if records.is_empty() {
            return None;
        }
    }
    Some(progressed)
}

//! Fault injection for the simulated store and the connections to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, MemberName},
    membership::DownReason,
    record::Key,
    time::Timestamp,
};

use super::{
    SessionId, Step, StoreModel,
    keys::{Entry, Path, Value},
    server::Backup,
};

/// The minimum duration of a leader election. The maximum is twice this.
pub(crate) const ELECTION: Duration = Duration::from_secs(2);

/// The active store faults.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    is_out: bool,
    is_full: bool,
    /// Sessions whose connection leads to a server that hangs.
    hanging: BTreeSet<SessionId>,
    /// The number of the leader election in progress, if any.
    election: Option<u64>,
    elections: u64,
    cut_off: BTreeSet<MemberName>,
    denied: BTreeSet<MemberName>,
    stale: BTreeMap<MemberName, Duration>,
    /// The sides of the partition. Unlisted members form one more side. Only the side at index
    /// `authority` reaches the store.
    groups: Vec<BTreeSet<MemberName>>,
    authority: usize,
    backup: Option<Backup>,
}

impl Faults {
    /// Returns whether the store is unavailable to all members.
    pub(super) const fn is_down(&self) -> bool {
        self.is_out || self.election.is_some()
    }

    /// Returns whether the store is up and this member can reach it.
    pub(super) fn is_reachable(&self, name: &MemberName) -> bool {
        !self.is_down() && !self.cut_off.contains(name) && self.is_on_store_side(name)
    }

    /// Returns whether a session's server is reachable and not hung.
    pub(super) fn is_answered(&self, name: &MemberName, session: SessionId) -> bool {
        self.is_reachable(name) && !self.is_hanging(session)
    }

    pub(super) fn is_hanging(&self, session: SessionId) -> bool {
        self.hanging.contains(&session)
    }

    /// Detaches a session from its hung server, so that it reconnects to a healthy one.
    pub(super) fn leave_server(&mut self, session: SessionId) {
        self.hanging.remove(&session);
    }

    /// Returns whether the store is out of space and rejects writes.
    pub(super) const fn is_full(&self) -> bool {
        self.is_full
    }

    fn is_on_store_side(&self, name: &MemberName) -> bool {
        self.groups.is_empty() || group_of(&self.groups, name) == self.authority
    }

    pub(super) fn is_denied(&self, name: &MemberName) -> bool {
        self.denied.contains(name)
    }

    pub(super) fn stale(&self, name: &MemberName) -> Duration {
        self.stale.get(name).copied().unwrap_or_default()
    }
}

impl StoreModel {
    /// Crashes a session's process. Requests in flight may still arrive, and the lease expires
    /// later.
    pub fn crash(&mut self, session: SessionId) {
        self.joiners.remove(&session);
        self.clients.remove(&session);
    }

    /// Begins or ends an outage of the whole store. Ending it resets every lease to its full TTL
    /// (R22).
    pub fn set_outage(&mut self, now: Timestamp, outage: bool) {
        let was_down = self.faults.is_down();
        self.faults.is_out = outage;
        self.after_down(now, was_down);
    }

    /// Fails the leader, which makes the store unavailable for 2 to 4 s. A best-effort store also
    /// loses its last `lost` writes, and its clients assume data loss even if `lost` is 0.
    pub fn fail_over(&mut self, now: Timestamp, lost: u64) {
        let was_down = self.faults.is_down();
        self.faults.elections += 1;
        let election = self.faults.elections;
        self.faults.election = Some(election);
        if self.server.strength == super::Strength::BestEffort {
            self.server.lose(now, lost);
        }
        let nanos = u64::try_from(ELECTION.as_nanos()).unwrap_or(u64::MAX);
        let more = self.timing.draws.below("store election", "", election, nanos);
        self.add(now + ELECTION + Duration::from_nanos(more), Step::Elected(election));
        self.after_down(now, was_down);
    }

    pub(super) fn elected(&mut self, at: Timestamp, election: u64) {
        if self.faults.election == Some(election) {
            self.faults.election = None;
            self.after_down(at, true);
        }
    }

    /// Turns a member's server into a hung, deposed leader. The server still acknowledges lease
    /// renewals, which have no effect, and answers nothing else.
    pub fn hang(&mut self, member: &MemberName) {
        let there = self.clients.iter().filter(|(_, it)| it.id.name == *member && it.is_up);
        self.faults.hanging.extend(there.map(|(session, _)| *session));
    }

    /// Sets whether the store is out of space. A full store rejects writes and new leases, but
    /// still serves reads and renewals.
    pub fn set_full(&mut self, now: Timestamp, full: bool) {
        self.faults.is_full = full;
        if !full {
            let behind = self.clients.values().filter(|client| client.taken != client.link);
            let behind: BTreeSet<MemberName> = behind.map(|it| it.id.name.clone()).collect();
            self.reconnect_soon(now, |name| behind.contains(name));
        }
    }

    /// Multiplies all store delays by `factor`, including those of watch events in flight. If the
    /// store becomes faster, clients renew their leases at once.
    pub fn set_slow(&mut self, now: Timestamp, factor: u32) {
        let former = std::mem::replace(&mut self.timing.slow, factor.max(1));
        self.reschedule_watches(now, |_| true);
        if self.timing.slow < former {
            self.renew_all(now);
        }
    }

    /// Sets the mean delay of watch events, including those in flight.
    pub fn set_delay(&mut self, now: Timestamp, delay: Duration) {
        self.timing.delay = delay;
        self.reschedule_watches(now, |_| true);
    }

    /// Sets whether a member is unable to reach the store.
    pub fn set_cut_off(&mut self, now: Timestamp, member: &MemberName, cut_off: bool) {
        if cut_off {
            self.faults.cut_off.insert(member.clone());
        } else if self.faults.cut_off.remove(member) {
            self.reconnect_soon(now, |name| name == member);
        }
    }

    /// Sets whether the store rejects a member's credentials.
    pub fn set_denied(&mut self, now: Timestamp, member: &MemberName, denied: bool) {
        if denied {
            self.faults.denied.insert(member.clone());
        } else if self.faults.denied.remove(member) {
            self.reconnect_soon(now, |name| name == member);
        }
    }

    /// Adds a delay to a member's watch events. Zero ends the fault and releases the delayed
    /// events.
    pub fn set_stale(&mut self, now: Timestamp, member: &MemberName, by: Duration) {
        if !by.is_zero() {
            self.faults.stale.insert(member.clone(), by);
        } else if self.faults.stale.remove(member).is_some() {
            self.reschedule_watches(now, |name| name == member);
        }
    }

    /// Reschedules the next watch event of the selected members, using the current delays.
    fn reschedule_watches(&mut self, now: Timestamp, whose: impl Fn(&MemberName) -> bool) {
        let held = self.clients.iter_mut().filter(|(_, client)| whose(&client.id.name));
        let mut sessions = Vec::new();
        for (session, client) in held {
            client.due = None;
            client.last_due = now;
            sessions.push(*session);
        }
        for session in sessions {
            self.wake_feed(now, session);
        }
    }

    /// Returns the store's current slowdown factor.
    pub const fn slow(&self) -> u32 {
        self.timing.slow
    }

    /// Returns whether any persistent fault is active.
    pub fn is_faulty(&self) -> bool {
        let faults = &self.faults;
        self.timing.slow != 1 || !faults.stale.is_empty() || self.is_divided()
    }

    /// Returns whether a fault prevents any member from communicating through the store.
    pub fn is_divided(&self) -> bool {
        let Faults { cut_off, denied, groups, .. } = &self.faults;
        let is_cut = !cut_off.is_empty() || !denied.is_empty() || !groups.is_empty();
        let hangs = self.faults.hanging.iter().any(|session| self.clients.contains_key(session));
        // A full store counts too: members that cannot write cannot inform each other.
        is_cut || hangs || self.faults.is_full || self.faults.is_down() || self.is_too_slow()
    }

    /// Returns whether lease confirmations may arrive too late, which isolates a member in effect.
    /// With a renewal every quarter TTL, a response has just over a third of the TTL to arrive
    /// (R16).
    fn is_too_slow(&self) -> bool {
        // A one-way trip takes at most five times `latency`, and a confirmed renewal needs four.
        let longest = self.timing.latency * 20 * self.timing.slow;
        self.timing.slow > 1 && longest > self.config.lease_ttl / 3
    }

    /// Returns the largest extra watch delay of any member.
    pub fn most_stale(&self) -> Duration {
        self.faults.stale.values().max().copied().unwrap_or_default()
    }

    /// Partitions the members. Only the largest group reaches the store; the lowest member name
    /// breaks ties. Unlisted members form one more group. An empty list heals the partition.
    pub fn divide(&mut self, now: Timestamp, groups: &[BTreeSet<MemberName>]) {
        let was_near: BTreeSet<MemberName> =
            self.names().filter(|n| self.faults.is_on_store_side(n)).collect();
        let live: BTreeSet<MemberName> = self.names().collect();
        self.faults.authority = largest(groups, &live);
        self.faults.groups = groups.to_vec();
        let back: BTreeSet<MemberName> = live
            .into_iter()
            .filter(|n| self.faults.is_on_store_side(n) && !was_near.contains(n))
            .collect();
        self.reconnect_soon(now, |name| back.contains(name));
    }

    /// Returns whether no partition separates two members.
    pub(crate) fn are_on_one_side(&self, one: &MemberName, other: &MemberName) -> bool {
        group_of(&self.faults.groups, one) == group_of(&self.faults.groups, other)
    }

    /// Drops a member's pending watch events, which forces it to read a new snapshot.
    pub fn lose_events(&mut self, now: Timestamp, member: &MemberName) {
        let sessions = self.clients.iter().filter(|(_, client)| client.id.name == *member);
        for session in sessions.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.begin_snapshot(now, session);
        }
    }

    /// Compacts the log. Watchers that are behind must read a new snapshot.
    pub fn compact(&mut self) {
        self.server.compact();
    }

    /// Forcibly ends a member's session. Its locks remain until its lease expires.
    pub fn evict(&mut self, now: Timestamp, member: &MemberName) {
        self.server.evict(now, member);
        self.wake_feeds(now);
    }

    /// Returns whether the store would accept a request to expel `member` (R43).
    pub(crate) fn can_expel(&self, member: &MemberName) -> bool {
        let Some((info, _)) = self.server.member(member) else { return false };
        let holds_claim = self.server.claims().values().any(|owner| *owner == info.id);

        !holds_claim && !self.faults.is_down() && !self.faults.is_full()
    }

    /// Ends a member's session, and gives its name to a process that is waiting for it.
    pub(crate) fn expel(&mut self, now: Timestamp, member: &MemberName) {
        self.evict(now, member);
        self.admit_name_waiters(now);
    }

    /// Expires a member's lease early and frees its locks. Only fencing tokens protect against
    /// this.
    pub fn expire(&mut self, now: Timestamp, member: &MemberName) {
        if let Some((_, Some(session))) = self.server.member(member) {
            self.server.revoke(now, session, DownReason::Failed);
            self.wake_feeds(now);
        }
    }

    /// Deletes a child's lock, as an operator might. Does nothing if the lock is free.
    pub fn unclaim(&mut self, now: Timestamp, child: &ChildId) {
        let key = Key::new(child.as_str());
        let Some(owner) = self.server.claims().remove(&key) else { return };
        // Naming the holder as the author notifies it along with the waiting members.
        self.server.commit(now, Some(owner), DownReason::Failed, vec![(Path::Claim(key), None)]);
        self.wake_feeds(now);
    }

    /// Returns the holder and fencing token of each child's lock.
    pub fn holders(&self) -> BTreeMap<ChildId, (BootId, FencingToken)> {
        let claim = |(path, entry): (&Path, &Entry)| match (path, &entry.value) {
            (Path::Claim(key), Value::Claim(owner, token)) => {
                Some((ChildId::new(key.as_str()).ok()?, (owner.boot, *token)))
            }
            _ => None,
        };
        self.server.entries().filter_map(claim).collect()
    }

    /// Restarts the server with no data.
    pub fn wipe(&mut self, now: Timestamp) {
        self.server.wipe(now);
        self.restart(now);
    }

    /// Takes a backup of all data.
    pub fn back_up(&mut self) {
        self.faults.backup = Some(self.server.backup());
        self.row_losses.backup.clone_from(&self.rows);
    }

    /// Restarts the server from the last backup. Returns `false`, and does nothing, if there is
    /// none.
    pub fn restore(&mut self, now: Timestamp) -> bool {
        let Some(backup) = self.faults.backup.clone() else { return false };
        self.server.restore(now, &backup);
        self.restart(now);
        true
    }

    /// Restores the last backup under the old cluster ID and with a bumped revision. Only clients
    /// that miss a change they wrote or saw can detect this. If the backup's epoch is outdated,
    /// raises it as an operator would.
    pub fn restore_above(&mut self, now: Timestamp) -> bool {
        let Some(backup) = self.faults.backup.clone() else { return false };
        self.server.restore_above(now, &backup);
        self.restart(now);
        // The backup predates an earlier data loss, and rejoining members may not know the newer
        // epoch.
        if self.server.epoch() < Some(self.last_epoch) {
            self.begin_epoch(now, self.last_epoch + 1, true);
        }
        true
    }

    /// Ends all persistent faults.
    pub fn heal(&mut self, now: Timestamp) {
        let was_down = self.faults.is_down();
        let backup = self.faults.backup.take();
        let elections = self.faults.elections;
        self.faults = Faults { elections, backup, ..Faults::default() };
        self.set_slow(now, 1);
        if was_down {
            self.after_down(now, true);
        } else {
            self.reconnect_soon(now, |_| true);
        }
    }

    fn names(&self) -> impl Iterator<Item = MemberName> {
        self.clients.values().map(|client| client.id.name.clone())
    }

    /// Resets connections if the store just went down, or reconnects clients if it just came back.
    fn after_down(&mut self, now: Timestamp, was_down: bool) {
        match (was_down, self.faults.is_down()) {
            (false, true) => self.reset_links(now),
            (true, false) => {
                self.server.rearm(now);
                self.arm_sweep();
                self.reconnect_soon(now, |_| true);
            }
            _ => {}
        }
    }

    /// Simulates a quick server restart: all clients disconnect and reconnect.
    fn restart(&mut self, now: Timestamp) {
        self.reset_links(now);
        self.arm_sweep();
        self.reconnect_soon(now, |_| true);
    }

    /// Resets the connection of every client that can reach the server's machine.
    fn reset_links(&mut self, now: Timestamp) {
        let faults = &self.faults;
        let near = self.clients.iter().filter(|(_, client)| {
            let name = &client.id.name;
            !faults.cut_off.contains(name) && faults.is_on_store_side(name)
        });
        for session in near.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.reset_link(now, session);
        }
    }
}

fn group_of(groups: &[BTreeSet<MemberName>], name: &MemberName) -> usize {
    groups.iter().position(|group| group.contains(name)).unwrap_or(groups.len())
}

/// Returns the index of the largest group. The lowest member name breaks ties.
fn largest(groups: &[BTreeSet<MemberName>], live: &BTreeSet<MemberName>) -> usize {
    let mut sizes: BTreeMap<usize, usize> = BTreeMap::new();
    for name in live {
        *sizes.entry(group_of(groups, name)).or_default() += 1;
    }
    let most = sizes.values().max().copied().unwrap_or_default();
    let is_largest = |group: &usize| sizes.get(group) == Some(&most);
    live.iter().map(|name| group_of(groups, name)).find(is_largest).unwrap_or_default()
}

//! What goes wrong with a store, or with a member's way to it.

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

/// How long a store is without a leader at least; at most it is twice that.
pub(crate) const ELECTION: Duration = Duration::from_secs(2);

/// The faults that are in force.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    is_out: bool,
    is_full: bool,
    /// Sessions whose connection leads to a server that hangs.
    hanging: BTreeSet<SessionId>,
    /// The election that is under way.
    election: Option<u64>,
    elections: u64,
    cut_off: BTreeSet<MemberName>,
    denied: BTreeSet<MemberName>,
    stale: BTreeMap<MemberName, Duration>,
    /// Names in none of the groups share one more; and which of them all has the store.
    groups: Vec<BTreeSet<MemberName>>,
    authority: usize,
    backup: Option<Backup>,
}

impl Faults {
    /// Whether the server answers nobody.
    pub(super) const fn is_down(&self) -> bool {
        self.is_out || self.election.is_some()
    }

    /// Whether a member of this name reaches the server, and the server answers.
    pub(super) fn is_reachable(&self, name: &MemberName) -> bool {
        !self.is_down() && !self.cut_off.contains(name) && self.is_near(name)
    }

    /// Whether a session's requests are answered: its member reaches a server that does not hang.
    pub(super) fn is_answered(&self, name: &MemberName, session: SessionId) -> bool {
        self.is_reachable(name) && !self.is_hanging(session)
    }

    pub(super) fn is_hanging(&self, session: SessionId) -> bool {
        self.hanging.contains(&session)
    }

    /// A session's connection is gone, and the next one leads to another server.
    pub(super) fn leave_server(&mut self, session: SessionId) {
        self.hanging.remove(&session);
    }

    /// Whether the server takes no writes.
    pub(super) const fn is_full(&self) -> bool {
        self.is_full
    }

    fn is_near(&self, name: &MemberName) -> bool {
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
    /// A process ends without a word. What it sent may still arrive; its lease runs out.
    pub fn crash(&mut self, session: SessionId) {
        self.joiners.remove(&session);
        self.clients.remove(&session);
    }

    /// Begins or ends an outage of the whole store. Afterwards every lease has its full time again
    /// (R22).
    pub fn set_outage(&mut self, now: Timestamp, outage: bool) {
        let was_down = self.faults.is_down();
        self.faults.is_out = outage;
        self.after_down(now, was_down);
    }

    /// The leader goes: nothing is answered for 2 to 4 s. A best-effort store also loses its last
    /// `lost` writes, or cannot say that it lost none.
    pub fn fail_over(&mut self, now: Timestamp, lost: u64) {
        let was_down = self.faults.is_down();
        self.faults.elections += 1;
        let election = self.faults.elections;
        self.faults.election = Some(election);
        if self.server.strength == super::Strength::BestEffort {
            self.server.lose(now, lost);
        }
        let nanos = u64::try_from(ELECTION.as_nanos()).unwrap_or(u64::MAX);
        let more = self.pace.draws.below("store election", "", election, nanos);
        self.add(now + ELECTION + Duration::from_nanos(more), Step::Elected(election));
        self.after_down(now, was_down);
    }

    pub(super) fn elected(&mut self, at: Timestamp, election: u64) {
        if self.faults.election == Some(election) {
            self.faults.election = None;
            self.after_down(at, true);
        }
    }

    /// The server that a member is connected to hangs on its disk, and another one leads in its place:
    /// it goes on acknowledging renewals, which count no more, and answers nothing else.
    pub fn hang(&mut self, member: &MemberName) {
        let there = self.clients.iter().filter(|(_, it)| it.id.name == *member && it.is_up);
        self.faults.hanging.extend(there.map(|(session, _)| *session));
    }

    /// The store has no space left: it refuses writes and new leases, and goes on renewing and reading.
    /// Or it takes them again.
    pub fn set_full(&mut self, now: Timestamp, full: bool) {
        self.faults.is_full = full;
        if !full {
            let behind = self.clients.values().filter(|client| client.taken != client.link);
            let behind: BTreeSet<MemberName> = behind.map(|it| it.id.name.clone()).collect();
            self.reconnect_soon(now, |name| behind.contains(name));
        }
    }

    /// Everything that the store does takes so many times longer from now on. What is under way in
    /// feeds comes at the new pace, too, and a renewal under way at a slower one is not waited for.
    pub fn set_slow(&mut self, now: Timestamp, factor: u32) {
        let former = std::mem::replace(&mut self.pace.slow, factor.max(1));
        self.let_feeds_go(now, |_| true);
        if self.pace.slow < former {
            self.renew_all(now);
        }
    }

    /// Changes how long events take, those under way too.
    pub fn set_delay(&mut self, now: Timestamp, delay: Duration) {
        self.pace.delay = delay;
        self.let_feeds_go(now, |_| true);
    }

    /// Cuts a member off from the store, or lets it back.
    pub fn set_cut_off(&mut self, now: Timestamp, member: &MemberName, cut_off: bool) {
        if cut_off {
            self.faults.cut_off.insert(member.clone());
        } else if self.faults.cut_off.remove(member) {
            self.reconnect_soon(now, |name| name == member);
        }
    }

    /// Refuses a member's credentials, or accepts them again.
    pub fn set_denied(&mut self, now: Timestamp, member: &MemberName, denied: bool) {
        if denied {
            self.faults.denied.insert(member.clone());
        } else if self.faults.denied.remove(member) {
            self.reconnect_soon(now, |name| name == member);
        }
    }

    /// Holds a member's feed back by so much from now on. What is held back comes at once when that
    /// ends.
    pub fn set_stale(&mut self, now: Timestamp, member: &MemberName, by: Duration) {
        if !by.is_zero() {
            self.faults.stale.insert(member.clone(), by);
        } else if self.faults.stale.remove(member).is_some() {
            self.let_feeds_go(now, |name| name == member);
        }
    }

    /// Draws anew when the next commit comes.
    fn let_feeds_go(&mut self, now: Timestamp, whose: impl Fn(&MemberName) -> bool) {
        let held = self.clients.iter_mut().filter(|(_, client)| whose(&client.id.name));
        let mut sessions = Vec::new();
        for (session, client) in held {
            (client.due, client.last_due) = (None, now);
            sessions.push(*session);
        }
        for session in sessions {
            self.wake_feed(now, session);
        }
    }

    /// By how much everything that the store does takes longer.
    pub const fn slow(&self) -> u32 {
        self.pace.slow
    }

    /// Whether anything is wrong that lasts until it is ended.
    pub fn is_faulty(&self) -> bool {
        let faults = &self.faults;
        self.pace.slow != 1 || !faults.stale.is_empty() || self.is_divided()
    }

    /// Whether some members, or all of them, do not reach the store or have no access to it: they
    /// hear nothing of the others.
    pub fn is_divided(&self) -> bool {
        let Faults { cut_off, denied, groups, .. } = &self.faults;
        let is_cut = !cut_off.is_empty() || !denied.is_empty() || !groups.is_empty();
        let hangs = self.faults.hanging.iter().any(|session| self.clients.contains_key(session));
        // Where nobody can write, nobody hears of the others either.
        is_cut || hangs || self.faults.is_full || self.faults.is_down() || self.is_too_slow()
    }

    /// Whether the store is so slow that a member may not hear in time that its lease was renewed:
    /// of renewals every quarter of it, R16 leaves a little more than a third to an answer. That is
    /// the same for a member as being cut off.
    fn is_too_slow(&self) -> bool {
        // A draw of a way is at most ten times its mean, which is half of the latency; a renewal and
        // the read that confirms it are four.
        let longest = self.pace.latency * 20 * self.pace.slow;
        self.pace.slow > 1 && longest > self.config.lease_ttl / 3
    }

    /// The most that any member's feed is held back.
    pub fn most_stale(&self) -> Duration {
        self.faults.stale.values().max().copied().unwrap_or_default()
    }

    /// Divides the members: the group of most of them keeps the store; of two, that of the lowest
    /// name. Names in no group share one more. No groups end the division.
    pub fn divide(&mut self, now: Timestamp, groups: &[BTreeSet<MemberName>]) {
        let was_near: BTreeSet<MemberName> =
            self.names().filter(|n| self.faults.is_near(n)).collect();
        let live: BTreeSet<MemberName> = self.names().collect();
        self.faults.authority = largest(groups, &live);
        self.faults.groups = groups.to_vec();
        let back: BTreeSet<MemberName> =
            live.into_iter().filter(|n| self.faults.is_near(n) && !was_near.contains(n)).collect();
        self.reconnect_soon(now, |name| back.contains(name));
    }

    /// Loses what is on its way to a member: its feed begins anew with a snapshot.
    pub fn lose_events(&mut self, now: Timestamp, member: &MemberName) {
        let sessions = self.clients.iter().filter(|(_, client)| client.id.name == *member);
        for session in sessions.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.begin_snapshot(now, session);
        }
    }

    /// Forgets the log: whoever is behind finds nothing to go on from.
    pub fn compact(&mut self) {
        self.server.compact();
    }

    /// Ends a member's stay against its will; its claims stay until its lease has run out.
    pub fn evict(&mut self, now: Timestamp, member: &MemberName) {
        self.server.evict(now, member);
        self.wake_feeds(now);
    }

    /// Ends a member's lease before its time, its claims with it: a fault of the store that only
    /// fencing tokens withstand.
    pub fn expire(&mut self, now: Timestamp, member: &MemberName) {
        if let Some((_, Some(session))) = self.server.member(member) {
            self.server.revoke(now, session, DownReason::Failed);
            self.wake_feeds(now);
        }
    }

    /// An operator deletes the claim of a child; nothing happens where nobody holds it.
    pub fn unclaim(&mut self, now: Timestamp, child: &ChildId) {
        let key = Key::new(child.as_str());
        let Some(owner) = self.server.claims().remove(&key) else { return };
        // Its holder hears of it like those who wait for the claim.
        self.server.commit(now, Some(owner), DownReason::Failed, vec![(Path::Claim(key), None)]);
        self.wake_feeds(now);
    }

    /// Who holds the claim of each child, and with which token.
    pub fn holders(&self) -> BTreeMap<ChildId, (BootId, FencingToken)> {
        let claim = |(path, entry): (&Path, &Entry)| match (path, &entry.value) {
            (Path::Claim(key), Value::Claim(owner, token)) => {
                Some((ChildId::new(key.as_str()).ok()?, (owner.boot, *token)))
            }
            _ => None,
        };
        self.server.entries().filter_map(claim).collect()
    }

    /// The server comes back empty.
    pub fn wipe(&mut self, now: Timestamp) {
        self.server.wipe(now);
        self.restart(now);
    }

    /// Keeps a copy of all data.
    pub fn back_up(&mut self) {
        self.faults.backup = Some(self.server.backup());
    }

    /// The server comes back with the last copy; nothing happens where there is none. Answers
    /// whether there was one.
    pub fn restore(&mut self, now: Timestamp) -> bool {
        let Some(backup) = self.faults.backup.clone() else { return false };
        self.server.restore(now, &backup);
        self.restart(now);
        true
    }

    /// The same, but the store has its old id and a revision above all that it ever had: only those
    /// notice who miss something that they wrote or saw. The operator sees to the epoch where the copy has
    /// an old one.
    pub fn restore_above(&mut self, now: Timestamp) -> bool {
        let Some(backup) = self.faults.backup.clone() else { return false };
        self.server.restore_above(now, &backup);
        self.restart(now);
        // A copy from before another loss: who comes first may not know of the epoch since (R18).
        if self.server.epoch() < Some(self.last_epoch) {
            self.begin_epoch(now, self.last_epoch + 1, true);
        }
        true
    }

    /// Ends all faults that last.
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

    /// Connections break where the server has gone, and are made anew where it is back.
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

    /// The server was away for a moment.
    fn restart(&mut self, now: Timestamp) {
        self.reset_links(now);
        self.arm_sweep();
        self.reconnect_soon(now, |_| true);
    }

    /// Those who reach the server's machine see at once that it answers no more.
    fn reset_links(&mut self, now: Timestamp) {
        let faults = &self.faults;
        let near = self.clients.iter().filter(|(_, client)| {
            let name = &client.id.name;
            !faults.cut_off.contains(name) && faults.is_near(name)
        });
        for session in near.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.reset_link(now, session);
        }
    }
}

fn group_of(groups: &[BTreeSet<MemberName>], name: &MemberName) -> usize {
    groups.iter().position(|group| group.contains(name)).unwrap_or(groups.len())
}

/// The group of most members; of two, that of the lowest name.
fn largest(groups: &[BTreeSet<MemberName>], live: &BTreeSet<MemberName>) -> usize {
    let mut sizes: BTreeMap<usize, usize> = BTreeMap::new();
    for name in live {
        *sizes.entry(group_of(groups, name)).or_default() += 1;
    }
    let most = sizes.values().max().copied().unwrap_or_default();
    let is_largest = |group: &usize| sizes.get(group) == Some(&most);
    live.iter().map(|name| group_of(groups, name)).find(is_largest).unwrap_or_default()
}

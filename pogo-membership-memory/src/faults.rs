//! Fault injection: partitions, evictions, data loss and outages.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use pogo_core::{
    id::MemberName,
    membership::{DownReason, Event, Health},
    record::Key,
    time::{Now, Timestamp},
};

use super::{
    feed::Channel,
    hub::Hub,
    partition::{Table, shared_events},
    session::{PartitionedPeer, SessionId},
};

/// A point-in-time copy of the shared records.
#[derive(Debug, Clone)]
pub struct Backup(Table);

impl Hub {
    /// Partitions the cluster into `groups`. Members in no group form one more side.
    ///
    /// Members on different sides declare each other failed after the detection window. Only the
    /// largest side can use claims. A tie goes to the side with the lowest member name.
    pub fn partition(&mut self, now: Now, groups: &[BTreeSet<MemberName>]) {
        self.advance(now.mono);
        self.regroup(now, groups.to_vec());
    }

    /// Heals a partition. The newest version of each record wins (R2), and members receive the
    /// updates that they missed.
    pub fn heal(&mut self, now: Now) {
        self.partition(now, &[]);
    }

    /// Returns whether the cluster is partitioned.
    #[doc(alias = "is_partitioned")]
    pub const fn is_divided(&self) -> bool {
        self.sides.is_divided()
    }

    /// Forcibly ends a live member's session.
    pub fn evict(&mut self, now: Now, member: &MemberName) {
        self.advance(now.mono);
        if let Some(session) = self.names.get(member).copied() {
            self.end_session(now.mono, session, DownReason::Failed);
        }
    }

    /// Erases all data and ends every session. Members restore the records when they rejoin (R15).
    /// Fencing tokens keep increasing (R18).
    pub fn wipe(&mut self, now: Now) {
        self.advance(now.mono);
        self.lose_data(&Table::default());
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.end_session(now.mono, session, DownReason::Failed);
        }
    }

    /// Returns a copy of the shared records for [`Hub::roll_back`].
    pub fn backup(&mut self) -> Backup {
        Backup(self.sides.table(self.sides.authority).clone())
    }

    /// Restores the shared records from a backup. Sessions stay open.
    pub fn roll_back(&mut self, now: Now, backup: &Backup) {
        self.advance(now.mono);
        self.lose_data(&backup.0);
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.resync(now.mono, session, true);
        }
    }

    /// Drops a member's undelivered events and sends it a snapshot instead.
    pub fn lose_events(&mut self, now: Now, member: &MemberName) {
        self.advance(now.mono);
        if let Some(session) = self.names.get(member).copied() {
            self.resync(now.mono, session, false);
        }
    }

    /// Delivers each future write of a shared record to its writer too. Call this if responses can be lost, because the
    /// feed is then the writer's only way to learn the outcome.
    pub const fn echo_writes(&mut self) {
        self.echoes_writes = true;
    }

    /// Sets the delivery delay of future events.
    pub const fn set_delay(&mut self, delay: &RangeInclusive<Duration>) {
        self.network.shortest = *delay.start();
        self.network.longest = *delay.end();
    }

    /// Starts or ends a store outage. During it, all requests fail and no member is declared
    /// failed. Afterwards, all failure timeouts start over (R22).
    pub fn set_outage(&mut self, now: Now, outage: bool) {
        self.advance(now.mono);
        if self.outage != outage {
            self.outage = outage;
            self.refresh_leases(now.mono);
            self.notify_health(now.mono, |name, cut_off| !cut_off.contains(name), outage);
            if !outage {
                self.rearm(now.mono);
            }
        }
    }

    /// Disconnects a member from the store, or reconnects it. Its session ends after the detection
    /// window, which it learns when it reconnects.
    pub fn set_member_outage(&mut self, now: Now, member: &MemberName, outage: bool) {
        let at = now.mono;
        self.advance(at);
        let changed =
            if outage { self.cut_off.insert(member.clone()) } else { self.cut_off.remove(member) };
        let failure_deadline = self.failure_deadline(at);
        let session = self.names.get(member).and_then(|session| self.sessions.get_mut(session));
        if let Some(state) = session.filter(|state| changed && !state.dead) {
            state.fails_at = outage.then_some(failure_deadline);
            self.alarms.extend(state.fails_at);
        }
        if changed {
            self.refresh_leases(at);
            if !self.outage {
                self.notify_health(at, |name, _| name == member, outage);
            }
            self.sweep(at);
        }
    }

    fn lose_data(&mut self, left: &Table) {
        self.sides.replace_all(left);
        self.claims.begin_epoch();
        self.losses += 1;
    }

    fn notify_health(
        &mut self,
        at: Timestamp,
        concerns: impl Fn(&MemberName, &BTreeSet<MemberName>) -> bool,
        outage: bool,
    ) {
        let health = if outage {
            Health::Degraded { reason: "the store is not responding".to_owned() }
        } else {
            Health::Healthy
        };
        for state in self.sessions.values_mut().filter(|state| !state.dead) {
            if concerns(&state.id.name, &self.cut_off) {
                state.feed.push_health(at, health.clone());
            }
        }
    }

    /// Restarts all failure and lease timeouts, because no member could renew during the outage.
    fn rearm(&mut self, at: Timestamp) {
        let failure_deadline = self.failure_deadline(at);
        let lease_until = at + self.config.lease_ttl;
        self.alarms = BTreeSet::from([at, failure_deadline, lease_until]);
        for state in self.sessions.values_mut() {
            let partitioned = state.partitioned.values_mut().map(|cut| &mut cut.fails_at);
            for deadline in partitioned.chain([&mut state.fails_at]).filter_map(Option::as_mut) {
                *deadline = failure_deadline;
            }
        }
        self.leases.values_mut().for_each(|until| *until = lease_until);
    }

    fn regroup(&mut self, Now { mono: at, wall }: Now, groups: Vec<BTreeSet<MemberName>>) {
        let live = self.sessions.values().filter(|state| !state.dead);
        let live: Vec<MemberName> = live.map(|state| state.id.name.clone()).collect();
        let news = self.sides.regroup(groups, &live, self.config.compare_and_set, wall);
        let network = self.network;
        for state in self.sessions.values_mut() {
            let old = state.side;
            state.side = self.sides.of(&state.id.name);
            let unseen = news.get(&(old, state.side)).filter(|_| !state.dead);
            for event in unseen.into_iter().flat_map(|records| shared_events(records)) {
                state.feed.push(at, &network, Channel::Store, event);
            }
        }
        for reader in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.reconnect(at, reader);
            self.disconnect(at, reader);
        }
        self.refresh_leases(at);
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.notify_missed_claims(at, session);
        }
        self.alarms.insert(at);
    }

    /// Resumes delivery to `reader` from members that are now on its side of the partition.
    fn reconnect(&mut self, at: Timestamp, reader: SessionId) {
        let Some(state) = self.sessions.get_mut(&reader) else { return };
        let (near, away): (BTreeMap<SessionId, PartitionedPeer>, _) =
            std::mem::take(&mut state.partitioned)
                .into_iter()
                .partition(|(_, cut)| self.sides.of(&cut.author.name) == state.side);
        state.partitioned = away;
        let network = self.network;
        for (author, cut) in near {
            let events = match self.sessions.get(&author) {
                Some(author) if cut.fails_at.is_none() => {
                    let updates = author.owned_updates();
                    let owned =
                        (!updates.is_empty()).then(|| Event::Owned(author.id.clone(), updates));
                    [Event::MemberUp(author.info())].into_iter().chain(owned).collect()
                }
                _ => cut.missed,
            };
            if let Some(state) = self.sessions.get_mut(&reader).filter(|state| !state.dead) {
                for event in &events {
                    state.deliver(at, &network, (author, &cut.author), event);
                }
            }
        }
    }

    /// Stops delivery to `reader` from members that are now on other sides of the partition.
    fn disconnect(&mut self, at: Timestamp, reader: SessionId) {
        let fails_at = self.failure_deadline(at);
        let Some(side) = self.sessions.get(&reader).map(|state| state.side) else { return };
        let away = self.sessions.iter().filter(|(_, other)| other.side != side);
        let away: Vec<_> = away.map(|(session, other)| (*session, other.id.clone())).collect();
        let Some(state) = self.sessions.get_mut(&reader) else { return };
        for (session, author) in away {
            state.partitioned.entry(session).or_insert_with(|| {
                self.alarms.insert(fails_at);
                PartitionedPeer { author, fails_at: Some(fails_at), missed: Vec::new() }
            });
        }
    }

    /// Notifies a session of claims that were released while it was partitioned.
    fn notify_missed_claims(&mut self, at: Timestamp, session: SessionId) {
        let authority = self.sides.authority;
        let Some(state) = self.sessions.get(&session).filter(|s| s.side == authority) else {
            return;
        };
        let freed = state.waiting.iter().filter(|key| self.claims.is_free(key));
        let freed: Vec<Key> = freed.cloned().collect();
        self.notify_free(at, session, freed);
    }
}

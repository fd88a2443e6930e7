//! The requests that the session needs from a store.

use std::{collections::BTreeMap, future, sync::Arc, time::Duration};

use async_trait::async_trait;
use pogo_backend::store::{
    ConnectionId, FeedRecord, KnownState, Segment, StoredRecord, Write, encode,
    log_store::{
        self, Caller, Change, DumpScan, Entry, ErrorKind, Evidence, Heartbeat, Holder, Intent,
        LogLine, LogPosition, LogReader, LogStore, NameAction, NameState, Reread, SegmentWrite,
        SessionRequests, SnapshotPage, StoreError, StoredClaim, is_consecutive, is_removal,
        session_id,
    },
};
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{ExpelOutcome, MembershipError},
    record::{Key, Record, Stamp},
};
use tokio::time::timeout;

use super::{
    NAME, TTL,
    data::{Data, Field, Member},
    server::{Connection, Server, State, error},
};
use crate::virtual_time::{MILLISECOND, SECOND, pass, trace};

type Shared = log_store::Shared<Store>;

/// The client of one member.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) server: Server,
    pub(super) member: MemberName,
}

/// A [`Caller`] that travels with its request.
struct Sender {
    generation: Vec<u8>,
    id: MemberId,
    connection: u64,
}

impl Sender {
    fn of(caller: &Caller<'_>) -> Self {
        Self {
            generation: caller.generation.clone(),
            id: caller.member.clone(),
            connection: caller.link.number,
        }
    }

    /// Fails if the session has ended.
    fn member<'a>(&self, data: &'a mut Data) -> Result<&'a mut Member, StoreError> {
        if data.generation != self.generation {
            return Err(StoreError::GONE);
        }
        data.member(&self.id).ok_or(StoreError::GONE)
    }
}

/// Sends a read on the session's connection.
async fn query<T: Send + 'static>(
    shared: &Shared,
    read: impl FnOnce(&mut State) -> T + Send + 'static,
) -> Result<T, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let reply = connection.request(|state| Ok(read(state))).await;
    reply.map_err(|failure| shared.failed(link, failure, Intent::Read))
}

/// Sends a fenced write. `apply` adds its changes to the log entry in its last argument.
async fn change<T: Send + 'static>(
    shared: &Shared,
    apply: impl FnOnce(&mut State, &MemberId, &mut Vec<Field>) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let sender = Sender::of(&shared.caller(link));

    let reply = connection.request(move |state| {
        if sender.member(&mut state.data)?.connection != sender.connection {
            return Err(error(ErrorKind::Unusable));
        }

        let mut fields = Vec::new();
        let result = apply(state, &sender.id, &mut fields)?;
        Ok((state.data.append(Some(&sender.id), fields), result))
    });

    let (entry, result) =
        reply.await.map_err(|failure| shared.failed(link, failure, Intent::Write))?;
    shared.note_written(entry);
    Ok(result)
}

#[async_trait]
impl LogStore for Store {
    type Connection = Connection;
    type Reader = Connection;

    const NAME: &'static str = NAME;
    const FULL: &'static str = "the store is full";

    fn log(line: LogLine<'_>) {
        trace(format_args!(
            "{}: {} {}",
            line.member,
            line.message,
            line.reason.unwrap_or_default()
        ));
    }

    fn ttl(&self) -> Duration {
        TTL
    }

    /// The manual allows `new=yes` only for the first start.
    fn is_new(&self) -> bool {
        self.server.state().history.losses.is_empty()
    }

    fn random_u64(&self) -> Result<u64, MembershipError> {
        Ok(self.server.random_u64())
    }

    async fn connect(
        &self,
        failed: Option<&Connection>,
        _tries: u32,
    ) -> Result<Connection, MembershipError> {
        if failed.is_some_and(|connection| connection.route().cannot_reconnect) {
            return Err(error(ErrorKind::Broken).error);
        }
        self.server.connect(&self.member).await.map_err(|failure| failure.error)
    }

    /// Like Redis, this dials the same address, at which the server may have changed.
    async fn open_reader(&self, _beside: &Arc<Connection>) -> Result<Connection, StoreError> {
        self.server.connect(&self.member).await
    }

    async fn read_generation(
        &self,
        connection: &Connection,
        known: &KnownState,
    ) -> Result<Evidence, StoreError> {
        let known = known.clone();
        connection.request(move |state| Ok(state.data.evidence(&known))).await
    }

    async fn read_record(
        &self,
        connection: &Connection,
        key: &Key,
    ) -> Result<Option<Record>, StoreError> {
        let key = key.clone();
        connection.request(move |state| Ok(state.data.read(&key).record)).await
    }

    async fn set_generation(
        &self,
        connection: &Connection,
        expected: Vec<u8>,
        next: Vec<u8>,
        pause: Duration,
    ) -> Result<(), StoreError> {
        let reply = connection.request(move |State { data, .. }| {
            if data.generation != expected {
                return Err(error(ErrorKind::Conflict));
            }

            trace(format_args!("a new generation begins"));
            data.generation = next;
            data.claims_paused_until = data.claims_paused_until.max(data.now + pause);
            data.has_unnoticed_loss = false;
            Ok(())
        });
        reply.await
    }

    async fn look_up(
        &self,
        connection: &Connection,
        name: &MemberName,
        action: NameAction<'_>,
    ) -> Result<NameState, StoreError> {
        let name = name.clone();
        let is_waiting = matches!(action, NameAction::Wait);
        let evicted = if let NameAction::Evict(id) = action { Some(id.clone()) } else { None };

        let reply = connection.request(move |State { data, .. }| {
            if let Some(holder) = data.members.get_mut(&name) {
                holder.has_successor |= is_waiting;
            }
            if let Some(id) = evicted {
                data.remove(&id, 'r');
            }
            data.expire_leases();

            let holder = data.members.get(&name).and_then(|holder| {
                Holder::new(&holder.registration, format!("{:?}", holder.expiry))
            });
            Ok(NameState { holder, last: data.incarnations.get(&name).copied() })
        });
        reply.await
    }

    async fn register(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        registration: Vec<u8>,
    ) -> Result<i64, StoreError> {
        let sender = Sender::of(caller);
        let reply = connection.request(move |State { data, history, .. }| {
            let Sender { generation, id, connection } = sender;
            if data.generation != generation {
                return Err(StoreError::GONE);
            }
            if data.members.contains_key(&id.name) {
                return Err(error(ErrorKind::Conflict));
            }

            let entry =
                data.append(Some(&id), vec![(format!("+{}", id.name), registration.clone())]);
            history.renewals.insert(id.clone(), data.now);
            data.incarnations.insert(id.name.clone(), id.incarnation);

            let expiry = data.lease_clock + TTL;
            let member = Member {
                id,
                registration,
                connection,
                expiry,
                has_successor: false,
                hold_counter: 0,
                segments: BTreeMap::new(),
            };
            data.members.insert(member.id.name.clone(), member);
            Ok(entry)
        });
        reply.await
    }

    async fn renew(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        _read_up_to: Option<i64>,
    ) -> Result<Heartbeat, StoreError> {
        let sender = Sender::of(caller);
        let reply = connection.request(move |State { data, history, .. }| {
            let now = data.lease_clock;
            let member = sender.member(data)?;
            member.expiry = now + TTL;
            member.has_successor = false;
            history.renewals.insert(sender.id, data.now);

            data.expire_leases();
            let next_expiry = data.members.values().map(|member| member.expiry).min();
            let repeat_after = next_expiry.map(|expiry| expiry.saturating_sub(now) + MILLISECOND);
            Ok(Heartbeat { newest: data.newest, repeat_after })
        });
        reply.await
    }

    async fn raise_hold(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        counter: u64,
    ) -> Result<u64, StoreError> {
        let sender = Sender::of(caller);
        let reply = connection.request(move |State { data, history, .. }| {
            history.hold_requests += 1;

            let member = sender.member(data)?;
            member.hold_counter = member.hold_counter.max(counter);
            Ok(member.hold_counter)
        });
        reply.await
    }
}

#[async_trait]
impl LogReader for Connection {
    async fn members(&self) -> Result<(i64, Vec<Vec<u8>>), StoreError> {
        let newest = self.request(|state| Ok(state.data.newest)).await?;
        let registrations = self.request(|state| {
            Ok(state.data.members.values().map(|member| member.registration.clone()).collect())
        });
        Ok((newest, registrations.await?))
    }

    async fn segments(&self, member: &MemberId) -> Result<Vec<Segment>, StoreError> {
        let member = member.clone();
        self.request(move |state| Ok(state.data.segments(&member))).await
    }

    async fn scan(
        &self,
        cursor: Option<Vec<u8>>,
        limit: usize,
    ) -> Result<SnapshotPage, StoreError> {
        let reply = self.request(move |State { data, page_limit, .. }| {
            let (keys, next) = data.scan(cursor, page_limit.unwrap_or(limit));
            let mut page =
                SnapshotPage { records: Vec::new(), next, newest: data.newest, bytes: 0 };

            for key in keys {
                let (revision, record) = data.records[&key].clone();
                let record = FeedRecord::of(&key, record);
                page.bytes += record.stored_bytes();
                page.records.push((key, revision, record));
            }
            Ok(page)
        });
        reply.await
    }

    async fn generation(&self) -> Result<Vec<u8>, StoreError> {
        self.request(|state| Ok(state.data.generation.clone())).await
    }

    async fn entries(&self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        self.request(move |state| Ok(state.data.entries(after, limit))).await
    }

    async fn next_entries(&mut self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let newest = self.server.state().data.newest;
        if newest <= after.max(self.route().trimmed) {
            let _notified = timeout(SECOND, self.server.appended.notified()).await;
        }

        let delay = self.route().feed_delay;
        if !delay.is_zero() {
            pass(delay).await;
        }

        let mut entries = self.entries(after, limit).await?;
        let trimmed = self.route().trimmed;
        entries.retain(|entry| entry.number > trimmed);
        Ok(entries)
    }
}

#[async_trait]
impl SessionRequests for Store {
    async fn resume(
        shared: &Shared,
        connection: &Connection,
        link: ConnectionId,
    ) -> Result<(), StoreError> {
        let sender = Sender::of(&shared.caller(link));
        let reply = connection.request(move |state| {
            let member = sender.member(&mut state.data)?;
            member.connection = member.connection.max(sender.connection);
            Ok(())
        });
        reply.await
    }

    async fn watch(_shared: &Shared, _connection: &Connection) -> StoreError {
        future::pending().await
    }

    async fn has_space(_shared: &Shared, connection: &Connection) -> bool {
        connection.request(|state| Ok(!state.is_full)).await.unwrap_or(false)
    }

    async fn set_registration(
        shared: &Shared,
        registration: Vec<u8>,
    ) -> Result<(), MembershipError> {
        change(shared, move |state, me, log| {
            log.push((format!("+{}", me.name), registration.clone()));
            state.data.member(me).unwrap().registration = registration;
            Ok(())
        })
        .await
    }

    async fn leave(shared: &Shared) -> Result<(), MembershipError> {
        change(shared, |state, me, _| {
            state.data.remove(me, 'l');
            Ok(())
        })
        .await
    }

    async fn expel(shared: &Shared, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        let member = member.clone();
        change(shared, move |State { data, .. }, _, _| {
            if data.member(&member).is_none() {
                return Ok(ExpelOutcome::Absent);
            }
            if data.claims.values().any(|(holder, _)| *holder == member) {
                return Ok(ExpelOutcome::HoldsClaim);
            }

            data.remove(&member, 'f');
            Ok(ExpelOutcome::Expelled)
        })
        .await
    }

    async fn expel_unless_renewed(
        shared: &Shared,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        let member = member.clone();
        change(shared, move |State { data, .. }, _, _| {
            let Some(stored) = data.member(&member) else { return Ok(ExpelOutcome::Absent) };
            if stored.hold_counter > counter {
                return Ok(ExpelOutcome::Renewed);
            }

            data.remove(&member, 'f');
            Ok(ExpelOutcome::Expelled)
        })
        .await
    }

    async fn append_segment(shared: &Shared, write: SegmentWrite) -> Result<(), MembershipError> {
        change(shared, move |state, me, log| {
            if !write.is_repeat {
                log.push((
                    format!(">{}", me.name),
                    [session_id(me).as_bytes(), &write.value].concat(),
                ));
            }

            let segments = &mut state.data.member(me).unwrap().segments;
            segments.insert(write.number, write.value);
            if let Some(first) = write.keep_from {
                *segments = segments.split_off(&first);
            }
            Ok(())
        })
        .await
    }

    async fn segments(shared: &Shared, member: &MemberId) -> Result<Vec<Segment>, MembershipError> {
        let member = member.clone();
        query(shared, move |state| state.data.segments(&member)).await
    }

    async fn read(
        shared: &Shared,
        keys: &[Key],
        _bytes: usize,
    ) -> Result<Vec<StoredRecord>, MembershipError> {
        let keys = keys.to_vec();
        query(shared, move |state| keys.iter().map(|key| state.data.read(key)).collect()).await
    }

    async fn stamps(shared: &Shared, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let records = Self::read(shared, keys, 0).await?;
        Ok(records.into_iter().map(|stored| Some(stored.record?.stamp)).collect())
    }

    async fn write(
        shared: &Shared,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        let needs_space = !writes.iter().all(|write| is_removal(write.record()));
        let writes: Vec<_> = writes
            .iter()
            .map(|write| {
                (
                    write.key().clone(),
                    write.record().clone(),
                    write.expected_prefix(),
                    write.revision(),
                )
            })
            .collect();

        change(shared, move |State { data, history, is_full, .. }, _, log| {
            if *is_full && needs_space {
                return Err(error(ErrorKind::Full));
            }

            let mut conflicts = Vec::new();
            for (key, record, prefix, revision) in writes {
                let stored = data.read(&key);
                let is_expected = prefix.map_or(stored.revision == revision, |prefix| {
                    stored.record.as_ref().is_some_and(|record| encode(record).starts_with(&prefix))
                });

                conflicts.push((!is_expected).then_some(stored));
                if is_expected {
                    history.writes.insert(record.stamp);
                    log.push(data.insert(key, record));
                }
            }

            history.digests.push(data.digest());
            Ok(conflicts)
        })
        .await
    }

    async fn delete(shared: &Shared, records: &[(Key, i64)]) -> Result<(), MembershipError> {
        let records = records.to_vec();
        change(shared, move |State { data, history, .. }, _, log| {
            for (key, revision) in records {
                if data.read(&key).revision == revision {
                    data.records.remove(&key);
                    data.collected = data.newest + 1;
                    log.push((format!("!{key}"), Vec::new()));
                }
            }

            history.digests.push(data.digest());
            Ok(())
        })
        .await
    }

    async fn acquire(
        shared: &Shared,
        keys: &[Key],
    ) -> Result<Vec<Option<StoredClaim>>, MembershipError> {
        let keys = keys.to_vec();
        change(shared, move |State { data, .. }, me, log| {
            if data.now < data.claims_paused_until {
                return Err(error(ErrorKind::Refused));
            }

            let mut holders = Vec::new();
            for key in keys {
                let claim = data.claims.entry(key).or_insert_with(|| (me.clone(), data.newest + 1));
                let (owner, number) = claim.clone();
                if owner == *me {
                    // With this empty change, the holder detects the loss of its claim.
                    log.push(Field::default());
                }
                holders.push(Some(StoredClaim { owner, number }));
            }
            Ok(holders)
        })
        .await
    }

    async fn release(shared: &Shared, keys: &[Key]) -> Result<(), MembershipError> {
        let keys = keys.to_vec();
        change(shared, move |state, me, log| {
            log.extend(state.data.release(me, keys));
            Ok(())
        })
        .await
    }

    async fn scan(
        shared: &Shared,
        cursor: Option<&[u8]>,
        limit: usize,
    ) -> Result<DumpScan, MembershipError> {
        let cursor = cursor.map(<[u8]>::to_vec);
        query(shared, move |State { data, page_limit, .. }| {
            let (keys, next) = data.scan(cursor, page_limit.unwrap_or(limit));
            let records: Vec<_> =
                keys.iter().map(|key| (key.clone(), data.read(key).record)).collect();
            let bytes = records.iter().map(|(_, record)| encode(record).len()).sum();
            DumpScan { records, next, bytes }
        })
        .await
    }

    async fn reread(
        shared: &Shared,
        from: Option<LogPosition>,
    ) -> Result<Option<Reread>, MembershipError> {
        query(shared, move |State { data, page_limit, .. }| {
            let after = from.map_or(data.newest, |position| position.entry);
            let entries = data.entries(after, page_limit.unwrap_or(usize::MAX));
            if !is_consecutive(&entries, after) {
                return None;
            }

            let entry = entries.last().map_or(after, |last| last.number);
            let mut records = Vec::new();
            for change in entries.iter().flat_map(|entry| &entry.changes) {
                if let Change::Shared(key, _) | Change::Collected(key) = change {
                    records.push((key.clone(), data.read(key).record));
                }
            }

            Some(Reread {
                records,
                position: LogPosition { entry, fields: 0 },
                is_complete: entry == data.newest,
            })
        })
        .await
    }
}

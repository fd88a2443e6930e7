//! The shared state of a session, and its read and write operations.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use etcd_client::{
    Compare, CompareOp, GetOptions, GetResponse, KeyValue, Txn, TxnOp, TxnOpResponse, TxnResponse,
};
use futures_util::future::try_join_all;
use pogo_backend::store::{
    Admitted, ConnectionId, Disconnect, GenerationHistory, JoinedGeneration, KnownState, Lanes,
    LastRenewal, Link, SharedLimit, ValueSizes, Witnesses, Written, decode, encode, lock,
};
use pogo_core::{
    id::MemberId,
    membership::{MemberInfo, MembershipError, Storage, holds::HoldDeadline},
    time::{Clock, WallTime},
};
use tokio::sync::watch;

use crate::{
    LOG, NAME,
    claim_leases::Leases,
    config::EtcdConfig,
    connect::{Connection, found, revision},
    early_lease_expiry::EarlyExpiry,
    error::{Failure, Intent, unavailable},
    keys::Keys,
    login::Purpose,
    membership::RetainedState,
    records::{MAX_READ, MAX_WRITE},
    snapshot::Snapshot,
};

/// State shared by a session's handles and its background task.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: EtcdConfig,
    pub(crate) keys: Keys,
    pub(crate) me: MemberId,
    pub(crate) lease: i64,
    pub(crate) leases: Leases,
    pub(crate) entered: JoinedGeneration,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) renewed: LastRenewal,
    pub(crate) hold_deadline: HoldDeadline,
    pub(crate) info: Mutex<MemberInfo>,
    pub(crate) memory: Arc<Mutex<KnownState>>,
    pub(crate) history: Arc<Mutex<GenerationHistory>>,
    pub(crate) early_expiry: Arc<EarlyExpiry>,
    pub(crate) link: Link<Connection>,
    lanes: Lanes<Connection>,
    pub(crate) sizes: Arc<ValueSizes>,
    pub(crate) read_limit: SharedLimit,
    pub(crate) write_limit: SharedLimit,
    /// The revision of the session's latest acknowledged write.
    written: AtomicI64,
    /// The revision of the whole store at the latest renewal.
    pub(crate) store_revision: AtomicI64,
    pub(crate) last_contact: Arc<Mutex<Option<WallTime>>>,
    pub(crate) storage: Mutex<Option<Storage>>,
    /// Whether the store has rejected a write for lack of space, and has accepted none since.
    pub(crate) full: watch::Sender<bool>,
    /// Whether a member may have departed since the names were last checked.
    pub(crate) has_departures: AtomicBool,
}

impl Written for Shared {
    fn written(&self) -> i64 {
        self.written.load(Ordering::Acquire)
    }
}

impl Shared {
    #[expect(
        clippy::too_many_arguments,
        reason = "each is a part of the session, made at its join"
    )]
    pub(crate) fn new(
        config: EtcdConfig,
        keys: Keys,
        info: MemberInfo,
        lease: i64,
        entered: JoinedGeneration,
        clock: Arc<dyn Clock>,
        renewed: LastRenewal,
        remembered: RetainedState,
        connection: Arc<Connection>,
        mark: ConnectionId,
        sizes: Arc<ValueSizes>,
    ) -> Self {
        Self {
            config,
            keys,
            me: info.id.clone(),
            lease,
            leases: Leases::new(lease),
            entered,
            clock,
            renewed,
            hold_deadline: HoldDeadline::default(),
            info: Mutex::new(info),
            memory: remembered.memory,
            history: remembered.history,
            early_expiry: remembered.early_expiry,
            link: Link::new(NAME, connection, mark),
            lanes: Lanes::default(),
            sizes,
            read_limit: SharedLimit::up_to(MAX_READ),
            write_limit: SharedLimit::up_to(MAX_WRITE),
            written: AtomicI64::new(0),
            store_revision: AtomicI64::new(0),
            last_contact: remembered.last_contact,
            storage: Mutex::new(None),
            full: watch::Sender::new(false),
            has_departures: AtomicBool::new(true),
        }
    }

    pub(crate) fn note_written(&self, revision: i64) {
        self.written.fetch_max(revision, Ordering::AcqRel);
    }

    pub(crate) fn is_full(&self) -> bool {
        *self.full.borrow()
    }

    /// Returns the endpoint index of the current connection, if connected.
    pub(crate) fn server(&self) -> Option<usize> {
        self.link.connection().ok().map(|(connection, _)| connection.index)
    }

    /// Waits until a request that transfers `bytes` of record values may be sent.
    pub(crate) async fn admit(
        &self,
        bytes: usize,
    ) -> Result<Admitted<'_, Connection>, MembershipError> {
        let open = |main: Arc<Connection>| async move {
            main.another(&self.config, &self.keys.epoch(), Purpose::Bulk).await.ok()
        };
        self.lanes.admit(&self.link, bytes, open).await
    }

    /// Marks the connection as failed if the error requires it.
    pub(crate) fn fail(&self, mark: ConnectionId, failure: &Failure) {
        let disconnect = match failure {
            Failure::Broken(_)
            | Failure::TimedOut(_)
            | Failure::AuthExpired(_)
            | Failure::Denied(_) => Disconnect::Broken(failure.clone().into_error(Intent::Read, 0)),
            // The connection still serves reads.
            Failure::Full => return self.full.send_modify(|is_full| *is_full = true),
            Failure::LeaseGone => Disconnect::Ended,
            Failure::TooLarge | Failure::Compacted | Failure::Refused(_) => return,
        };
        self.link.fail(mark, &disconnect);
    }

    /// Applies `writes` atomically if `conditions` hold and this session and connection are still
    /// current. `size` is the request size in bytes.
    ///
    /// Every transaction also rewrites the member's incarnation key, which is not deleted while it is a member. If
    /// that key later has an older revision, the store was restored from a backup.
    pub(crate) async fn change(
        &self,
        conditions: Vec<Compare>,
        writes: Vec<TxnOp>,
        size: usize,
    ) -> Result<Changed, MembershipError> {
        self.change_values(conditions, writes, size, 0).await
    }

    /// Like [`change`](Self::change), for writes with `value_bytes` of shared records.
    pub(crate) async fn change_values(
        &self,
        conditions: Vec<Compare>,
        writes: Vec<TxnOp>,
        size: usize,
        value_bytes: usize,
    ) -> Result<Changed, MembershipError> {
        self.check_space()?;
        let admitted = self.admit(value_bytes).await?;
        self.change_on(&admitted.connection, admitted.id, conditions, writes, size).await
    }

    fn check_space(&self) -> Result<(), MembershipError> {
        if self.is_full() { Err(Failure::Full.into_error(Intent::Read, 0)) } else { Ok(()) }
    }

    /// Like [`change`](Self::change), but does not wait for admission.
    pub(crate) async fn change_on(
        &self,
        connection: &Connection,
        mark: ConnectionId,
        conditions: Vec<Compare>,
        mut writes: Vec<TxnOp>,
        size: usize,
    ) -> Result<Changed, MembershipError> {
        self.check_space()?;

        let witness = self.keys.last_incarnation(&self.me.name);
        writes.push(TxnOp::put(witness.clone(), encode(&self.me.incarnation), None));
        let changed = self.commit(connection, mark, conditions, writes, size).await?;

        if let Changed::Done { revision, .. } = &changed {
            let mut memory = lock(&self.memory);
            Witnesses::note(&mut memory.witnesses.own, witness.as_bytes(), *revision);
        }
        Ok(changed)
    }

    /// Deletes keys without writing any, so that it also succeeds on a full store.
    pub(crate) async fn free(&self, deletes: Vec<TxnOp>) -> Result<Changed, MembershipError> {
        let admitted = self.admit(0).await?;
        self.commit(&admitted.connection, admitted.id, Vec::new(), deletes, 0).await
    }

    async fn commit(
        &self,
        connection: &Connection,
        mark: ConnectionId,
        conditions: Vec<Compare>,
        writes: Vec<TxnOp>,
        size: usize,
    ) -> Result<Changed, MembershipError> {
        let mut when = vec![self.is_current(mark)];
        when.extend(conditions);
        let link = TxnOp::get(self.keys.link(&self.me.name), None);
        let txn = Txn::new().when(when).and_then(writes).or_else([link]);

        let mut kv = connection.kv.clone();
        let response = match connection.with_timeout(kv.txn(txn)).await {
            Ok(response) => response,
            Err(failure) => {
                self.fail(mark, &failure);
                return Err(failure.into_error(Intent::Write, size));
            }
        };

        let revision = revision(response.header());
        self.note_seen(revision);
        let responses = response.op_responses();
        if response.succeeded() {
            if responses.iter().any(has_written) {
                self.note_written(revision);
            }
            return Ok(Changed::Done { revision, responses });
        }

        // The stored connection id shows which condition has failed: the caller's, or that of the connection or session.
        let Some(TxnOpResponse::Get(stored)) = responses.first() else {
            return Err(unavailable("unexpected response from etcd"));
        };
        let stored = stored.kvs().first();
        match stored.and_then(|kv| decode::<ConnectionId>(kv.key(), kv.value())) {
            Some(stored) if stored == mark => Ok(Changed::Refused),
            Some(stored) if stored.boot == mark.boot && stored.incarnation == mark.incarnation => {
                if self.is_full() {
                    // The store has not let this connection register yet.
                    return Err(Failure::Full.into_error(Intent::Read, 0));
                }
                let why = "the write was rejected because its connection is no longer current";
                self.fail(mark, &Failure::Broken(why.to_owned()));
                Err(unavailable(why))
            }
            Some(_) | None => {
                self.fail(mark, &Failure::LeaseGone);
                Err(MembershipError::SessionEnded)
            }
        }
    }

    /// Returns the condition that this session holds the name and that this is its latest
    /// connection.
    fn is_current(&self, mark: ConnectionId) -> Compare {
        Compare::value(self.keys.link(&self.me.name), CompareOp::Equal, encode(&mark))
    }

    pub(crate) async fn get(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> Result<GetResponse, MembershipError> {
        let admitted = self.admit(0).await?;
        admitted.connection.get(key, options).await.map_err(|failure| {
            self.fail(admitted.id, &failure);
            failure.into_error(Intent::Read, 0)
        })
    }

    /// Reads single keys in one round trip, also from a full store. Their values are expected to have `value_bytes`.
    pub(crate) async fn get_each(
        &self,
        reads: &[(String, Option<GetOptions>)],
        value_bytes: usize,
    ) -> Result<Vec<Option<KeyValue>>, MembershipError> {
        if !self.is_full() {
            let gets = reads
                .iter()
                .map(|(key, options)| TxnOp::get(key.as_str(), options.clone()))
                .collect();
            match self.read_all(gets, value_bytes).await {
                // A server that is over its quota may reject even a transaction that only reads.
                Err(_) if self.is_full() => {}
                responses => return Ok(responses?.into_iter().map(found).collect()),
            }
        }

        let gets = reads.iter().map(|(key, options)| self.get(key.as_str(), options.clone()));
        let responses = try_join_all(gets).await?;
        Ok(responses.into_iter().map(|mut response| response.take_kvs().pop()).collect())
    }

    /// Reads many keys at once, whose values are expected to have `value_bytes` in total.
    pub(crate) async fn read_all(
        &self,
        reads: Vec<TxnOp>,
        value_bytes: usize,
    ) -> Result<Vec<TxnOpResponse>, MembershipError> {
        let admitted = self.admit(value_bytes).await?;
        let connection = &admitted.connection;
        let mark = admitted.id;

        let mut kv = connection.kv.clone();
        let read = async {
            connection.catch_up().await?;
            connection.with_timeout(kv.txn(Txn::new().and_then(reads))).await
        };
        let response: Result<TxnResponse, Failure> = read.await;
        let response = response.map_err(|failure| {
            self.fail(mark, &failure);
            failure.into_error(Intent::Read, 0)
        })?;
        Ok(response.op_responses())
    }

    /// Records that a lease ended in `term`, and warns if this delays claims.
    pub(crate) fn note_end(&self, of: &MemberId, lease: i64, term: u64) {
        let now = self.clock.now().mono;
        let is_early = self.early_expiry.note(lease, term, now, self.config.ttl);
        // Do not warn about this member's own lease, which also ends on a normal leave.
        if is_early && *of != self.me {
            tracing::warn!(
                target: LOG, member = %of,
                "a lease granted under a previous etcd leader has expired, which etcd below 3.4.31 and \
                 3.5.13 may do too early: failover of strict children is delayed by one lease period; upgrade etcd to avoid this"
            );
        }
    }

    /// Records an observed revision. If the store later reports a lower one, it has lost data.
    pub(crate) fn note_seen(&self, revision: i64) {
        let mut memory = lock(&self.memory);
        memory.revision = memory.revision.max(revision);
    }

    /// Records a snapshot's revision and latest write, for data loss detection.
    pub(crate) fn note_snapshot(&self, snapshot: &Snapshot) {
        let mut memory = lock(&self.memory);
        memory.revision = memory.revision.max(snapshot.revision);
        memory.witnesses.seen.clone_from(&snapshot.newest);
    }

    /// Records a write received from the watch, for data loss detection.
    pub(crate) fn note_record(&self, kv: &KeyValue) {
        let mut memory = lock(&self.memory);
        Witnesses::note(&mut memory.witnesses.seen, kv.key(), kv.mod_revision());
    }
}

/// Returns whether an operation changed a key. If not, the response's revision may belong to a
/// write outside the scope, which the watch will never deliver.
fn has_written(response: &TxnOpResponse) -> bool {
    match response {
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(response) => response.deleted() > 0,
        TxnOpResponse::Txn(response) => response.op_responses().iter().any(has_written),
        TxnOpResponse::Get(_) => false,
    }
}

/// The outcome of a transaction.
#[derive(Debug)]
pub(crate) enum Changed {
    Done {
        revision: i64,
        responses: Vec<TxnOpResponse>,
    },
    /// A condition did not hold.
    Refused,
}

//! The requests that need no session: generations, names and leases.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak, atomic::AtomicBool},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    FeedRecord, KnownState, lock,
    log_store::{
        Caller, ErrorKind, Evidence, Heartbeat, Holder, LogLine, LogStore, NameAction, NameState,
        StoreError, session_id,
    },
    renewal_interval,
};
use pogo_core::{
    id::{ClusterName, Incarnation, MemberId, MemberName, Scope},
    membership::MembershipError,
    record::{Key, Record},
};
use tokio::sync::Notify;
use tracing::Level;

use crate::{
    LOG, NAME,
    address::Address,
    config::PostgresConfig,
    connection::Connection,
    error::{FULL, retryable, unusable},
    holds,
    maintenance::maintain_once,
    pool::Pool,
    reader::{Reader, page},
    rows::{RowLimits, RowWitnesses},
    server_clock::ServerClock,
    timeline::TimelineGuard,
    values::{Argument, bigint, millis},
    writes::WriteQueue,
};

/// One scope in PostgreSQL.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) config: Arc<PostgresConfig>,
    pub(crate) cluster: ClusterName,
    /// `None` for a tool that does not join.
    pub(crate) scope: Option<Scope>,
    /// Whether this backend has used the schema, in this session or another.
    pub(crate) has_attached: Arc<AtomicBool>,
    pub(crate) row_witnesses: Arc<RowWitnesses>,
    pub(crate) clock: Mutex<ServerClock>,
    /// The last server on which this member has found its writes intact.
    pub(crate) checked_server: Mutex<String>,
    /// Notified after a log entry for which other members may be waiting.
    pub(crate) changed: Notify,
    pub(crate) writes: WriteQueue,
    pub(crate) row_limits: RowLimits,
    /// The pool of each host that has a connection. The sockets close with the last one, so that a rejoin can log in.
    pub(crate) pools: Mutex<BTreeMap<usize, Weak<Pool>>>,
}

impl Store {
    pub(crate) fn new(config: Arc<PostgresConfig>, cluster: ClusterName) -> Self {
        Self {
            clock: Mutex::new(ServerClock::new(renewal_interval(config.ttl) * 2)),
            config,
            cluster,
            scope: None,
            has_attached: Arc::default(),
            row_witnesses: Arc::default(),
            checked_server: Mutex::default(),
            changed: Notify::new(),
            writes: WriteQueue::default(),
            row_limits: RowLimits::default(),
            pools: Mutex::default(),
        }
    }

    /// Returns the pool for `address`, which is at `index` in the URL.
    pub(crate) fn pool(&self, index: usize, address: &Address) -> Arc<Pool> {
        let mut pools = lock(&self.pools);
        if let Some(pool) = pools.get(&index).and_then(Weak::upgrade) {
            return pool;
        }

        let pool = Arc::new(Pool::new(Arc::clone(&self.config), address.clone()));
        pools.insert(index, Arc::downgrade(&pool));
        pool
    }
}

#[async_trait]
impl LogStore for Store {
    type Connection = Connection;
    type Reader = Reader;

    const NAME: &'static str = NAME;
    const FULL: &'static str = FULL;

    fn log(line: LogLine<'_>) {
        let LogLine { level, member, message, reason } = line;
        let reason = reason.map(tracing::field::display);
        match level {
            Level::WARN => tracing::warn!(target: LOG, %member, reason, "{message}"),
            Level::INFO => tracing::info!(target: LOG, %member, reason, "{message}"),
            _ => tracing::debug!(target: LOG, %member, reason, "{message}"),
        }
    }

    fn ttl(&self) -> Duration {
        self.config.ttl
    }

    fn is_new(&self) -> bool {
        self.config.is_new_store
    }

    fn accepts_lost_rows(&self) -> bool {
        self.config.accepts_lost_rows
    }

    /// Prefers the last host, because a former primary may have returned without being demoted.
    async fn connect(
        &self,
        failed: Option<&Connection>,
        _tries: u32,
    ) -> Result<Connection, MembershipError> {
        match failed {
            Some(failed) => Connection::open(self, failed.index).await.map_err(retryable),
            None => Connection::open(self, 0).await,
        }
    }

    fn is_same_server(&self, connection: &Connection) -> bool {
        *lock(&self.checked_server) == connection.server
    }

    async fn open_reader(&self, beside: &Arc<Connection>) -> Result<Reader, StoreError> {
        Ok(Reader::new(Arc::clone(beside), self.cluster.clone(), self.config.schema.clone()))
    }

    async fn read_generation(
        &self,
        connection: &Connection,
        known: &KnownState,
    ) -> Result<Evidence, StoreError> {
        let (author, written) = known.witnesses.own.clone().unzip();
        let (key, revision) = known.witnesses.seen.clone().unzip();
        let cluster = self.cluster.as_str();
        let arguments: &[&dyn Argument] =
            &[&cluster, &known.revision, &author.as_deref(), &written, &key.as_deref(), &revision];
        let reply = connection.call(&connection.control, "generation_v1", arguments).await?;

        let lacks_entry: bool = reply.get("lacks_witness")?;
        let lacks_rows = known.life.is_some() && self.row_witnesses.are_lost(connection).await?;
        Ok(Evidence {
            generation: reply.get("out_generation")?,
            newest: reply.get("newest")?,
            label: reply.get("label")?,
            lacks_witness: lacks_entry || lacks_rows,
        })
    }

    async fn confirm_writes(
        &self,
        connection: &Connection,
        session: &MemberId,
    ) -> Result<(), StoreError> {
        TimelineGuard::new(self, connection).confirm(session).await
    }

    async fn read_record(
        &self,
        connection: &Connection,
        key: &Key,
    ) -> Result<Option<Record>, StoreError> {
        // `get_v1` needs a session, so this is a scan of one record.
        let first = key.as_str().as_bytes().to_vec();
        let limit = bigint(1_usize);
        let is_join = false;
        let arguments: &[&dyn Argument] = &[&first, &limit, &is_join];
        let reply = connection.call(&connection.control, "scan_v1", arguments).await?;

        match page(&reply)?.records.pop() {
            Some((found, _, FeedRecord::Whole(record))) if found == *key => Ok(Some(record)),
            _ => Ok(None),
        }
    }

    async fn set_generation(
        &self,
        connection: &Connection,
        expected: Vec<u8>,
        next: Vec<u8>,
        pause: Duration,
    ) -> Result<(), StoreError> {
        let arguments: &[&dyn Argument] =
            &[&self.cluster.as_str(), &expected, &next, &millis(pause)];
        let reply = connection.call(&connection.control, "set_generation_v1", arguments).await?;
        if reply.get("is_set")? {
            return Ok(());
        }
        Err(StoreError::new(NAME, ErrorKind::Conflict, "another client has changed the generation"))
    }

    async fn look_up(
        &self,
        connection: &Connection,
        name: &MemberName,
        action: NameAction<'_>,
    ) -> Result<NameState, StoreError> {
        let is_wanted = matches!(action, NameAction::Wait);
        if is_wanted {
            // No member may be left to expire the holder's lease.
            maintain_once(self, connection).await?;
        }

        let evicted =
            if let NameAction::Evict(member) = action { Some(session_id(member)) } else { None };
        let arguments: &[&dyn Argument] = &[&name.as_str(), &is_wanted, &evicted.as_deref()];
        let reply = connection.call(&connection.control, "look_up_v1", arguments).await?;

        let registration: Option<&[u8]> = reply.get("out_registration")?;
        let renewals = reply.get::<Option<i64>>("out_renewals")?.unwrap_or_default();
        let last: Option<&str> = reply.get("last_session")?;
        // A session id begins with its incarnation.
        let last =
            last.and_then(|session| u64::from_str_radix(session.split_once('-')?.0, 16).ok());
        Ok(NameState {
            holder: registration.and_then(|stored| Holder::new(stored, renewals.to_string())),
            last: last.map(Incarnation::new),
        })
    }

    async fn register(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        registration: Vec<u8>,
    ) -> Result<i64, StoreError> {
        let arguments: &[&dyn Argument] =
            &[&caller.member.name.as_str(), &millis(self.config.ttl), &registration];
        let reply =
            connection.call_as(&connection.control, caller, "register_v1", arguments).await?;

        self.row_witnesses.clear();
        lock(&self.checked_server).clone_from(&connection.server);
        self.changed.notify_one();
        reply.get("written")
    }

    async fn renew(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        read_up_to: Option<i64>,
    ) -> Result<Heartbeat, StoreError> {
        // A lease vouches for the member's claims, which another server may have lost.
        if !self.is_same_server(connection) {
            return Err(unusable("the server has changed"));
        }

        let reply =
            connection.call_as(&connection.control, caller, "renew_v1", &[&read_up_to]).await?;
        Ok(Heartbeat { newest: reply.get("newest")?, repeat_after: None })
    }

    async fn raise_hold(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        counter: u64,
    ) -> Result<u64, StoreError> {
        holds::raise(connection, caller, counter).await
    }
}

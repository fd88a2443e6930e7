//! The requests that need no session: generations, names and leases.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    KnownState, Lanes,
    log_store::{
        Caller, Evidence, Heartbeat, Holder, LogLine, LogStore, NameAction, NameState, StoreError,
        session_id,
    },
    random_u64,
};
use pogo_core::{
    id::{ClusterName, Incarnation, MemberName, Scope},
    membership::MembershipError,
    record::{Key, Record},
};
use redis::cmd;
use tracing::Level;

use crate::{
    LOG, NAME,
    address::Servers,
    config::RedisConfig,
    connect::Connection,
    durability::Learned,
    error::FULL,
    keys::{Keys, mark},
    quota::Usage,
    reader::Reader,
    records::stored_record,
    replication::barrier,
    reply::bytes,
    scripts::{JOIN, LOOKUP_MEMBER, RAISE_HOLD, READ_GENERATION, RENEW_LEASE, SET_GENERATION},
};

/// One scope in Redis.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) config: RedisConfig,
    pub(crate) keys: Keys,
    pub(crate) lanes: Lanes<Connection>,
    pub(crate) usage: Usage,
    /// `None` unless the member needs durability.
    pub(crate) learned: Option<Learned>,
    /// Whether the server is a node of a Redis Cluster.
    pub(crate) is_cluster: bool,
    /// The next label for a log entry. It starts at a random number.
    label: AtomicU64,
}

impl Store {
    pub(crate) fn new(
        config: &RedisConfig,
        cluster: &ClusterName,
        scope: &Scope,
    ) -> Result<Self, MembershipError> {
        Ok(Self {
            config: config.clone(),
            keys: Keys::new(cluster, scope),
            lanes: Lanes::default(),
            usage: Usage::default(),
            learned: None,
            is_cluster: config.servers == Servers::Cluster,
            label: random_u64(NAME)?.into(),
        })
    }

    /// Returns a unique label for a log entry, which saves the script from reading the server's time.
    pub(crate) fn next_label(&self) -> Vec<u8> {
        format!("{:x}", self.label.fetch_add(1, Ordering::Relaxed)).into_bytes()
    }
}

/// Returns the leading script arguments: store generation, member name and connection id.
pub(crate) fn session_args(caller: &Caller<'_>) -> Vec<Vec<u8>> {
    vec![
        caller.generation.clone(),
        caller.member.name.as_str().as_bytes().to_vec(),
        mark(caller.member, caller.link).into_bytes(),
    ]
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

    fn tracks_size(&self) -> bool {
        self.is_cluster || self.config.quota_bytes.is_some()
    }

    async fn connect(
        &self,
        failed: Option<&Connection>,
        tries: u32,
    ) -> Result<Connection, MembershipError> {
        let tries = usize::try_from(tries).unwrap_or_default();
        let from = failed.map_or(0, |connection| connection.index).wrapping_add(tries);
        Connection::open(&self.config, from, &self.keys).await
    }

    async fn open_reader(&self, beside: &Arc<Connection>) -> Result<Reader, StoreError> {
        Ok(Reader::new(beside.another(&self.config, &self.keys).await?, self.keys.clone()))
    }

    async fn replicate(&self, connection: &Connection) -> Result<(), StoreError> {
        Ok(barrier(connection, self).await?)
    }

    async fn read_generation(
        &self,
        connection: &Connection,
        known: &KnownState,
    ) -> Result<Evidence, StoreError> {
        let mut arguments = vec![known.revision.to_string().into_bytes()];
        let own = known.witnesses.own.as_ref();
        let seen = known.witnesses.seen.as_ref();
        arguments.extend(own.map(|(name, _)| [b"last:", name.as_slice()].concat()));
        arguments.extend(seen.map(|(key, _)| [b"/", key.as_slice()].concat()));

        let mut reply = connection.run(&READ_GENERATION, &self.keys, arguments).await?;
        let generation = reply.bytes()?.unwrap_or_default();
        let newest = reply.number()?;
        let label = reply.text()?;

        let mut next_revision = || reply.text().map(|hex| i64::from_str_radix(&hex?, 16).ok());
        let mut lacks_witness = false;
        // Only a missing shared record proves data loss. A `last:` key is deleted after a day.
        if let Some((_, entry)) = own {
            lacks_witness |= next_revision()?.is_some_and(|stored| stored < *entry);
        }
        if let Some((_, entry)) = seen {
            lacks_witness |= next_revision()?.is_none_or(|stored| stored < *entry);
        }
        Ok(Evidence { generation, newest, label, lacks_witness })
    }

    async fn read_record(
        &self,
        connection: &Connection,
        key: &Key,
    ) -> Result<Option<Record>, StoreError> {
        let mut command = cmd("HGET");
        command.arg(self.keys.shared()).arg(key.as_str());

        let value = bytes(connection.query(&command, Duration::ZERO).await?)?;
        Ok(stored_record(key, value.as_deref()).record)
    }

    async fn set_generation(
        &self,
        connection: &Connection,
        expected: Vec<u8>,
        next: Vec<u8>,
        pause: Duration,
    ) -> Result<(), StoreError> {
        let pause = pause.as_millis().to_string().into_bytes();
        connection.run(&SET_GENERATION, &self.keys, [expected, next, pause]).await?;
        Ok(())
    }

    async fn look_up(
        &self,
        connection: &Connection,
        name: &MemberName,
        action: NameAction<'_>,
    ) -> Result<NameState, StoreError> {
        let (action, session) = match action {
            NameAction::Read => ("", String::new()),
            NameAction::Wait => ("heir", String::new()),
            NameAction::Evict(member) => ("evict", session_id(member)),
        };
        let arguments = [name.to_string(), self.config.ttl_millis(), action.to_owned(), session];
        let mut reply = connection.run(&LOOKUP_MEMBER, &self.keys, arguments).await?;

        let _sessions_with_claims = reply.number()?;
        let registration = reply.bytes()?;
        let lease = reply.text()?.unwrap_or_default();
        let last = reply.text()?.and_then(|last| u64::from_str_radix(last.get(16..)?, 16).ok());
        Ok(NameState {
            holder: registration.and_then(|stored| Holder::new(&stored, lease)),
            last: last.map(Incarnation::new),
        })
    }

    async fn register(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        registration: Vec<u8>,
    ) -> Result<i64, StoreError> {
        let mut arguments = session_args(caller);
        arguments.extend([self.config.ttl_millis().into_bytes(), registration]);
        Ok(connection.run(&JOIN, &self.keys, arguments).await?.number()?)
    }

    /// The script also expires leases and releases their claims, so it is repeated when either is due.
    async fn renew(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        read_up_to: Option<i64>,
    ) -> Result<Heartbeat, StoreError> {
        let mut arguments = session_args(caller);
        arguments.push(self.config.ttl_millis().into_bytes());
        arguments.extend(read_up_to.map(|entry| entry.to_string().into_bytes()));

        let mut reply = connection.run(&RENEW_LEASE, &self.keys, arguments).await?;
        let newest = reply.number()?;
        let has_orphaned_claims = reply.number()? > 0;
        // Add a millisecond to allow for the server's clock resolution.
        let next_expiry = u64::try_from(reply.number()?).unwrap_or_default() + 1;
        let delay = Duration::from_millis(if has_orphaned_claims { 0 } else { next_expiry });
        Ok(Heartbeat { newest, repeat_after: Some(delay) })
    }

    async fn raise_hold(
        &self,
        connection: &Connection,
        caller: &Caller<'_>,
        counter: u64,
    ) -> Result<u64, StoreError> {
        let mut arguments = session_args(caller);
        arguments.push(counter.to_string().into_bytes());

        let stored = connection.run(&RAISE_HOLD, &self.keys, arguments).await?.number()?;
        Ok(u64::try_from(stored).unwrap_or_default())
    }
}

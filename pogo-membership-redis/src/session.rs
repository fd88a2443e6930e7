//! The shared state of a session, and its read and write operations.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicI64, AtomicU64, Ordering},
};

use pogo_core::{
    id::MemberId,
    membership::{MemberInfo, MembershipError},
    record::Key,
    store::{
        Admitted, ConnectionId, JoinedGeneration, Lanes, LastRenewal, Link, ValueSizes, Witnesses,
        Written, lock,
    },
    time::{Clock, Timestamp},
};
use redis::Script;
use tokio::sync::Notify;

use crate::{
    config::RedisConfig,
    connect::Connection,
    dump::DumpPositions,
    error::{Failure, Intent},
    generation::RetainedState,
    keys::{Keys, last, mark},
    out_of_memory::OomState,
    replication::open_beside,
    reply::Reply,
};

/// State shared by a session's handles and its background task.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: RedisConfig,
    pub(crate) keys: Keys,
    pub(crate) me: MemberId,
    pub(crate) entered: JoinedGeneration,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) renewed: LastRenewal,
    pub(crate) info: Mutex<MemberInfo>,
    pub(crate) memory: Arc<Mutex<RetainedState>>,
    pub(crate) link: Link<Connection>,
    pub(crate) lanes: Lanes<Connection>,
    pub(crate) sizes: Arc<ValueSizes>,
    pub(crate) oom: OomState,
    /// The log entry number of the session's latest acknowledged write.
    pub(crate) written: AtomicI64,
    /// The latest log entry number reported by a renewal.
    pub(crate) newest: AtomicI64,
    /// The next label for a log entry. It starts at a random number.
    pub(crate) label: AtomicU64,
    /// Triggers a renewal, which reports the read position and so lets the log be trimmed.
    pub(crate) renew_early: Notify,
    pub(crate) dumps: DumpPositions,
}

impl Written for Shared {
    fn written(&self) -> i64 {
        self.written.load(Ordering::Acquire)
    }
}

impl Shared {
    /// Returns the leading script arguments: store generation, member name and connection id.
    pub(crate) fn session_args(&self, link: ConnectionId) -> Vec<Vec<u8>> {
        vec![
            self.entered.life.value(),
            self.me.name.as_str().as_bytes().to_vec(),
            mark(&self.me, link).into_bytes(),
        ]
    }

    /// Returns the time until which the lease is known to be valid.
    pub(crate) fn lease_deadline(&self) -> Timestamp {
        self.renewed.sent() + self.config.ttl
    }

    /// Returns a unique label for a log entry, which saves the script from reading the server's time.
    pub(crate) fn next_label(&self) -> Vec<u8> {
        format!("{:x}", self.label.fetch_add(1, Ordering::Relaxed)).into_bytes()
    }

    /// Waits until a request that transfers `bytes` of record values may be sent.
    async fn admit(&self, bytes: usize) -> Result<Admitted<'_, Connection>, MembershipError> {
        let open = |main: Arc<Connection>| async move { open_beside(self, &main).await.ok() };
        self.lanes.admit(&self.link, bytes, open).await
    }

    /// Runs a write script, which fails unless this session and connection are still current.
    /// Returns the reply after its status code. The arguments have `value_bytes` of shared records.
    pub(crate) async fn change(
        &self,
        script: &Script,
        arguments: impl IntoIterator<Item = Vec<u8>>,
        value_bytes: usize,
    ) -> Result<Reply, MembershipError> {
        self.run(script, arguments, value_bytes, Intent::Write).await
    }

    /// Like [`change`](Self::change), for a script that either reads or writes.
    pub(crate) async fn run(
        &self,
        script: &Script,
        arguments: impl IntoIterator<Item = Vec<u8>>,
        value_bytes: usize,
        intent: Intent,
    ) -> Result<Reply, MembershipError> {
        let admitted = self.admit(value_bytes).await?;
        let connection = &admitted.connection;
        let link = admitted.id;
        admitted.main.failover.check_writable()?;
        let arguments = self.session_args(link).into_iter().chain(arguments);
        let reply = connection.run(script, &self.keys, arguments).await;
        reply.map_err(|failure| self.failed(link, failure, intent))
    }

    /// Like [`change`](Self::change), for a script that returns a log entry number. Records that
    /// number as the session's latest write.
    pub(crate) async fn change_and_track(
        &self,
        script: &Script,
        arguments: impl IntoIterator<Item = Vec<u8>>,
        value_bytes: usize,
    ) -> Result<Reply, MembershipError> {
        let mut reply = self.change(script, arguments, value_bytes).await?;
        let entry = reply.number().map_err(|it| it.into_error(Intent::Write))?;
        if entry > 0 {
            self.written.fetch_max(entry, Ordering::AcqRel);
            let own = last(&self.me.name).into_bytes();
            let mut memory = lock(&self.memory);
            Witnesses::note(&mut memory.known.witnesses.own, &own, entry);
        }
        Ok(reply)
    }

    /// Sends a read command whose reply is expected to have `value_bytes` of shared records.
    pub(crate) async fn query(
        &self,
        command: &redis::Cmd,
        value_bytes: usize,
    ) -> Result<redis::Value, MembershipError> {
        let admitted = self.admit(value_bytes).await?;
        let connection = &admitted.connection;
        let link = admitted.id;
        let reply = connection.query(command, std::time::Duration::ZERO).await;
        reply.map_err(|failure| self.failed(link, failure, Intent::Read))
    }

    fn failed(&self, link: ConnectionId, failure: Failure, intent: Intent) -> MembershipError {
        self.note_failure(link, &failure);
        failure.into_error(intent)
    }

    /// Marks the server as full or the connection as failed, if the error requires it.
    pub(crate) fn note_failure(&self, link: ConnectionId, failure: &Failure) {
        if matches!(failure, Failure::Full) {
            self.oom.set_full();
        } else if !matches!(failure, Failure::Refused(_)) {
            self.link.fail(link, &failure.clone().disconnect_reason());
        }
    }

    /// Records the latest log entry received, for data loss detection.
    pub(crate) fn note_emitted(&self, entry: i64, at: Option<&str>) {
        let mut memory = lock(&self.memory);
        if entry >= memory.known.revision {
            memory.known.revision = entry;
            memory.written_at = at.map(ToOwned::to_owned);
        }
    }

    pub(crate) fn note_newest(&self, entry: i64) {
        self.newest.fetch_max(entry, Ordering::AcqRel);
    }

    /// Returns the latest log entry number reported by a renewal.
    pub(crate) fn newest(&self) -> i64 {
        self.newest.load(Ordering::Acquire)
    }

    /// Records a write to a shared record, for data loss detection.
    pub(crate) fn note_record(&self, key: &Key, entry: i64) {
        let key = format!("/{key}").into_bytes();
        Witnesses::note(&mut lock(&self.memory).known.witnesses.seen, &key, entry);
    }
}

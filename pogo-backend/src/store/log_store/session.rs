//! The state that a session's handles share with its background task.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
};

use pogo_core::{
    id::MemberId,
    membership::{Event, Health, MemberInfo, MemberStatus, MembershipError, holds::HoldDeadline},
    time::{Clock, Timestamp},
};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use tracing::Level;

use super::{
    ErrorKind, Intent, LogLine, LogStore, StoreError, dump::DumpPositions,
    generation::RetainedState, limits::Limits,
};
use crate::store::{
    ConnectionId, FeedItem, JoinedGeneration, LastRenewal, Link, Log, Sender, ValueSizes,
    Witnesses, Written, lock,
};

/// Identifies the sender of a request, so that the store can reject an outdated one.
#[derive(Debug)]
pub struct Caller<'a> {
    /// The encoded generation record that the member has joined.
    pub generation: Vec<u8>,
    pub member: &'a MemberId,
    pub link: ConnectionId,
}

/// The state of a session.
#[derive(Debug)]
pub struct Shared<S: LogStore> {
    pub store: S,
    pub me: MemberId,
    pub clock: Arc<dyn Clock>,
    pub link: Link<S::Connection>,
    pub sizes: Arc<ValueSizes>,
    pub limits: Limits,
    pub(super) entered: JoinedGeneration,
    pub(super) renewed: LastRenewal,
    pub(super) memory: Arc<Mutex<RetainedState>>,
    pub(super) events: Sender,
    /// Whether the store was last seen to be full. It then keeps sessions alive, but rejects new records.
    pub(super) is_full: AtomicBool,
    /// The log entry number of the session's latest acknowledged write.
    pub(super) written: AtomicI64,
    /// The latest log entry number reported by a renewal.
    pub(super) newest: AtomicI64,
    /// The number of times that the session has begun to check a new connection for data loss.
    pub(super) reconnects: AtomicU64,
    /// Triggers a renewal, which reports the read position and so lets the log be trimmed.
    pub(super) renew_early: Notify,
    pub(super) dumps: DumpPositions,
    /// The highest hold counter that a server has acknowledged.
    pub(super) hold_counter: AtomicU64,
    pub(super) hold_deadline: HoldDeadline,
}

/// Implements the presence, the records and the claims of a session.
#[derive(Debug)]
pub(super) struct Handle<S: LogStore> {
    pub(super) shared: Arc<Shared<S>>,
    pub(super) info: MemberInfo,
    /// The stored status, or `None` while the outcome of a change is unknown.
    pub(super) status: Mutex<Option<MemberStatus>>,
    pub(super) owned_log: tokio::sync::Mutex<Log>,
    /// Dropping the last part of the session aborts its task, which other members see as a crash.
    pub(super) _task: AbortOnDropHandle<()>,
}

impl<S: LogStore> Written for Shared<S> {
    fn written(&self) -> i64 {
        self.written.load(Ordering::Acquire)
    }
}

impl<S: LogStore> Shared<S> {
    pub fn caller(&self, link: ConnectionId) -> Caller<'_> {
        Caller { generation: self.entered.life.value(), member: &self.me, link }
    }

    /// Returns the time until which the lease is known to be valid.
    pub fn lease_deadline(&self) -> Timestamp {
        self.renewed.sent() + self.store.ttl()
    }

    /// Returns the id for requests that the store accepts on any connection.
    pub(super) const fn fallback_link(&self) -> ConnectionId {
        ConnectionId { boot: self.me.boot, incarnation: self.me.incarnation, number: 0 }
    }

    pub(super) fn has_hold_lapsed(&self) -> bool {
        self.clock.now().mono >= self.hold_deadline.get()
    }

    /// Records the log entry of an acknowledged write. 0 means that the request has changed nothing.
    pub fn note_written(&self, entry: i64) {
        if entry > 0 {
            self.written.fetch_max(entry, Ordering::AcqRel);
            let name = self.me.name.as_str().as_bytes();
            Witnesses::note(&mut lock(&self.memory).known.witnesses.own, name, entry);
        }
    }

    /// Records the failure of a request on `link`, and returns the error to report.
    pub fn failed(
        &self,
        link: ConnectionId,
        failure: StoreError,
        intent: Intent,
    ) -> MembershipError {
        self.note_failure(link, &failure);
        failure.into_error(intent)
    }

    /// Marks the store as full or the connection as failed, if the error requires it.
    pub fn note_failure(&self, link: ConnectionId, failure: &StoreError) {
        if failure.kind == ErrorKind::Full {
            self.set_full();
        } else if failure.kind != ErrorKind::Refused {
            self.link.fail(link, &failure.clone().disconnect_reason());
        }
    }

    fn set_full(&self) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            self.log(Level::WARN, S::FULL);
            self.emit(Event::Health(Health::Degraded { reason: S::FULL.to_owned() }));
            self.emit(Event::Full);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    pub(super) fn set_has_space(&self) {
        if self.is_full.swap(false, Ordering::AcqRel) {
            self.log(Level::INFO, "the store is no longer full");
            self.emit(Event::Health(Health::Healthy));
        }
    }

    pub(super) fn emit(&self, event: Event) {
        self.events.send(FeedItem::Event(event));
    }

    pub(super) fn log(&self, level: Level, message: &str) {
        S::log(LogLine { level, member: &self.me, message, reason: None });
    }

    /// Records the latest log entry received, for data loss detection.
    pub(super) fn note_emitted(&self, entry: i64, label: Option<String>) {
        let mut memory = lock(&self.memory);
        if entry >= memory.known.revision {
            memory.known.revision = entry;
            memory.label = label;
        }
    }

    /// Records a write to a shared record, for data loss detection.
    pub(super) fn note_record(&self, key: &[u8], entry: i64) {
        Witnesses::note(&mut lock(&self.memory).known.witnesses.seen, key, entry);
    }
}

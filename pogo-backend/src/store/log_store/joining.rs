//! Joining: checks the store generation (R18), takes a name (R13) and a lease, and reads the first
//! snapshot.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicU64},
    },
    time::Duration,
};

use pogo_core::{
    id::{Incarnation, MemberId, MemberName},
    membership::{Join, MemberInfo, MemberStatus, MembershipError, Session, holds::HoldDeadline},
};
use tokio::{sync::Notify, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::Level;

use super::{
    Caller, ErrorKind, Intent, LogLine, LogStore, RetainedStates, SessionRequests, Shared,
    dump::DumpPositions,
    entry::registered,
    error::{read_error, unavailable},
    feed::Feed,
    generation::{self, RetainedState, open_checked_reader},
    limits::Limits,
    reconnect,
    session::Handle,
    snapshot::Snapshot,
};
use crate::store::{
    ConnectionId, Events, JoinProgress, JoinedGeneration, LastRenewal, Link, Presence, Seal,
    Witnesses, channel, encode, lock,
};

/// The interval for polling the lease of a name's current holder.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of renewals that prove the holder alive. One may have been in flight when it crashed.
const RENEWALS_TO_PROVE_ALIVE: u32 = 2;
const GENERATION_CHANGED: &str = "the store was reset or its epoch changed during the join";

/// What the lookup of a member name changes.
#[derive(Debug, Clone, Copy)]
pub enum NameAction<'a> {
    Read,
    /// Announces a successor, and removes the holder as replaced if its lease has expired.
    Wait,
    /// Ends this session, if it still holds the name.
    Evict(&'a MemberId),
}

/// The current holder of a member name.
#[derive(Debug)]
pub struct Holder {
    id: MemberId,
    lease: String,
}

impl Holder {
    /// Decodes a registration. `lease` is any value that changes with each renewal.
    pub fn new(registration: &[u8], lease: String) -> Option<Self> {
        Some(Self { id: registered(registration)?.id, lease })
    }
}

/// The result of looking up a member name.
#[derive(Debug)]
pub struct NameState {
    pub holder: Option<Holder>,
    /// The last incarnation that used the name.
    pub last: Option<Incarnation>,
}

/// Joins the cluster. On failure, removes any partial registration.
pub async fn join<S: SessionRequests>(
    store: S,
    connection: S::Connection,
    join: &Join,
    retained: &RetainedStates,
    progress: &JoinProgress,
) -> Result<Session, MembershipError> {
    // Do not start a generation or take a name on an isolated primary.
    store.replicate(&connection).await.map_err(read_error)?;

    let memory = retained.of(join);
    let entered = generation::enter(&store, &connection, &memory, join.clock.now().wall).await?;

    let attempt = Attempt { store, join, memory, connection: Arc::new(connection), entered };
    let registration = attempt.register(progress).await?;
    let me = &registration.info.id;

    // Reading the snapshot may take longer than the lease TTL.
    let snapshot = tokio::select! {
        biased;
        error = attempt.keep_renewing(&registration) => Err(error),
        snapshot = attempt.snapshot(me, progress) => snapshot,
    };

    match snapshot {
        Ok(snapshot) => Ok(attempt.into_session(registration, snapshot)),
        Err(error) => {
            if let Err(why) = attempt.look_up(&me.name, NameAction::Evict(me)).await {
                let message = "cannot clean up after a failed join; its lease will expire";
                let why = why.to_string();
                S::log(LogLine { level: Level::DEBUG, member: me, message, reason: Some(&why) });
            }
            Err(error)
        }
    }
}

/// One attempt to join.
struct Attempt<'a, S: LogStore> {
    store: S,
    join: &'a Join,
    memory: Arc<Mutex<RetainedState>>,
    connection: Arc<S::Connection>,
    entered: JoinedGeneration,
}

/// A member that has a name and a lease, but no snapshot yet.
struct Registration {
    info: MemberInfo,
    link: ConnectionId,
    renewed: LastRenewal,
    /// The log entry that announces the member.
    entry: i64,
}

impl<S: SessionRequests> Attempt<'_, S> {
    async fn register(&self, progress: &JoinProgress) -> Result<Registration, MembershipError> {
        let Join { boot, clock, metadata, .. } = self.join;
        loop {
            let (name, last) = self.choose_name(progress).await?;

            let known = lock(&self.memory).known.incarnation;
            let incarnation = known.max(last.unwrap_or_default()).at_start(clock.now().wall);
            let id = MemberId { name, incarnation, boot: *boot };
            let metadata = Arc::new(metadata.clone());
            let info = MemberInfo { id, status: MemberStatus::Joining, metadata };

            let link = ConnectionId { boot: *boot, incarnation, number: 1 };
            let renewed = LastRenewal::new(clock.now().mono);
            let caller = Caller { generation: self.entered.life.value(), member: &info.id, link };
            let value = encode(&Presence::Here(info.clone()));

            let result = self.store.register(&self.connection, &caller, value).await;
            match result {
                Ok(entry) => return Ok(Registration { info, link, renewed, entry }),
                // Another process took the name first, so start over.
                Err(failure) if failure.kind == ErrorKind::Conflict => {}
                Err(failure) if failure.kind == ErrorKind::Gone => {
                    return Err(unavailable(S::NAME, GENERATION_CHANGED));
                }
                Err(failure) => return Err(failure.into_error(Intent::Write)),
            }
        }
    }

    /// Finds a free name, and returns it with the last incarnation that used it.
    async fn choose_name(
        &self,
        progress: &JoinProgress,
    ) -> Result<(MemberName, Option<Incarnation>), MembershipError> {
        let choice = &self.join.name;
        let mut number = 1;
        loop {
            let name = choice.nth(number)?;
            let found = self.look_up(&name, NameAction::Read).await?;
            let Some(holder) = found.holder else { return Ok((name, found.last)) };

            // Neither an earlier session of this process nor a dead process has a use for its lease.
            if holder.id.boot == self.join.boot || progress.may_replace(&holder.id).await {
                let found = self.look_up(&name, NameAction::Evict(&holder.id)).await?;
                return Ok((name, found.last));
            }

            if !choice.allows_suffix() {
                progress.check_holder(choice, &holder.id)?;
                let expiry = self.wait_for_expiry(&name, holder);
                let last = progress.wait_for_lease(&name, expiry).await?;
                return Ok((name, last));
            }

            number += 1;
        }
    }

    /// Waits for the holder's lease to expire. Fails with `NameTaken` if it keeps being renewed.
    async fn wait_for_expiry(
        &self,
        name: &MemberName,
        first: Holder,
    ) -> Result<Option<Incarnation>, MembershipError> {
        let mut seen = first.lease;
        let mut renewals = 0;
        loop {
            let found = self.look_up(name, NameAction::Wait).await?;
            let Some(holder) = found.holder else { return Ok(found.last) };

            if holder.lease != seen {
                renewals += 1;
                seen = holder.lease;
            }
            if renewals == RENEWALS_TO_PROVE_ALIVE {
                return Err(MembershipError::NameTaken { name: name.clone() });
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    async fn look_up(
        &self,
        name: &MemberName,
        action: NameAction<'_>,
    ) -> Result<NameState, MembershipError> {
        self.store.look_up(&self.connection, name, action).await.map_err(read_error)
    }

    async fn snapshot(
        &self,
        me: &MemberId,
        progress: &JoinProgress,
    ) -> Result<Snapshot, MembershipError> {
        let reader =
            open_checked_reader(&self.store, &self.connection).await.map_err(read_error)?;

        // The first lease counts only once the replicas have the registration.
        self.store.replicate(&self.connection).await.map_err(read_error)?;

        let snapshot = Snapshot::read(S::NAME, &reader, me, progress).await.map_err(read_error)?;
        if snapshot.generation != self.entered.life.value() {
            return Err(unavailable(S::NAME, GENERATION_CHANGED));
        }
        Ok(snapshot)
    }

    async fn keep_renewing(&self, registration: &Registration) -> MembershipError {
        let Registration { info, link, renewed, .. } = registration;
        let caller =
            Caller { generation: self.entered.life.value(), member: &info.id, link: *link };

        loop {
            sleep(self.store.ttl() / 4).await;
            let sent = self.join.clock.now().mono;

            let renewal = async {
                self.store.renew(&self.connection, &caller, None).await?;
                self.store.replicate(&self.connection).await
            };
            match renewal.await {
                Ok(()) => renewed.acknowledge(sent),
                Err(failure) => return read_error(failure),
            }
        }
    }

    fn remember(&self, me: &MemberId, joined: i64, snapshot: &Snapshot) {
        let own = Some((me.name.as_str().as_bytes().to_vec(), joined));
        let witnesses = Witnesses { own, seen: snapshot.newest.clone() };
        let revision = joined.max(snapshot.entry);

        let mut memory = lock(&self.memory);
        memory.known.record_join(&self.entered, me.incarnation, revision, witnesses);
        memory.label.clone_from(&snapshot.label);
        memory.session = Some(me.clone());

        let seal = snapshot.records.shared.get(&Seal::key()).and_then(Seal::read_from_feed);
        let now = self.join.clock.now().wall;
        memory.history.record_join(self.entered.life.number, seal.as_ref(), now);
    }

    fn into_session(self, registration: Registration, snapshot: Snapshot) -> Session {
        let Registration { info, link, renewed, entry } = registration;
        let me = info.id.clone();
        self.remember(&me, entry, &snapshot);

        let (events, receiver) = channel();
        if self.store.tracks_size() {
            events.value_sizes().track_total();
        }

        let shared = Arc::new(Shared {
            store: self.store,
            me: me.clone(),
            clock: Arc::clone(&self.join.clock),
            link: Link::new(S::NAME, Arc::clone(&self.connection), link),
            sizes: events.value_sizes(),
            limits: Limits::default(),
            entered: self.entered,
            renewed,
            memory: self.memory,
            events,
            is_full: AtomicBool::new(false),
            written: AtomicI64::new(entry),
            newest: AtomicI64::new(0),
            reconnects: AtomicU64::new(0),
            renew_early: Notify::new(),
            dumps: DumpPositions::default(),
            hold_counter: AtomicU64::new(0),
            hold_deadline: HoldDeadline::default(),
        });

        let mut feed = Feed::new(Arc::clone(&shared));
        feed.emit_snapshot(snapshot, self.entered.rolled_back);
        let task = reconnect::run(Arc::clone(&shared), feed, self.connection, link);

        let handle = Arc::new(Handle {
            shared: Arc::clone(&shared),
            status: Mutex::new(Some(info.status)),
            info,
            owned_log: tokio::sync::Mutex::default(),
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        });

        Session {
            me,
            presence: Arc::<Handle<S>>::clone(&handle),
            records: Arc::<Handle<S>>::clone(&handle),
            claims: Some(Arc::<Handle<S>>::clone(&handle)),
            events: Box::pin(Events::new(receiver, shared, handle)),
        }
    }
}

//! Joining: checks the store generation (R18), takes a name (R13) and a lease, and reads the first
//! snapshot.

use std::{
    sync::{Arc, Mutex, atomic::AtomicI64},
    time::Duration,
};

use pogo_core::{
    id::{Incarnation, MemberId, MemberName},
    membership::{Join, MemberInfo, MemberStatus, MembershipError, NameChoice, Session},
    store::{
        ConnectionId, Events, JoinProgress, JoinedGeneration, Lanes, LastRenewal, Link, Log,
        Presence, Witnesses, channel, decode, encode, lock, random_u64,
    },
    time::Clock,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    LOG, NAME,
    address::Servers,
    claims::RedisClaims,
    config::RedisConfig,
    connect::Connection,
    dump::DumpPositions,
    error::{Failure, Intent, unavailable},
    feed::Feed,
    generation::{self, RetainedState},
    keys::{Keys, last, mark, session},
    out_of_memory::OomState,
    presence::{RedisPresence, RedisRecords},
    reconnect,
    replication::barrier,
    scripts::{JOIN, LOOKUP_MEMBER, RENEW_LEASE},
    server_info::Server,
    session::Shared,
    snapshot::Snapshot,
};

/// The interval for polling the lease of a name's current holder.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of renewals that prove the holder alive. One may have been in flight when it crashed.
const RENEWALS_TO_PROVE_ALIVE: u32 = 2;
/// Maximum number of batches of departed members' claims to release in one cleanup.
const MAX_RELEASE_BATCHES: u32 = 200;
/// Maximum number of snapshot attempts during a join.
const MAX_SNAPSHOT_RETRIES: u32 = 5;

/// One attempt to join.
pub(crate) struct Attempt<'a> {
    config: &'a RedisConfig,
    join: &'a Join,
    keys: Keys,
    memory: Arc<Mutex<RetainedState>>,
    connection: Arc<Connection>,
    entered: JoinedGeneration,
    first_label: u64,
    pub(crate) server: Server,
}

/// The current holder of a member name.
struct Holder {
    info: MemberInfo,
    /// The lease expiry time, on the server's lease clock.
    ends: String,
}

/// The result of looking up a member name.
struct Found {
    holder: Option<Holder>,
    last: Option<Incarnation>,
}

impl<'a> Attempt<'a> {
    pub(crate) async fn begin(
        config: &'a RedisConfig,
        join: &'a Join,
        memory: Arc<Mutex<RetainedState>>,
    ) -> Result<Self, MembershipError> {
        let keys = Keys::new(&join.cluster, &join.scope);
        let from = usize::try_from(random_u64(NAME)? >> 32).unwrap_or_default();
        let connection = Connection::open(config, from, &keys).await?;
        connection.failover.check_writable()?;
        let server = Server::of(&connection).await?;
        // Do not start a generation or take a name on an isolated primary.
        barrier(&connection, config, &keys).await.map_err(read_error)?;
        let known = lock(&memory).clone();
        let now = join.clock.now().wall;
        let entered = generation::enter(&connection, &keys, config, &known, now).await?;
        let connection = Arc::new(connection);
        let first_label = random_u64(NAME)?;
        Ok(Self { config, join, keys, memory, connection, entered, first_label, server })
    }

    /// Joins the cluster. On failure, removes any partial registration.
    pub(crate) async fn join(self, progress: &JoinProgress) -> Result<Session, MembershipError> {
        loop {
            let (name, last) = self.choose_name().await?;
            let known = lock(&self.memory).known.incarnation;
            let incarnation =
                known.max(last.unwrap_or_default()).at_start(self.join.clock.now().wall);
            let id = MemberId { name, incarnation, boot: self.join.boot };
            let metadata = Arc::new(self.join.metadata.clone());
            let info = MemberInfo { id, status: MemberStatus::Joining, metadata };
            let link = ConnectionId { boot: self.join.boot, incarnation, number: 1 };
            let renewed = LastRenewal::new(self.join.clock.now().mono);
            let arguments = [
                self.entered.life.value(),
                info.id.name.as_str().as_bytes().to_vec(),
                mark(&info.id, link).into_bytes(),
                self.config.ttl_millis().into_bytes(),
                encode(&Presence::Here(info.clone())),
            ];
            let joined = match self.connection.run(&JOIN, &self.keys, arguments.clone()).await {
                Ok(mut reply) => reply.number().map_err(read_error)?,
                // Another process took the name first, so start over.
                Err(Failure::Conflict) => continue,
                Err(Failure::Gone) => return Err(generation_changed()),
                Err(failure) => return Err(failure.into_error(Intent::Write)),
            };
            let [life, name, mark, ttl, _] = arguments;
            // Reading the snapshot may take longer than the lease TTL.
            let snapshot = tokio::select! {
                snapshot = self.snapshot(&info.id, progress) => snapshot,
                error = self.renewing(&renewed, [life, name, mark, ttl]) => Err(error),
            };
            return match snapshot {
                Ok(snapshot) => {
                    self.remember(&info.id, joined, &snapshot);
                    Ok(self.session(info, link, renewed, joined, snapshot))
                }
                Err(error) => {
                    if let Err(why) = self.evict(&info.id).await {
                        tracing::debug!(target: LOG, %why, "cannot clean up after a failed join; its lease will expire");
                    }
                    Err(error)
                }
            };
        }
    }

    /// Finds a free name, and returns it with the last incarnation that used it.
    async fn choose_name(&self) -> Result<(MemberName, Option<Incarnation>), MembershipError> {
        let choice = &self.join.name;
        let mut number = 1;
        loop {
            let name = choice.nth(number)?;
            let found = self.lookup(&name, "").await?;
            let Some(holder) = found.holder else { return Ok((name, found.last)) };
            if holder.info.id.boot == self.join.boot {
                return Ok((name, self.evict(&holder.info.id).await?.last));
            }
            if matches!(choice, NameChoice::Exactly(_)) {
                return Ok((name.clone(), self.wait_for_expiry(&name, holder).await?));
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
        let mut seen = first.ends;
        let mut renewals = 0;
        loop {
            let found = self.lookup(name, "heir").await?;
            let Some(holder) = found.holder else { return Ok(found.last) };
            if holder.ends != seen {
                renewals += 1;
                seen = holder.ends;
            }
            if renewals == RENEWALS_TO_PROVE_ALIVE {
                return Err(MembershipError::NameTaken { name: name.clone() });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn lookup(&self, name: &MemberName, action: &str) -> Result<Found, MembershipError> {
        self.run_lookup(name, action, "").await
    }

    /// Ends an earlier session of this process, if that session still holds the name.
    async fn evict(&self, id: &MemberId) -> Result<Found, MembershipError> {
        self.run_lookup(&id.name, "evict", &session(id)).await
    }

    async fn run_lookup(
        &self,
        name: &MemberName,
        action: &str,
        session_id: &str,
    ) -> Result<Found, MembershipError> {
        let ttl = self.config.ttl_millis();
        let arguments = [name.as_str(), &ttl, action, session_id];
        let mut reply =
            self.connection.run(&LOOKUP_MEMBER, &self.keys, arguments).await.map_err(read_error)?;
        let _left = reply.number().map_err(read_error)?;
        let registration = reply.bytes().map_err(read_error)?;
        let ends = reply.text().map_err(read_error)?;
        let last = reply.text().map_err(read_error)?;
        let info = registration.and_then(|registration| match decode(b"members", &registration) {
            Some(Presence::Here(info)) => Some(info),
            Some(Presence::Left(_)) | None => None,
        });
        let last = last.and_then(|last| u64::from_str_radix(last.get(16..)?, 16).ok());
        Ok(Found {
            holder: info.map(|info| Holder { info, ends: ends.unwrap_or_default() }),
            last: last.map(Incarnation::new),
        })
    }

    async fn snapshot(
        &self,
        me: &MemberId,
        progress: &JoinProgress,
    ) -> Result<Snapshot, MembershipError> {
        // Use a separate connection, so that large replies do not delay lease renewals.
        let reader = self.connection.another(self.config, &self.keys).await.map_err(read_error)?;
        // The first lease counts only once the replicas have the registration.
        barrier(&self.connection, self.config, &self.keys).await.map_err(read_error)?;
        for _ in 0..MAX_SNAPSHOT_RETRIES {
            if let Ok(snapshot) =
                Snapshot::read(&reader, &self.keys, me, Some(progress)).await.map_err(read_error)?
            {
                return if snapshot.life == self.entered.life.value() {
                    Ok(snapshot)
                } else {
                    Err(generation_changed())
                };
            }
        }
        Err(unavailable(
            "cannot complete a snapshot: the change log is trimmed faster than it can be read",
        ))
    }

    async fn renewing(&self, renewed: &LastRenewal, arguments: [Vec<u8>; 4]) -> MembershipError {
        loop {
            sleep(self.config.ttl / 4).await;
            let sent = self.join.clock.now().mono;
            let renewal = async {
                self.connection.run(&RENEW_LEASE, &self.keys, &arguments).await?;
                barrier(&self.connection, self.config, &self.keys).await
            };
            match renewal.await {
                Ok(()) => renewed.acknowledge(sent),
                Err(failure) => return read_error(failure),
            }
        }
    }

    fn remember(&self, me: &MemberId, joined: i64, snapshot: &Snapshot) {
        let own = Some((last(&me.name).into_bytes(), joined));
        let witnesses = Witnesses { own, seen: snapshot.newest.clone() };
        let revision = joined.max(snapshot.entry);
        let mut memory = lock(&self.memory);
        memory.known.record_join(&self.entered, me.incarnation, revision, witnesses);
        memory.written_at.clone_from(&snapshot.written_at);
    }

    fn session(
        &self,
        info: MemberInfo,
        link: ConnectionId,
        renewed: LastRenewal,
        joined: i64,
        snapshot: Snapshot,
    ) -> Session {
        let me = info.id.clone();
        let (sender, receiver) = channel();
        if self.server.is_cluster
            || self.config.servers == Servers::Cluster
            || self.config.quota_bytes.is_some()
        {
            sender.value_sizes().track_total();
        }
        let shared = Arc::new(Shared {
            config: self.config.clone(),
            keys: self.keys.clone(),
            me: me.clone(),
            entered: self.entered,
            clock: Arc::<dyn Clock>::clone(&self.join.clock),
            renewed,
            info: Mutex::new(info),
            memory: Arc::clone(&self.memory),
            link: Link::new(NAME, Arc::clone(&self.connection), link),
            lanes: Lanes::default(),
            sizes: sender.value_sizes(),
            oom: OomState::new(sender.clone()),
            written: AtomicI64::new(joined),
            newest: AtomicI64::new(0),
            label: self.first_label.into(),
            renew_early: Notify::new(),
            dumps: DumpPositions::default(),
        });
        let mut feed = Feed::new(sender);
        feed.emit_snapshot(snapshot, self.entered.rolled_back);
        let task = reconnect::run(Arc::clone(&shared), feed, Arc::clone(&self.connection), link);
        // Dropping the last part of the session aborts the task, which other members see as a crash.
        let task = Arc::new(AbortOnDropHandle::new(tokio::spawn(task)));
        let presence = RedisPresence {
            shared: Arc::clone(&shared),
            log: tokio::sync::Mutex::new(Log::default()),
            _task: Arc::clone(&task),
        };
        let records = RedisRecords { shared: Arc::clone(&shared), _task: Arc::clone(&task) };
        let claims = RedisClaims { shared: Arc::clone(&shared), _task: Arc::clone(&task) };
        Session {
            me,
            presence: Arc::new(presence),
            records: Arc::new(records),
            claims: Some(Arc::new(claims)),
            events: Box::pin(Events::new(receiver, shared, task)),
        }
    }
}

/// Releases the claims of departed members, in batches. This is only an optimization, because lease
/// renewals release them too.
pub(crate) async fn free_claims(
    connection: &Connection,
    keys: &Keys,
    config: &RedisConfig,
    name: &MemberName,
) {
    let until = Instant::now() + config.request_timeout();
    for _ in 0..MAX_RELEASE_BATCHES {
        let ttl = config.ttl_millis();
        let result = connection.run(&LOOKUP_MEMBER, keys, [name.as_str(), &ttl, ""]).await;
        let left = result.and_then(|mut reply| reply.number());
        if left.is_ok_and(|left| left > 0) && Instant::now() < until {
            continue;
        }
        return;
    }
}

fn generation_changed() -> MembershipError {
    unavailable("the store was reset or its epoch changed during the join")
}

fn read_error(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Read)
}

//! Joining: checks the store generation (R18), takes a name (R13) and a lease, and reads the first
//! snapshot.

use std::sync::Arc;

use etcd_client::{Compare, CompareOp, DeleteOptions, LeaseGrantOptions, PutOptions, Txn, TxnOp};
use pogo_backend::store::{
    ConnectionId, Events, JoinProgress, JoinedGeneration, LastRenewal, Log, Presence, Witnesses,
    channel, decode, encode, lock, random_u64,
};
use pogo_core::{
    id::{Incarnation, MemberId, MemberName},
    membership::{Join, MemberInfo, MemberStatus, MembershipError, Session},
    time::Clock,
};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    LOG, NAME, claim_leases,
    claims::EtcdClaims,
    config::EtcdConfig,
    connect::{Connection, revision},
    early_lease_expiry::lease_id,
    error::{Failure, Intent, misconfigured, unavailable},
    feed::Feed,
    generation,
    keys::Keys,
    maintenance::may_have_expired,
    membership::RetainedState,
    name_conflict::{Holder, holder, wait_for_expiry},
    presence::{EtcdPresence, EtcdRecords},
    reconnect,
    session::Shared,
    snapshot::Snapshot,
    stamps::StampReader,
};

/// One attempt to join.
pub(crate) struct Attempt<'a> {
    config: &'a EtcdConfig,
    join: &'a Join,
    keys: Keys,
    remembered: RetainedState,
    connection: Arc<Connection>,
    entered: JoinedGeneration,
}

/// A granted lease and the time at which it was requested.
struct Granted {
    lease: i64,
    renewed: LastRenewal,
}

impl<'a> Attempt<'a> {
    pub(crate) async fn begin(
        config: &'a EtcdConfig,
        join: &'a Join,
        remembered: RetainedState,
    ) -> Result<Self, MembershipError> {
        let keys = Keys::new(&join.cluster, &join.scope);
        let from = usize::try_from(random_u64(NAME)? >> 32).unwrap_or_default();
        let (connection, _) = Connection::open(config, from, &keys.epoch()).await?;

        let mut known = lock(&remembered.memory).clone();
        let now = join.clock.now().wall;
        if lock(&remembered.last_contact).is_some_and(|at| may_have_expired(at, now)) {
            known.witnesses.own = None;
        }

        let history = lock(&remembered.history).clone();
        let entered = generation::enter(&connection, &keys, config, &known, &history, now).await?;
        let connection = Arc::new(connection);
        Ok(Self { config, join, keys, remembered, connection, entered })
    }

    /// Joins the cluster. On failure, revokes the lease so that no registration remains.
    pub(crate) async fn join(self, progress: &JoinProgress) -> Result<Session, MembershipError> {
        loop {
            let (name, stored) = self.choose_name(progress).await?;
            let granted = self.grant().await?;
            let lease = granted.lease;
            match self.join_as(&name, stored, granted, progress).await {
                Ok(Some(session)) => return Ok(session),
                // Another process took the name first, so start over.
                Ok(None) => self.revoke(lease).await,
                Err(error) => {
                    self.revoke(lease).await;
                    return Err(error);
                }
            }
        }
    }

    async fn choose_name(
        &self,
        progress: &JoinProgress,
    ) -> Result<(MemberName, Option<Holder>), MembershipError> {
        let choice = &self.join.name;
        let mut number = 1;
        loop {
            let name = choice.nth(number)?;
            let stored = self.holder_after_proof(&name, progress).await?;
            let registered = stored.as_ref().and_then(|holder| holder.info.as_ref());
            let Some(other) = registered.filter(|info| info.id.boot != self.join.boot) else {
                return Ok((name, stored));
            };

            // The holder may be dead. `join_as` waits to find out.
            if !choice.allows_suffix() {
                progress.check_holder(choice, &other.id)?;
                return Ok((name, stored));
            }

            number += 1;
        }
    }

    /// Returns the holder of `name`. First ends its session, and so frees its claims, if its process is proved to be dead.
    async fn holder_after_proof(
        &self,
        name: &MemberName,
        progress: &JoinProgress,
    ) -> Result<Option<Holder>, MembershipError> {
        let stored = holder(&self.connection, &self.keys, name).await?;

        if let Some(Holder { info: Some(info), lease, .. }) = &stored
            && progress.may_replace(&info.id).await
        {
            self.revoke(*lease).await;
            return holder(&self.connection, &self.keys, name).await;
        }
        Ok(stored)
    }

    async fn grant(&self) -> Result<Granted, MembershipError> {
        let wanted = i64::try_from(self.config.ttl.as_secs()).unwrap_or(i64::MAX);
        let mut client = self.connection.client.lease_client();
        let renewed = LastRenewal::new(self.join.clock.now().mono);
        let id = lease_id(self.connection.term, random_u64(NAME)?);
        let granting = client.grant(wanted, Some(LeaseGrantOptions::new().with_id(id)));
        let response = self.connection.with_timeout(granting).await.map_err(write_error)?;

        if response.ttl() > wanted {
            self.revoke(response.id()).await;
            let least = response.ttl();
            return Err(misconfigured(format!(
                "the server's minimum lease TTL is {least} s: set `ttl={least}s` or longer"
            )));
        }
        Ok(Granted { lease: response.id(), renewed })
    }

    /// Revokes a lease of this process, or of a dead one. Errors are only logged, because the lease expires anyway.
    async fn revoke(&self, lease: i64) {
        if let Err(why) = claim_leases::revoke(self.config, &self.connection, lease).await {
            tracing::debug!(target: LOG, ?why, "cannot revoke a lease; leaving it to expire");
        }
    }

    /// Joins under this name. Returns `None` if another process takes it first.
    async fn join_as(
        &self,
        name: &MemberName,
        stored: Option<Holder>,
        granted: Granted,
        progress: &JoinProgress,
    ) -> Result<Option<Session>, MembershipError> {
        let lease = granted.lease;
        let stored = match stored {
            Some(holder) if holder.info.is_some() => {
                let expiry = Box::pin(self.take_over_name(name, &holder, lease));
                progress.wait_for_lease(name, expiry).await?;
                None
            }
            other => other,
        };

        let info = self.info(name).await?;
        let mark = ConnectionId { boot: info.id.boot, incarnation: info.id.incarnation, number: 1 };

        let leased = || Some(PutOptions::new().with_lease(lease));
        let unchanged = match &stored {
            Some(left) => {
                Compare::mod_revision(self.keys.member(name), CompareOp::Equal, left.mod_revision)
            }
            None => Compare::create_revision(self.keys.member(name), CompareOp::Equal, 0),
        };
        let life = self.entered.life.value();
        let same_generation = Compare::value(self.keys.epoch(), CompareOp::Equal, life.clone());
        let incarnation = encode(&info.id.incarnation);

        let txn = Txn::new().when([unchanged, same_generation]).and_then([
            // Watchers must see this key before the registration.
            TxnOp::put(self.keys.mirroring(name), "", leased()),
            TxnOp::put(self.keys.member(name), encode(&Presence::Here(info.clone())), leased()),
            TxnOp::put(self.keys.link(name), encode(&mark), leased()),
            TxnOp::put(self.keys.last_incarnation(name), incarnation, None),
            TxnOp::delete(self.keys.successor(name), Some(DeleteOptions::new())),
        ]);

        let mut kv = self.connection.kv.clone();
        let response = self.connection.with_timeout(kv.txn(txn)).await.map_err(write_error)?;
        if !response.succeeded() {
            let epoch = self.connection.get(self.keys.epoch(), None).await.map_err(read_error)?;
            let stored = epoch.kvs().first().map(|kv| kv.value().to_vec());
            // If the generation is unchanged, the other condition has failed: another process has taken the name.
            return if stored.as_ref() == Some(&life) {
                Ok(None)
            } else {
                Err(generation_changed())
            };
        }

        let joined = revision(response.header());
        // Reading the snapshot may take longer than the lease TTL.
        let read = Snapshot::read(&self.connection, &self.keys, &info.id, joined, Some(progress));
        let snapshot =
            renewing(&self.connection, lease, Box::pin(read)).await?.map_err(read_error)?;
        if snapshot.life.as_ref() != Some(&life) {
            return Err(generation_changed());
        }

        self.remember(&info.id, joined, &snapshot);
        Ok(Some(self.session(info, mark, granted, snapshot)))
    }

    /// Waits for the name's current holder to expire. Fails with `NameTaken` if it is alive.
    async fn take_over_name(
        &self,
        name: &MemberName,
        holder: &Holder,
        lease: i64,
    ) -> Result<(), MembershipError> {
        // This key makes other members report the holder as replaced rather than failed.
        let leased = PutOptions::new().with_lease(lease);
        let mut kv = self.connection.kv.clone();
        let successor = kv.put(self.keys.successor(name), "", Some(leased));
        self.connection.with_timeout(successor).await.map_err(write_error)?;

        let is_own = holder.info.as_ref().is_some_and(|info| info.id.boot == self.join.boot);
        if is_own {
            self.revoke(holder.lease).await;
        }

        // An expulsion frees the name before the lease ends. An expiry frees it shortly afterwards.
        let expiry = async {
            if is_own || wait_for_expiry(&self.connection, holder.lease).await? {
                return Ok(());
            }
            Err(MembershipError::NameTaken { name: name.clone() })
        };

        let vacancy = async {
            tokio::select! {
                Err(error) = expiry => Err(error),
                result = self.wait_for_deletion(name, holder.lease) => result,
            }
        };
        renewing(&self.connection, lease, Box::pin(vacancy)).await?
    }

    /// Waits until `name` is no longer registered with `lease`.
    async fn wait_for_deletion(
        &self,
        name: &MemberName,
        lease: i64,
    ) -> Result<(), MembershipError> {
        let has_lease = |stored: Holder| stored.lease == lease;
        while holder(&self.connection, &self.keys, name).await?.is_some_and(has_lease) {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        Ok(())
    }

    async fn info(&self, name: &MemberName) -> Result<MemberInfo, MembershipError> {
        let seen = self.connection.get(self.keys.last_incarnation(name), None).await;
        let seen = seen.map_err(read_error)?;
        let seen = seen.kvs().first().and_then(|kv| decode::<Incarnation>(kv.key(), kv.value()));

        let known = lock(&self.remembered.memory).incarnation;
        let incarnation = known.max(seen.unwrap_or_default()).at_start(self.join.clock.now().wall);
        let id = MemberId { name: name.clone(), incarnation, boot: self.join.boot };
        let metadata = Arc::new(self.join.metadata.clone());
        Ok(MemberInfo { id, status: MemberStatus::Joining, metadata })
    }

    fn remember(&self, me: &MemberId, joined: i64, snapshot: &Snapshot) {
        let own = Some((self.keys.last_incarnation(&me.name).into_bytes(), joined));
        let witnesses = Witnesses { own, seen: snapshot.newest.clone() };
        let revision = joined.max(snapshot.revision);
        lock(&self.remembered.memory).record_join(
            &self.entered,
            me.incarnation,
            revision,
            witnesses,
        );

        let generation = self.entered.life.number;
        let now = self.join.clock.now().wall;
        lock(&self.remembered.history).record_join(generation, snapshot.seal.as_ref(), now);
    }

    fn session(
        &self,
        info: MemberInfo,
        mark: ConnectionId,
        granted: Granted,
        snapshot: Snapshot,
    ) -> Session {
        let me = info.id.clone();
        let (sender, receiver) = channel();
        let shared = Arc::new(Shared::new(
            self.config.clone(),
            self.keys.clone(),
            info,
            granted.lease,
            self.entered,
            Arc::<dyn Clock>::clone(&self.join.clock),
            granted.renewed,
            self.remembered.clone(),
            Arc::clone(&self.connection),
            mark,
            sender.value_sizes(),
        ));

        let challenges = sender.challenge_records();
        let mut feed = Feed::new(sender);
        feed.emit_snapshot(snapshot, self.entered.rolled_back);
        let task = reconnect::run(Arc::clone(&shared), feed, Arc::clone(&self.connection), mark);
        // Dropping the last part of the session aborts the task, which other members see as a crash.
        let task = Arc::new(AbortOnDropHandle::new(tokio::spawn(task)));

        let presence = EtcdPresence {
            shared: Arc::clone(&shared),
            log: Mutex::new(Log::default()),
            challenges,
            _task: Arc::clone(&task),
        };
        let records = EtcdRecords {
            shared: Arc::clone(&shared),
            stamps: StampReader::default(),
            _task: Arc::clone(&task),
        };
        let claims = EtcdClaims::new(Arc::clone(&shared), Arc::clone(&task));

        Session {
            me,
            presence: Arc::new(presence),
            records: Arc::new(records),
            claims: Some(Arc::new(claims)),
            events: Box::pin(Events::new(receiver, shared, task)),
        }
    }
}

/// Runs `work` while keeping the lease alive.
async fn renewing<T>(
    connection: &Connection,
    lease: i64,
    work: impl Future<Output = T>,
) -> Result<T, MembershipError> {
    let renewing = async {
        let mut client = connection.client.lease_client();
        loop {
            if let Err(failure) = connection.with_timeout(client.keep_alive(lease)).await {
                return read_error(failure);
            }
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
    };

    tokio::select! {
        done = work => Ok(done),
        error = renewing => Err(error),
    }
}

fn generation_changed() -> MembershipError {
    unavailable("the store was reset or its epoch changed during the join")
}

fn read_error(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Read, 0)
}

fn write_error(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Write, 0)
}

//! Detection of data loss in etcd, using the store generation ([`pogo_backend::store::StoreGeneration`]).
//!
//! A restored backup has the old generation number, and keeps the cluster id if it uses the same
//! token and addresses. The revision is therefore checked too. An operator can bump the revision,
//! so this process also checks that the latest writes it saw still exist.

use std::collections::BTreeSet;

use etcd_client::{
    Compare, CompareOp, GetOptions, KeyValue, PutOptions, ResponseHeader, Txn, TxnOp,
};
use pogo_backend::store::{
    EpochError, GenerationHistory, JoinedGeneration, KnownState, Seal, StoreGeneration, decode,
    first_epoch, next_epoch, random_u64,
};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::MembershipError,
    time::WallTime,
};

use crate::{
    NAME,
    config::EtcdConfig,
    connect::{Connection, ConsensusRead},
    error::{Failure, Intent},
    keys::Keys,
    records::MAX_BATCH,
    session::Shared,
};

/// The store's current generation, compared with what this process remembers.
struct StoreState {
    /// The stored generation record and its modification revision.
    current: Option<(StoreGeneration, i64)>,
    /// The etcd cluster id.
    cluster: u64,
    /// Whether this is a different etcd cluster, or writes seen earlier are missing.
    is_older: bool,
}

impl StoreState {
    async fn at(
        connection: &Connection,
        keys: &Keys,
        memory: &KnownState,
    ) -> Result<Self, Failure> {
        let witnesses: Vec<_> = memory.witnesses.iter().collect();
        let wanted = witnesses.iter().map(|(key, _)| key.clone());
        let wanted =
            [keys.epoch(), keys.collected()].map(String::into_bytes).into_iter().chain(wanted);
        let ConsensusRead { cluster, revision, found } =
            connection.get_via_consensus(wanted).await?;

        let mut found = found.into_iter();
        let current = found.next().flatten().as_ref().and_then(read);
        let collected = found.next().flatten().map_or(0, |kv| kv.mod_revision());

        // A witness is lacking if its key has an older revision, or is missing without an explanation.
        let lacks = witnesses.iter().zip(found).any(|((key, at), stored)| match stored {
            Some(stored) => stored.mod_revision() < *at,
            // A later garbage collection explains a missing shared record.
            None => keys.parse(key).is_none() || collected < *at,
        });
        let lacks = lacks && !pogo_core::mutant::is_mutated("raised revision hides a loss");

        let is_other = memory.life.is_some_and(|(_, id)| id != cluster);
        Ok(Self { current, cluster, is_older: is_other || revision < memory.revision || lacks })
    }
}

fn read(kv: &KeyValue) -> Option<(StoreGeneration, i64)> {
    Some((decode(kv.key(), kv.value())?, kv.mod_revision()))
}

/// Returns whether the store still has the session's generation and all writes seen so far.
pub(crate) async fn is_intact(
    connection: &Connection,
    keys: &Keys,
    entered: &JoinedGeneration,
    memory: &KnownState,
) -> Result<bool, Failure> {
    let state = StoreState::at(connection, keys, memory).await?;
    Ok(state.current.map(|(life, _)| life) == Some(entered.life) && !state.is_older)
}

/// Reads the store generation. Starts a new one if this process is the first to detect data loss.
/// Fails if a restore has replaced the cluster of this process.
pub(crate) async fn enter(
    connection: &Connection,
    keys: &Keys,
    config: &EtcdConfig,
    memory: &KnownState,
    history: &GenerationHistory,
    now: WallTime,
) -> Result<JoinedGeneration, MembershipError> {
    let first = config.is_new_store.then(|| first_epoch(now));
    let mut rolled_back = false;

    loop {
        let state = StoreState::at(connection, keys, memory).await.map_err(read_error)?;
        let StoreState { current: stored, cluster, is_older } = state;
        let current = stored.map(|(life, _)| life);

        rolled_back |= memory.has_lost(current, is_older);
        if rolled_back {
            history.check_rejoin(read_seal(connection, keys).await?.as_ref())?;
        }

        let Some(next) = memory.next(current, is_older, first) else {
            return Ok(JoinedGeneration::new(current, cluster, rolled_back));
        };

        let after = memory.life.map(|(known, _)| known.number);
        let life = StoreGeneration { number: random_u64(NAME)?, cluster, epoch: next.epoch, after };
        let former = if next.settles { leases(connection, keys).await? } else { BTreeSet::new() };
        if begin(connection, keys, config, stored.map(|(_, at)| at), life, next.settles).await? {
            for lease in former {
                // Ignore the error for a lease that has already expired.
                let mut client = connection.client.lease_client();
                let revoked = connection.with_timeout(client.revoke(lease)).await;
                if let Err(error @ (Failure::Broken(_) | Failure::TimedOut(_))) = revoked {
                    return Err(read_error(error));
                }
            }
            return Ok(JoinedGeneration::new(Some(life), cluster, rolled_back));
        }
    }
}

async fn read_seal(connection: &Connection, keys: &Keys) -> Result<Option<Seal>, MembershipError> {
    let key = keys.shared(&Seal::key()).into_bytes();
    let read = connection.get_via_consensus([key]).await.map_err(read_error)?;

    let stored = read.found.into_iter().flatten().next();
    Ok(stored.and_then(|kv| Seal::read(&decode(kv.key(), kv.value())?)))
}

/// Starts a new generation if the session's epoch is below `at_least`. All sessions then end.
pub(crate) async fn raise_epoch(shared: &Shared, at_least: u64) -> Result<(), MembershipError> {
    let Shared { entered, keys, config, .. } = shared;
    let Some(next) = entered.raised(at_least, random_u64(NAME)?, shared.clock.now().wall) else {
        return Ok(());
    };

    let (connection, _) = shared.link.connection()?;
    let stored = shared.get(keys.epoch(), None).await?;
    if let Some((life, at)) = stored.kvs().first().and_then(read)
        && life == entered.life
    {
        begin(&connection, keys, config, Some(at), next, true).await?;
    }
    Ok(())
}

/// Writes a new generation record. Returns `false` if another client changed it first.
async fn begin(
    connection: &Connection,
    keys: &Keys,
    config: &EtcdConfig,
    mod_revision: Option<i64>,
    life: StoreGeneration,
    settles: bool,
) -> Result<bool, MembershipError> {
    let is_unchanged = match mod_revision {
        Some(at) => Compare::mod_revision(keys.epoch(), CompareOp::Equal, at),
        None => Compare::create_revision(keys.epoch(), CompareOp::Equal, 0),
    };

    let mut writes = vec![TxnOp::put(keys.epoch(), life.value(), None)];
    if settles {
        let ttl = i64::try_from(config.ttl.as_secs()).unwrap_or(i64::MAX);
        let mut client = connection.client.lease_client();
        let lease = connection.with_timeout(client.grant(ttl, None)).await;
        let lease = lease.map_err(|failure| failure.into_error(Intent::Write, 0))?.id();
        let leased = PutOptions::new().with_lease(lease);
        writes.push(TxnOp::put(keys.settling(), "", Some(leased)));
    }

    let mut kv = connection.kv.clone();
    let txn = Txn::new().when([is_unchanged]).and_then(writes);
    let response = connection.with_timeout(kv.txn(txn)).await;
    Ok(response.map_err(|failure| failure.into_error(Intent::Write, 0))?.succeeded())
}

/// Returns the leases of the cluster's members, names and claim delay.
async fn leases(connection: &Connection, keys: &Keys) -> Result<BTreeSet<i64>, MembershipError> {
    let options = GetOptions::new().with_prefix().with_keys_only();
    let response = connection.get(keys.cluster(), Some(options)).await.map_err(read_error)?;

    // etcd 3.7 omits the lease from a keys-only read (etcd issue 22209), so read these small keys again.
    let holders: Vec<_> =
        response.kvs().iter().map(KeyValue::key).filter(|key| keys.identifies_lease(key)).collect();

    let mut leases = BTreeSet::new();
    for batch in holders.chunks(MAX_BATCH) {
        let batch: Vec<_> = batch.iter().map(|key| key.to_vec()).collect();
        let read = connection.get_via_consensus(batch).await.map_err(read_error)?;
        leases.extend(read.found.iter().flatten().map(KeyValue::lease).filter(|lease| *lease != 0));
    }
    Ok(leases)
}

fn read_error(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Read, 0)
}

/// Reads and increases a cluster's fencing token epoch, as `pogo epoch` does.
#[derive(Debug)]
pub struct Epoch;

impl Epoch {
    /// Returns the stored epoch, or `None` if it is not set.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the store cannot be read.
    pub async fn read(
        config: &EtcdConfig,
        cluster: &ClusterName,
    ) -> Result<Option<u64>, MembershipError> {
        let (_, response) = Connection::open(config, 0, &Self::keys(cluster)?.epoch()).await?;
        Ok(response.kvs().first().and_then(read).and_then(|(life, _)| life.epoch))
    }

    /// Sets the epoch to `to`, or increments it, and returns the new epoch. All members rejoin, and
    /// strict children wait for one lease period.
    ///
    /// # Errors
    /// Returns [`EpochError`] if the epoch is invalid, changes concurrently or cannot be written.
    pub async fn bump(
        config: &EtcdConfig,
        cluster: &ClusterName,
        to: Option<u64>,
    ) -> Result<u64, EpochError> {
        let keys = Self::keys(cluster)?;
        let (connection, response) = Connection::open(config, 0, &keys.epoch()).await?;
        let stored = response.kvs().first().and_then(read);
        let epoch = next_epoch(stored.and_then(|(life, _)| life.epoch), to)?;

        let id = response.header().map_or(0, ResponseHeader::cluster_id);
        let after = stored.map(|(life, _)| life.number);
        let life =
            StoreGeneration { number: random_u64(NAME)?, cluster: id, epoch: Some(epoch), after };

        let mod_revision = stored.map(|(_, at)| at);
        if begin(&connection, &keys, config, mod_revision, life, true).await? {
            Ok(epoch)
        } else {
            Err(EpochError::Raced)
        }
    }

    fn keys(cluster: &ClusterName) -> Result<Keys, MembershipError> {
        Ok(Keys::new(cluster, &Scope::new("any")?))
    }
}

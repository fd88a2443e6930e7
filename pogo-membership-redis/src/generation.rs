//! Detection of data loss in Redis, using the store generation ([`pogo_core::store::StoreGeneration`]).
//!
//! A restart or failover can silently lose recent writes. A process therefore checks that the
//! latest log entry it received and its own last write are still there.

use pogo_core::{
    id::{ClusterName, Scope},
    membership::MembershipError,
    store::{
        EpochError, JoinedGeneration, KnownState, StoreGeneration, decode, first_epoch, next_epoch,
        random_u64,
    },
    time::WallTime,
};

use crate::{
    NAME,
    config::RedisConfig,
    connect::Connection,
    error::{Failure, Intent},
    keys::Keys,
    replication::{barrier, shared_barrier},
    scripts::{READ_GENERATION, SET_GENERATION},
    session::Shared,
};

/// A placeholder for the server cluster id. Redis has no persistent one.
const NO_CLUSTER_ID: u64 = 0;

/// The store state that a process remembers between sessions, to detect data loss.
#[derive(Debug, Clone, Default)]
pub(crate) struct RetainedState {
    pub(crate) known: KnownState,
    /// The label of the latest log entry received.
    pub(crate) written_at: Option<String>,
}

/// The store's current generation, compared with what this process remembers.
struct StoreState {
    /// The encoded generation record, or empty if there is none.
    text: Vec<u8>,
    life: Option<StoreGeneration>,
    /// Whether writes seen earlier are missing.
    is_older: bool,
}

impl StoreState {
    async fn at(
        connection: &Connection,
        keys: &Keys,
        memory: &RetainedState,
    ) -> Result<Self, Failure> {
        let known = &memory.known;
        let witnesses: Vec<_> = known.witnesses.iter().collect();
        let entry = known.revision.to_string().into_bytes();
        let asked = std::iter::once(entry).chain(witnesses.iter().map(|(key, _)| key.clone()));
        let mut reply = connection.run(&READ_GENERATION, keys, asked).await?;
        let text = reply.bytes()?.unwrap_or_default();
        let newest = reply.number()?;
        let written_at = reply.text()?;
        let is_another = match (&written_at, &memory.written_at) {
            (Some(stored), Some(known)) => stored != known,
            // The entry may simply have been trimmed.
            _ => false,
        };
        let mut lacks = false;
        for (key, entry) in witnesses {
            let stored = reply.text()?.and_then(|stored| i64::from_str_radix(&stored, 16).ok());
            // Only a missing shared record proves data loss. A `last:` key is deleted after a day.
            let is_permanent = key.starts_with(b"/");
            lacks |= stored.map_or(is_permanent, |stored| stored < *entry);
        }
        let life = if text.is_empty() { None } else { decode(b"epoch", &text) };
        Ok(Self { text, life, is_older: newest < known.revision || is_another || lacks })
    }
}

/// Returns whether the store still has the session's generation and all writes seen so far.
pub(crate) async fn is_intact(
    connection: &Connection,
    keys: &Keys,
    entered: &JoinedGeneration,
    memory: &RetainedState,
) -> Result<bool, Failure> {
    let state = StoreState::at(connection, keys, memory).await?;
    let is_older = state.is_older && !pogo_core::mutant::is_mutated("replica is taken to know all");
    Ok(state.life == Some(entered.life) && !is_older)
}

/// Reads the store generation. Starts a new one if this process is the first to detect data loss.
pub(crate) async fn enter(
    connection: &Connection,
    keys: &Keys,
    config: &RedisConfig,
    memory: &RetainedState,
    now: WallTime,
) -> Result<JoinedGeneration, MembershipError> {
    let known = &memory.known;
    let first = config.is_new_store.then(|| first_epoch(now));
    let mut rolled_back = false;
    loop {
        let state = StoreState::at(connection, keys, memory)
            .await
            .map_err(|it| it.into_error(Intent::Read))?;
        rolled_back |= known.has_lost(state.life, state.is_older);
        let Some(next) = known.next(state.life, state.is_older, first) else {
            return Ok(JoinedGeneration::new(state.life, NO_CLUSTER_ID, rolled_back));
        };
        let after = known.life.map(|(known, _)| known.number);
        let life = StoreGeneration {
            number: random_u64(NAME)?,
            cluster: NO_CLUSTER_ID,
            epoch: next.epoch,
            after,
        };
        if begin(connection, keys, config, state.text, life, next.settles).await? {
            return Ok(JoinedGeneration::new(Some(life), NO_CLUSTER_ID, rolled_back));
        }
    }
}

/// Starts a new generation if the session's epoch is below `at_least`. All sessions then end.
pub(crate) async fn raise_epoch(shared: &Shared, at_least: u64) -> Result<(), MembershipError> {
    let Shared { entered, keys, config, .. } = shared;
    let Some(next) = entered.raised(at_least, random_u64(NAME)?, shared.clock.now().wall) else {
        return Ok(());
    };
    let (connection, _) = shared.link.connection()?;
    begin(&connection, keys, config, entered.life.value(), next, true).await?;
    shared_barrier(shared, &connection).await.map_err(Failure::after_write)
}

/// Writes a new generation record. Returns `false` if another client changed it first.
async fn begin(
    connection: &Connection,
    keys: &Keys,
    config: &RedisConfig,
    stored: Vec<u8>,
    life: StoreGeneration,
    settles: bool,
) -> Result<bool, MembershipError> {
    let settles = if settles { config.ttl_millis() } else { "0".to_owned() };
    match connection.run(&SET_GENERATION, keys, [stored, life.value(), settles.into_bytes()]).await
    {
        Ok(_) => Ok(true),
        Err(Failure::Conflict) => Ok(false),
        Err(failure) => Err(failure.into_error(Intent::Write)),
    }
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
        config: &RedisConfig,
        cluster: &ClusterName,
    ) -> Result<Option<u64>, MembershipError> {
        let keys = Self::keys(cluster)?;
        let connection = Connection::open(config, 0, &keys).await?;
        Ok(Self::state(&connection, &keys).await?.life.and_then(|life| life.epoch))
    }

    /// Sets the epoch to `to`, or increments it, and returns the new epoch. All members rejoin, and
    /// strict children wait for one lease period.
    ///
    /// # Errors
    /// Returns [`EpochError`] if the epoch is invalid, changes concurrently or cannot be written.
    pub async fn bump(
        config: &RedisConfig,
        cluster: &ClusterName,
        to: Option<u64>,
    ) -> Result<u64, EpochError> {
        let keys = Self::keys(cluster)?;
        let connection = Connection::open(config, 0, &keys).await?;
        let stored = Self::state(&connection, &keys).await?;
        let epoch = next_epoch(stored.life.and_then(|life| life.epoch), to)?;
        let after = stored.life.map(|life| life.number);
        let life = StoreGeneration {
            number: random_u64(NAME)?,
            cluster: NO_CLUSTER_ID,
            epoch: Some(epoch),
            after,
        };
        if begin(&connection, &keys, config, stored.text, life, true).await? {
            barrier(&connection, config, &keys).await.map_err(Failure::after_write)?;
            Ok(epoch)
        } else {
            Err(EpochError::Raced)
        }
    }

    async fn state(connection: &Connection, keys: &Keys) -> Result<StoreState, MembershipError> {
        let state = StoreState::at(connection, keys, &RetainedState::default()).await;
        state.map_err(|failure| failure.into_error(Intent::Read))
    }

    fn keys(cluster: &ClusterName) -> Result<Keys, MembershipError> {
        Ok(Keys::new(cluster, &Scope::new("any")?))
    }
}

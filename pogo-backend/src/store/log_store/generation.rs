//! Detection of data loss, and changes of the store generation (R18).
//!
//! A restart or failover can silently lose recent writes. A process therefore checks that the
//! latest log entry it received and its own last write are still there.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{BootId, ClusterName, MemberId, Scope},
    membership::{Join, MembershipError, rows::Loss},
    mutant::is_mutated,
    time::WallTime,
};

use super::{
    ErrorKind, Intent, LogStore, SessionRequests, Shared, StoreError, error::read_error,
    holds::is_hold_intact,
};
use crate::store::{
    EpochError, GenerationHistory, JoinedGeneration, KnownState, Seal, StoreGeneration, decode,
    first_epoch, lock, next_epoch, row_loss::UnrecordedLoss,
};

/// A placeholder for the server cluster id. These stores have none that changes with a restore.
const NO_CLUSTER_ID: u64 = 0;

/// The store state that a process remembers between sessions, to detect data loss.
#[derive(Debug, Clone, Default)]
pub(super) struct RetainedState {
    pub(super) known: KnownState,
    /// The latest session.
    pub(super) session: Option<MemberId>,
    /// The label of the latest log entry received.
    pub(super) label: Option<String>,
    pub(super) loss: UnrecordedLoss,
    pub(super) history: GenerationHistory,
}

type BySupervisor<T> = BTreeMap<(ClusterName, Scope, BootId), T>;

/// The state that each supervisor in this process retains between sessions.
#[derive(Debug, Default)]
pub struct RetainedStates(Mutex<BySupervisor<Arc<Mutex<RetainedState>>>>);

impl RetainedStates {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    pub(super) fn of(&self, join: &Join) -> Arc<Mutex<RetainedState>> {
        let key = (join.cluster.clone(), join.scope.clone(), join.boot);
        Arc::clone(lock(&self.0).entry(key).or_default())
    }
}

/// What the store still has of the writes that a process remembers.
#[derive(Debug)]
pub struct Evidence {
    /// The encoded generation record, or empty if there is none.
    pub generation: Vec<u8>,
    /// The number of the newest log entry.
    pub newest: i64,
    /// The label of the last entry that the process has received, if the log has that number.
    pub label: Option<String>,
    /// Whether the write of a witness is missing.
    pub lacks_witness: bool,
}

impl Evidence {
    fn decode_generation(&self) -> Option<StoreGeneration> {
        if self.generation.is_empty() { None } else { decode(b"epoch", &self.generation) }
    }

    /// Returns whether writes seen earlier are missing.
    fn is_older_than(&self, memory: &RetainedState) -> bool {
        // An entry without a label may simply have been trimmed.
        let labels = self.label.as_ref().zip(memory.label.as_ref());
        let is_another = labels.is_some_and(|(stored, known)| stored != known)
            && !is_mutated("reused entry number hides a loss");
        self.newest < memory.known.revision || is_another || self.lacks_witness
    }

    /// Returns the number of the known generation if it has lost writes. A new epoch also ends a generation, but loses none.
    fn lost_generation(&self, memory: &RetainedState) -> Option<u64> {
        let (known, _) = memory.known.life?;
        let is_new_store = self
            .decode_generation()
            .is_none_or(|stored| stored.after.is_none() && stored.number != known.number);

        (is_new_store || self.is_older_than(memory)).then_some(known.number)
    }
}

/// Returns whether the store still has the session's generation, its hold and all writes seen so far.
pub(super) async fn is_intact<S: LogStore>(
    shared: &Shared<S>,
    connection: &S::Connection,
) -> Result<bool, StoreError> {
    let memory = lock(&shared.memory).clone();
    let stored = shared.store.read_generation(connection, &memory.known).await?;

    let is_older = stored.is_older_than(&memory) && !is_mutated("replica is taken to know all");
    let has_all_writes = stored.decode_generation() == Some(shared.entered.life) && !is_older;
    Ok(has_all_writes && is_hold_intact(shared, connection).await?)
}

/// Opens a reader on the server of `connection`, which has been checked for data loss.
///
/// Another server may have taken over the address, and its entries would replace the evidence of a loss. A response on the
/// older connection rules that out.
pub(super) async fn open_checked_reader<S: LogStore>(
    store: &S,
    connection: &Arc<S::Connection>,
) -> Result<S::Reader, StoreError> {
    let reader = store.open_reader(connection).await?;
    if !is_mutated("reader trusts any server") {
        store.read_generation(connection, &KnownState::default()).await?;
    }
    Ok(reader)
}

/// Runs a write, and waits for the replicas. Its outcome is unknown if the session has reconnected meanwhile, because the
/// new server has not been checked for this write.
pub(super) async fn confirmed<'a, S: SessionRequests, T: Send + 'a>(
    shared: &'a Shared<S>,
    write: BoxFuture<'a, Result<T, MembershipError>>,
) -> Result<T, MembershipError> {
    let reconnects = shared.reconnects.load(Ordering::Acquire);
    let outcome = S::replicated(shared, write).await?;

    if shared.reconnects.load(Ordering::SeqCst) != reconnects
        && !is_mutated("former server's reply counts")
    {
        let reason = "this member reconnected during the write".to_owned();
        return Err(MembershipError::Ambiguous { backend: S::NAME, reason });
    }
    Ok(outcome)
}

/// Reads the store generation. Starts a new one if this process is the first to detect data loss.
/// Fails if a restore has replaced the cluster of this process.
pub(super) async fn enter<S: LogStore>(
    store: &S,
    connection: &S::Connection,
    retained: &Mutex<RetainedState>,
    now: WallTime,
) -> Result<JoinedGeneration, MembershipError> {
    let memory = &lock(retained).clone();
    let known = &memory.known;
    let first = store.is_new().then(|| first_epoch(now));

    let mut rolled_back = false;
    loop {
        let stored = store.read_generation(connection, known).await.map_err(read_error)?;
        let generation = stored.decode_generation();
        let is_older = stored.is_older_than(memory);
        if let Some(generation) = stored.lost_generation(memory) {
            lock(retained).loss.detect(Loss { generation, is_accepted: store.accepts_lost_rows() });
        }

        rolled_back |= known.has_lost(generation, is_older);
        if rolled_back {
            let seal = store.read_record(connection, &Seal::key()).await.map_err(read_error)?;
            memory.history.check_rejoin(seal.as_ref().and_then(Seal::read).as_ref())?;
        } else if let Some(session) = &memory.session {
            store.confirm_writes(connection, session).await.map_err(read_error)?;
        }

        let Some(next) = known.next(generation, is_older, first) else {
            return Ok(JoinedGeneration::new(generation, NO_CLUSTER_ID, rolled_back));
        };

        let generation = successor(store, known.life.map(|(known, _)| known), next.epoch)?;
        if begin(store, connection, stored.generation, generation, next.settles).await? {
            return Ok(JoinedGeneration::new(Some(generation), NO_CLUSTER_ID, rolled_back));
        }
    }
}

/// Starts a new generation if the session's epoch is below `at_least`. All sessions then end.
pub(super) async fn raise_epoch<S: SessionRequests>(
    shared: &Shared<S>,
    at_least: u64,
) -> Result<(), MembershipError> {
    let Shared { entered, store, clock, .. } = shared;
    let Some(next) = entered.raised(at_least, store.random_u64()?, clock.now().wall) else {
        return Ok(());
    };

    let (connection, _) = shared.link.connection()?;
    begin(store, &connection, entered.life.value(), next, true).await?;
    S::replicate_beside(shared, &connection).await.map_err(|failure| failure.after_write(S::NAME))
}

fn successor(
    store: &impl LogStore,
    previous: Option<StoreGeneration>,
    epoch: Option<u64>,
) -> Result<StoreGeneration, MembershipError> {
    let after = previous.map(|generation| generation.number);
    Ok(StoreGeneration { number: store.random_u64()?, cluster: NO_CLUSTER_ID, epoch, after })
}

/// Writes a new generation record. Returns `false` if another client changed it first.
async fn begin<S: LogStore>(
    store: &S,
    connection: &S::Connection,
    stored: Vec<u8>,
    generation: StoreGeneration,
    settles: bool,
) -> Result<bool, MembershipError> {
    let pause = if settles { store.ttl() } else { Duration::ZERO };
    match store.set_generation(connection, stored, generation.value(), pause).await {
        Ok(()) => Ok(true),
        Err(failure) if failure.kind == ErrorKind::Conflict => Ok(false),
        Err(failure) => Err(failure.into_error(Intent::Write)),
    }
}

/// Returns the stored epoch, or `None` if it is not set.
pub async fn read_epoch(store: &impl LogStore) -> Result<Option<u64>, MembershipError> {
    let connection = store.connect(None, 0).await?;
    let stored = store.read_generation(&connection, &KnownState::default()).await;
    Ok(stored.map_err(read_error)?.decode_generation().and_then(|generation| generation.epoch))
}

/// Sets the epoch to `to`, or increments it, and returns the new epoch.
pub async fn bump_epoch<S: LogStore>(store: &S, to: Option<u64>) -> Result<u64, EpochError> {
    let connection = store.connect(None, 0).await?;
    let stored = store.read_generation(&connection, &KnownState::default()).await;
    let stored = stored.map_err(read_error)?;
    let previous = stored.decode_generation();

    let epoch = next_epoch(previous.and_then(|generation| generation.epoch), to)?;
    let generation = successor(store, previous, Some(epoch))?;

    if !begin(store, &connection, stored.generation, generation, true).await? {
        return Err(EpochError::Raced);
    }
    store.replicate(&connection).await.map_err(|failure| failure.after_write(S::NAME))?;
    Ok(epoch)
}

//! The life that the store is in ([`pogo_core::store::Life`]), as etcd tells it.
//!
//! etcd keeps its id where it is restored with the same token and addresses, and a restored copy has the
//! old number. So the revision counts as well, and as its operator may raise that, the newest changes that
//! this process knows of.

use std::collections::BTreeSet;

use etcd_client::{
    Compare, CompareOp, GetOptions, KeyValue, PutOptions, ResponseHeader, Txn, TxnOp,
};
use pogo_core::{
    backend,
    id::{ClusterName, Scope},
    membership::MembershipError,
    store::{Entered, EpochError, Life, Memory, decode, first_epoch, next_epoch},
    time::WallTime,
};

use crate::{
    config::EtcdConfig,
    connect::{Agreed, Connection},
    error::{Intent, Meaning, unavailable},
    keys::Keys,
};

/// What a process that knew a store finds when it comes back.
struct Look {
    /// The life that stands there, and since which revision.
    stands: Option<(Life, i64)>,
    /// The id of the servers.
    cluster: u64,
    /// The store is another one, or lacks changes that were seen.
    is_older: bool,
}

impl Look {
    async fn at(connection: &Connection, keys: &Keys, memory: &Memory) -> Result<Self, Meaning> {
        let witnesses: Vec<_> = memory.witnesses.iter().collect();
        let wanted = witnesses.iter().map(|(key, _)| key.clone());
        let wanted = std::iter::once(keys.epoch().into_bytes()).chain(wanted);
        let Agreed { cluster, revision, found } = connection.get_agreed(wanted).await?;
        let mut found = found.into_iter();
        let stands = found.next().flatten().as_ref().and_then(read);
        let lacks = witnesses
            .iter()
            .zip(found)
            .any(|((_, at), there)| there.is_none_or(|there| there.mod_revision() < *at));
        let lacks = lacks && !pogo_core::mutant::planted("raised revision hides a loss");
        let is_other = memory.life.is_some_and(|(_, id)| id != cluster);
        Ok(Self { stands, cluster, is_older: is_other || revision < memory.revision || lacks })
    }
}

fn read(kv: &KeyValue) -> Option<(Life, i64)> {
    Some((decode(kv.key(), kv.value())?, kv.mod_revision()))
}

/// Whether the store is still in the life that a session began in, and has all that was seen.
pub(crate) async fn goes_on(
    connection: &Connection,
    keys: &Keys,
    entered: &Entered,
    memory: &Memory,
) -> Result<bool, Meaning> {
    let look = Look::at(connection, keys, memory).await?;
    Ok(look.stands.map(|(life, _)| life) == Some(entered.life) && !look.is_older)
}

/// Finds out in which life the store is, and begins a new one where this process is the first to
/// notice that the last one is over.
pub(crate) async fn enter(
    connection: &Connection,
    keys: &Keys,
    config: &EtcdConfig,
    memory: &Memory,
    now: WallTime,
) -> Result<Entered, MembershipError> {
    let known = memory.life;
    let first = config.is_new_store.then(|| first_epoch(now));
    let mut rolled_back = false;
    loop {
        let look = Look::at(connection, keys, memory).await.map_err(read_error)?;
        let Look { stands: there, cluster, is_older } = look;
        let stands = there.map(|(life, _)| life);
        rolled_back |= known.is_some_and(|(known, _)| {
            is_older || stands.is_none_or(|there| there.number != known.number)
        });
        let Some(next) = memory.next(stands, is_older, first) else {
            let life = stands.unwrap_or(Life { number: 0, cluster, epoch: None, after: None });
            let epoch = life.epoch.filter(|_| life.cluster == cluster);
            return Ok(Entered { life, cluster, epoch, rolled_back });
        };
        let after = known.map(|(known, _)| known.number);
        let life = Life { number: random()?, cluster, epoch: next.epoch, after };
        let former = if next.settles { leases(connection, keys).await? } else { BTreeSet::new() };
        if begin(connection, keys, config, there.map(|(_, at)| at), life, next.settles).await? {
            for lease in former {
                // One that has ended meanwhile is as good.
                let mut client = connection.client.lease_client();
                let revoked = connection.answer(client.revoke(lease)).await;
                if let Err(error @ (Meaning::Broken(_) | Meaning::Late(_))) = revoked {
                    return Err(read_error(error));
                }
            }
            return Ok(Entered { life, cluster, epoch: life.epoch, rolled_back });
        }
    }
}

/// Writes a new life if nobody was faster.
async fn begin(
    connection: &Connection,
    keys: &Keys,
    config: &EtcdConfig,
    stands_since: Option<i64>,
    life: Life,
    settles: bool,
) -> Result<bool, MembershipError> {
    let is_unchanged = match stands_since {
        Some(at) => Compare::mod_revision(keys.epoch(), CompareOp::Equal, at),
        None => Compare::create_revision(keys.epoch(), CompareOp::Equal, 0),
    };
    let mut writes = vec![TxnOp::put(keys.epoch(), life.value(), None)];
    if settles {
        let ttl = i64::try_from(config.ttl.as_secs()).unwrap_or(i64::MAX);
        let mut client = connection.client.lease_client();
        let lease = connection.answer(client.grant(ttl, None)).await;
        let lease = lease.map_err(|it| it.into_error(Intent::Write, 0))?.id();
        let leased = PutOptions::new().with_lease(lease);
        writes.push(TxnOp::put(keys.settling(), "", Some(leased)));
    }
    let mut kv = connection.kv.clone();
    let txn = Txn::new().when([is_unchanged]).and_then(writes);
    let answer = connection.answer(kv.txn(txn)).await;
    Ok(answer.map_err(|it| it.into_error(Intent::Write, 0))?.succeeded())
}

/// The leases under which anything of the cluster stands.
async fn leases(connection: &Connection, keys: &Keys) -> Result<BTreeSet<i64>, MembershipError> {
    let options = GetOptions::new().with_prefix().with_keys_only();
    let answer = connection.get(keys.cluster(), Some(options)).await.map_err(read_error)?;
    Ok(answer.kvs().iter().map(KeyValue::lease).filter(|lease| *lease != 0).collect())
}

fn read_error(meaning: Meaning) -> MembershipError {
    meaning.into_error(Intent::Read, 0)
}

pub(crate) fn random() -> Result<u64, MembershipError> {
    let bytes =
        backend::random().map_err(|error| unavailable(format!("no randomness: {error}")))?;
    Ok(u64::from_le_bytes(bytes))
}

/// The epoch of a cluster's tokens, for operators: `pogo epoch`.
#[derive(Debug)]
pub struct Epoch;

impl Epoch {
    /// The epoch in the store, if it is known.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing was changed.
    pub async fn read(
        config: &EtcdConfig,
        cluster: &ClusterName,
    ) -> Result<Option<u64>, MembershipError> {
        let (_, answer) = Connection::open(config, 0, &Self::keys(cluster)?.epoch()).await?;
        Ok(answer.kvs().first().and_then(read).and_then(|(life, _)| life.epoch))
    }

    /// Begins the next epoch, or that one: every member joins again, and strict children wait for
    /// one lease time. Returns the epoch that stands now.
    ///
    /// # Errors
    /// [`EpochError`].
    pub async fn bump(
        config: &EtcdConfig,
        cluster: &ClusterName,
        to: Option<u64>,
    ) -> Result<u64, EpochError> {
        let keys = Self::keys(cluster)?;
        let (connection, answer) = Connection::open(config, 0, &keys.epoch()).await?;
        let there = answer.kvs().first().and_then(read);
        let epoch = next_epoch(there.and_then(|(life, _)| life.epoch), to)?;
        let id = answer.header().map_or(0, ResponseHeader::cluster_id);
        let after = there.map(|(life, _)| life.number);
        let life = Life { number: random()?, cluster: id, epoch: Some(epoch), after };
        let stands_since = there.map(|(_, at)| at);
        if begin(&connection, &keys, config, stands_since, life, true).await? {
            Ok(epoch)
        } else {
            Err(EpochError::Raced)
        }
    }

    fn keys(cluster: &ClusterName) -> Result<Keys, MembershipError> {
        Ok(Keys::new(cluster, &Scope::new("any")?))
    }
}

//! The life that the store is in ([`pogo_core::store::Life`]), as Redis tells it.
//!
//! A server that starts again, or a replica that takes over, may have lost its last changes, and says so to nobody. So
//! a process looks whether the newest entry that it was told stands there as it was, and its own last change.

use pogo_core::{
    backend,
    id::{ClusterName, Scope},
    membership::MembershipError,
    store::{Entered, EpochError, Life, Memory, decode, first_epoch, next_epoch},
    time::WallTime,
};

use crate::{
    config::RedisConfig,
    connect::Connection,
    error::{Intent, Meaning, unavailable},
    keys::Keys,
    scripts::{BEGIN, SURVEY},
};

/// Servers of Redis have no id that lasts.
const SERVERS: u64 = 0;

/// What a process remembers between its sessions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Remembered {
    pub(crate) known: Memory,
    /// When the newest entry was written that it was told, as the server says.
    pub(crate) written_at: Option<String>,
}

/// How the store stands.
struct Look {
    /// What stands for its life, as it stands.
    text: Vec<u8>,
    life: Option<Life>,
    /// It lacks what this process knows.
    is_older: bool,
}

impl Look {
    async fn at(
        connection: &Connection,
        keys: &Keys,
        memory: &Remembered,
    ) -> Result<Self, Meaning> {
        let known = &memory.known;
        let witnesses: Vec<_> = known.witnesses.iter().collect();
        let entry = known.revision.to_string().into_bytes();
        let asked = std::iter::once(entry).chain(witnesses.iter().map(|(key, _)| key.clone()));
        let mut answer = connection.run(&SURVEY, keys, asked).await?;
        let text = answer.bytes()?.unwrap_or_default();
        let newest = answer.number()?;
        let written_at = answer.text()?;
        let is_another = match (&written_at, &memory.written_at) {
            (Some(there), Some(known)) => there != known,
            // It may have been too long ago.
            _ => false,
        };
        let mut lacks = false;
        for (key, entry) in witnesses {
            let there = answer.text()?.and_then(|there| i64::from_str_radix(&there, 16).ok());
            // Records stay; what was written under a name goes a day after its last bearer.
            let stays = key.starts_with(b"/");
            lacks |= there.map_or(stays, |there| there < *entry);
        }
        let life = if text.is_empty() { None } else { decode(b"epoch", &text) };
        Ok(Self { text, life, is_older: newest < known.revision || is_another || lacks })
    }
}

/// Whether the store is still in the life that a session began in, and has all that was seen.
pub(crate) async fn goes_on(
    connection: &Connection,
    keys: &Keys,
    entered: &Entered,
    memory: &Remembered,
) -> Result<bool, Meaning> {
    let look = Look::at(connection, keys, memory).await?;
    let is_older = look.is_older && !pogo_core::mutant::planted("replica is taken to know all");
    Ok(look.life == Some(entered.life) && !is_older)
}

/// Finds out in which life the store is, and begins a new one where this process is the first to notice that the
/// last one is over.
pub(crate) async fn enter(
    connection: &Connection,
    keys: &Keys,
    config: &RedisConfig,
    memory: &Remembered,
    now: WallTime,
) -> Result<Entered, MembershipError> {
    let known = memory.known.life;
    let first = config.is_new_store.then(|| first_epoch(now));
    let mut rolled_back = false;
    loop {
        let look =
            Look::at(connection, keys, memory).await.map_err(|it| it.into_error(Intent::Read))?;
        rolled_back |= known.is_some_and(|(known, _)| {
            look.is_older || look.life.is_none_or(|there| there.number != known.number)
        });
        let Some(next) = memory.known.next(look.life, look.is_older, first) else {
            let life =
                look.life.unwrap_or(Life { number: 0, cluster: SERVERS, epoch: None, after: None });
            return Ok(Entered { life, cluster: SERVERS, epoch: life.epoch, rolled_back });
        };
        let after = known.map(|(known, _)| known.number);
        let life = Life { number: random()?, cluster: SERVERS, epoch: next.epoch, after };
        if begin(connection, keys, config, look.text, life, next.settles).await? {
            return Ok(Entered { life, cluster: SERVERS, epoch: life.epoch, rolled_back });
        }
    }
}

/// Writes a new life if nobody was faster.
async fn begin(
    connection: &Connection,
    keys: &Keys,
    config: &RedisConfig,
    there: Vec<u8>,
    life: Life,
    settles: bool,
) -> Result<bool, MembershipError> {
    let settles = if settles { config.ttl_millis() } else { "0".to_owned() };
    match connection.run(&BEGIN, keys, [there, life.value(), settles.into_bytes()]).await {
        Ok(_) => Ok(true),
        Err(Meaning::Taken) => Ok(false),
        Err(meaning) => Err(meaning.into_error(Intent::Write)),
    }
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
        config: &RedisConfig,
        cluster: &ClusterName,
    ) -> Result<Option<u64>, MembershipError> {
        let keys = Self::keys(cluster)?;
        let connection = Connection::open(config, 0, &keys).await?;
        Ok(Self::look(&connection, &keys).await?.life.and_then(|life| life.epoch))
    }

    /// Begins the next epoch, or that one: every member joins again, and strict children wait for
    /// one lease time. Returns the epoch that stands now.
    ///
    /// # Errors
    /// [`EpochError`].
    pub async fn bump(
        config: &RedisConfig,
        cluster: &ClusterName,
        to: Option<u64>,
    ) -> Result<u64, EpochError> {
        let keys = Self::keys(cluster)?;
        let connection = Connection::open(config, 0, &keys).await?;
        let there = Self::look(&connection, &keys).await?;
        let epoch = next_epoch(there.life.and_then(|life| life.epoch), to)?;
        let after = there.life.map(|life| life.number);
        let life = Life { number: random()?, cluster: SERVERS, epoch: Some(epoch), after };
        if begin(&connection, &keys, config, there.text, life, true).await? {
            Ok(epoch)
        } else {
            Err(EpochError::Raced)
        }
    }

    async fn look(connection: &Connection, keys: &Keys) -> Result<Look, MembershipError> {
        let look = Look::at(connection, keys, &Remembered::default()).await;
        look.map_err(|meaning| meaning.into_error(Intent::Read))
    }

    fn keys(cluster: &ClusterName) -> Result<Keys, MembershipError> {
        Ok(Keys::new(cluster, &Scope::new("any")?))
    }
}

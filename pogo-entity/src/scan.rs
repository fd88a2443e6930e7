//! Scanning the stored states of one kind of entity.

use std::{
    fmt,
    future::ready,
    pin::Pin,
    task::{self, Poll},
};

use futures_util::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use pogo_runtime::{SnapshotError, Supervisor, internal::StateScan};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::{Entity, json::decode, stored::Contents};

/// The names and states of the entities `E`, in the order of their names' bytes.
///
/// It implements `futures::Stream`, and also has its own [`next`](Self::next).
///
/// * A scan reads the backend, so it wakes no entity. Any member can scan, including a client.
/// * It includes idle and paused entities, and skips deleted ones.
/// * It holds 4,096 names in memory, and up to 250 small states or 16 large ones. For a sharded kind, it holds 256 states or about 4 MiB.
/// * It is not a snapshot. Each state is read at its own moment, and an entity that is created or deleted meanwhile may or
///   may not appear. No name appears twice.
/// * If a state cannot be decoded or has been lost, its item is an error with the entity's name, and the scan continues.
///
/// A scan sees only the current stored state, and neither a fork nor a handler's draft. It omits an entity without a
/// successful write. A missing checkpoint is an error even if an older one remains.
///
/// A scan needs no quorum. It can miss a creation or deletion that has not reached this member yet. During a
/// partition on gossip or libp2p, it shows what this member's side has stored.
///
/// # Examples
/// ```
/// # use pogo_entity::{Entity, Handlers, Scan, ScanError};
/// # type Supervisor = pogo_runtime::Supervisor<pogo_runtime::MemoryOnly>;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Stock { items: u64 }
/// # impl Entity for Stock { const KIND: &str = "stock"; type Shared = ();
/// #     fn handlers(on: Handlers<Self>) -> Handlers<Self> { on } }
/// async fn total(member: &Supervisor) -> Result<u64, ScanError> {
///     let mut scan = Scan::<Stock>::new(member);
///     let mut total = 0;
///     while let Some(item) = scan.next().await {
///         let (_name, stock) = item?;
///         total += stock.items;
///     }
///     Ok(total)
/// }
/// ```
#[must_use = "nothing is read until this is polled"]
pub struct Scan<E>(BoxStream<'static, Result<(String, E), ScanError>>);

/// An error item of a [`Scan`]. Its message quotes no stored value.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ScanError {
    /// The stored state is not a valid value of the entity's type, or has a newer format. The scan continues.
    #[error("the state of {name:?} cannot be decoded: {reason}")]
    #[non_exhaustive]
    Undecodable {
        /// The entity's name.
        name: String,
        /// The path of the field, and the expected type.
        reason: String,
    },
    /// The backend has lost the entity's latest checkpoint. The scan continues.
    #[error("the latest checkpoint of {name:?} is missing: restore it, or see `pogo state`")]
    #[non_exhaustive]
    StateLost {
        /// The entity's name.
        name: String,
    },
    /// This member has stopped, or the backend has been unavailable for 30 s. This is the last item.
    #[error("the scan is incomplete: {0}")]
    Interrupted(#[source] SnapshotError),
}

impl ScanError {
    /// Returns the name of the affected entity, or `None` if the error has ended the scan.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Undecodable { name, .. } | Self::StateLost { name } => Some(name),
            Self::Interrupted(_) => None,
        }
    }
}

impl<E: Entity> Scan<E> {
    /// Scans all entities `E`. The member need not run their kind.
    pub fn new<B>(member: &Supervisor<B>) -> Self {
        Self::with_prefix(member, "")
    }

    /// Scans the entities `E` whose names begin with `prefix`.
    pub fn with_prefix<B>(member: &Supervisor<B>, prefix: &str) -> Self {
        let decode = |contents: &Contents| Ok(contents.decode_state()?.map(|(state, _)| state));
        Self::with_decoder(member, E::KIND, prefix, decode)
    }
}

impl<E: DeserializeOwned + Send + 'static> Scan<E> {
    /// Scans a kind whose type the caller does not have, for example as `Box<RawValue>`.
    #[doc(hidden)]
    pub fn of_kind<B>(member: &Supervisor<B>, kind: &str, prefix: &str) -> Self {
        let decode = |contents: &Contents| contents.state.as_deref().map(decode).transpose();
        Self::with_decoder(member, kind, prefix, decode)
    }

    fn with_decoder<B>(
        member: &Supervisor<B>,
        kind: &str,
        prefix: &str,
        decode: Decoder<E>,
    ) -> Self {
        let name_offset = kind.len() + 1;
        let scan = StateScan::new(member, kind, format!("{kind}/{prefix}"));

        let batches = stream::try_unfold(scan, |mut scan| async move {
            let batch = scan.next_batch().await.map_err(ScanError::Interrupted)?;
            Ok::<_, ScanError>(batch.map(|checkpoints| (stream::iter(checkpoints).map(Ok), scan)))
        });

        let entities = batches.try_flatten().try_filter_map(move |(id, checkpoint)| {
            let name = id.as_str().get(name_offset..).unwrap_or_default();
            ready(entity_of(name.to_owned(), checkpoint.as_deref(), decode))
        });
        Self(entities.fuse().boxed())
    }

    /// Waits for the next name and state. Returns `None` at the end of the scan.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<(String, E), ScanError>> {
        self.0.next().await
    }
}

type Decoder<E> = fn(&Contents) -> serde_json::Result<Option<E>>;

/// Returns `None` if the entity has been deleted.
fn entity_of<E>(
    name: String,
    checkpoint: Option<&RawValue>,
    decode: Decoder<E>,
) -> Result<Option<(String, E)>, ScanError> {
    let Some(checkpoint) = checkpoint else { return Err(ScanError::StateLost { name }) };

    match Contents::parse(checkpoint).and_then(|contents| decode(&contents)) {
        Ok(state) => Ok(state.map(|state| (name, state))),
        Err(error) => Err(ScanError::Undecodable { name, reason: error.to_string() }),
    }
}

impl<E> Stream for Scan<E> {
    type Item = Result<(String, E), ScanError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<E> fmt::Debug for Scan<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").finish_non_exhaustive()
    }
}

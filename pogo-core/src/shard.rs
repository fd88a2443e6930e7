//! The names of shards, which are the children that decide where sharded entities run (R45).
//!
//! The entity `cart/ada` belongs to a child such as `cart@shard/17`, whose kind is `cart@shard`.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::{ChildId, IdError, Kind},
    spec::ChildSpec,
};

const SUFFIX: &str = "@shard";

/// The arguments of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardArgs {
    /// The shard's index.
    pub shard: u16,
    /// The number of shards of its kind.
    pub of: NonZeroU16,
}

impl ShardArgs {
    /// Returns the kind of the entities and the arguments, if `spec` is that of a shard.
    pub fn parse(spec: &ChildSpec) -> Option<(Kind, Self)> {
        let kind = entity_kind(&spec.kind)?.parse().ok()?;
        Some((kind, spec.args.decode().ok()?))
    }
}

/// Returns whether `spec` is that of a shard. An ordinary child may have a similar id.
pub fn is_shard(spec: &ChildSpec) -> bool {
    ShardArgs::parse(spec).is_some()
}

/// Returns the shard of the entity with this name. Rows store the result, so it must never change.
pub fn index_of(name: &str, shards: NonZeroU16) -> u16 {
    u16::try_from(xxh3_64(name.as_bytes()) % u64::from(shards.get())).unwrap_or_default()
}

/// Returns the kind of the shards of the entities `kind`.
///
/// # Errors
/// Fails if the result is too long.
pub fn shard_kind(kind: &str) -> Result<Kind, IdError> {
    Kind::new(format!("{kind}{SUFFIX}"))
}

/// Returns the id of one shard of the entities `kind`.
///
/// # Errors
/// Fails if the result is too long.
pub fn shard_id(kind: &str, index: u16) -> Result<ChildId, IdError> {
    // The node calls this for each start, so a short id must not allocate.
    smol_str::format_smolstr!("{kind}{SUFFIX}/{index}").parse()
}

/// Returns the kind of the entities, if `kind` is that of their shards.
pub fn entity_kind(kind: &Kind) -> Option<&str> {
    kind.as_str().strip_suffix(SUFFIX)
}

/// Returns the kind of the entities, if `id` is that of one of their shards.
pub fn served_by(id: &ChildId) -> Option<&str> {
    id.as_str().split_once('/')?.0.strip_suffix(SUFFIX)
}

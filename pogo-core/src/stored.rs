//! The keys and the encoding that both the node and the stores use.

use serde::Serialize;

/// The key of the seal that a restore stores (R15). The node treats every key under `deploy/` as foreign, and not as garbage.
pub const SEAL_KEY: &str = "deploy/store-seal";
/// The key of the record of losses (R51).
pub const LOSS_KEY: &str = "deploy/loss";

/// Encodes a value for the store.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    // This cannot fail, because postcard supports every stored type.
    postcard::to_vec(value).unwrap_or_default()
}

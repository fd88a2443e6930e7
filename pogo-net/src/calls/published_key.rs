//! Carries a member's public key in its registration, so that both reach other members together.
//!
//! The key is a suffix of the application version. Labels and kinds cannot carry it, because they are part of the digests of views.

use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use pogo_core::membership::MemberMetadata;

use crate::wire::noise::key_pair::PublicKey;

const SEPARATOR: &str = " x25519:";

pub(super) fn append(metadata: &mut MemberMetadata, key: &PublicKey) {
    metadata.version.push_str(SEPARATOR);
    BASE64URL_NOPAD.encode_append(key, &mut metadata.version);
}

/// Removes and returns the key, if `metadata` has one.
pub(super) fn take(metadata: &mut Arc<MemberMetadata>) -> Option<PublicKey> {
    let (version, encoded) = metadata.version.rsplit_once(SEPARATOR)?;
    let key = BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?.try_into().ok()?;

    let length = version.len();
    Arc::make_mut(metadata).version.truncate(length);
    Some(key)
}

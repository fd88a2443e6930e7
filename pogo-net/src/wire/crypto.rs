//! Key derivation and authenticated encryption (AEAD).
//!
//! The byte-string labels in this file look like prose but are part of the wire protocol.

use std::{
    fmt,
    hash::Hasher,
    io,
    net::IpAddr,
    sync::{Arc, Mutex},
};

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use pogo_backend::{
    key::{Key, KeyRing},
    store::lock,
};
use pogo_core::id::ClusterName;
use xxhash_rust::xxh3::Xxh3;

use super::{Refusal, VERSION};
use crate::local_user::UserCheck;

/// An AEAD nonce. It must never be reused with the same key.
pub type Nonce = [u8; NONCE];
/// An authentication tag, or a checksum in plaintext mode.
pub(super) type Tag = [u8; TAG];
/// A key fingerprint that does not reveal the key. All zero in plaintext mode.
pub(super) type KeyId = [u8; KEY_ID];

pub(super) const NONCE: usize = 24;
pub(super) const TAG: usize = 16;
pub(super) const KEY_ID: usize = 4;

/// The ciphers derived from a cluster's name and optional pre-shared keys. They follow changes to
/// the key file.
#[derive(Debug, Clone)]
pub struct SecurityContext {
    keys: Arc<Keys>,
    users: UserCheck,
}

#[derive(Debug)]
struct Keys {
    cluster: ClusterName,
    /// `None` in plaintext mode.
    ring: Option<KeyRing>,
    is_for_calls: bool,
    /// The cached ciphers, with the generation of the ring that they were derived from.
    derived: Mutex<Option<(u64, KeySets)>>,
}

/// The ciphers of each key, in file order.
type KeySets = Arc<[Arc<KeySet>]>;

/// The datagram and stream ciphers derived from one key.
#[derive(Debug)]
pub(super) struct KeySet {
    pub(super) id: KeyId,
    pub(super) datagrams: CipherContext,
    /// Authenticates hellos, and derives the checksums of plaintext streams.
    pub(super) streams: CipherContext,
    /// The pre-shared key of the Noise handshake. `None` in plaintext mode.
    pub(super) noise_psk: Option<Key>,
    /// The HMAC key for key proofs on Noise streams. `None` in plaintext mode.
    pub(super) proof_key: Option<Key>,
}

/// A cipher with associated data that binds messages to a protocol version and cluster.
#[derive(Clone)]
pub(super) struct CipherContext {
    cipher: Cipher,
    context: Vec<u8>,
}

#[derive(Clone)]
enum Cipher {
    Keyed(XChaCha20Poly1305),
    /// Plaintext mode, which only adds a seeded checksum.
    Plain {
        seed: u64,
    },
}

impl SecurityContext {
    /// Creates the context for `cluster`. Without a key, traffic is sent in plaintext.
    pub fn new(cluster: &ClusterName, key: Option<&Key>) -> Self {
        Self::with_keys(cluster, key.cloned().map(KeyRing::fixed))
    }

    /// Creates a context that sends with the first key of `ring` and accepts all of its keys.
    pub fn with_keys(cluster: &ClusterName, ring: Option<KeyRing>) -> Self {
        let keys =
            Keys { cluster: cluster.clone(), ring, is_for_calls: false, derived: Mutex::default() };
        Self { keys: Arc::new(keys), users: UserCheck::default() }
    }

    /// Creates the context of a member that listens on `ip`. On loopback without a key, it refuses the peers of other users.
    ///
    /// # Errors
    /// As for [`UserCheck::without_key`].
    pub fn for_listener(
        cluster: &ClusterName,
        ring: Option<KeyRing>,
        ip: IpAddr,
    ) -> io::Result<Self> {
        let users = if ring.is_some() { UserCheck::default() } else { UserCheck::without_key(ip)? };
        Ok(Self::with_keys(cluster, ring).checking_users(users))
    }

    /// Makes every handshake pass `users`.
    #[must_use]
    pub fn checking_users(self, users: UserCheck) -> Self {
        Self { users, ..self }
    }

    /// Returns the check of a peer's user.
    pub const fn users(&self) -> &UserCheck {
        &self.users
    }

    /// Derives the context for call connections. Its stream keys are independent of gossip's.
    #[must_use]
    pub fn for_calls(&self) -> Self {
        let cluster = self.keys.cluster.clone();
        let ring = self.keys.ring.clone();
        let keys = Keys { cluster, ring, is_for_calls: true, derived: Mutex::default() };
        Self { keys: Arc::new(keys), users: self.users.clone() }
    }

    /// Returns whether this context is for call connections.
    pub(super) fn is_for_calls(&self) -> bool {
        self.keys.is_for_calls
    }

    pub(super) fn cluster(&self) -> &ClusterName {
        &self.keys.cluster
    }

    /// Returns a counter that increases whenever the keys change.
    pub(super) fn generation(&self) -> u64 {
        self.keys.ring.as_ref().map_or(0, KeyRing::generation)
    }

    /// Returns the ciphers of all current keys.
    pub(super) fn key_sets(&self) -> KeySets {
        let mut derived = lock(&self.keys.derived);
        let generation = self.generation();
        derived.take_if(|(cached, _)| *cached != generation);
        let derive =
            |key: Option<&Key>| Arc::new(KeySet::new(self.cluster(), key, self.is_for_calls()));
        let (_, sets) = derived.get_or_insert_with(|| match &self.keys.ring {
            Some(ring) => (generation, ring.keys().iter().map(Some).map(derive).collect()),
            None => (generation, [derive(None)].into()),
        });
        Arc::clone(sets)
    }

    /// Returns the ciphers for outgoing messages.
    pub(super) fn current(&self) -> Result<Arc<KeySet>, Refusal> {
        self.key_sets().first().cloned().ok_or(Refusal::Key)
    }

    /// Returns the ciphers for the key with fingerprint `id`.
    pub(super) fn find(&self, id: KeyId) -> Result<Arc<KeySet>, Refusal> {
        self.key_sets().iter().find(|keys| keys.id == id).cloned().ok_or(Refusal::Key)
    }

    /// Returns whether a pre-shared key is set.
    pub(super) fn is_keyed(&self) -> bool {
        self.keys.ring.is_some()
    }
}

impl KeySet {
    fn new(cluster: &ClusterName, key: Option<&Key>, is_for_calls: bool) -> Self {
        let root = key.map_or(Cipher::Plain { seed: 0 }, |key| {
            Cipher::Keyed(XChaCha20Poly1305::new(key.bytes().into()))
        });
        let seal = |label: &Nonce| CipherContext {
            cipher: root.derive(label),
            context: [&[VERSION], cluster.as_str().as_bytes()].concat(),
        };
        let mut id = KeyId::default();
        if let Cipher::Keyed(cipher) = &root {
            id.copy_from_slice(&keystream(cipher, b"pogo: the id of this key")[..KEY_ID]);
            // Set one bit, because an all-zero id means plaintext mode.
            id[0] |= 1;
        }
        let subkey = |label: &Nonce| match &root {
            Cipher::Keyed(cipher) => Some(Key::from_bytes(keystream(cipher, label))),
            Cipher::Plain { .. } => None,
        };
        let streams = seal(b"pogo: sealing streams...");
        Self {
            id,
            datagrams: seal(b"pogo: sealing datagrams."),
            streams: if is_for_calls {
                streams.derive(b"pogo: calls of children.")
            } else {
                streams
            },
            noise_psk: subkey(b"pogo: noise handshake v1"),
            proof_key: subkey(b"pogo: noise key proof v1"),
        }
    }
}

impl CipherContext {
    /// Derives an independent cipher for `purpose`.
    pub(super) fn derive(&self, purpose: &Nonce) -> Self {
        Self { cipher: self.cipher.derive(purpose), context: self.context.clone() }
    }

    /// Encrypts `message` in place and returns its tag. Never reuse `nonce` with this cipher.
    pub(super) fn seal(&self, nonce: &Nonce, message: &mut [u8]) -> Result<Tag, Refusal> {
        match &self.cipher {
            Cipher::Keyed(cipher) => cipher
                .encrypt_inout_detached(nonce.into(), &self.context, message.into())
                .map(Into::into)
                .map_err(|_error| Refusal::Oversized),
            Cipher::Plain { seed } => Ok(checksum(*seed, &[nonce, &self.context, message])),
        }
    }

    /// Authenticates and decrypts `message` in place. On failure, its contents must not be used.
    pub(super) fn open(&self, nonce: &Nonce, message: &mut [u8], tag: &Tag) -> Result<(), Refusal> {
        let opened = match &self.cipher {
            Cipher::Keyed(cipher) => cipher
                .decrypt_inout_detached(nonce.into(), &self.context, message.into(), tag.into())
                .is_ok(),
            Cipher::Plain { seed } => checksum(*seed, &[nonce, &self.context, message]) == *tag,
        };
        if opened { Ok(()) } else { Err(Refusal::Seal) }
    }
}

impl Cipher {
    /// Derives a subkey by encrypting 32 zero bytes with `label` as the nonce and discarding the
    /// tag. Never encrypt a non-empty message with this key and that nonce: its keystream is the
    /// subkey. In plaintext mode, derives a checksum seed.
    fn derive(&self, label: &Nonce) -> Self {
        match self {
            Self::Keyed(cipher) => {
                Self::Keyed(XChaCha20Poly1305::new(&keystream(cipher, label).into()))
            }
            Self::Plain { seed } => {
                let mut hash = Xxh3::with_seed(*seed);
                hash.write(label);
                Self::Plain { seed: hash.finish() }
            }
        }
    }
}

/// Returns 32 bytes of keystream for the nonce `label`. They do not reveal the key.
fn keystream(cipher: &XChaCha20Poly1305, label: &Nonce) -> [u8; Key::BYTES] {
    let mut bytes = [0; Key::BYTES];
    // Encryption fails only for messages of many gigabytes.
    let sealed = cipher.encrypt_inout_detached(label.into(), &[], bytes.as_mut_slice().into());
    debug_assert!(sealed.is_ok(), "32 bytes can be sealed");
    bytes
}

fn checksum(seed: u64, parts: &[&[u8]]) -> Tag {
    let mut hash = Xxh3::with_seed(seed);
    for part in parts {
        hash.write(part);
    }
    hash.digest128().to_le_bytes()
}

impl fmt::Debug for CipherContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CipherContext(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were computed with libsodium. The tag covers the whole ciphertext.
    #[test]
    fn key_id_and_ciphertext_match_known_answers() {
        let cluster = ClusterName::new("pogo").unwrap();
        let keys = KeySet::new(&cluster, Some(&Key::from_bytes([7; Key::BYTES])), false);
        assert_eq!(u32::from_be_bytes(keys.id), 0x55f7_37f7);

        let mut message = [42; 1000];
        let tag = keys.datagrams.seal(&[9; NONCE], &mut message).unwrap();
        assert_eq!(u128::from_be_bytes(tag), 0x6eb6_a7c0_620f_6d26_cdcd_62fb_e91e_2506);
        keys.datagrams.open(&[9; NONCE], &mut message, &tag).unwrap();
        assert_eq!(message, [42; 1000]);
    }
}

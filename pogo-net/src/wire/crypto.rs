//! Key derivation and authenticated encryption (AEAD).
//!
//! The byte-string labels in this file look like prose but are part of the wire protocol.

use std::{fmt, hash::Hasher};

use chacha20poly1305::{AeadInPlace, KeyInit, XChaCha20Poly1305, XNonce};
use pogo_core::{backend::key::Key, id::ClusterName};
use xxhash_rust::xxh3::Xxh3;

use super::{Refusal, VERSION};

/// An AEAD nonce. It must never be reused with the same key.
pub type Nonce = [u8; NONCE];
/// An authentication tag, or a checksum in plaintext mode.
pub(super) type Tag = [u8; TAG];
/// A key fingerprint that does not reveal the key. All zero in plaintext mode.
pub(super) type KeyId = [u8; KEY_ID];

pub(super) const NONCE: usize = 24;
pub(super) const TAG: usize = 16;
pub(super) const KEY_ID: usize = 4;

/// The ciphers derived from a cluster's name and optional pre-shared key.
#[derive(Debug, Clone)]
pub struct SecurityContext {
    current: KeySet,
    is_for_calls: bool,
}

/// The datagram and stream ciphers derived from one key.
#[derive(Debug, Clone)]
pub(super) struct KeySet {
    pub(super) id: KeyId,
    pub(super) datagrams: CipherContext,
    pub(super) streams: CipherContext,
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
        Self { current: KeySet::new(cluster, key), is_for_calls: false }
    }

    /// Derives the context for call connections. Its stream keys are independent of gossip's.
    #[must_use]
    pub fn for_calls(&self) -> Self {
        let mut calls = Self { current: self.current.clone(), is_for_calls: true };
        calls.current.streams = self.current.streams.derive(b"pogo: calls of children.");
        calls
    }

    /// Returns whether this context is for call connections.
    pub(super) const fn is_for_calls(&self) -> bool {
        self.is_for_calls
    }

    /// Returns the ciphers for outgoing messages.
    pub(super) const fn current(&self) -> &KeySet {
        &self.current
    }

    /// Returns the ciphers for the key with fingerprint `id`.
    pub(super) fn find(&self, id: KeyId) -> Result<&KeySet, Refusal> {
        if self.current.id == id { Ok(&self.current) } else { Err(Refusal::Key) }
    }

    /// Returns whether a pre-shared key is set.
    pub(super) fn is_keyed(&self) -> bool {
        self.current.id != KeyId::default()
    }
}

impl KeySet {
    fn new(cluster: &ClusterName, key: Option<&Key>) -> Self {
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
        Self {
            id,
            datagrams: seal(b"pogo: sealing datagrams."),
            streams: seal(b"pogo: sealing streams..."),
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
                .encrypt_in_place_detached(XNonce::from_slice(nonce), &self.context, message)
                .map(Into::into)
                .map_err(|_error| Refusal::Oversized),
            Cipher::Plain { seed } => Ok(checksum(*seed, &[nonce, &self.context, message])),
        }
    }

    /// Authenticates and decrypts `message` in place. On failure, its contents must not be used.
    pub(super) fn open(&self, nonce: &Nonce, message: &mut [u8], tag: &Tag) -> Result<(), Refusal> {
        let opened = match &self.cipher {
            Cipher::Keyed(cipher) => {
                let nonce = XNonce::from_slice(nonce);
                cipher.decrypt_in_place_detached(nonce, &self.context, message, tag.into()).is_ok()
            }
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
    let sealed = cipher.encrypt_in_place_detached(XNonce::from_slice(label), &[], &mut bytes);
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

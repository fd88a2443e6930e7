//! The hello that starts every stream, and the handshake of plaintext mode.
//!
//! With a key, a stream continues with [Noise](super::noise). In plaintext mode, both sides derive
//! the seeds of their checksums from two salts. Rejection reasons are sent in plaintext, so that the
//! dialler can report them to the operator.

use std::sync::Arc;

use super::{
    Nonce, Opener, Refusal, Sealer, SecurityContext, VERSION,
    crypto::{CipherContext, KEY_ID, KeyId, KeySet, NONCE, TAG, Tag},
    frame::PlainCipher,
    noise,
};
use crate::local_user::OTHER_USER;

const MAGIC: &[u8; 4] = b"pogo";
/// Magic bytes of a call connection.
const CALLS_MAGIC: &[u8; 4] = b"pogc";

/// Size of the version-independent prefix of a hello or response: magic, version and one more byte.
pub const HEAD_BYTES: usize = 6;
/// Size of a hello (the handshake request), in bytes.
pub const HELLO_BYTES: usize = MAGIC.len() + 1 + KEY_ID + NONCE + TAG;
/// Size of an accepting response, in bytes. A rejection is [`HEAD_BYTES`] long.
pub const ANSWER_BYTES: usize = HEAD_BYTES + NONCE + TAG;

const WELCOME: u8 = 0;
/// The response to a hello that has a key, but does not offer Noise. Its sender reports a newer protocol version.
const UPGRADE_REQUIRED: [u8; HEAD_BYTES] = *b"pogo\x02\x01";

/// The reason an outbound connection was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Reject {
    /// The remote peer uses another protocol version.
    #[error(
        "the remote peer uses protocol version {0}, but this member uses {VERSION}: run the same \
         version of pogo on both"
    )]
    Version(u8),
    /// The remote peer has the key, but does not support Noise.
    #[error(
        "the remote peer runs a release whose handshake has no forward secrecy: upgrade it to 0.8.0 \
         before any member runs a later release"
    )]
    Outdated,
    /// The remote peer uses a different key.
    #[error("the remote peer uses another key: give every member the same `key` file")]
    Key,
    /// The remote peer uses a key, but this side has none.
    #[error(
        "the remote peer uses a key, but this member has none: set `key` to the same file here"
    )]
    KeyMissing,
    /// This side uses a key, but the remote peer has none.
    #[error(
        "the remote peer uses no key, but this member has one: set `key` to the same file there, or \
         `plaintext=yes` in place of `key` here"
    )]
    KeyUnwanted,
    /// The remote peer has a different cluster name.
    #[error("the remote peer belongs to another cluster: use the same `cluster` everywhere")]
    Cluster,
    /// The remote side does not use this protocol or failed to authenticate.
    #[error("the remote service is not a peer of this cluster: check the address and port")]
    Foreign,
    /// One side has no key, listens on loopback, and runs as another user than its peer.
    #[error("{OTHER_USER}")]
    OtherUser,
}

impl Reject {
    /// Returns the status code on the wire.
    const fn code(self) -> u8 {
        match self {
            Self::Version(_) | Self::Outdated => 1,
            Self::Key => 2,
            Self::KeyUnwanted => 3,
            Self::KeyMissing => 4,
            Self::Cluster => 5,
            Self::Foreign => 6,
            Self::OtherUser => 7,
        }
    }

    /// Encodes the rejection response.
    pub(crate) fn answer(self) -> [u8; HEAD_BYTES] {
        let [m, a, g, i] = *MAGIC;
        [m, a, g, i, VERSION, self.code()]
    }
}

/// The reason for rejecting a hello, and the response to send, if any.
pub type Refused = (Refusal, Option<[u8; HEAD_BYTES]>);

/// The dialler's state while it waits for the handshake response.
#[derive(Debug)]
pub struct Dialling {
    pub(super) keys: Arc<KeySet>,
    salt: Nonce,
}

/// The result of accepting a hello.
#[derive(Debug)]
pub struct Welcome {
    /// The response to send.
    pub answer: [u8; ANSWER_BYTES],
    /// Encrypts outgoing frames.
    pub sealer: Sealer,
    /// Decrypts incoming frames, starting with the dialler's authentication frame.
    pub opener: Opener,
}

impl SecurityContext {
    /// Starts a handshake. Returns the hello to send and the state for verifying the response.
    /// `salt` must be random.
    ///
    /// # Errors
    /// Never fails in practice, because the encrypted message is empty.
    pub fn dial(&self, salt: Nonce) -> Result<([u8; HELLO_BYTES], Dialling), Refusal> {
        let keys = self.current()?;
        let salt = noise::offer(self, salt);
        let tag = keys.streams.seal(&salt, &mut [])?;
        let mut hello = [0; HELLO_BYTES];
        let magic = if self.is_for_calls() { CALLS_MAGIC } else { MAGIC };
        put(&mut hello, &[magic, &[VERSION], &keys.id, &salt, &tag]);
        Ok((hello, Dialling { keys, salt }))
    }

    /// Verifies a hello that does not offer Noise, and builds the response of plaintext mode. `salt` must be random.
    ///
    /// # Errors
    /// Returns the reason for rejecting the hello, and the response to send, if any.
    pub fn accept(&self, hello: &[u8; HELLO_BYTES], salt: &Nonce) -> Result<Welcome, Refused> {
        let (keys, dialler) = self.verify(hello)?;
        if self.is_keyed() {
            return Err((Refusal::Version(VERSION), Some(UPGRADE_REQUIRED)));
        }
        let joint = keys.streams.derive(&dialler);
        let tag = joint.seal(salt, &mut []).map_err(|refusal| (refusal, None))?;
        let mut answer = [0; ANSWER_BYTES];
        put(&mut answer, &[MAGIC, &[VERSION, WELCOME], salt, &tag]);
        let [forth, back] = directions(&joint, salt);
        Ok(Welcome { answer, sealer: Sealer::plain(back), opener: Opener::unauthenticated(forth) })
    }

    /// Verifies a hello. Returns the ciphers of its key, and its salt.
    pub(super) fn verify(
        &self,
        hello: &[u8; HELLO_BYTES],
    ) -> Result<(Arc<KeySet>, Nonce), Refused> {
        let (head, _) = hello.split_first_chunk().ok_or((Refusal::Truncated, None))?;
        check_hello_head(*head)?;
        let (id, dialler, tag) = parts(hello).ok_or((Refusal::Truncated, None))?;
        let keys = self.find(id).map_err(|refusal| {
            let reject = match (id == KeyId::default(), self.is_keyed()) {
                (true, true) => Reject::KeyMissing,
                (false, false) => Reject::KeyUnwanted,
                (true, false) | (false, true) => Reject::Key,
            };
            (refusal, Some(reject.answer()))
        })?;
        let opened = keys.streams.open(&dialler, &mut [], &tag);
        opened.map_err(|refusal| (refusal, Some(Reject::Cluster.answer())))?;
        Ok((keys, dialler))
    }
}

/// Derives the dialler's send and receive ciphers. The labels are part of the wire protocol.
fn directions(joint: &CipherContext, acceptor: &Nonce) -> [PlainCipher; 2] {
    let stream = joint.derive(acceptor);
    [b"pogo dialler to acceptor", b"pogo acceptor to dialler"]
        .map(|label| PlainCipher { cipher: stream.derive(label), count: 0 })
}

/// Returns whether a hello with this prefix requests a call connection.
pub fn is_for_calls(head: [u8; HEAD_BYTES]) -> bool {
    head.starts_with(CALLS_MAGIC)
}

/// Checks a hello's magic and version before reading the rest, whose length depends on the version.
///
/// # Errors
/// Returns the reason for rejecting the hello, and the response to send, if any.
pub fn check_hello_head(head: [u8; HEAD_BYTES]) -> Result<(), Refused> {
    match version_of(head) {
        None => Err((Refusal::Foreign, None)),
        Some(VERSION) => Ok(()),
        Some(version) => Err((Refusal::Version(version), Some(Reject::Version(version).answer()))),
    }
}

/// Checks a response's prefix. On success, the rest of an accepting response follows.
///
/// # Errors
/// Returns a [`Reject`] if the response is a rejection or is invalid.
pub fn check_answer_head(head: [u8; HEAD_BYTES]) -> Result<(), Reject> {
    let version = version_of(head).ok_or(Reject::Foreign)?;
    let [.., code] = head;
    match code {
        _ if version != VERSION => Err(Reject::Version(version)),
        WELCOME => Ok(()),
        2 => Err(Reject::Key),
        3 => Err(Reject::KeyUnwanted),
        4 => Err(Reject::KeyMissing),
        5 => Err(Reject::Cluster),
        7 => Err(Reject::OtherUser),
        _ => Err(Reject::Foreign),
    }
}

impl Dialling {
    /// Verifies a response that does not select Noise, and returns the stream's ciphers. The first frame sent must come from
    /// [`Sealer::prove`].
    ///
    /// # Errors
    /// Returns a [`Reject`] if the response is a rejection or fails authentication, or if this side has a key.
    pub fn welcomed(self, answer: &[u8; ANSWER_BYTES]) -> Result<(Sealer, Opener), Reject> {
        let (head, rest) = answer.split_first_chunk().ok_or(Reject::Foreign)?;
        check_answer_head(*head)?;
        let (salt, rest) = rest.split_first_chunk::<NONCE>().ok_or(Reject::Foreign)?;
        let tag = rest.first_chunk::<TAG>().ok_or(Reject::Foreign)?;
        let joint = self.keys.streams.derive(&self.salt);
        joint.open(salt, &mut [], tag).map_err(|_refusal| Reject::Foreign)?;
        if self.keys.noise_psk.is_some() {
            return Err(Reject::Outdated);
        }
        let [forth, back] = directions(&joint, salt);
        Ok((Sealer::plain(forth), Opener::authenticated(back)))
    }
}

fn version_of(head: [u8; HEAD_BYTES]) -> Option<u8> {
    let (magic, rest) = head.split_first_chunk()?;
    let is_known = magic == MAGIC || magic == CALLS_MAGIC;
    rest.first().copied().filter(|_| is_known)
}

pub(super) fn parts(hello: &[u8; HELLO_BYTES]) -> Option<(KeyId, Nonce, Tag)> {
    let rest = hello.get(MAGIC.len() + 1..)?;
    let (id, rest) = rest.split_first_chunk()?;
    let (salt, rest) = rest.split_first_chunk()?;
    Some((*id, *salt, *rest.first_chunk()?))
}

/// Concatenates `parts` into the start of `bytes`.
pub(super) fn put(bytes: &mut [u8], parts: &[&[u8]]) {
    for (place, byte) in bytes.iter_mut().zip(parts.iter().copied().flatten()) {
        *place = *byte;
    }
}

//! The Noise handshake between two processes that have key pairs instead of a pre-shared key.
//!
//! ```text
//! dialler  -> HEAD, Noise message "e, es"
//! acceptor -> Noise message "e, ee"
//! dialler  -> Noise message "s, se"
//! ```
//!
//! The dialler knows the acceptor's public key beforehand. The acceptor learns the dialler's key
//! from the last message, and must then decide whether to trust it.

use std::{fmt, io};

use pogo_backend::random;
use pogo_core::id::ClusterName;
use snow::{Builder, Error, HandshakeState};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use super::{
    Message, ciphers,
    resolver::{KEY_BYTES, Resolver},
    transport::Session,
};
use crate::wire::{HEAD_BYTES, Opener, Sealer, VERSION, crypto::TAG};

const PROTOCOL: &str = "Noise_XK_25519_ChaChaPoly_SHA256";

/// The first bytes of a connection that uses this handshake.
pub(crate) const HEAD: [u8; HEAD_BYTES] = [b'p', b'o', b'g', b'k', VERSION, 0];

/// The last message: the dialler's encrypted public key, and the tag of an empty payload.
type LastMessage = [u8; KEY_BYTES + 2 * TAG];

/// An X25519 public key.
pub(crate) type PublicKey = [u8; KEY_BYTES];

/// A key pair for one cluster. The private key exists only in memory, and `Debug` omits it.
pub(crate) struct KeyPair {
    private: [u8; KEY_BYTES],
    pub(crate) public: PublicKey,
    /// Binds each handshake to the protocol version and the cluster.
    prologue: Vec<u8>,
}

/// The dialler's state while it waits for the second message.
pub(crate) struct Initiator(Box<HandshakeState>);

/// The acceptor's state while it waits for the last message.
pub(crate) struct Responder(Box<HandshakeState>);

impl KeyPair {
    pub(crate) fn generate(cluster: &ClusterName) -> io::Result<Self> {
        let private = random()?;
        let public = x25519(private, X25519_BASEPOINT_BYTES);
        let prologue = [&HEAD, cluster.as_str().as_bytes()].concat();

        Ok(Self { private, public, prologue })
    }

    /// Starts a handshake with the owner of `acceptor`. Returns the first message.
    pub(crate) fn initiate(&self, acceptor: &PublicKey) -> Result<(Initiator, Message), Error> {
        let mut state = self.builder()?.remote_public_key(acceptor)?.build_initiator()?;
        let first = next_message(&mut state)?;

        Ok((Initiator(Box::new(state)), first))
    }

    /// Verifies that the first message is addressed to this key pair. Returns the second message.
    pub(crate) fn respond(&self, first: &Message) -> Result<(Responder, Message), Error> {
        let mut state = self.builder()?.build_responder()?;
        state.read_message(first, &mut [])?;
        let second = next_message(&mut state)?;

        Ok((Responder(Box::new(state)), second))
    }

    fn builder(&self) -> Result<Builder<'_>, Error> {
        Builder::with_resolver(PROTOCOL.parse()?, Box::new(Resolver))
            .prologue(&self.prologue)?
            .local_private_key(&self.private)
    }
}

impl Initiator {
    /// Authenticates the acceptor. Returns the last message and the stream's ciphers.
    pub(crate) fn finish(
        mut self,
        second: &Message,
    ) -> Result<(LastMessage, (Sealer, Opener)), Error> {
        self.0.read_message(second, &mut [])?;
        let last = next_message(&mut self.0)?;

        Ok((last, ciphers(Session::new(*self.0, None)?)))
    }
}

impl Responder {
    /// Returns the public key that the dialler has proved, and the stream's ciphers.
    pub(crate) fn finish(
        mut self,
        last: &LastMessage,
    ) -> Result<(PublicKey, (Sealer, Opener)), Error> {
        self.0.read_message(last, &mut [])?;
        let dialler = *self.0.get_remote_static().and_then(<[u8]>::first_chunk).ok_or(Error::Dh)?;

        Ok((dialler, ciphers(Session::new(*self.0, None)?)))
    }
}

fn next_message<const N: usize>(state: &mut HandshakeState) -> Result<[u8; N], Error> {
    let mut message = [0; N];
    state.write_message(&[], &mut message)?;
    Ok(message)
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair").field("public", &self.public).finish_non_exhaustive()
    }
}

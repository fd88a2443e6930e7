//! The Noise handshake, which gives streams forward secrecy.
//!
//! ```text
//! dialler  -> hello, whose salt starts with OFFER
//! acceptor -> response head with the code ACCEPTED, Noise message "psk, e"
//! dialler  -> Noise message "e, ee"
//! ```
//!
//! The hello's tag covers the salt. An acceptor with a key rejects a hello without the offer.
//!
//! The acceptor is the Noise initiator, which saves a round trip. The hello is in the prologue, and
//! the random part of its salt prevents a replay of the first Noise message.

pub mod fuzz;
pub(crate) mod key_pair;
mod resolver;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use snow::{Builder, HandshakeState};

use self::resolver::Resolver;
pub(super) use self::transport::{Decryptor, Encryptor, MAX_FRAME};
use super::{
    HEAD_BYTES, HELLO_BYTES, Nonce, Opener, Refusal, Refused, Sealer, SecurityContext, VERSION,
    crypto::{KeySet, TAG},
    handshake::{Dialling, parts, put},
};

const PROTOCOL: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
/// The salt prefix by which a dialler offers Noise. The other 16 bytes stay random.
const OFFER: &[u8; 8] = b"noise v1";

/// The response head by which an acceptor selects Noise.
pub(crate) const ACCEPTED: [u8; HEAD_BYTES] = [b'p', b'o', b'g', b'o', VERSION, 0x80];
/// Size of either handshake message: an ephemeral public key and a tag.
pub(crate) const MESSAGE_BYTES: usize = 32 + TAG;

type Hello = [u8; HELLO_BYTES];
type Message = [u8; MESSAGE_BYTES];

/// Marks a random salt as an offer. Plaintext mode has no key exchange, so its salt is unchanged.
pub(super) fn offer(security: &SecurityContext, mut salt: Nonce) -> Nonce {
    if security.is_keyed() {
        put(&mut salt, &[OFFER]);
    }
    salt
}

/// Returns whether the acceptor must answer `hello` with Noise.
pub(crate) fn is_offered(security: &SecurityContext, hello: &Hello) -> bool {
    security.is_keyed() && parts(hello).is_some_and(|(_, salt, _)| salt.starts_with(OFFER))
}

/// The acceptor's state while it waits for the dialler's Noise message.
#[derive(Debug)]
pub(crate) struct Accepting(Box<HandshakeState>);

impl Accepting {
    /// Verifies a hello and returns the first Noise message.
    pub(crate) fn start(
        security: &SecurityContext,
        hello: &Hello,
    ) -> Result<(Self, Message), Refused> {
        let (keys, _) = security.verify(hello)?;
        let mut message = [0; MESSAGE_BYTES];
        let mut start = || {
            let mut state = builder(&keys, &prologue(security, hello))?.build_initiator()?;
            state.write_message(&[], &mut message).map(|_| state)
        };
        let state = start().map_err(|_error| (Refusal::Seal, None))?;
        Ok((Self(Box::new(state)), message))
    }

    /// Verifies the dialler's message and returns the stream's ciphers.
    pub(crate) fn finish(
        mut self,
        security: &SecurityContext,
        message: &Message,
    ) -> Result<(Sealer, Opener), snow::Error> {
        self.0.read_message(message, &mut [])?;
        split(*self.0, security)
    }
}

/// Verifies the acceptor's message. Returns the dialler's reply and the stream's ciphers.
pub(crate) fn respond(
    security: &SecurityContext,
    hello: &Hello,
    dialling: &Dialling,
    message: &Message,
) -> Result<(Message, (Sealer, Opener)), snow::Error> {
    let mut state = builder(&dialling.keys, &prologue(security, hello))?.build_responder()?;
    state.read_message(message, &mut [])?;
    let mut reply = [0; MESSAGE_BYTES];
    state.write_message(&[], &mut reply)?;
    Ok((reply, split(state, security)?))
}

/// Binds the handshake to the connection type, protocol version, salt and cluster.
fn prologue(security: &SecurityContext, hello: &Hello) -> Vec<u8> {
    [hello.as_slice(), &ACCEPTED, security.cluster().as_str().as_bytes()].concat()
}

fn builder<'a>(keys: &'a KeySet, prologue: &'a [u8]) -> Result<Builder<'a>, snow::Error> {
    let psk = keys.noise_psk.as_ref().ok_or(snow::Error::Input)?;
    Builder::with_resolver(PROTOCOL.parse()?, Box::new(Resolver))
        .prologue(prologue)?
        .psk(0, psk.bytes())
}

fn split(
    state: HandshakeState,
    security: &SecurityContext,
) -> Result<(Sealer, Opener), snow::Error> {
    transport::Session::new(state, Some(security.clone())).map(ciphers)
}

fn ciphers(session: transport::Session) -> (Sealer, Opener) {
    let session = Arc::new(session);
    (Sealer::noise(Encryptor::new(Arc::clone(&session))), Opener::noise(Decryptor::new(session)))
}

//! The frames of a Noise stream, which stay authenticated across key rotations.
//!
//! ```text
//! plaintext   message   key proofs   number of proofs (u8)
//! ```
//!
//! A key proof is an HMAC of the handshake hash and the sender's role. The sender attaches one for
//! each of its keys to its first frame, and to the first frame after its keys change. The receiver
//! accepts frames only while one of the latest proofs matches one of its own current keys. A
//! rotation therefore interrupts no stream, but a peer that has only removed keys is disconnected.
//!
//! Noise limits a message to 65,535 bytes, so a frame consists of one or more messages. Each has the
//! frame header as associated data, so that frames cannot be split or joined.

use std::{panic::AssertUnwindSafe, sync::Arc};

use hmac::{Hmac, KeyInit, Mac};
use pogo_backend::key::KeyRing;
use sha2::Sha256;
use snow::{HandshakeState, StatelessTransportState};

use crate::wire::{
    MAX_MESSAGE, Refusal, SecurityContext,
    crypto::TAG,
    frame::{FRAME_HEADER, encode_header},
};

/// Maximum plaintext size of one Noise message.
const CHUNK: usize = 65_535 - TAG;
/// Size of a key proof.
const PROOF: usize = 32;

/// Maximum size of a frame body.
pub(in crate::wire) const MAX_FRAME: usize =
    encrypted_length(MAX_MESSAGE + KeyRing::MAX_KEYS * PROOF + 1);

const fn encrypted_length(plaintext: usize) -> usize {
    plaintext + plaintext.div_ceil(CHUNK) * TAG
}

/// The state that both directions of a stream share.
pub(super) struct Session {
    /// Never modified after the handshake, so a panic cannot leave it inconsistent.
    ciphers: AssertUnwindSafe<StatelessTransportState>,
    handshake_hash: Vec<u8>,
    /// The pre-shared keys. `None` if key pairs have authenticated the stream, which then needs no
    /// proofs.
    security: Option<SecurityContext>,
}

impl Session {
    pub(super) fn new(
        state: HandshakeState,
        security: Option<SecurityContext>,
    ) -> Result<Self, snow::Error> {
        let handshake_hash = state.get_handshake_hash().to_vec();
        let ciphers = AssertUnwindSafe(state.into_stateless_transport_mode()?);
        Ok(Self { ciphers, handshake_hash, security })
    }

    /// Returns a counter that increases whenever the pre-shared keys change.
    fn generation(&self) -> Option<u64> {
        self.security.as_ref().map(SecurityContext::generation)
    }

    /// Returns one side's proofs for the current local keys.
    fn proofs(&self, of_initiator: bool) -> Vec<Hmac<Sha256>> {
        let key_sets = self.security.as_ref().map_or_default(SecurityContext::key_sets);
        let proofs = key_sets.iter().filter_map(|keys| {
            let mut mac = Hmac::<Sha256>::new_from_slice(keys.proof_key.as_ref()?.bytes()).ok()?;
            mac.update(&self.handshake_hash);
            mac.update(&[u8::from(of_initiator)]);
            Some(mac)
        });
        proofs.collect()
    }
}

/// The sending direction.
pub(in crate::wire) struct Encryptor {
    session: Arc<Session>,
    nonce: u64,
    /// The generation of the keys for which proofs were last sent.
    proved: Option<u64>,
}

impl Encryptor {
    pub(super) const fn new(session: Arc<Session>) -> Self {
        Self { session, nonce: 0, proved: None }
    }

    /// Replaces the header placeholder at `start` and the message after it by an encrypted frame.
    pub(in crate::wire) fn seal(&mut self, out: &mut Vec<u8>, start: usize) -> Result<(), Refusal> {
        self.append_proofs(out);
        self.encrypt(out, start)
    }

    /// Like [`seal`](Self::seal), for a plaintext that already ends with its key proofs.
    pub(super) fn encrypt(&mut self, out: &mut Vec<u8>, start: usize) -> Result<(), Refusal> {
        let plaintext = out.split_off(start + FRAME_HEADER);
        let length = encrypted_length(plaintext.len());
        let header = encode_header(length)?;
        out.truncate(start);
        out.extend_from_slice(&header);
        out.resize(start + FRAME_HEADER + length, 0);
        let (_, body) = out.split_at_mut(start + FRAME_HEADER);
        for (chunk, message) in plaintext.chunks(CHUNK).zip(body.chunks_mut(CHUNK + TAG)) {
            self.session
                .ciphers
                .write_message_with_additional_data(self.nonce, &header, chunk, message)
                .map_err(|_error| Refusal::Oversized)?;
            self.nonce += 1;
        }
        Ok(())
    }

    fn append_proofs(&mut self, out: &mut Vec<u8>) {
        let generation = self.session.generation();
        let mut count = 0;
        if std::mem::replace(&mut self.proved, generation) != generation {
            for proof in self.session.proofs(self.session.ciphers.is_initiator()) {
                out.extend_from_slice(&proof.finalize().into_bytes());
                count += 1;
            }
        }
        out.push(count);
    }
}

/// The receiving direction.
pub(in crate::wire) struct Decryptor {
    session: Arc<Session>,
    nonce: u64,
    /// The peer's latest proofs, concatenated.
    proofs: Vec<u8>,
    /// The generation of the local keys that matched one of these proofs.
    verified: Option<u64>,
}

impl Decryptor {
    pub(super) const fn new(session: Arc<Session>) -> Self {
        Self { session, nonce: 0, proofs: Vec::new(), verified: None }
    }

    /// Decrypts a frame body and returns its message, which is a prefix of `frame`.
    pub(in crate::wire) fn open<'a>(&mut self, frame: &'a mut [u8]) -> Result<&'a [u8], Refusal> {
        let header = encode_header(frame.len())?;
        // `snow` cannot decrypt in place.
        let ciphertext = frame.to_vec();
        let mut length = 0;
        for message in ciphertext.chunks(CHUNK + TAG) {
            let (_, free) = frame.split_at_mut(length);
            length += self
                .session
                .ciphers
                .read_message_with_additional_data(self.nonce, &header, message, free)
                .map_err(|_error| Refusal::Seal)?;
            self.nonce += 1;
        }
        let (count, rest) = frame.split_at(length).0.split_last().ok_or(Refusal::Truncated)?;
        let end = rest.len().checked_sub(usize::from(*count) * PROOF).ok_or(Refusal::Truncated)?;
        let (message, proofs) = rest.split_at(end);
        if !proofs.is_empty() {
            self.proofs = proofs.to_vec();
            self.verified = None;
        }
        self.verify_proofs()?;
        Ok(message)
    }

    fn verify_proofs(&mut self) -> Result<(), Refusal> {
        let generation = self.session.generation();
        if generation.is_some() && self.verified != generation {
            let expected = self.session.proofs(!self.session.ciphers.is_initiator());
            let is_valid =
                |proof| expected.iter().any(|mac| mac.clone().verify_slice(proof).is_ok());
            if !self.proofs.chunks(PROOF).any(is_valid) {
                return Err(Refusal::Key);
            }
            self.verified = generation;
        }
        Ok(())
    }
}

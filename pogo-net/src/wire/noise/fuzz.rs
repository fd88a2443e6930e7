//! Fuzz properties of Noise streams, used by the gossip fuzz targets.

use std::sync::Arc;

use pogo_backend::key::Key;
use pogo_core::id::ClusterName;

use super::{Accepting, Encryptor, MESSAGE_BYTES, respond, transport::Session};
use crate::wire::{FRAME_HEADER, MAX_MESSAGE, Opener, SecurityContext};

/// Uses `bytes` as a handshake message, as a forged frame, as a message, and as the plaintext of a frame from an
/// authenticated peer, which includes its key proofs.
///
/// # Panics
/// Panics if a forgery is accepted, or if a message does not survive a round trip.
pub fn frames(bytes: &[u8]) {
    let stream = connect(bytes);
    assert!(stream.is_some(), "the handshake failed");
    let Some((mut encryptor, mut opener)) = stream.filter(|_| bytes.len() <= MAX_MESSAGE) else {
        return;
    };
    assert!(opener.open_bytes(&mut bytes.to_vec()).is_err(), "a forged frame was accepted");

    let unsealed = [[0; FRAME_HEADER].as_slice(), bytes].concat();
    let mut frame = unsealed.clone();
    assert_eq!(encryptor.seal(&mut frame, 0), Ok(()));
    assert_eq!(opener.open_bytes(frame.split_at_mut(FRAME_HEADER).1), Ok(bytes));

    let mut frame = unsealed;
    assert_eq!(encryptor.encrypt(&mut frame, 0), Ok(()));
    if let Ok(message) = opener.open_bytes(frame.split_at_mut(FRAME_HEADER).1) {
        assert!(bytes.starts_with(message), "the message is not a prefix of the plaintext");
    }
}

/// Runs a handshake, and returns both ends of the acceptor-to-dialler direction. The dialler first receives `forged`.
fn connect(forged: &[u8]) -> Option<(Encryptor, Opener)> {
    let key = Key::from_bytes([7; Key::BYTES]);
    let security = SecurityContext::new(&ClusterName::new("pogo").ok()?, Some(&key));
    let (hello, dialling) = security.dial([1; 24]).ok()?;
    if let Some(message) = forged.first_chunk::<MESSAGE_BYTES>() {
        let response = respond(&security, &hello, &dialling, message);
        assert!(response.is_err(), "a forged handshake message was accepted");
    }
    let (Accepting(mut state), first) = Accepting::start(&security, &hello).ok()?;
    let (reply, (_, opener)) = respond(&security, &hello, &dialling, &first).ok()?;
    state.read_message(&reply, &mut []).ok()?;
    let session = Session::new(*state, Some(security)).ok()?;
    Some((Encryptor::new(Arc::new(session)), opener))
}

/// Returns plaintexts with no key proof, a missing one and a wrong one, as a seed corpus.
pub fn samples() -> Vec<Vec<u8>> {
    vec![vec![0], b"hi\0".to_vec(), b"hi\x01".to_vec(), vec![1; MESSAGE_BYTES]]
}

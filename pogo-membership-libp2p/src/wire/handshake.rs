//! The symmetric handshake that checks version, cluster name, allow-list and pre-shared key.
//!
//! ```text
//! hello   ->   <- hello     version, cluster name, whether a key is set, nonce
//! answer  ->   <- answer    acceptance with an HMAC under the key, or a rejection reason
//! verdict ->   <- verdict   acceptance, or rejection of the HMAC
//! ```
//!
//! libp2p has already authenticated both peer ids. The HMAC covers both ids and both nonces, so it
//! cannot be replayed or used by another peer. Each side uses its first key and accepts any of its
//! keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Mutex,
};

use hmac::{Hmac, KeyInit, Mac};
use pogo_backend::{
    key::{Key, KeyRing},
    random,
    store::lock,
};
use pogo_core::{
    codec::{Refusal, decode, encode},
    id::ClusterName,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::identity::Identity;

/// The wire protocol version.
pub(crate) const VERSION: u32 = 1;

/// Maximum size of a handshake message, in bytes.
const MAX_BYTES: usize = 1024;

/// Domain separation label for the handshake HMAC. Part of the wire protocol.
const PURPOSE: &[u8] = b"pogo libp2p hello 1";

type Nonce = [u8; 32];
type Proof = [u8; 32];

/// The cluster name and optional pre-shared keys that peers must match.
#[derive(Debug)]
pub(crate) struct SecurityContext {
    cluster: ClusterName,
    ring: Option<KeyRing>,
    /// The key that each connected peer used in its latest handshake.
    peer_keys: Mutex<BTreeMap<Identity, Key>>,
}

impl SecurityContext {
    pub(crate) fn new(cluster: ClusterName, ring: Option<KeyRing>) -> Self {
        Self { cluster, ring, peer_keys: Mutex::default() }
    }

    pub(crate) const fn is_keyed(&self) -> bool {
        self.ring.is_some()
    }

    /// Returns whether `peer` has passed a handshake with a current or former key.
    pub(crate) fn has_authenticated(&self, peer: Identity) -> bool {
        lock(&self.peer_keys).contains_key(&peer)
    }

    /// Returns the connected peers whose key has been removed, and forgets disconnected peers.
    pub(crate) fn peers_with_removed_key(&self, connected: &BTreeSet<Identity>) -> Vec<Identity> {
        let keys = self.keys();

        let mut peers = lock(&self.peer_keys);
        peers.retain(|peer, _| connected.contains(peer));
        peers.iter().filter(|(_, key)| !keys.contains(key)).map(|(peer, _)| *peer).collect()
    }

    fn keys(&self) -> Vec<Key> {
        self.ring.as_ref().map_or_default(KeyRing::keys)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Hello {
    version: u32,
    cluster: String,
    has_key: bool,
    nonce: Nonce,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Answer {
    Welcome(Option<Proof>),
    No(RejectReason),
}

/// The reason for rejecting a peer during the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RejectReason {
    /// The protocol versions differ.
    Version,
    /// The cluster names differ.
    Cluster,
    /// The pre-shared keys differ, or only one side has a key.
    Key,
    /// The peer id is not on the allow-list.
    NotAllowed,
}

/// A handshake failure.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// This side rejected the remote peer.
    Refused(RejectReason),
    /// The remote peer rejected this side.
    Rejected(RejectReason),
    /// The remote peer sent an invalid handshake message.
    Foreign(Refusal),
    /// An I/O error occurred.
    Broke(io::Error),
}

impl RejectReason {
    /// Returns the category for the traffic counters.
    pub(crate) const fn refusal(self) -> Refusal {
        match self {
            Self::Version => Refusal::Version(0),
            Self::Cluster => Refusal::Seal,
            Self::Key | Self::NotAllowed => Refusal::Key,
        }
    }

    /// Returns the error message for the side that rejected `other`.
    pub(crate) fn message_for_rejecter(self, other: Identity) -> String {
        match self {
            Self::NotAllowed => format!("peer {other} is not on this member's allow-list"),
            Self::Version | Self::Cluster | Self::Key => self.message_for_rejected(other),
        }
    }

    /// Returns the error message and remedy for the side that was rejected.
    pub(crate) fn message_for_rejected(self, me: Identity) -> String {
        match self {
            Self::Version => {
                "the peer uses another protocol version: run compatible Pogo versions".to_owned()
            }
            Self::Cluster => "the peer belongs to another cluster: see `cluster`".to_owned(),
            Self::Key => "the peer has another pre-shared key: see `psk`".to_owned(),
            Self::NotAllowed => {
                format!("this member is not on the peer's allow-list: add {me} to that list")
            }
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Broke(error)
    }
}

/// Performs the handshake. Rejects the remote peer if `admits` is `false`.
///
/// # Errors
/// Returns [`HandshakeError`] on failure. A rejected peer has been sent the reason.
///
/// # Cancel safety
/// Not cancel safe: discard the stream if the future is dropped.
pub(crate) async fn run_handshake(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    security: &SecurityContext,
    me: Identity,
    other: Identity,
    admits: bool,
) -> Result<(), HandshakeError> {
    let mine = Hello {
        version: VERSION,
        cluster: security.cluster.as_str().to_owned(),
        has_key: security.is_keyed(),
        nonce: random()?,
    };
    write_message(stream, &mine).await?;
    let theirs: Hello = read_message(stream).await?;

    let reject_reason = reject_reason(&mine, &theirs, admits);
    let answer = reject_reason.map_or_else(
        || Answer::Welcome(proof(security, (me, &mine.nonce), (other, &theirs.nonce))),
        Answer::No,
    );
    write_message(stream, &answer).await?;
    let their_answer: Answer = read_message(stream).await?;

    if let Some(reject_reason) = reject_reason {
        return Err(HandshakeError::Refused(reject_reason));
    }
    let their_proof = match their_answer {
        Answer::No(reject_reason) => return Err(HandshakeError::Rejected(reject_reason)),
        Answer::Welcome(given) => given,
    };

    // Each side accepts any of its own keys, so one HMAC can pass while the other fails.
    // The verdicts give both sides the same result.
    let is_authentic =
        authenticate(security, (other, &theirs.nonce), (me, &mine.nonce), their_proof.as_ref());
    let verdict = if is_authentic { Answer::Welcome(None) } else { Answer::No(RejectReason::Key) };
    write_message(stream, &verdict).await?;

    match read_message(stream).await? {
        _ if !is_authentic => Err(HandshakeError::Refused(RejectReason::Key)),
        Answer::No(reject_reason) => Err(HandshakeError::Rejected(reject_reason)),
        Answer::Welcome(_) => Ok(()),
    }
}

fn reject_reason(mine: &Hello, theirs: &Hello, admits: bool) -> Option<RejectReason> {
    if theirs.version != mine.version {
        Some(RejectReason::Version)
    } else if theirs.cluster != mine.cluster {
        Some(RejectReason::Cluster)
    } else if !admits {
        Some(RejectReason::NotAllowed)
    } else if theirs.has_key != mine.has_key {
        Some(RejectReason::Key)
    } else {
        None
    }
}

/// Builds the HMAC by which `prover` shows that it has `key`.
fn mac(
    security: &SecurityContext,
    key: &Key,
    (prover, prover_nonce): (Identity, &Nonce),
    (other, other_nonce): (Identity, &Nonce),
) -> Option<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.bytes()).ok()?;

    let cluster = security.cluster.as_str().as_bytes();
    for part in [PURPOSE, &prover.key(), &other.key(), prover_nonce, other_nonce, cluster] {
        mac.update(part);
    }
    Some(mac)
}

fn proof(
    security: &SecurityContext,
    prover: (Identity, &Nonce),
    other: (Identity, &Nonce),
) -> Option<Proof> {
    mac(security, security.keys().first()?, prover, other)
        .map(|mac| mac.finalize().into_bytes().into())
}

/// Verifies a peer's HMAC, and records which key it used.
fn authenticate(
    security: &SecurityContext,
    prover: (Identity, &Nonce),
    other: (Identity, &Nonce),
    given: Option<&Proof>,
) -> bool {
    let Some(given) = given else { return !security.is_keyed() };

    let verifies = |key: &Key| {
        mac(security, key, prover, other).is_some_and(|mac| mac.verify_slice(given).is_ok())
    };
    let Some(key) = security.keys().into_iter().find(verifies) else { return false };

    // If this key is removed later, the peer must authenticate again.
    lock(&security.peer_keys).insert(prover.0, key);
    true
}

async fn write_message<T: Serialize>(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &T,
) -> io::Result<()> {
    // The first two bytes are for the length, which is known only after encoding.
    let mut payload = vec![0; 2];
    encode(message, &mut payload).map_err(io::Error::other)?;

    let length = u16::try_from(payload.len() - 2).map_err(io::Error::other)?;
    if let Some(header) = payload.first_chunk_mut() {
        *header = length.to_le_bytes();
    }

    stream.write_all(&payload).await?;
    stream.flush().await
}

async fn read_message<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<T, HandshakeError> {
    let length = usize::from(stream.read_u16_le().await?);
    if length > MAX_BYTES {
        return Err(HandshakeError::Foreign(Refusal::Oversized));
    }

    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    decode(&payload).map_err(HandshakeError::Foreign)
}

/// Asserts that any handshake message decoded from the bytes survives a round trip.
pub(crate) fn assert_stable(payload: &[u8]) {
    fn round_trip<T: Serialize + DeserializeOwned>(payload: &[u8]) {
        let Ok(message) = decode::<T>(payload) else { return };

        let mut once = Vec::new();
        let mut twice = Vec::new();
        let written = encode(&message, &mut once);
        let rewritten = decode::<T>(&once).and_then(|decoded| encode(&decoded, &mut twice));

        assert_eq!((written, rewritten), (Ok(()), Ok(())));
        assert_eq!(once, twice);
    }

    round_trip::<Hello>(payload);
    round_trip::<Answer>(payload);
}

/// Returns one encoded sample of each handshake message.
#[cfg(test)]
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let handshake =
        Hello { version: VERSION, cluster: "pogo".into(), has_key: true, nonce: [3; 32] };
    let mut samples = vec![postcard::to_vec(&handshake).unwrap()];
    for answer in [Answer::Welcome(Some([5; 32])), Answer::No(RejectReason::Key)] {
        samples.push(postcard::to_vec(&answer).unwrap());
    }
    samples
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use libp2p::identity::Keypair;
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    fn security(cluster: &str, key: Option<u8>) -> SecurityContext {
        let key = key.map(|byte| Key::from_bytes([byte; Key::BYTES]));
        SecurityContext::new(ClusterName::new(cluster).unwrap(), key.map(KeyRing::fixed))
    }

    fn peer() -> Identity {
        Identity::of(&Keypair::generate_ed25519()).unwrap()
    }

    async fn meet(
        one: &SecurityContext,
        other: &SecurityContext,
        admits: bool,
    ) -> [Result<(), HandshakeError>; 2] {
        let me = peer();
        let you = peer();
        let (mut here, mut there): (DuplexStream, DuplexStream) = duplex(4096);
        let (one, other) = tokio::join!(
            run_handshake(&mut here, one, me, you, admits),
            run_handshake(&mut there, other, you, me, true),
        );
        [one, other]
    }

    #[tokio::test]
    async fn handshake_succeeds_with_the_same_cluster_and_key() {
        for key in [None, Some(7)] {
            let [one, other] = meet(&security("blue", key), &security("blue", key), true).await;
            assert!(one.is_ok() && other.is_ok(), "{one:?} {other:?}");
        }
    }

    #[tokio::test]
    async fn both_sides_learn_the_rejection_reason() {
        let blue = security("blue", Some(7));
        for (other, admits, reject_reason, is_mutual) in [
            (security("green", Some(7)), true, RejectReason::Cluster, true),
            (security("blue", Some(8)), true, RejectReason::Key, true),
            (security("blue", None), true, RejectReason::Key, true),
            (security("blue", Some(7)), false, RejectReason::NotAllowed, false),
        ] {
            let [one, two] = meet(&blue, &other, admits).await;
            assert_matches!(one, Err(HandshakeError::Refused(it)) if it == reject_reason);
            let told = match two {
                Err(HandshakeError::Refused(it)) if is_mutual => it,
                Err(HandshakeError::Rejected(it)) => it,
                other => panic!("{other:?}"),
            };
            assert_eq!(told, reject_reason);
        }
    }

    #[tokio::test]
    async fn replayed_hmac_is_rejected() {
        let security = security("blue", Some(7));
        let me = peer();
        let you = peer();
        let overheard = proof(&security, (you, &[1; 32]), (me, &[2; 32]));
        let (mut here, mut there) = duplex(4096);
        let handshake =
            Hello { version: VERSION, cluster: "blue".into(), has_key: true, nonce: [1; 32] };
        let replayed = async {
            write_message(&mut there, &handshake).await.unwrap();
            write_message(&mut there, &Answer::Welcome(overheard)).await.unwrap();
            read_message::<Hello>(&mut there).await.unwrap();
            read_message::<Answer>(&mut there).await.unwrap();
            write_message(&mut there, &Answer::Welcome(None)).await.unwrap();
            read_message::<Answer>(&mut there).await.unwrap()
        };
        let (outcome, told) =
            tokio::join!(run_handshake(&mut here, &security, me, you, true), replayed);
        assert_matches!(outcome, Err(HandshakeError::Refused(RejectReason::Key)));
        assert_matches!(told, Answer::No(RejectReason::Key));
    }

    #[tokio::test]
    async fn malformed_hello_is_rejected() {
        for payload in [&[255_u8, 255, 0][..], &[1, 0, 99]] {
            let (mut here, mut there) = duplex(4096);
            there.write_all(payload).await.unwrap();
            let outcome =
                run_handshake(&mut here, &security("blue", None), peer(), peer(), true).await;
            assert_matches!(outcome, Err(HandshakeError::Foreign(_)));
        }
    }
}

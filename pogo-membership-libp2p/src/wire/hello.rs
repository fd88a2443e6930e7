//! The symmetric handshake that checks version, cluster name, allow-list and pre-shared key.
//!
//! ```text
//! hello   ->   <- hello     version, cluster name, whether a key is set, nonce
//! answer  ->   <- answer    acceptance with an HMAC under the key, or a rejection reason
//! verdict ->   <- verdict   acceptance, or rejection of the HMAC
//! ```
//!
//! libp2p has already authenticated both peer ids. The HMAC covers both ids and both nonces, so it
//! cannot be replayed or used by another peer.

use std::io;

use hmac::{Hmac, KeyInit, Mac};
use pogo_core::id::ClusterName;
use pogo_gossip::{
    codec::{Refusal, decode, encode},
    driver::random,
    key::Key,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::identity::Identity;

/// The wire protocol version.
pub(crate) const VERSION: u32 = 1;

/// Maximum size of a handshake message, in bytes.
const LONGEST: usize = 1024;

/// Domain separation label for the handshake HMAC. Part of the wire protocol.
const PURPOSE: &[u8] = b"pogo libp2p hello 1";

type Nonce = [u8; 32];
type Proof = [u8; 32];

/// The cluster name and optional pre-shared key that peers must match.
#[derive(Debug, Clone)]
pub(crate) struct Realm {
    pub(crate) cluster: ClusterName,
    pub(crate) key: Option<Key>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Greeting {
    version: u32,
    cluster: String,
    has_key: bool,
    nonce: Nonce,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Answer {
    Welcome(Option<Proof>),
    No(Objection),
}

/// The reason for rejecting a peer during the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Objection {
    /// The protocol versions differ.
    Version,
    /// The cluster names differ.
    Cluster,
    /// The pre-shared keys differ, or only one side has a key.
    Key,
    /// The peer id is not on the allow-list.
    Stranger,
}

/// A handshake failure.
#[derive(Debug)]
pub(crate) enum Parted {
    /// This side rejected the remote peer.
    Refused(Objection),
    /// The remote peer rejected this side.
    Rejected(Objection),
    /// The remote peer sent an invalid handshake message.
    Foreign(Refusal),
    /// An I/O error occurred.
    Broke(io::Error),
}

impl Objection {
    /// Returns the category for the traffic counters.
    pub(crate) const fn refusal(self) -> Refusal {
        match self {
            Self::Version => Refusal::Version(0),
            Self::Cluster => Refusal::Seal,
            Self::Key | Self::Stranger => Refusal::Key,
        }
    }

    /// Returns the error message for the side that rejected `other`.
    pub(crate) fn told_of(self, other: Identity) -> String {
        match self {
            Self::Stranger => format!("peer {other} is not on this member's allow-list"),
            Self::Version | Self::Cluster | Self::Key => self.told_to(other),
        }
    }

    /// Returns the error message and remedy for the side that was rejected.
    pub(crate) fn told_to(self, me: Identity) -> String {
        match self {
            Self::Version => {
                "the peer uses another protocol version: run compatible Pogo versions".to_owned()
            }
            Self::Cluster => "the peer belongs to another cluster: see `cluster`".to_owned(),
            Self::Key => "the peer has another pre-shared key: see `psk`".to_owned(),
            Self::Stranger => {
                format!("this member is not on the peer's allow-list: add {me} to that list")
            }
        }
    }
}

impl From<io::Error> for Parted {
    fn from(error: io::Error) -> Self {
        Self::Broke(error)
    }
}

/// Performs the handshake. Rejects the remote peer if `admits` is `false`.
///
/// # Errors
/// Returns [`Parted`] on failure. A rejected peer has been sent the reason.
///
/// # Cancel safety
/// Not cancel safe: discard the stream if the future is dropped.
pub(crate) async fn greet(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    realm: &Realm,
    (me, other): (Identity, Identity),
    admits: bool,
) -> Result<(), Parted> {
    let mine = Greeting {
        version: VERSION,
        cluster: realm.cluster.as_str().to_owned(),
        has_key: realm.key.is_some(),
        nonce: random()?,
    };
    say(stream, &mine).await?;
    let theirs: Greeting = hear(stream).await?;
    let objection = objection(&mine, &theirs, admits);
    let prove = |(one, its), (two, others)| proof(realm, (one, its), (two, others));
    let answer = objection.map_or_else(
        || Answer::Welcome(prove((me, &mine.nonce), (other, &theirs.nonce))),
        Answer::No,
    );
    say(stream, &answer).await?;
    let their_answer: Answer = hear(stream).await?;
    if let Some(objection) = objection {
        return Err(Parted::Refused(objection));
    }
    let given = match their_answer {
        Answer::No(objection) => return Err(Parted::Rejected(objection)),
        Answer::Welcome(given) => given,
    };
    let is_right = is_proof(realm, (other, &theirs.nonce), (me, &mine.nonce), given.as_ref());
    let verdict = if is_right { Answer::Welcome(None) } else { Answer::No(Objection::Key) };
    say(stream, &verdict).await?;
    match hear(stream).await? {
        _ if !is_right => Err(Parted::Refused(Objection::Key)),
        Answer::No(objection) => Err(Parted::Rejected(objection)),
        Answer::Welcome(_) => Ok(()),
    }
}

fn objection(mine: &Greeting, theirs: &Greeting, admits: bool) -> Option<Objection> {
    if theirs.version != mine.version {
        Some(Objection::Version)
    } else if theirs.cluster != mine.cluster {
        Some(Objection::Cluster)
    } else if !admits {
        Some(Objection::Stranger)
    } else if theirs.has_key != mine.has_key {
        Some(Objection::Key)
    } else {
        None
    }
}

/// Builds the HMAC by which `prover` shows that it has the pre-shared key, if one is set.
fn mac(
    realm: &Realm,
    (prover, its): (Identity, &Nonce),
    (other, others): (Identity, &Nonce),
) -> Option<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(realm.key.as_ref()?.bytes()).ok()?;
    for part in
        [PURPOSE, &prover.key(), &other.key(), its, others, realm.cluster.as_str().as_bytes()]
    {
        mac.update(part);
    }
    Some(mac)
}

fn proof(realm: &Realm, prover: (Identity, &Nonce), other: (Identity, &Nonce)) -> Option<Proof> {
    mac(realm, prover, other).map(|mac| mac.finalize().into_bytes().into())
}

fn is_proof(
    realm: &Realm,
    prover: (Identity, &Nonce),
    other: (Identity, &Nonce),
    given: Option<&Proof>,
) -> bool {
    match (mac(realm, prover, other), given) {
        (None, None) => true,
        (Some(mac), Some(given)) => mac.verify_slice(given).is_ok(),
        (Some(_), None) | (None, Some(_)) => false,
    }
}

async fn say<T: Serialize>(stream: &mut (impl AsyncWrite + Unpin), what: &T) -> io::Result<()> {
    let mut said = vec![0; 2];
    encode(what, &mut said).map_err(io::Error::other)?;
    let length = u16::try_from(said.len() - 2).map_err(io::Error::other)?;
    if let Some(header) = said.first_chunk_mut() {
        *header = length.to_le_bytes();
    }
    stream.write_all(&said).await?;
    stream.flush().await
}

async fn hear<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T, Parted> {
    let length = usize::from(stream.read_u16_le().await?);
    if length > LONGEST {
        return Err(Parted::Foreign(Refusal::Oversized));
    }
    let mut said = vec![0; length];
    stream.read_exact(&mut said).await?;
    decode(&said).map_err(Parted::Foreign)
}

/// Asserts that any handshake message decoded from the bytes survives a round trip.
pub(crate) fn assert_stable(said: &[u8]) {
    fn again<T: Serialize + DeserializeOwned>(said: &[u8]) {
        let Ok(message) = decode::<T>(said) else { return };
        let (mut once, mut twice) = (Vec::new(), Vec::new());
        let written = encode(&message, &mut once);
        let read = decode::<T>(&once).and_then(|it| encode(&it, &mut twice));
        assert_eq!((written, read), (Ok(()), Ok(())));
        assert_eq!(once, twice);
    }
    again::<Greeting>(said);
    again::<Answer>(said);
}

/// Returns one encoded sample of each handshake message.
#[cfg(test)]
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let greeting =
        Greeting { version: VERSION, cluster: "pogo".into(), has_key: true, nonce: [3; 32] };
    let mut samples = vec![postcard::to_allocvec(&greeting).unwrap()];
    for answer in [Answer::Welcome(Some([5; 32])), Answer::No(Objection::Key)] {
        samples.push(postcard::to_allocvec(&answer).unwrap());
    }
    samples
}

#[cfg(test)]
mod tests {
    use libp2p::identity::Keypair;
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    fn realm(cluster: &str, key: Option<u8>) -> Realm {
        let key = key.map(|byte| Key::from_bytes([byte; Key::BYTES]));
        Realm { cluster: ClusterName::new(cluster).unwrap(), key }
    }

    fn peer() -> Identity {
        Identity::of(&Keypair::generate_ed25519()).unwrap()
    }

    async fn meet(one: &Realm, other: &Realm, admits: bool) -> [Result<(), Parted>; 2] {
        let (me, you) = (peer(), peer());
        let (mut here, mut there): (DuplexStream, DuplexStream) = duplex(4096);
        let (one, other) = tokio::join!(
            greet(&mut here, one, (me, you), admits),
            greet(&mut there, other, (you, me), true),
        );
        [one, other]
    }

    #[tokio::test]
    async fn ends_with_one_cluster_and_one_key_welcome_each_other() {
        for key in [None, Some(7)] {
            let [one, other] = meet(&realm("blue", key), &realm("blue", key), true).await;
            assert!(one.is_ok() && other.is_ok(), "{one:?} {other:?}");
        }
    }

    #[tokio::test]
    async fn both_ends_hear_why_they_do_not_belong_together() {
        let blue = realm("blue", Some(7));
        for (other, admits, objection, is_mutual) in [
            (realm("green", Some(7)), true, Objection::Cluster, true),
            (realm("blue", Some(8)), true, Objection::Key, true),
            (realm("blue", None), true, Objection::Key, true),
            (realm("blue", Some(7)), false, Objection::Stranger, false),
        ] {
            let [one, two] = meet(&blue, &other, admits).await;
            assert!(matches!(one, Err(Parted::Refused(it)) if it == objection), "{one:?}");
            let told = match two {
                Err(Parted::Refused(it)) if is_mutual => it,
                Err(Parted::Rejected(it)) => it,
                other => panic!("{other:?}"),
            };
            assert_eq!(told, objection);
        }
    }

    #[tokio::test]
    async fn proof_that_was_overheard_is_refused_in_another_greeting() {
        let realm = realm("blue", Some(7));
        let (me, you) = (peer(), peer());
        let overheard = proof(&realm, (you, &[1; 32]), (me, &[2; 32]));
        let (mut here, mut there) = duplex(4096);
        let greeting =
            Greeting { version: VERSION, cluster: "blue".into(), has_key: true, nonce: [1; 32] };
        let replayed = async {
            say(&mut there, &greeting).await.unwrap();
            say(&mut there, &Answer::Welcome(overheard)).await.unwrap();
            hear::<Greeting>(&mut there).await.unwrap();
            hear::<Answer>(&mut there).await.unwrap();
            say(&mut there, &Answer::Welcome(None)).await.unwrap();
            hear::<Answer>(&mut there).await.unwrap()
        };
        let (greeted, told) = tokio::join!(greet(&mut here, &realm, (me, you), true), replayed);
        assert!(matches!(greeted, Err(Parted::Refused(Objection::Key))), "{greeted:?}");
        assert!(matches!(told, Answer::No(Objection::Key)), "{told:?}");
    }

    #[tokio::test]
    async fn what_is_no_greeting_is_foreign() {
        for said in [&[255_u8, 255, 0][..], &[1, 0, 99]] {
            let (mut here, mut there) = duplex(4096);
            there.write_all(said).await.unwrap();
            let greeted = greet(&mut here, &realm("blue", None), (peer(), peer()), true).await;
            assert!(matches!(greeted, Err(Parted::Foreign(_))), "{greeted:?}");
        }
    }
}

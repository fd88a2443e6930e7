//! The wire format: length-prefixed frames on a libp2p stream.
//!
//! libp2p encrypts the stream and authenticates both ends, so each frame is validated against its
//! sender. An engine id must match its peer's key, and forwarded owned records must carry their
//! owner's signatures.

pub(crate) mod address_record;
pub(crate) mod handshake;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod signature;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use pogo_core::codec::{MAX_MESSAGE, Refusal, decode, encode};
use pogo_gossip::{
    driver::{
        compression::decompress,
        link::{Decoder, Encoder, FRAME_HEADER},
    },
    message::Message,
    owned_records::{Delta, RecordSignature},
    peer::{PeerId, Update},
    swim::Packet,
};
use serde::{Deserialize, Serialize};

use self::{address_record::AddressRecord, signature::check};
use crate::identity::Identity;

/// The decoded contents of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Payload {
    /// A reliable engine message.
    Message(Message<Identity>),
    /// A best-effort SWIM packet, which the sender drops if its queue is full.
    Datagram(Packet<Identity>),
    /// Signed address records of peers.
    Places(Vec<AddressRecord>),
}

/// A frame for deserialization. The variant order is part of the wire format.
#[derive(Debug, Deserialize)]
enum Frame {
    Message(Message<Identity>),
    Datagram(Packet<Identity>),
    Places(Vec<AddressRecord>),
    Owned(Delta, Signatures<Vec<u8>>),
}

/// The borrowed form of `Frame`, for serialization. The variants must match.
#[derive(Debug, Serialize)]
enum FrameRef<'a> {
    Message(&'a Message<Identity>),
    Datagram(&'a Packet<Identity>),
    Places(&'a [AddressRecord]),
    Owned(&'a Delta, Signatures<&'a [u8]>),
}

/// The signatures of a delta and its changes.
#[derive(Debug, Serialize, Deserialize)]
struct Signatures<B> {
    /// The distinct signatures.
    all: Vec<B>,
    /// One-based indices into `all`: first for the delta, then for each change. 0 means unsigned.
    of: Vec<u32>,
}

/// Appends a frame.
fn frame(frame: &FrameRef<'_>, out: &mut Vec<u8>) -> Result<(), Refusal> {
    // The header holds the length, which is known only after encoding.
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEADER]);

    let framed = encode(frame, out).and_then(|()| {
        let (header, payload) = out
            .get_mut(start..)
            .and_then(|appended| appended.split_first_chunk_mut::<FRAME_HEADER>())
            .ok_or(Refusal::Truncated)?;
        if payload.len() > MAX_MESSAGE {
            return Err(Refusal::Oversized);
        }

        *header = u32::try_from(payload.len()).map_err(|_error| Refusal::Oversized)?.to_le_bytes();
        Ok(())
    });

    if framed.is_err() {
        out.truncate(start);
    }
    framed
}

/// Appends a frame whose body is already encoded.
pub(crate) fn encoded(body: &[u8], out: &mut Vec<u8>) -> Result<(), Refusal> {
    let length = u32::try_from(body.len()).map_err(|_error| Refusal::Oversized)?;
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(body);
    Ok(())
}

/// Appends the frame of a datagram.
pub(crate) fn datagram(packet: &Packet<Identity>, out: &mut Vec<u8>) -> Result<(), Refusal> {
    frame(&FrameRef::Datagram(packet), out)
}

/// Appends a frame of address records.
pub(crate) fn places(places: &[AddressRecord], out: &mut Vec<u8>) -> Result<(), Refusal> {
    frame(&FrameRef::Places(places), out)
}

/// Encodes engine messages as frames.
#[derive(Debug)]
pub(crate) struct Writer;

impl Encoder for Writer {
    type Message = Message<Identity>;

    fn encode(&mut self, message: &Message<Identity>, out: &mut Vec<u8>) -> Result<(), Refusal> {
        if let Message::Owned(delta) = message {
            return frame(&FrameRef::Owned(delta, Signatures::of(delta)), out);
        }
        frame(&FrameRef::Message(message), out)
    }

    fn is_part(message: &Message<Identity>) -> bool {
        message.is_part()
    }
}

impl<'a> Signatures<&'a [u8]> {
    fn of(delta: &'a Delta) -> Self {
        let mut all = Vec::new();
        let mut indices = Vec::new();
        let mut last: Option<(&RecordSignature, u32)> = None;
        let mut known: BTreeMap<&[u8], u32> = BTreeMap::new();

        let changes = delta.members.iter().flat_map(|member| &member.changes);
        let change_proofs = changes.map(|change| &change.proof);
        for proof in std::iter::once(&delta.proof).chain(change_proofs) {
            let Some(proof) = proof else {
                indices.push(0);
                continue;
            };

            // Changes that share a signature are usually adjacent, so try the previous one first.
            let number = match last.filter(|(previous, _)| previous.is(proof)) {
                Some((_, number)) => number,
                None => *known.entry(proof.bytes()).or_insert_with(|| {
                    all.push(proof.bytes());
                    u32::try_from(all.len()).unwrap_or_default()
                }),
            };
            last = Some((proof, number));
            indices.push(number);
        }

        Self { all, of: indices }
    }
}

/// Decodes one peer's frames and rejects those that impersonate another peer.
#[derive(Debug)]
pub(crate) struct Reader {
    /// The authenticated remote peer.
    pub(crate) peer: Identity,
}

impl Decoder for Reader {
    type Message = Payload;

    fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
        match usize::try_from(u32::from_le_bytes(header)) {
            Ok(0) => Err(Refusal::Truncated),
            Ok(length) if length <= MAX_MESSAGE => Ok(length),
            Ok(_) | Err(_) => Err(Refusal::Oversized),
        }
    }

    fn decode(&mut self, frame: &mut [u8]) -> Result<(Payload, usize), Refusal> {
        let body = decompress(frame)?;
        let payload = read(&body)?;
        if self.is_authorized(&payload) { Ok((payload, body.len())) } else { Err(Refusal::Seal) }
    }

    fn sign_of_life(&self) -> Payload {
        Payload::Message(Message::OwnedAck(0))
    }
}

/// Decodes a frame body.
pub(crate) fn read(frame: &[u8]) -> Result<Payload, Refusal> {
    Ok(match decode::<Frame>(frame)? {
        // Deltas must use `Frame::Owned`, which carries their signatures.
        Frame::Message(Message::Owned(_)) => return Err(Refusal::Malformed),
        Frame::Message(message) => Payload::Message(message),
        Frame::Datagram(packet) => Payload::Datagram(packet),
        Frame::Places(places) => Payload::Places(places),
        Frame::Owned(delta, proofs) => Payload::Message(Message::Owned(proofs.join(delta)?)),
    })
}

impl Signatures<Vec<u8>> {
    /// Attaches the signatures to the delta and its changes.
    fn join(self, mut delta: Delta) -> Result<Delta, Refusal> {
        let all: Vec<RecordSignature> =
            self.all.iter().map(|bytes| RecordSignature::new(bytes)).collect();
        let mut indices = self.of.into_iter();

        let changes = delta.members.iter_mut().flat_map(|member| &mut member.changes);
        let change_proofs = changes.map(|change| &mut change.proof);
        for proof in std::iter::once(&mut delta.proof).chain(change_proofs) {
            let number = usize::try_from(indices.next().ok_or(Refusal::Malformed)?);
            let number = number.map_err(|_error| Refusal::Malformed)?;
            *proof = match number.checked_sub(1) {
                None => None,
                Some(index) => Some(all.get(index).ok_or(Refusal::Malformed)?.clone()),
            };
        }

        if indices.next().is_some() { Err(Refusal::Malformed) } else { Ok(delta) }
    }
}

impl Reader {
    /// Returns whether the remote peer is authorized to send this payload.
    pub(crate) fn is_authorized(&self, payload: &Payload) -> bool {
        match payload {
            Payload::Datagram(packet) | Payload::Message(Message::Swim(packet)) => {
                self.peer.has(packet.from) && ids_match_keys(&packet.updates)
            }
            Payload::Message(Message::Hello(hello)) => {
                hello.addr == self.peer && self.is(hello.peer) && ids_match_keys(&hello.peers)
            }
            Payload::Message(Message::Owned(delta)) => self.is(delta.owner) || check(delta),
            // Any peer may send the other messages. Address records are verified when they are
            // merged.
            Payload::Message(_) | Payload::Places(_) => true,
        }
    }

    fn is(&self, engine: PeerId) -> bool {
        self.peer.has(engine)
    }
}

/// Returns whether each update's engine id matches the public key given as its address.
fn ids_match_keys(updates: &[Update<Identity>]) -> bool {
    updates.iter().all(|update| update.addr.has(update.peer))
}

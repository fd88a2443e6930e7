use std::net::SocketAddr;

use pogo_core::{
    codec::MAX_MESSAGE,
    id::{BootId, ClusterName, Scope},
    record::{Key as RecordKey, Record, Stage, Stamp, Version},
    time::WallTime,
};
use pogo_gossip::shared_records::ScopedKey;
use pogo_net::wire::{Reject, SecurityContext, VERSION, check_answer_head, check_hello_head};

use super::*;
use crate::{
    key::Key,
    message::{Hello, Message},
    peer::{Life, PeerId, Update},
    swim::{Body, Packet},
};

fn security(cluster: &str, key: Option<u8>) -> SecurityContext {
    let key = key.map(|byte| Key::from_bytes([byte; Key::BYTES]));
    SecurityContext::new(&ClusterName::new(cluster).unwrap(), key.as_ref())
}

/// Returns one security context with a key and one without.
fn contexts() -> [SecurityContext; 2] {
    [security("pogo", Some(7)), security("pogo", None)]
}

fn update(number: u16) -> Update {
    Update {
        peer: PeerId::from_random(u128::from(number) << 96),
        addr: SocketAddr::from(([10, 0, 0, 1], number)),
        refutation: 1,
        owned: 300,
        life: Life::Suspect,
    }
}

fn packet() -> Packet {
    let from = PeerId::from_random(1);
    let to = PeerId::from_random(u128::MAX);
    Packet { from, body: Body::Ping { to, probe: 9 }, updates: (0..10).map(update).collect() }
}

fn put(len: usize) -> Message {
    let value = vec![5; len];
    let version = Version::of(9, BootId::from_random(3), Some(&value));
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.into()) };
    let key = ScopedKey { scope: Scope::new("monitors").unwrap(), key: RecordKey::new("spec/a") };
    Message::Put { batch: 1, records: vec![(key, record)], more: false }
}

fn hello() -> Message {
    Message::Hello(Hello {
        peer: PeerId::from_random(1),
        addr: SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 7946)),
        wall: WallTime::from_millis(1_700_000_000_000),
        peers: (0..100).map(update).collect(),
    })
}

/// The ciphers at both ends of a connection in plaintext mode. `pogo-net` tests those of Noise.
struct Stream {
    dialler: (Sealer, Opener),
    acceptor: (Sealer, Opener),
}

fn stream(
    dialler: &SecurityContext,
    acceptor: &SecurityContext,
    salt: u8,
) -> Result<Stream, (Refusal, Reject)> {
    let (hello, dialling) = dialler.dial([salt; 24]).unwrap();
    let welcome = acceptor
        .accept(&hello, &[salt + 1; 24])
        .map_err(|(refusal, answer)| (refusal, check_answer_head(answer.unwrap()).unwrap_err()))?;
    let (mut sealer, opener) = dialling.welcomed(&welcome.answer).unwrap();
    let mut proof = Vec::new();
    sealer.prove(&mut proof).unwrap();
    let mut acceptor = (welcome.sealer, welcome.opener);
    let mut frames = frames(&acceptor.1, &proof);
    acceptor.1.check_proof(&mut frames[0]).unwrap();
    Ok(Stream { dialler: (sealer, opener), acceptor })
}

/// Splits a byte stream into frame bodies.
fn frames(opener: &Opener, mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk() {
        let (frame, rest) = rest.split_at(opener.length(*header).unwrap());
        frames.push(frame.to_vec());
        bytes = rest;
    }
    frames
}

#[test]
fn datagram_round_trips() {
    for security in contexts() {
        let mut datagram = security.seal_datagram(&packet(), &[1; 24]).unwrap();
        assert_eq!(security.open_datagram::<Packet>(&mut datagram), Ok(packet()));
    }
}

#[test]
fn datagram_is_encrypted_if_a_key_is_set() {
    let [keyed, plain] = contexts();
    let seen = |security: &SecurityContext| {
        let datagram = security.seal_datagram(&packet(), &[1; 24]).unwrap();
        datagram.windows(16).any(|window| window == [255; 16])
    };
    assert!(!seen(&keyed));
    // The target's id is varint-encoded, so all but its last byte are ones in plain text.
    assert!(seen(&plain));
}

#[test]
fn datagram_with_another_key_or_cluster_is_rejected() {
    let ours = security("pogo", Some(7));
    for (theirs, refusal) in [
        (security("pogo", Some(8)), Refusal::Key),
        (security("pogo", None), Refusal::Key),
        (security("other", Some(7)), Refusal::Seal),
    ] {
        let mut datagram = theirs.seal_datagram(&packet(), &[1; 24]).unwrap();
        assert_eq!(ours.open_datagram::<Packet>(&mut datagram), Err(refusal));
    }
    let mut datagram = security("other", None).seal_datagram(&packet(), &[1; 24]).unwrap();
    assert_eq!(security("pogo", None).open_datagram::<Packet>(&mut datagram), Err(Refusal::Seal));
}

#[test]
fn altered_or_truncated_datagram_is_rejected() {
    for security in contexts() {
        let whole = security.seal_datagram(&packet(), &[1; 24]).unwrap();
        for at in 0..whole.len() {
            let mut altered = whole.clone();
            altered[at] ^= 1;
            assert!(security.open_datagram::<Packet>(&mut altered).is_err(), "byte {at}");
            assert!(
                security.open_datagram::<Packet>(&mut whole[..at].to_vec()).is_err(),
                "truncated at {at}"
            );
        }
        assert_eq!(security.open_datagram::<Packet>(&mut [VERSION; 2000]), Err(Refusal::Oversized));
        assert_eq!(security.open_datagram::<Packet>(&mut [9; 60]), Err(Refusal::Version(9)));
    }
}

#[test]
fn oversized_packet_is_not_sealed() {
    let packet = Packet { updates: (0..100).map(update).collect(), ..packet() };
    assert_eq!(contexts()[0].seal_datagram(&packet, &[1; 24]), Err(Refusal::Oversized));
}

#[test]
fn stream_delivers_messages_in_order_in_both_directions() {
    let security = security("pogo", None);
    let mut stream = stream(&security, &security, 1).unwrap();
    let sent = [hello(), put(10), Message::InStep, put(1024 * 1024)];
    for (from, to) in [
        (&mut stream.dialler.0, &mut stream.acceptor.1),
        (&mut stream.acceptor.0, &mut stream.dialler.1),
    ] {
        let mut bytes = Vec::new();
        for message in &sent {
            from.seal(message, &mut bytes).unwrap();
        }
        let received: Vec<_> =
            frames(to, &bytes).iter_mut().map(|frame| to.open::<Message>(frame).unwrap()).collect();
        assert_eq!(received, sent);
    }
}

#[test]
fn replayed_reordered_reflected_and_spliced_frames_are_rejected() {
    let security = security("pogo", None);
    let mut bytes = Vec::new();
    let mut one = stream(&security, &security, 1).unwrap();
    one.dialler.0.seal(&put(1), &mut bytes).unwrap();
    one.dialler.0.seal(&put(2), &mut bytes).unwrap();
    let sent = frames(&one.acceptor.1, &bytes);

    let mut later = stream(&security, &security, 1).unwrap();
    assert_eq!(
        later.acceptor.1.open::<Message>(&mut sent[1].clone()),
        Err(Refusal::Seal),
        "skipped frame"
    );
    assert_eq!(
        later.dialler.1.open::<Message>(&mut sent[0].clone()),
        Err(Refusal::Seal),
        "reflected frame"
    );
    let mut other = stream(&security, &security, 2).unwrap();
    assert_eq!(
        other.acceptor.1.open::<Message>(&mut sent[0].clone()),
        Err(Refusal::Seal),
        "spliced frame"
    );

    assert_eq!(one.acceptor.1.open::<Message>(&mut sent[0].clone()), Ok(put(1)));
    assert_eq!(
        one.acceptor.1.open::<Message>(&mut sent[0].clone()),
        Err(Refusal::Seal),
        "replayed frame"
    );
}

#[test]
fn oversized_frame_is_neither_sent_nor_accepted() {
    let security = security("pogo", None);
    let mut stream = stream(&security, &security, 1).unwrap();
    let mut bytes = vec![1, 2, 3];
    assert_eq!(stream.dialler.0.seal(&put(MAX_MESSAGE), &mut bytes), Err(Refusal::Oversized));
    assert_eq!(bytes, [1, 2, 3]);
    // The stream remains usable.
    bytes.clear();
    stream.dialler.0.seal(&put(1), &mut bytes).unwrap();
    let opener = &mut stream.acceptor.1;
    assert_eq!(opener.open::<Message>(&mut frames(opener, &bytes)[0]), Ok(put(1)));

    assert_eq!(opener.length(u32::MAX.to_le_bytes()), Err(Refusal::Oversized));
    assert_eq!(opener.length(15_u32.to_le_bytes()), Err(Refusal::Truncated));
}

#[test]
fn non_empty_frame_is_rejected_before_authentication() {
    let security = security("pogo", None);
    let (hello, _) = security.dial([1; 24]).unwrap();
    let mut welcome = security.accept(&hello, &[2; 24]).unwrap();
    assert_eq!(welcome.opener.length(17_u32.to_le_bytes()), Err(Refusal::Oversized));
    // Replaying another peer's hello does not complete the handshake.
    assert_eq!(welcome.opener.check_proof(&mut [0; 16]), Err(Refusal::Seal));
}

#[test]
fn key_or_cluster_mismatch_is_rejected_with_the_reason() {
    for (dialler, acceptor, reject) in [
        (security("pogo", Some(1)), security("pogo", Some(2)), Reject::Key),
        (security("pogo", None), security("pogo", Some(2)), Reject::KeyMissing),
        (security("pogo", Some(1)), security("pogo", None), Reject::KeyUnwanted),
        (security("pogo", Some(1)), security("other", Some(1)), Reject::Cluster),
        (security("pogo", None), security("other", None), Reject::Cluster),
    ] {
        let rejected = stream(&dialler, &acceptor, 1).map(drop).unwrap_err().1;
        assert_eq!(rejected, reject);
    }
}

#[test]
fn version_mismatch_gets_a_reply_and_a_foreign_protocol_does_not() {
    let security = security("pogo", None);
    let (mut hello, _) = security.dial([1; 24]).unwrap();
    hello[4] = 2;
    let (refusal, answer) = security.accept(&hello, &[2; 24]).unwrap_err();
    assert_eq!(refusal, Refusal::Version(2));
    assert_eq!(answer, Some(*b"pogo\x01\x01"));
    assert_eq!(check_answer_head(*b"pogo\x02\x01"), Err(Reject::Version(2)));
    let (refusal, answer) = check_hello_head(*b"GET / ").unwrap_err();
    assert_eq!((refusal, answer), (Refusal::Foreign, None));
    assert_eq!(check_answer_head(*b"HTTP/1"), Err(Reject::Foreign));
}

#[test]
fn unauthenticated_response_is_rejected() {
    let security = security("pogo", None);
    let (hello, dialling) = security.dial([1; 24]).unwrap();
    let mut answer = security.accept(&hello, &[2; 24]).unwrap().answer;
    answer[20] ^= 1;
    assert_eq!(dialling.welcomed(&answer).map(drop), Err(Reject::Foreign));
    // A valid response to a different hello is rejected too.
    let (_, dialling) = security.dial([3; 24]).unwrap();
    let answer = security.accept(&hello, &[2; 24]).unwrap().answer;
    assert_eq!(dialling.welcomed(&answer).map(drop), Err(Reject::Foreign));
}

#[test]
fn false_length_prefix_causes_no_large_allocation() {
    // A `Put` that announces 2^63 records but contains none.
    let mut bytes = vec![6, 1];
    bytes.extend([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
    assert_eq!(codec::decode::<Message>(&bytes), Err(Refusal::Malformed));
    // An unknown message type, and a valid message with trailing bytes.
    assert_eq!(codec::decode::<Message>(&[99]), Err(Refusal::Malformed));
    assert_eq!(codec::decode::<Message>(&[4, 0]), Err(Refusal::Malformed));
    assert_eq!(codec::decode::<Message>(&[4]), Ok(Message::InStep));
}

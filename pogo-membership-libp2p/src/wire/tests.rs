//! Tests frame encoding and sender authorization.

use pogo_core::codec::{MAX_MESSAGE, Refusal};
use pogo_gossip::{
    driver::link::{Decoder, Encoder, FRAME_HEADER},
    message::Message,
    owned_records::Delta,
    swim::Body,
};

use super::{
    Payload, Reader, Writer, datagram, places, read,
    samples::{address_record, delta, keypair, messages, packet, peer, speaker},
};
use crate::{identity::Identity, wire::address_record::AddressRecord};

fn heard(from: Identity, message: &Message<Identity>) -> Result<Payload, Refusal> {
    let mut frame = Vec::new();
    Writer.encode(message, &mut frame).unwrap();
    Reader { peer: from }.decode(&mut frame[FRAME_HEADER..]).map(|(payload, _)| payload)
}

#[test]
fn frames_round_trip() {
    for message in messages() {
        assert_eq!(heard(speaker(), &message), Ok(Payload::Message(message)));
    }
    let mut frame = Vec::new();
    let packet = packet(Body::Gossip);
    datagram(&packet, &mut frame).unwrap();
    assert_eq!(read(&frame[FRAME_HEADER..]), Ok(Payload::Datagram(packet)));
    let mut frame = Vec::new();
    places(&[address_record()], &mut frame).unwrap();
    assert_eq!(read(&frame[FRAME_HEADER..]), Ok(Payload::Places(vec![address_record()])));
}

#[test]
fn impersonation_is_rejected() {
    for message in &messages()[..2] {
        assert_eq!(heard(peer(2), message), Err(Refusal::Seal), "{message:?}");
    }
    // An engine id paired with another peer's key is rejected too.
    let Message::Hello(mut hello) = messages().remove(0) else { panic!("expected Hello") };
    hello.peers[1].addr = peer(9);
    assert_eq!(heard(speaker(), &Message::Hello(hello)), Err(Refusal::Seal));
}

#[test]
fn forwarded_records_require_the_owners_signature() {
    let owned = |delta: &Delta| heard(peer(3), &Message::Owned(delta.clone()));
    let real = delta(1);
    assert_eq!(
        owned(&real),
        Ok(Payload::Message(Message::Owned(real.clone()))),
        "a forwarded record should be accepted"
    );

    let altered = |alter: fn(&mut Delta)| {
        let mut forged = real.clone();
        alter(&mut forged);
        owned(&forged)
    };
    let forgeries: [fn(&mut Delta); 9] = [
        // An empty delta to a version that the owner never reached.
        |it| {
            it.to = u64::MAX;
            it.members = Vec::new();
        },
        |it| it.to += 1,
        |it| it.proof = None,
        |it| it.members[0].changes[1].value = Some(bytes::Bytes::from_static(b"stopped")),
        |it| it.members[0].changes[1].value = None,
        |it| it.members[0].changes[1].number = 9,
        |it| it.members[0].changes[1].proof = None,
        |it| it.members[0].boot = pogo_core::id::BootId::from_random(2),
        |it| it.owner = peer(2).engine(1),
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        assert_eq!(altered(forge), Err(Refusal::Seal), "forgery {number}");
    }
    // The forwarder's own signature is not accepted either.
    let mut forged = delta(3);
    forged.owner = real.owner;
    assert_eq!(owned(&forged), Err(Refusal::Seal));
}

#[test]
fn address_record_requires_its_peers_signature() {
    assert!(address_record().is_genuine());
    let forged = AddressRecord::new(&keypair(3), peer(2), 5, &[]).unwrap();
    assert!(!forged.is_genuine());
    let mut moved = address_record();
    moved.version += 1;
    assert!(!moved.is_genuine());
}

#[test]
fn frame_that_is_too_long_is_refused_by_its_header() {
    let reader = Reader { peer: speaker() };
    let length = |length: usize| reader.length(u32::try_from(length).unwrap().to_le_bytes());
    assert_eq!(length(MAX_MESSAGE), Ok(MAX_MESSAGE));
    assert_eq!(length(MAX_MESSAGE + 1), Err(Refusal::Oversized));
    assert_eq!(length(0), Err(Refusal::Truncated));
}

use std::assert_matches;

use pogo_backend::key::{Key, KeyRing};
use pogo_core::id::ClusterName;
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;
use crate::{
    stream::{Failed, SecurityContexts, accept_handshake, dial_handshake},
    wire::{FRAME_HEADER, MAX_MESSAGE, Reject, check_answer_head},
};

type Ciphers = (Sealer, Opener);

/// A member with its own key file.
struct Member {
    file: NamedTempFile,
    ring: KeyRing,
    security: SecurityContext,
}

impl Member {
    fn new(keys: &[u8]) -> Self {
        let file = NamedTempFile::new().unwrap();
        write_keys(&file, keys);
        let ring = KeyRing::watch(&file).unwrap();
        let cluster = ClusterName::new("pogo").unwrap();
        Self { file, security: SecurityContext::with_keys(&cluster, Some(ring.clone())), ring }
    }

    fn set_keys(&self, keys: &[u8]) {
        write_keys(&self.file, keys);
        self.ring.reload().unwrap();
    }

    fn hello(&self, salt: u8) -> (Hello, Dialling) {
        self.security.dial([salt; 24]).unwrap()
    }

    fn connect(&self, to: &Self) -> (Ciphers, Ciphers) {
        let (hello, dialling) = self.hello(1);
        let (accepting, first) = Accepting::start(&to.security, &hello).unwrap();
        let (reply, ours) = respond(&self.security, &hello, &dialling, &first).unwrap();
        (ours, accepting.finish(&to.security, &reply).unwrap())
    }

    fn send_datagram(&self, to: &Self) -> Result<u8, Refusal> {
        to.security.open_datagram(&mut self.security.seal_datagram(&7_u8, &[3; 24])?)
    }
}

fn write_keys(file: &NamedTempFile, keys: &[u8]) {
    let lines = keys.iter().map(|byte| Key::from_bytes([*byte; Key::BYTES]).to_text() + "\n");
    std::fs::write(file, lines.collect::<String>()).unwrap();
}

fn body(sealer: &mut Sealer, message: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    sealer.seal_bytes(message, &mut frame).unwrap();
    frame.split_off(FRAME_HEADER)
}

fn send(sealer: &mut Sealer, opener: &mut Opener, message: &[u8]) -> Result<(), Refusal> {
    let mut frame = Vec::new();
    sealer.seal_bytes(message, &mut frame)?;
    let (header, body) = frame.split_first_chunk_mut().unwrap();
    assert_eq!(opener.length(*header)?, body.len());
    assert!(opener.open_bytes(body)? == message);
    Ok(())
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (dialled, listener.accept().await.unwrap().0)
}

#[test]
fn frames_of_every_size_round_trip() {
    let member = Member::new(&[1, 2, 3, 4, 5, 6, 7, 8]);
    let ((mut sealer, _), (_, mut opener)) = member.connect(&member);
    let bytes = b"0123456".repeat(MAX_MESSAGE / 6);
    assert_eq!(send(&mut sealer, &mut opener, &bytes[..=MAX_MESSAGE]), Err(Refusal::Oversized));
    for size in [MAX_MESSAGE, 0, 1, 65_517, 65_518, 65_519, 131_037] {
        assert_eq!(send(&mut sealer, &mut opener, &bytes[..size]), Ok(()), "{size}");
    }
}

#[test]
fn altered_shortened_repeated_and_reflected_frames_are_rejected() {
    let member = Member::new(&[1]);
    let ((mut sealer, mut own), (_, mut opener)) = member.connect(&member);
    let frame = body(&mut sealer, &vec![0; 100_000]);
    let mut altered = frame.clone();
    altered[5] ^= 1;
    assert_eq!(opener.open_bytes(&mut altered), Err(Refusal::Seal));
    for length in [1, TAG, 65_535, 65_536] {
        assert_eq!(opener.open_bytes(&mut frame[..length].to_vec()), Err(Refusal::Seal));
    }
    assert_eq!(own.open_bytes(&mut frame.clone()), Err(Refusal::Seal));
    assert!(opener.open_bytes(&mut frame.clone()).is_ok());
    assert_eq!(opener.open_bytes(&mut frame.clone()), Err(Refusal::Seal));
}

#[test]
fn key_and_recorded_handshake_do_not_decrypt_a_stream() {
    let member = Member::new(&[1]);
    let security = &member.security;
    let (hello, dialling) = member.hello(1);
    let (accepting, first) = Accepting::start(security, &hello).unwrap();
    let (reply, _) = respond(security, &hello, &dialling, &first).unwrap();
    let (mut sealer, _) = accepting.finish(security, &reply).unwrap();

    let (_, (_, mut replayed)) = respond(security, &hello, &dialling, &first).unwrap();
    assert_eq!(replayed.open_bytes(&mut body(&mut sealer, b"secret")), Err(Refusal::Seal));
    assert!(Accepting::start(security, &hello).unwrap().0.finish(security, &reply).is_err());
    let (hello, dialling) = member.hello(2);
    assert!(respond(security, &hello, &dialling, &first).is_err());
}

#[test]
fn offer_cannot_be_removed_from_a_hello() {
    let member = Member::new(&[1]);
    let (mut hello, _) = member.hello(1);
    assert!(is_offered(&member.security, &hello));
    hello[9] ^= 1;
    assert!(!is_offered(&member.security, &hello));
    assert!(member.security.accept(&hello, &[2; 24]).is_err());
}

#[test]
fn rotation_interrupts_nothing() {
    let one = Member::new(&[1]);
    let two = Member::new(&[1]);
    let mut busy = one.connect(&two);
    let mut idle = one.connect(&two);
    let exchange = |(ours, theirs): &mut (Ciphers, Ciphers)| {
        send(&mut ours.0, &mut theirs.1, b"ping").unwrap();
        send(&mut theirs.0, &mut ours.1, b"pong").unwrap();
    };
    exchange(&mut idle);
    for keys in [&[1, 2][..], &[2, 1], &[2]] {
        for member in [&one, &two] {
            member.set_keys(keys);
            exchange(&mut busy);
            for (from, to) in [(&one, &two), (&two, &one)] {
                exchange(&mut from.connect(to));
                assert_eq!(from.send_datagram(to), Ok(7));
            }
        }
    }
    exchange(&mut idle);
}

#[test]
fn removed_key_is_rejected_on_open_streams_too() {
    let member = Member::new(&[2, 1]);
    let stale = Member::new(&[1]);
    let ((mut sealer, _), (_, mut opener)) = stale.connect(&member);
    for expected in [Ok(()), Err(Refusal::Key)] {
        assert_eq!(send(&mut sealer, &mut opener, b""), expected);
        assert_eq!(stale.send_datagram(&member).map(drop), expected);
        let accepted = Accepting::start(&member.security, &stale.hello(1).0);
        assert_eq!(accepted.map(drop).map_err(|(refusal, _)| refusal), expected);
        member.set_keys(&[2]);
    }
}

#[tokio::test]
async fn handshake_over_tcp_yields_matching_ciphers() {
    let security = &Member::new(&[1]).security;
    let (here, there) = sockets().await;
    let contexts = SecurityContexts { links: Some(security), calls: security };

    let (ours, theirs) =
        tokio::join!(dial_handshake(here, security), accept_handshake(there, contexts));
    send(&mut ours.unwrap().sealer, &mut theirs.unwrap().0.opener, b"hello").unwrap();
}

#[tokio::test]
async fn dialler_with_the_key_is_rejected_unless_it_offers_noise() {
    let security = &Member::new(&[1]).security;
    let keys = security.current().unwrap();
    let salt = [1; 24];
    let tag = keys.streams.seal(&salt, &mut []).unwrap();

    let (mut here, there) = sockets().await;
    here.write_all(&[b"pogo\x01".as_slice(), &keys.id, &salt, &tag].concat()).await.unwrap();
    let contexts = SecurityContexts { links: Some(security), calls: security };
    let accepted = accept_handshake(there, contexts).await;
    assert_eq!(accepted.unwrap_err(), Some(Refusal::Version(VERSION)));

    let mut answer = [0; HEAD_BYTES];
    here.read_exact(&mut answer).await.unwrap();
    assert_eq!(check_answer_head(answer), Err(Reject::Version(2)));
}

#[tokio::test]
async fn acceptor_with_the_key_is_rejected_unless_it_selects_noise() {
    let security = &Member::new(&[1]).security;
    let (here, mut there) = sockets().await;
    let answer_without_noise = async {
        let mut hello = [0; HELLO_BYTES];
        there.read_exact(&mut hello).await.unwrap();
        let (keys, dialler) = security.verify(&hello).unwrap();
        let salt = [2; 24];
        let tag = keys.streams.derive(&dialler).seal(&salt, &mut []).unwrap();
        there.write_all(&[b"pogo\x01\0".as_slice(), &salt, &tag].concat()).await.unwrap();
    };

    let (dialled, ()) = tokio::join!(dial_handshake(here, security), answer_without_noise);
    assert_matches!(dialled, Err(Failed::Rejected(Reject::Outdated)));
}

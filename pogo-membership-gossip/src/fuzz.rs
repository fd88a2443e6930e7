//! Fuzz properties of the decoders: no input causes a panic, and decoded values survive a round
//! trip. Each function panics if its property is violated.
//!
//! The targets in `fuzz/` call these functions, and a test replays the corpus through them. The properties of
//! calls and snapshots are in `pogo_runtime::fuzz`, because a backend must not depend on the runtime.

use std::fmt::Debug;

use pogo_backend::BackendUrl;
pub use pogo_backend::fuzz::key_ring;
pub use pogo_core::fuzz::node_record;
use pogo_core::{codec, id::ClusterName};
use pogo_gossip::persistence;
pub use pogo_net::wire::noise_fuzz::frames as noise;
use pogo_net::wire::{
    ANSWER_BYTES, FRAME_HEADER, HELLO_BYTES, Opener, Sealer, SecurityContext, check_answer_head,
    check_hello_head,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{address::HostPort, key::Key, message::Message, swim::Packet, url};

/// Handshake salts used by the streams in the corpus.
const SALTS: ([u8; 24], [u8; 24]) = ([1; 24], [2; 24]);

/// Returns one security context with a key and one without.
fn contexts() -> impl Iterator<Item = SecurityContext> {
    let cluster = ClusterName::new("pogo").into_iter();
    let keys = [Some(Key::from_bytes([7; Key::BYTES])), None];
    cluster.flat_map(move |name| keys.clone().map(|key| SecurityContext::new(&name, key.as_ref())))
}

/// Checks decoding of `bytes` as a datagram and as a decrypted packet.
pub fn datagram(bytes: &[u8]) {
    for security in contexts() {
        if let Ok(packet) = security.open_datagram::<Packet>(&mut bytes.to_vec()) {
            assert_stable(&packet);
        }
    }
    let Ok(packet) = codec::decode::<Packet>(bytes) else { return };
    assert_stable(&packet);
    for security in contexts() {
        // Oversized packets cannot be sent.
        if let Ok(mut sealed) = security.seal_datagram(&packet, &SALTS.0) {
            assert_eq!(security.open_datagram(&mut sealed), Ok(packet.clone()));
        }
    }
}

/// Checks decoding of `bytes` as a handshake request and as a handshake response.
pub fn handshake(bytes: &[u8]) {
    for security in contexts() {
        if let Some(head) = bytes.first_chunk() {
            let _ = (check_hello_head(*head), check_answer_head(*head));
        }
        if let Some(hello) = bytes.first_chunk::<HELLO_BYTES>()
            && let Err((_, Some(answer))) = security.accept(hello, &SALTS.1).map(drop)
        {
            assert!(check_answer_head(answer).is_err(), "a rejection was parsed as an acceptance");
        }
        if let Some(answer) = bytes.first_chunk::<ANSWER_BYTES>()
            && let Ok((_, dialling)) = security.dial(SALTS.0)
        {
            drop(dialling.welcomed(answer));
        }
    }
}

/// Checks decoding of `bytes` as a stream of frames and as a decrypted message.
pub fn frame(bytes: &[u8]) {
    let Some((_, mut opener)) = stream() else { return };
    let mut rest = bytes;
    while let Some((header, tail)) = rest.split_first_chunk::<FRAME_HEADER>() {
        let Ok(length) = opener.length(*header) else { break };
        let Some((frame, tail)) = tail.split_at_checked(length) else { break };
        let Ok(message) = opener.open::<Message>(&mut frame.to_vec()) else { break };
        assert_stable(&message);
        rest = tail;
    }

    let Ok(message) = codec::decode::<Message>(bytes) else { return };
    assert_stable(&message);

    let Some((mut sealer, mut opener)) = stream() else { return };
    let mut bytes = Vec::new();
    assert_eq!(sealer.seal(&message, &mut bytes), Ok(()), "{message:?}");
    let read = bytes.get_mut(FRAME_HEADER..).map(|frame| opener.open(frame));
    assert_eq!(read, Some(Ok(message)));
}

/// Checks reading `bytes` as a data file, and that the recovered changes survive a round trip.
pub fn records(bytes: &[u8]) {
    let mut read = Vec::new();
    let extent = persistence::read(bytes, |payload| {
        let changes = persistence::decode(payload);
        read.extend(changes.clone().into_iter().flatten());
        changes.is_some()
    });
    let extent = extent.unwrap_or_default();
    assert_eq!(extent.end + extent.torn, bytes.len() as u64, "{extent:?}");
    let mut whole = Vec::new();
    let mut again = Vec::new();
    persistence::encode(&read, &mut whole);
    let extent = persistence::read(&whole[..], |payload| {
        again.extend(persistence::decode(payload).into_iter().flatten());
        true
    });
    assert!(extent.is_ok_and(|it| it.damaged + it.torn == 0), "rewritten data is corrupt");
    assert_eq!(again, read);
}

/// Checks parsing of `bytes` as a key file.
pub fn key_file(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(key) = Key::from_text(text) {
        assert!(
            Key::from_text(&key.to_text()).is_ok_and(|again| again == key),
            "the key did not round-trip"
        );
    }
}

/// Checks parsing of `bytes` as a URL. Skips URLs with a `key`, which would cause a file read.
pub fn url(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(name) = text.parse::<HostPort>() {
        let again = name.to_string().parse::<HostPort>();
        assert_eq!(
            again.map(|it| (it.host.clone(), it.port())),
            Ok((name.host.clone(), name.port()))
        );
    }
    let Ok(parsed) = BackendUrl::parse(text) else { return };
    if parsed.clone().take("key").or_else(|| parsed.clone().take("psk")).is_none() {
        drop(url::parse(parsed));
    }
}

/// Runs the corpus handshake of plaintext mode, and returns the ciphers for the acceptor-to-dialler direction.
fn stream() -> Option<(Sealer, Opener)> {
    let security = SecurityContext::new(&ClusterName::new("pogo").ok()?, None);
    let (hello, dialling) = security.dial(SALTS.0).ok()?;
    let welcome = security.accept(&hello, &SALTS.1).ok()?;
    let (_, opener) = dialling.welcomed(&welcome.answer).ok()?;
    Some((welcome.sealer, opener))
}

/// Asserts that `value` survives an encode-decode round trip.
fn assert_stable<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let mut encoded = Vec::new();
    assert_eq!(codec::encode(value, &mut encoded), Ok(()));
    let again = codec::decode::<T>(&encoded);
    assert!(again.as_ref() == Ok(value), "{value:?} became {again:?}");
}

#[cfg(test)]
mod tests {
    use std::{fs, net::SocketAddr, path::Path};

    use pogo_core::{
        id::{BootId, Scope},
        record::{Key as RecordKey, Record, Stage, Stamp, Version},
        time::WallTime,
    };
    use pogo_gossip::shared_records::{Change, ScopedKey, SharedStore, SyncMessage};

    use super::*;
    use crate::{
        message::Hello,
        peer::{Life, PeerId, Update},
        swim::Body,
    };

    type Property = fn(&[u8]);
    const PROPERTIES: [(&str, Property); 11] = [
        ("datagram", datagram),
        ("handshake", handshake),
        ("frame", frame),
        ("calls", pogo_runtime::fuzz::frames),
        ("records", records),
        ("key_file", key_file),
        ("url", url),
        ("snapshot", pogo_runtime::fuzz::snapshot),
        ("key_ring", key_ring),
        ("noise", noise),
        ("node_record", node_record),
    ];

    fn packet(body: Body) -> Packet {
        let update = |number: u8| Update {
            peer: PeerId::from_random(u128::from(number) << 120),
            addr: SocketAddr::from(([10, 0, 0, number], 7946)),
            refutation: 3,
            owned: 1 << 40,
            life: Life::Suspect,
        };
        Packet { from: PeerId::from_random(5), body, updates: (1..4).map(update).collect() }
    }

    fn messages() -> Vec<Message> {
        let scope = Scope::new("monitors").unwrap();
        let key = ScopedKey { scope, key: RecordKey::new("spec/service_monitor/10.0.0.1") };
        let value = b"{\"kind\":\"idle\"}".to_vec();
        let version = Version::of(1_700_000_000_000, BootId::from_random(9), Some(&value));
        let stamp = Stamp { version, stage: Stage::Spent(BootId::from_random(1 << 99)) };
        let record = Record { stamp, value: Some(value.into()) };
        let records = vec![(key.clone(), record)];
        let swim = packet(Body::Gossip);
        vec![
            Message::Hello(Hello {
                peer: swim.from,
                addr: SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 7946)),
                wall: WallTime::from_millis(1_700_000_000_000),
                peers: swim.updates.clone(),
            }),
            Message::Swim(swim),
            Message::InStep,
            Message::OwnedAck(300),
            Message::Put { batch: 7, records, more: true },
            Message::PutAck(u64::MAX),
            Message::Sync(SyncMessage::Pull(Some(key.clone()))),
            Message::Get { question: 1, keys: vec![key] },
            Message::Answered(1),
        ]
    }

    /// Returns seed inputs: valid plain and encrypted messages, and truncated copies.
    fn seeds() -> Vec<(&'static str, Vec<u8>)> {
        let mut seeds = Vec::new();
        let probe = 1 << 20;
        let to = PeerId::from_random(6);
        let of = PeerId::from_random(u128::MAX);
        for body in [Body::Ping { to, probe }, Body::Ack { of, probe }, Body::Nack { probe }] {
            seeds.push(("datagram", postcard::to_vec(&packet(body)).unwrap()));
        }
        for message in messages() {
            seeds.push(("frame", postcard::to_vec(&message).unwrap()));
        }
        for security in contexts() {
            let whole = security.seal_datagram(&packet(Body::Gossip), &SALTS.0).unwrap();
            seeds.push(("datagram", whole));
            let (hello, _) = security.dial(SALTS.0).unwrap();
            seeds.push(("handshake", hello.to_vec()));
            // With a key, a stream continues with Noise, which has its own target.
            let Ok(welcome) = security.accept(&hello, &SALTS.1) else { continue };
            seeds.push(("handshake", welcome.answer.to_vec()));
            let mut sealer = stream().unwrap().0;
            let mut frames = Vec::new();
            for message in messages() {
                sealer.seal(&message, &mut frames).unwrap();
            }
            seeds.push(("frame", frames));
        }
        let mut damaged = history();
        damaged[30] ^= 1;
        seeds.extend([("records", history()), ("records", damaged)]);
        let key = Key::from_bytes(std::array::from_fn(|at| u8::try_from(at).unwrap()));
        seeds.push(("key_file", key.to_text().into_bytes()));
        seeds.push(("key_file", b"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n".to_vec()));
        for url in [
            "gossip://127.0.0.1:7946?seeds=a,b:1,[::1]:2&name=auto&preset=wan&cluster=blue",
            "gossip://[::]:0?advertise=host%2e:7&form=never&plaintext=yes",
            "[fe80::1]:7946",
        ] {
            seeds.push(("url", url.as_bytes().to_vec()));
        }
        let cut = |(target, seed): &(&'static str, Vec<u8>)| {
            (*target, seed[..seed.len() * 2 / 3].to_vec())
        };
        let cuts: Vec<_> = seeds.iter().map(cut).collect();
        seeds.extend(cuts);
        let others = [
            ("calls", pogo_runtime::fuzz::frame_samples()),
            ("node_record", pogo_core::fuzz::record_samples()),
            ("key_ring", pogo_backend::fuzz::key_ring_samples().into()),
            ("snapshot", pogo_runtime::fuzz::snapshot_samples()),
        ];
        for (target, samples) in others {
            seeds.extend(samples.into_iter().map(|sample| (target, sample)));
        }
        seeds.extend(pogo_net::wire::noise_fuzz::samples().into_iter().map(|it| ("noise", it)));
        seeds
    }

    /// Returns a log with one frame for each kind of change.
    fn history() -> Vec<u8> {
        let mut store = SharedStore::default();
        store.note_changes(true);
        let key =
            |text: &str| ScopedKey { scope: Scope::new("s").unwrap(), key: RecordKey::new(text) };
        for (text, value) in [("spec/a", Some("v")), ("spec/b", None)] {
            let value = value.map(|it: &'static str| bytes::Bytes::from_static(it.as_bytes()));
            let version = Version::of(9, BootId::from_random(9), value.as_deref());
            store.merge(key(text), Record { stamp: Stamp { version, stage: Stage::Live }, value });
        }
        store.collect(WallTime::from_millis(u64::MAX), &[]);
        let changes = store.take_changes();
        assert!(matches!(&changes[2..], [Change::Dropped(_), Change::Buried(_)]));
        let mut bytes = Vec::new();
        for change in changes.chunks(1) {
            persistence::encode(change, &mut bytes);
        }
        bytes
    }

    fn property(target: &str) -> Property {
        PROPERTIES.iter().find(|(name, _)| *name == target).unwrap().1
    }

    #[test]
    fn properties_hold_for_valid_messages_and_all_single_bit_flips() {
        for (target, mut seed) in seeds() {
            property(target)(&seed);
            for bit in (0..seed.len() * 8).step_by(pogo_test_support::by_depth(17, 1)) {
                seed[bit / 8] ^= 1 << (bit % 8);
                property(target)(&seed);
                seed[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    /// After a format change, set `POGO_WRITE_CORPUS=1` to regenerate the seed files.
    #[test]
    fn properties_hold_for_the_corpus() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
        if std::env::var_os("POGO_WRITE_CORPUS").is_some() {
            for (number, (target, seed)) in seeds().into_iter().enumerate() {
                fs::create_dir_all(corpus.join(target)).unwrap();
                fs::write(corpus.join(target).join(format!("seed-{number:02}")), seed).unwrap();
            }
        }
        for (target, property) in PROPERTIES {
            let mut replayed = 0;
            for entry in fs::read_dir(corpus.join(target)).expect(target) {
                property(&fs::read(entry.unwrap().path()).unwrap());
                replayed += 1;
            }
            assert!(replayed >= 4, "{replayed} files for {target}");
        }
    }
}

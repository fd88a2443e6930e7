//! Fuzz properties of the decoders: no input causes a panic, and decoded values survive a round
//! trip. Each function panics if its property is violated.
//!
//! The targets in `fuzz/` call these functions, and a test replays the corpus through them.

use pogo_backend::BackendUrl;
use pogo_gossip::driver::link::{Decoder, Encoder, FRAME_HEADER};

use crate::{
    address::PeerAddress,
    allow_list,
    identity::Identity,
    url,
    wire::{self, Payload, Reader, Writer, handshake},
};

/// Public key of the peer that sends the fuzzed frames.
const SPEAKER: [u8; 32] = [7; 32];

/// Checks decoding of `bytes` as a stream of frames and as one frame body.
pub fn frame(bytes: &[u8]) {
    let Ok(peer) = Identity::from_key(SPEAKER) else { return };
    let mut reader = Reader { peer };

    let mut rest = bytes;
    while let Some((header, tail)) = rest.split_first_chunk::<FRAME_HEADER>() {
        let Ok(length) = reader.length(*header) else { break };
        let Some((frame, tail)) = tail.split_at_checked(length) else { break };
        drop(reader.decode(&mut frame.to_vec()));
        rest = tail;
    }

    let Ok(payload) = wire::read(bytes) else { return };
    let mut written = Vec::new();
    let encoded = match &payload {
        Payload::Message(message) => Writer.encode(message, &mut written),
        Payload::Datagram(packet) => wire::datagram(packet, &mut written),
        Payload::Places(records) => wire::places(records, &mut written),
    };
    assert_eq!(encoded, Ok(()), "{payload:?}");

    let reread = written.get(FRAME_HEADER..).map(wire::read);
    assert_eq!(reread.as_ref(), Some(&Ok(payload)));
}

/// Checks decoding of `bytes` as a handshake message.
pub fn handshake(bytes: &[u8]) {
    handshake::assert_stable(bytes);
}

/// Checks parsing of `bytes` as an allow-list.
pub fn allow_list(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let Ok(peers) = allow_list::parse(text) else { return };

    let line = |(peer, name): (&Identity, &Option<_>)| match name {
        Some(name) => format!("{peer} {name}\n"),
        None => format!("{peer}\n"),
    };
    let written: String = peers.iter().map(line).collect();
    assert_eq!(allow_list::parse(&written), Ok(peers));
}

/// Checks parsing of `bytes` as a URL. Skips URLs that would cause a file read.
pub fn url(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    drop(text.parse::<PeerAddress>());
    let Ok(parsed) = BackendUrl::parse(text) else { return };
    if parsed.clone().take("psk").or_else(|| parsed.clone().take("allow")).is_none() {
        drop(url::parse(parsed));
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use pogo_gossip::{message::Message, swim::Body};

    use super::*;
    use crate::wire::samples;

    type Property = fn(&[u8]);
    const PROPERTIES: [(&str, Property); 4] =
        [("frame", frame), ("greeting", handshake), ("allow_list", allow_list), ("url", url)];

    /// Returns seed inputs: valid messages and truncated copies.
    fn seeds() -> Vec<(&'static str, Vec<u8>)> {
        let mut seeds = Vec::new();
        let mut stream = Vec::new();
        for message in samples::messages() {
            let mut frame = Vec::new();
            Writer.encode(&message, &mut frame).unwrap();
            stream.extend_from_slice(&frame);
            seeds.push(("frame", frame[FRAME_HEADER..].to_vec()));
        }
        let mut datagram = Vec::new();
        wire::datagram(&samples::packet(Body::Gossip), &mut datagram).unwrap();
        wire::places(&[samples::address_record()], &mut stream).unwrap();
        seeds.extend([("frame", datagram[FRAME_HEADER..].to_vec()), ("frame", stream)]);
        seeds.extend(handshake::samples().into_iter().map(|it| ("greeting", it)));
        let peer = samples::speaker();
        seeds.push(("allow_list", format!("# ours\n{peer} web-1\n\n{peer}\n").into_bytes()));
        seeds.push(("allow_list", format!("{peer},web-1\r\n").into_bytes()));
        for url in [
            "libp2p://127.0.0.1:7947?bootstrap=a,/ip4/10.0.0.1/tcp/1&name=auto&preset=wan",
            "libp2p:///ip4/0.0.0.0/tcp/0,/ip4/0.0.0.0/udp/0/quic-v1?relay=serve,b&mdns=yes",
            "/dns4/host/udp/7947/quic-v1",
        ] {
            seeds.push(("url", url.as_bytes().to_vec()));
        }
        let cut = |(target, seed): &(&'static str, Vec<u8>)| {
            (*target, seed[..seed.len() * 2 / 3].to_vec())
        };
        let cuts: Vec<_> = seeds.iter().map(cut).collect();
        seeds.extend(cuts);
        seeds
    }

    #[test]
    fn properties_hold_for_valid_messages_and_all_single_bit_flips() {
        assert!(samples::messages().iter().any(|it| matches!(it, Message::Owned(_))));
        for (target, mut seed) in seeds() {
            let (_, property) = PROPERTIES.iter().find(|(name, _)| *name == target).unwrap();
            property(&seed);
            for bit in 0..seed.len() * 8 {
                seed[bit / 8] ^= 1 << (bit % 8);
                property(&seed);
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

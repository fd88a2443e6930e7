use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant, SystemTime},
};

use pogo_core::{
    id::{BootId, MemberId, MemberName, Scope},
    membership::{Join, MemberMetadata, Membership, NameChoice, Presence, Stream},
    memory::MemoryBackend,
    time::{Clock, Now, Timestamp, WallTime},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

#[derive(Debug)]
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let wall = WallTime::from_millis(u64::try_from(wall.as_millis()).unwrap());
        Now { mono: Timestamp::from_start(self.0.elapsed()), wall }
    }
}

fn cluster() -> ClusterName {
    ClusterName::new("test").unwrap()
}

fn config(key: Option<u8>) -> CallsConfig {
    let key = key.map(|byte| Key::from_bytes([byte; Key::BYTES]));
    CallsConfig::new("127.0.0.1:0".parse().unwrap(), key).unwrap()
}

/// A member with a call endpoint, using the in-memory backend as its store.
struct Member {
    me: MemberId,
    presence: Arc<dyn Presence>,
    _session: Session,
    calls: Calls,
}

impl Member {
    async fn join(store: &MemoryBackend, number: u128, config: Option<CallsConfig>) -> Self {
        let calls = Calls::new("store");
        let endpoint = calls.open(config.as_ref(), &cluster(), &[]).await.unwrap();
        let join = Join {
            cluster: cluster(),
            scope: Scope::new("test").unwrap(),
            name: NameChoice::Exactly(MemberName::new(format!("m{number}")).unwrap()),
            boot: BootId::from_random(number),
            metadata: MemberMetadata::default(),
            within: Duration::from_secs(5),
            clock: Arc::new(TestClock(Instant::now())),
        };
        let session = endpoint.attach(store.join(join).await.unwrap()).await.unwrap();
        Self {
            me: session.me.clone(),
            presence: Arc::clone(&session.presence),
            _session: session,
            calls,
        }
    }

    fn address(&self) -> SocketAddr {
        lock(&self.calls.listeners)[&cluster()].addr
    }

    async fn refusal(&self, to: &MemberId) -> String {
        match self.presence.open_stream(to).await {
            Ok(_) => panic!("unexpectedly opened a stream to {to:?}"),
            Err(error) => error.to_string(),
        }
    }
}

async fn send(stream: &mut Stream, text: &[u8]) {
    stream.write_all(text).await.unwrap();
    stream.flush().await.unwrap();
}

#[tokio::test]
async fn store_members_exchange_data_with_and_without_a_key() {
    let store = MemoryBackend::isolated();
    for key in [None, Some(7)] {
        let one = Member::join(&store, 1, Some(config(key))).await;
        let other = Member::join(&store, 2, Some(config(key))).await;
        let mut incoming = other.presence.incoming_streams().unwrap();
        let mut there = one.presence.open_stream(&other.me).await.unwrap();
        let mut here = incoming.recv().await.unwrap()().unwrap();
        let text = vec![b'x'; 200_000];
        tokio::join!(send(&mut there, &text), async {
            let mut heard = vec![0; text.len()];
            here.read_exact(&mut heard).await.unwrap();
            assert!(heard == text);
        });
        drop(here);
        assert_eq!(there.read(&mut [0]).await.unwrap(), 0, "expected end of stream");
    }
}

#[tokio::test]
async fn failed_stream_reports_the_cause() {
    let store = MemoryBackend::isolated();
    let one = Member::join(&store, 1, Some(config(Some(1)))).await;
    let other_key = Member::join(&store, 2, Some(config(Some(2)))).await;
    assert!(one.refusal(&other_key.me).await.contains("the member has another `calls_key`"));
    let without_key = Member::join(&store, 3, Some(config(None))).await;
    assert!(one.refusal(&without_key.me).await.contains("the member has another `calls_key`"));
    let without = Member::join(&store, 4, None).await;
    assert!(one.refusal(&without.me).await.contains("set `calls` in its URL"));
    assert!(without.refusal(&one.me).await.contains("`calls=HOST:PORT` and `calls_key=FILE`"));
    assert!(without.presence.incoming_streams().is_none());
    // The listener is running, but this member never accepts streams.
    let deaf = Member::join(&store, 5, Some(config(Some(1)))).await;
    assert!(one.refusal(&deaf.me).await.contains("no longer at this address"));
}

#[tokio::test]
async fn listener_rejects_invalid_connections_and_keeps_running() {
    let store = MemoryBackend::isolated();
    let one = Member::join(&store, 1, Some(config(Some(1)))).await;
    let other = Member::join(&store, 2, Some(config(Some(1)))).await;
    let mut incoming = other.presence.incoming_streams().unwrap();
    for said in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 100], b"pogo\x01 and no key", b"pogc\x01"] {
        let mut outsider = TcpStream::connect(other.address()).unwrap();
        outsider.write_all(said).unwrap();
        // The listener sends at most a rejection, and may already have closed the connection.
        drop(outsider.shutdown(std::net::Shutdown::Write));
        drop(outsider.read_to_end(&mut Vec::new()));
    }
    assert!(incoming.try_recv().is_err(), "an invalid connection was accepted");
    assert!(one.presence.open_stream(&other.me).await.is_ok());
    assert!(incoming.recv().await.is_some());
}

#[tokio::test]
async fn port_is_shared_until_its_last_member_is_dropped() {
    let free = pogo_conformance::free_address().unwrap();
    let config = CallsConfig::new(free, None).unwrap();
    for _ in 0..20 {
        let one = Calls::new("store");
        let other = Calls::new("store");
        let first = one.open(Some(&config), &cluster(), &[]).await.unwrap();
        let second = other.open(Some(&config), &cluster(), &[]).await.unwrap();
        let elsewhere = ClusterName::new("elsewhere").unwrap();
        let refused = other.open(Some(&config), &elsewhere, &[]).await.unwrap_err().to_string();
        assert!(refused.contains("is in use by another program"), "{refused}");
        drop((one, first));
        assert!(second.listener.is_some());
    }
}

#[tokio::test]
async fn stream_survives_a_rotation_and_the_old_key_is_rejected() {
    let store = MemoryBackend::isolated();
    let file = tempfile::NamedTempFile::new().unwrap();
    let [old, new] = [1, 2].map(|byte| Key::from_bytes([byte; Key::BYTES]).to_text());
    std::fs::write(&file, &old).unwrap();
    let keys = KeyRing::watch(&file).unwrap();
    let rotating = CallsConfig::with_keys("127.0.0.1:0".parse().unwrap(), keys.clone());
    let one = Member::join(&store, 1, Some(rotating.clone())).await;
    let other = Member::join(&store, 2, Some(rotating)).await;
    let mut incoming = other.presence.incoming_streams().unwrap();
    let mut there = one.presence.open_stream(&other.me).await.unwrap();
    let mut here = incoming.recv().await.unwrap()().unwrap();
    for text in [format!("{old}\n{new}"), format!("{new}\n{old}"), new] {
        std::fs::write(&file, text).unwrap();
        keys.reload().unwrap();
        send(&mut there, &[7]).await;
        assert_eq!(here.read_u8().await.unwrap(), 7);
    }
    let stale = Member::join(&store, 3, Some(config(Some(1)))).await;
    assert!(stale.refusal(&other.me).await.contains("the member has another `calls_key`"));
}

mod admission;
#[cfg(target_os = "linux")]
mod proofs;
mod roster;

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::LazyLock,
    time::{Duration, Instant, SystemTime},
};

use futures_util::{StreamExt, stream::BoxStream};
use pogo_backend::random;
use pogo_core::{
    id::{BootId, MemberId, MemberName, Scope},
    membership::{
        Event, Join, MemberMetadata, MemberStatus, Membership, NameChoice, Presence, Stream,
    },
    time::{Clock, Now, Timestamp, WallTime},
};
use pogo_membership_memory::MemoryBackend;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
    time::{interval, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::*;

const TTL: Duration = Duration::from_secs(100);
const WITHIN: Duration = Duration::from_secs(30);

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

/// The id differs between test runs, because an interrupted run leaves markers that prove the death of its members.
fn boot(number: u128) -> BootId {
    static RUN: LazyLock<u64> = LazyLock::new(|| u64::from_le_bytes(random().unwrap()));
    BootId::from_random((u128::from(*RUN) << 64) | number)
}

fn join_request(number: u128) -> Join {
    Join {
        cluster: cluster(),
        scope: Scope::new("test").unwrap(),
        name: NameChoice::Exactly(MemberName::new(format!("m{number}")).unwrap()),
        boot: boot(number),
        metadata: MemberMetadata { version: "1.2".to_owned(), ..MemberMetadata::default() },
        within: Duration::from_secs(5),
        clock: Arc::new(TestClock(Instant::now())),
        needs_durability: false,
    }
}

/// A member with a call endpoint, using the in-memory backend as its store.
struct Member {
    me: MemberId,
    presence: Arc<dyn Presence>,
    calls: Arc<Calls>,
    /// The join as the store has received it.
    registration: Join,
    received: watch::Receiver<Vec<Event>>,
    reads_feed: watch::Sender<bool>,
    _reader: AbortOnDropHandle<()>,
}

impl Member {
    async fn join(store: &MemoryBackend, number: u128, config: Option<CallsConfig>) -> Self {
        Self::join_with(Arc::new(Calls::new("store")), store, join_request(number), config, TTL)
            .await
    }

    /// Joins, and reads the first snapshot.
    async fn join_with(
        calls: Arc<Calls>,
        store: &MemoryBackend,
        mut join: Join,
        config: Option<CallsConfig>,
        ttl: Duration,
    ) -> Self {
        let endpoint = calls.prepare(config.as_ref(), &mut join, &[], ttl).await.unwrap();
        let session = endpoint.attach(store.join(join.clone()).await.unwrap()).await.unwrap();

        let (log, received) = watch::channel(Vec::new());
        let (reads_feed, is_enabled) = watch::channel(true);
        let reader = tokio::spawn(read_feed(session.events, is_enabled, log));

        let member = Self {
            me: session.me,
            presence: session.presence,
            calls,
            registration: join,
            received,
            reads_feed,
            _reader: AbortOnDropHandle::new(reader),
        };
        member.receives(|event| *event == Event::Synced).await;
        member
    }

    async fn receives(&self, is_expected: impl Fn(&Event) -> bool) {
        let mut received = self.received.clone();
        let arrival = received.wait_for(|events| events.iter().any(&is_expected));
        timeout(WITHIN, arrival).await.unwrap().unwrap();
    }

    async fn sees(&self, other: &Self) {
        self.receives(|event| matches!(event, Event::MemberUp(it) if it.id == other.me)).await;
    }

    fn listener(&self) -> Arc<Listener> {
        Arc::clone(&lock(&self.calls.listeners)[&cluster()])
    }

    fn address(&self) -> SocketAddr {
        self.listener().addr
    }

    async fn refusal(&self, to: &MemberId) -> String {
        match self.presence.open_stream(to).await {
            Ok(_) => panic!("unexpectedly opened a stream to {to:?}"),
            Err(error) => error.to_string(),
        }
    }
}

async fn read_feed(
    mut events: BoxStream<'static, Event>,
    mut is_enabled: watch::Receiver<bool>,
    log: watch::Sender<Vec<Event>>,
) {
    while is_enabled.wait_for(|it| *it).await.is_ok() {
        tokio::select! {
            biased;
            _ = is_enabled.changed() => {}
            Some(event) = events.next() => log.send_modify(|log| log.push(event)),
        }
    }
}

async fn send(stream: &mut Stream, text: &[u8]) {
    stream.write_all(text).await.unwrap();
    stream.flush().await.unwrap();
}

#[tokio::test]
async fn store_members_exchange_data_with_and_without_a_key() {
    for config in [config(None), config(Some(7)), config(None).trust_store()] {
        let store = MemoryBackend::isolated();
        let other = Member::join(&store, 2, Some(config.clone())).await;
        let one = Member::join(&store, 1, Some(config)).await;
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
async fn member_with_failover_finds_a_guardian_on_the_call_port() {
    for config in [config(None), config(Some(7)), config(None).trust_store()] {
        let store = MemoryBackend::isolated();
        let guardian = Member::join(&store, 2, Some(config.clone())).await;
        guardian.presence.set_status(MemberStatus::Active).await.unwrap();
        assert_eq!(guardian.presence.holds().unwrap().deadline().get(), Timestamp::MAX);

        let member = Member::join(&store, 1, config.failover(Duration::from_secs(2)).ok()).await;
        let holds = member.presence.holds().unwrap();
        assert_ne!(holds.deadline().get(), Timestamp::MAX);

        let began = Instant::now();
        let mut polls = interval(Duration::from_millis(10));
        while let Some(obstacle) = holds.status().unwrap().obstacle {
            assert!(began.elapsed() < WITHIN, "{obstacle}");
            polls.tick().await;
        }
    }
}

#[tokio::test]
async fn only_the_default_settings_join_without_a_port_that_cannot_be_opened() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let unusable =
        |config| CallsConfig { bind: taken.local_addr().unwrap(), is_auto: false, ..config };

    let store = MemoryBackend::isolated();
    let member = Member::join(&store, 1, Some(unusable(CallsConfig::default()))).await;
    assert!(member.presence.incoming_streams().is_none());
    assert_eq!(member.registration.metadata.version, "1.2 expel:no");

    let calls = Calls::new("store");
    let explicit = unusable(CallsConfig::auto());
    let error = calls.prepare(Some(&explicit), &mut join_request(2), &[], TTL).await.unwrap_err();
    assert!(error.to_string().contains("is in use"), "{error}");
}

#[tokio::test]
async fn default_settings_open_no_port_on_a_backend_that_cannot_publish_keys() {
    let calls = Calls::new("store");
    let endpoint = calls.open(Some(&CallsConfig::default()), &cluster(), &[]).await.unwrap();
    assert!(endpoint.listener.is_none());
}

#[tokio::test]
async fn join_with_failover_needs_expulsion() {
    let config = config(None).failover(Duration::from_secs(2)).unwrap().expel(false);
    let calls = Calls::new("store");

    let error = calls.prepare(Some(&config), &mut join_request(1), &[], TTL).await.unwrap_err();
    assert!(error.to_string().contains("set `expel=yes`"), "{error}");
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
    let other = Member::join(&store, 2, Some(config(Some(1)).trust_store())).await;
    let zero_key = [b"pogk\x01".as_slice(), &[0; 200]].concat();
    let mut incoming = other.presence.incoming_streams().unwrap();
    for said in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0; 100],
        b"pogo\x01 and no key",
        b"pogc\x01",
        &zero_key[..20],
        &zero_key,
    ] {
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
async fn automatic_listener_takes_a_free_port_unless_a_port_is_advertised() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = CallsConfig { bind: taken.local_addr().unwrap(), ..CallsConfig::auto() };

    let listener = Calls::new("store").listener(&config, &cluster()).await.unwrap();
    assert_eq!(listener.addr.ip(), config.bind.ip());
    assert_ne!(listener.addr.port(), config.bind.port());

    let advertised = config.advertise("localhost:80").unwrap();
    let error = Calls::new("store").listener(&advertised, &cluster()).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}

/// Only Linux has several loopback addresses by default.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn automatic_listener_is_replaced_only_if_its_address_changes() {
    let calls = Calls::new("store");
    let on = |bind: &str| CallsConfig { bind: bind.parse().unwrap(), ..CallsConfig::auto() };

    let first = calls.listener(&on("127.0.0.1:0"), &cluster()).await.unwrap();
    let again = calls.listener(&on("127.0.0.1:0"), &cluster()).await.unwrap();
    assert!(Arc::ptr_eq(&first, &again));

    let moved = calls.listener(&on("127.0.0.2:0"), &cluster()).await.unwrap();
    assert_eq!(moved.addr.ip().to_string(), "127.0.0.2");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn automatic_listener_also_listens_where_it_advertises_and_keeps_port_mappings_working() {
    let proxy = std::net::TcpListener::bind("127.0.0.3:0").unwrap();
    let other_port = pogo_conformance::free_address().unwrap().port();
    let automatic = CallsConfig { bind: "127.0.0.2:0".parse().unwrap(), ..CallsConfig::auto() };

    for (advertised, is_bound) in [
        ("127.0.0.3".to_owned(), true),
        ("localhost".to_owned(), true),
        (format!("127.0.0.2:{other_port}"), true),
        // A proxy on this machine, and the address of a NAT device.
        (proxy.local_addr().unwrap().to_string(), false),
        ("192.0.2.1:7947".to_owned(), false),
    ] {
        let config = automatic.clone().advertise(&advertised).unwrap();
        let listener = Calls::new("store").listener(&config, &cluster()).await.unwrap();
        assert_eq!(listener.addr.ip(), automatic.bind.ip(), "{advertised}");

        let published = address::Address::of(listener.addr, config.advertise.as_ref(), &[]).await;
        let addresses = [Some(listener.addr.to_string()), is_bound.then(|| published.to_string())];
        for address in addresses.into_iter().flatten() {
            let key = listener.credentials.public_key();
            let handshake = timeout(WITHIN, listener.credentials.dial(&address, key)).await;
            assert!(matches!(handshake, Ok(Ok(_))), "{advertised}, {address}: {handshake:?}");
        }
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

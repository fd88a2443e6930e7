//! Tests with bare nodes, including an authenticated peer that violates the protocol.

mod relays;
mod traffic;
#[cfg(target_os = "linux")]
mod users;

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use pogo_backend::SystemClock;
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{Join, MemberMetadata, Membership, NameChoice, Session},
    time::WallTime,
};
use pogo_gossip::{
    driver::{Network, Opened, Settings, Traffic},
    engine::{Input, LinkId, Target},
    message::{Hello, Message},
    peer::PeerId,
};
use tokio::time::timeout;

use super::Node;
use crate::{Libp2pConfig, Libp2pMembership, identity::Identity, wire::samples};

const LONG: Duration = Duration::from_secs(20);

async fn join(config: Libp2pConfig, name: &str) -> (Libp2pMembership, Session) {
    let backend = Libp2pMembership::isolated(config).unwrap();
    let join = Join {
        cluster: ClusterName::new("pogo").unwrap(),
        scope: Scope::new("tests").unwrap(),
        name: NameChoice::Exactly(MemberName::new(name).unwrap()),
        boot: BootId::from_random(name.bytes().map(u128::from).sum()),
        metadata: MemberMetadata::default(),
        within: LONG,
        clock: Arc::new(SystemClock::start_now()),
        needs_durability: false,
    };
    let session = timeout(LONG, backend.join(join)).await.unwrap().unwrap();
    (backend, session)
}

fn loopback() -> Libp2pConfig {
    Libp2pConfig::new("/ip4/127.0.0.1/tcp/0").unwrap()
}

fn traffic(member: &Libp2pMembership) -> Traffic {
    member.endpoints().remove(0).traffic
}

/// A bare node without an engine, which can send arbitrary messages.
struct Rogue {
    network: Node,
    me: Identity,
    engine: PeerId,
}

impl Rogue {
    async fn new(seed: &Libp2pMembership) -> Self {
        Self::open(loopback().bootstrap(&seed.endpoints()[0].addresses).unwrap()).await
    }

    async fn open(config: Libp2pConfig) -> Self {
        let settings = Settings { config, cluster: ClusterName::new("pogo").unwrap() };
        let Opened { network, engine, gauges } =
            Node::open(settings, PeerId::from_random(7)).await.unwrap();
        Self { network, me: gauges.identity, engine: engine.me }
    }

    async fn wait_for_event<T>(&mut self, wanted: impl Fn(&Input<Identity>) -> Option<T>) -> T {
        let hearing = async {
            loop {
                self.network.ready().await;
                while let Some(input) = self.network.poll() {
                    if let Some(found) = wanted(&input) {
                        return found;
                    }
                }
            }
        };
        timeout(LONG, hearing).await.unwrap()
    }

    /// Runs the node until `condition` holds, discarding its inputs.
    async fn run_until(&mut self, condition: impl Fn(&Node) -> bool) {
        let running = async {
            while !condition(&self.network) {
                self.network.ready().await;
                self.network.inputs.clear();
            }
        };
        timeout(LONG, running).await.unwrap();
    }

    /// Runs the node in the background and returns its address.
    fn detach(mut self) -> String {
        let addr = self.network.swarm.listeners().next().unwrap().to_string();
        tokio::spawn(async move { self.run_until(|_| false).await });
        addr
    }

    /// Connects to the seed and sends a valid `Hello`.
    async fn link(&mut self) -> LinkId {
        self.network.dial(Target::Seed(0));
        let link = self
            .wait_for_event(
                |input| if let Input::LinkUp { link, .. } = input { Some(*link) } else { None },
            )
            .await;
        let hello = Hello {
            peer: self.engine,
            addr: self.me,
            wall: WallTime::from_millis(0),
            peers: Vec::new(),
        };
        self.network.send(link, &Message::Hello(hello));
        link
    }

    /// Sends `message` and waits for the remote peer to close the link.
    async fn is_cut_off_for(&mut self, message: &Message<Identity>) {
        let link = self.link().await;
        self.network.send(link, message);
        self.wait_for_event(|input| {
            matches!(input, Input::LinkDown(it) if *it == link).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn forged_records_close_only_the_forgers_link() {
    let (one, session) = join(loopback(), "one").await;
    let seeds = one.endpoints()[0].addresses.clone();
    let (two, _other) = join(loopback().bootstrap(seeds).unwrap(), "two").await;
    let victim = two.endpoints()[0].identity;
    let mut rogue = Rogue::new(&one).await;

    let mut unproved = samples::delta(1);
    unproved.owner = victim.engine(1);
    let mut hello = samples::packet(pogo_gossip::swim::Body::Gossip);
    hello.from = victim.engine(1);
    for (number, forgery) in [Message::Owned(unproved), Message::Swim(hello)].iter().enumerate() {
        rogue.is_cut_off_for(forgery).await;
        assert_eq!(traffic(&one).refused_streams.seal, number as u64 + 1);
    }
    assert!(traffic(&one).links >= 1, "the link to the other member should stay open");
    let addresses = session.presence.addresses().await;
    assert!(addresses.iter().any(|(_, it)| *it == victim.to_string()), "{addresses:?}");
}

#[tokio::test]
async fn dials_do_not_wait_for_a_stalled_handshake() {
    let Rogue { network: mute, me: peer, .. } = Rogue::open(loopback()).await;
    let addrs = mute.swarm.listeners().cloned().collect();
    // The peer keeps its streams open but never starts the handshake.
    tokio::spawn(mute.swarm.collect::<Vec<_>>());
    let mut caller = Rogue::open(loopback()).await;
    let number = caller.network.dials.begin(None);
    caller.network.try_peer(number, peer, addrs);
    while caller.network.connections.is_empty() {
        timeout(LONG, caller.network.ready()).await.unwrap();
    }
    // Detach the connection from the dial that opened it.
    caller.network.dials = super::Dials::default();

    for _ in 0..2 {
        caller.network.dial(Target::Peer(peer));
        caller
            .wait_for_event(|input| matches!(input, Input::DialFailed { .. }).then_some(()))
            .await;
        assert_eq!(caller.network.shared.counters.read().late_handshakes, 0);
        assert_eq!(caller.network.connections.len(), 1, "the handshake may still complete");
    }
}

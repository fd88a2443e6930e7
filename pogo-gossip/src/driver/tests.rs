//! Tests the driver over an in-memory network whose addresses are plain names.

use std::{
    collections::BTreeMap,
    fmt,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt;
use pogo_backend::SystemClock;
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{Event, Join, MemberMetadata, MembershipError, NameChoice, Session},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use super::{Network, Opened, Registry, Settings};
use crate::{
    engine::{Config, DialError, Form, Input, LinkId, Target, Trust},
    message::Message,
    peer::{Address, PeerId},
    swim::{FULL_MESH, Packet},
    timing::Timing,
};

const LONG: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct HostName(String);

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.0)
    }
}

impl Address for HostName {
    fn wire_bytes(&self) -> usize {
        1 + self.0.len()
    }
}

/// The in-memory network: listeners by address, and the owner of each link end.
#[derive(Debug, Default)]
struct TestNet {
    hosts: BTreeMap<HostName, mpsc::UnboundedSender<Input<HostName>>>,
    ends: BTreeMap<LinkId, HostName>,
    links: u64,
}

impl TestNet {
    fn notify(&self, host: &HostName, input: Input<HostName>) {
        if let Some(listener) = self.hosts.get(host) {
            drop(listener.send(input));
        }
    }

    fn dial(&mut self, from: &HostName, to: &HostName, target: Target<HostName>) {
        if !self.hosts.contains_key(to) {
            return self.notify(from, Input::DialFailed { target, error: DialError::Refused });
        }
        self.links += 1;
        let link = LinkId(self.links * 2);
        self.ends.extend([(link, from.clone()), (other(link), to.clone())]);
        self.notify(to, Input::LinkUp { link: other(link), dialled: None });
        self.notify(from, Input::LinkUp { link, dialled: Some(target) });
    }

    fn close(&mut self, link: LinkId) {
        self.ends.remove(&link);
        if let Some(host) = self.ends.remove(&other(link)) {
            self.notify(&host, Input::LinkDown(other(link)));
        }
    }
}

/// Returns the opposite end of a link. The two ids differ in the lowest bit.
const fn other(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}

/// A test peer's address and seeds.
#[derive(Debug, Clone)]
struct HostConfig {
    net: Arc<Mutex<TestNet>>,
    host: HostName,
    seeds: Vec<HostName>,
}

impl PartialEq for HostConfig {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.net, &other.net)
            && (&self.host, &self.seeds) == (&other.host, &other.seeds)
    }
}

#[derive(Debug)]
struct TestNetwork {
    setup: HostConfig,
    heard: mpsc::UnboundedReceiver<Input<HostName>>,
    next: Option<Input<HostName>>,
}

impl Network for TestNetwork {
    const NAME: &'static str = "house";
    type Address = HostName;
    type Config = HostConfig;
    type Gauges = ();

    fn listens_on(config: &HostConfig) -> Option<String> {
        Some(config.host.to_string())
    }

    fn data(_config: &HostConfig) -> Option<(&Path, Duration)> {
        None
    }

    async fn open(
        settings: Settings<HostConfig>,
        me: PeerId,
    ) -> Result<Opened<Self>, MembershipError> {
        let setup = settings.config;
        let (listener, heard) = mpsc::unbounded_channel();
        setup.net.lock().unwrap().hosts.insert(setup.host.clone(), listener);
        let engine = Config {
            backend: Self::NAME,
            me,
            addr: setup.host.clone(),
            seeds: setup.seeds.len(),
            form: Form::Alone,
            timing: Timing::LOCAL,
            mesh: FULL_MESH,
            trust: Trust::default(),
        };
        Ok(Opened { network: Self { setup, heard, next: None }, engine, gauges: () })
    }

    async fn ready(&mut self) {
        if self.next.is_none() {
            self.next = self.heard.recv().await;
        }
    }

    fn poll(&mut self) -> Option<Input<HostName>> {
        self.next.take().or_else(|| self.heard.try_recv().ok())
    }

    fn note_death(&self, _after: Duration) {}

    fn send_datagram(&self, to: HostName, packet: &Packet<HostName>) {
        let input = Input::Datagram { from: self.setup.host.clone(), packet: packet.clone() };
        self.setup.net.lock().unwrap().notify(&to, input);
    }

    fn dial(&mut self, target: Target<HostName>) {
        let to = match &target {
            Target::Seed(seed) => self.setup.seeds[*seed].clone(),
            Target::Peer(host) => host.clone(),
        };
        self.setup.net.lock().unwrap().dial(&self.setup.host, &to, target);
    }

    fn send(&mut self, link: LinkId, message: &Message<HostName>) {
        let net = self.setup.net.lock().unwrap();
        if let Some(host) = net.ends.get(&other(link)) {
            net.notify(host, Input::Received { link: other(link), message: message.clone() });
        }
    }

    fn close(&mut self, link: LinkId) {
        self.setup.net.lock().unwrap().close(link);
    }

    async fn shut_down(self, _within: Duration) {
        let mut net = self.setup.net.lock().unwrap();
        net.hosts.remove(&self.setup.host);
        let ours = net.ends.iter().filter(|(_, host)| **host == self.setup.host);
        let ours: Vec<LinkId> = ours.map(|(link, _)| *link).collect();
        for link in ours {
            net.close(link);
        }
    }
}

/// Joins as `name` and returns the session.
async fn join(
    registry: &Registry<TestNetwork>,
    setup: Settings<HostConfig>,
    name: &str,
) -> Session {
    let join = Join {
        cluster: setup.cluster,
        scope: Scope::new("house").unwrap(),
        name: NameChoice::Exactly(MemberName::new(name).unwrap()),
        boot: BootId::from_random(name.bytes().map(u128::from).sum()),
        metadata: MemberMetadata::default(),
        within: LONG,
        clock: Arc::new(SystemClock::start_now()),
        needs_durability: false,
    };
    timeout(LONG, registry.join(&setup.config, join)).await.unwrap().unwrap()
}

/// Waits until the session receives `MemberUp` for `name`.
async fn sees(session: &mut Session, name: &str) {
    let seen = async {
        while let Some(event) = session.events.next().await {
            if matches!(&event, Event::MemberUp(info) if info.id.name.as_str() == name) {
                return;
            }
        }
        panic!("the session has ended");
    };
    timeout(LONG, seen).await.unwrap();
}

fn setup(net: &Arc<Mutex<TestNet>>, host: &str, seeds: &[&str]) -> Settings<HostConfig> {
    let seeds = seeds.iter().map(|seed| HostName((*seed).to_owned())).collect();
    let config = HostConfig { net: Arc::clone(net), host: HostName(host.to_owned()), seeds };
    Settings { config, cluster: ClusterName::new("family").unwrap() }
}

#[tokio::test]
async fn members_find_each_other_over_a_network_without_sockets() {
    let net = Arc::default();
    let registry = Registry::<TestNetwork>::default();
    let mut ada = join(&registry, setup(&net, "hall", &[]), "ada").await;
    let mut bob = join(&registry, setup(&net, "attic", &["hall"]), "bob").await;
    sees(&mut ada, "bob").await;
    sees(&mut bob, "ada").await;

    let hosts: BTreeMap<_, _> = ada.presence.addresses().await.into_iter().collect();
    let expected = [(ada.me.boot, "the hall".to_owned()), (bob.me.boot, "the attic".to_owned())];
    assert_eq!(hosts, BTreeMap::from(expected));
}

#[tokio::test]
async fn supervisors_share_a_transport_only_if_their_settings_match() {
    let net = Arc::default();
    let registry = Registry::<TestNetwork>::default();
    let hall = registry.transport(setup(&net, "hall", &[])).await.unwrap();
    let again = registry.transport(setup(&net, "hall", &[])).await.unwrap();
    assert!(Arc::ptr_eq(&hall, &again));
    let refused = registry.transport(setup(&net, "hall", &["attic"])).await.unwrap_err();
    let said = "this process already listens on the hall with other settings";
    assert!(refused.to_string().contains(said), "{refused}");
}

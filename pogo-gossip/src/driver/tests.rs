//! Tests the driver over an in-memory network whose addresses are plain names.

use std::{
    collections::BTreeMap,
    fmt,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt;
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{Event, Join, MemberMetadata, MembershipError, NameChoice, Session},
    runtime::SystemClock,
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
struct Room(String);

impl fmt::Display for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.0)
    }
}

impl Address for Room {
    fn wire_bytes(&self) -> usize {
        1 + self.0.len()
    }
}

/// The in-memory network: listeners by address, and the owner of each link end.
#[derive(Debug, Default)]
struct House {
    rooms: BTreeMap<Room, mpsc::UnboundedSender<Input<Room>>>,
    ends: BTreeMap<LinkId, Room>,
    links: u64,
}

impl House {
    fn tell(&self, room: &Room, input: Input<Room>) {
        if let Some(listener) = self.rooms.get(room) {
            drop(listener.send(input));
        }
    }

    fn dial(&mut self, from: &Room, to: &Room, target: Target<Room>) {
        if !self.rooms.contains_key(to) {
            return self.tell(from, Input::DialFailed { target, error: DialError::Refused });
        }
        self.links += 1;
        let link = LinkId(self.links * 2);
        self.ends.extend([(link, from.clone()), (other(link), to.clone())]);
        self.tell(to, Input::LinkUp { link: other(link), dialled: None });
        self.tell(from, Input::LinkUp { link, dialled: Some(target) });
    }

    fn close(&mut self, link: LinkId) {
        self.ends.remove(&link);
        if let Some(room) = self.ends.remove(&other(link)) {
            self.tell(&room, Input::LinkDown(other(link)));
        }
    }
}

/// Returns the opposite end of a link. The two ids differ in the lowest bit.
const fn other(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}

/// A test peer's address and seeds.
#[derive(Debug, Clone)]
struct Lease {
    house: Arc<Mutex<House>>,
    room: Room,
    seeds: Vec<Room>,
}

impl PartialEq for Lease {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.house, &other.house)
            && (&self.room, &self.seeds) == (&other.room, &other.seeds)
    }
}

#[derive(Debug)]
struct Walls {
    lease: Lease,
    heard: mpsc::UnboundedReceiver<Input<Room>>,
    next: Option<Input<Room>>,
}

impl Network for Walls {
    const NAME: &'static str = "house";
    type Address = Room;
    type Config = Lease;
    type Gauges = ();

    fn listens_on(config: &Lease) -> Option<String> {
        Some(config.room.to_string())
    }

    fn data(_config: &Lease) -> Option<(&Path, Duration)> {
        None
    }

    async fn open(settings: Settings<Lease>, me: PeerId) -> Result<Opened<Self>, MembershipError> {
        let lease = settings.config;
        let (listener, heard) = mpsc::unbounded_channel();
        lease.house.lock().unwrap().rooms.insert(lease.room.clone(), listener);
        let engine = Config {
            backend: Self::NAME,
            me,
            addr: lease.room.clone(),
            seeds: lease.seeds.len(),
            form: Form::Alone,
            timing: Timing::LOCAL,
            mesh: FULL_MESH,
            trust: Trust::default(),
        };
        Ok(Opened { network: Self { lease, heard, next: None }, engine, gauges: () })
    }

    async fn ready(&mut self) {
        if self.next.is_none() {
            self.next = self.heard.recv().await;
        }
    }

    fn poll(&mut self) -> Option<Input<Room>> {
        self.next.take().or_else(|| self.heard.try_recv().ok())
    }

    fn note_death(&self, _after: Duration) {}

    fn send_datagram(&self, to: Room, packet: &Packet<Room>) {
        let input = Input::Datagram { from: self.lease.room.clone(), packet: packet.clone() };
        self.lease.house.lock().unwrap().tell(&to, input);
    }

    fn dial(&mut self, target: Target<Room>) {
        let to = match &target {
            Target::Seed(seed) => self.lease.seeds[*seed].clone(),
            Target::Peer(room) => room.clone(),
        };
        self.lease.house.lock().unwrap().dial(&self.lease.room, &to, target);
    }

    fn send(&mut self, link: LinkId, message: &Message<Room>) {
        let house = self.lease.house.lock().unwrap();
        if let Some(room) = house.ends.get(&other(link)) {
            house.tell(room, Input::Received { link: other(link), message: message.clone() });
        }
    }

    fn close(&mut self, link: LinkId) {
        self.lease.house.lock().unwrap().close(link);
    }

    async fn shut_down(self, _within: Duration) {
        let mut house = self.lease.house.lock().unwrap();
        house.rooms.remove(&self.lease.room);
        let ours = house.ends.iter().filter(|(_, room)| **room == self.lease.room);
        let ours: Vec<LinkId> = ours.map(|(link, _)| *link).collect();
        for link in ours {
            house.close(link);
        }
    }
}

/// Joins as `name` and returns the session.
async fn join(registry: &Registry<Walls>, lease: Settings<Lease>, name: &str) -> Session {
    let join = Join {
        cluster: lease.cluster,
        scope: Scope::new("house").unwrap(),
        name: NameChoice::Exactly(MemberName::new(name).unwrap()),
        boot: BootId::from_random(name.bytes().map(u128::from).sum()),
        metadata: MemberMetadata::default(),
        within: LONG,
        clock: Arc::new(SystemClock::start_now()),
    };
    timeout(LONG, registry.join(&lease.config, join)).await.unwrap().unwrap()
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

fn lease(house: &Arc<Mutex<House>>, room: &str, seeds: &[&str]) -> Settings<Lease> {
    let seeds = seeds.iter().map(|seed| Room((*seed).to_owned())).collect();
    let config = Lease { house: Arc::clone(house), room: Room(room.to_owned()), seeds };
    Settings { config, cluster: ClusterName::new("family").unwrap() }
}

#[tokio::test]
async fn members_find_each_other_over_a_network_without_sockets() {
    let (house, registry) = (Arc::default(), Registry::<Walls>::default());
    let mut ada = join(&registry, lease(&house, "hall", &[]), "ada").await;
    let mut bob = join(&registry, lease(&house, "attic", &["hall"]), "bob").await;
    sees(&mut ada, "bob").await;
    sees(&mut bob, "ada").await;

    let rooms: BTreeMap<_, _> = ada.presence.addresses().await.into_iter().collect();
    let expected = [(ada.me.boot, "the hall".to_owned()), (bob.me.boot, "the attic".to_owned())];
    assert_eq!(rooms, BTreeMap::from(expected));
}

#[tokio::test]
async fn supervisors_with_the_same_settings_share_any_network() {
    let (house, registry) = (Arc::default(), Registry::<Walls>::default());
    let hall = registry.transport(lease(&house, "hall", &[])).await.unwrap();
    let again = registry.transport(lease(&house, "hall", &[])).await.unwrap();
    assert!(Arc::ptr_eq(&hall, &again));
    let refused = registry.transport(lease(&house, "hall", &["attic"])).await.unwrap_err();
    let said = "this process already listens on the hall with other settings";
    assert!(refused.to_string().contains(said), "{refused}");
}

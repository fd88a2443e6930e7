//! Tests engines whose addresses are plain names instead of socket addresses.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    time::Duration,
};

use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName, Scope},
    membership::{Event, MemberMetadata, MembershipError, NameChoice},
    time::{Now, Timestamp, WallTime},
};
use pogo_gossip::{
    engine::{Config, DialError, Engine, Form, Input, LinkId, Output, SessionId, Target, Trust},
    peer::{Address, Life, PeerId},
    swim::FULL_MESH,
    timing::Timing,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const ROOMS: [&str; 3] = ["hall", "kitchen", "attic"];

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

fn room(place: usize) -> Room {
    Room(ROOMS[place].to_owned())
}

/// Serializes and deserializes a value, as a real network would.
fn carried<T: Serialize + DeserializeOwned>(sent: &T) -> T {
    postcard::from_bytes(&postcard::to_allocvec(sent).unwrap()).unwrap()
}

/// Engines connected by an in-memory network with zero latency.
struct House {
    now: Timestamp,
    engines: Vec<Engine<Room>>,
    inputs: VecDeque<(usize, Input<Room>)>,
    /// The engine at each link end. The ids of a link's two ends differ in the lowest bit.
    ends: BTreeMap<LinkId, usize>,
    links: u64,
    /// The member names visible to each session.
    seen: Vec<BTreeSet<String>>,
}

impl House {
    /// Creates one member per address, with the first as the seed.
    fn new() -> Self {
        let clock = clock(Timestamp::ZERO);
        let engine = |place: usize| {
            let config = Config {
                backend: "house",
                me: PeerId::from_random(place as u128 + 1),
                addr: room(place),
                seeds: usize::from(place > 0),
                form: Form::Alone,
                timing: Timing::LOCAL,
                mesh: FULL_MESH,
                trust: Trust::default(),
            };
            Engine::new(config, place as u64, clock)
        };
        let join = |place: usize| {
            let input = Input::Join {
                session: SessionId(0),
                scope: Scope::new("house").unwrap(),
                name: NameChoice::Exactly(MemberName::new(ROOMS[place]).unwrap()),
                boot: BootId::from_random(place as u128 + 1),
                metadata: MemberMetadata::default(),
                within: Duration::from_secs(5),
            };
            (place, input)
        };
        Self {
            now: Timestamp::ZERO,
            engines: (0..ROOMS.len()).map(engine).collect(),
            inputs: (0..ROOMS.len()).map(join).collect(),
            ends: BTreeMap::new(),
            links: 0,
            seen: vec![BTreeSet::new(); ROOMS.len()],
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            while let Some((place, input)) = self.inputs.pop_front() {
                self.engines[place].handle(clock(self.now), input);
                while let Some(output) = self.engines[place].poll_output() {
                    self.carry_out(place, output);
                }
            }
            let deadlines = self.engines.iter().enumerate();
            let deadlines = deadlines.filter_map(|(place, it)| Some((it.poll_timeout()?, place)));
            match deadlines.min() {
                Some((at, place)) if at <= until => {
                    self.now = self.now.max(at);
                    self.inputs.push_back((place, Input::Timeout));
                }
                Some(_) | None => break,
            }
        }
        self.now = until;
    }

    fn carry_out(&mut self, place: usize, output: Output<Room>) {
        match output {
            Output::Datagram { to, packet } => {
                let input = Input::Datagram { from: room(place), packet: carried(&packet) };
                self.inputs.extend(self.place(&to).map(|to| (to, input)));
            }
            Output::Dial(target) => self.dial(place, target),
            Output::Send { link, message } => {
                let input = Input::Received { link: other(link), message: carried(&message) };
                self.inputs.extend(self.ends.get(&other(link)).map(|to| (*to, input)));
            }
            Output::Close(link) => {
                self.ends.remove(&link);
                let there = self.ends.remove(&other(link));
                self.inputs.extend(there.map(|to| (to, Input::LinkDown(other(link)))));
            }
            Output::Event { event: Event::MemberUp(info), .. } => {
                self.seen[place].insert(info.id.name.to_string());
            }
            Output::Event { event: Event::MemberDown(id, _), .. } => {
                self.seen[place].remove(id.name.as_str());
            }
            Output::JoinFailed { error, .. } => panic!("{} cannot join: {error}", ROOMS[place]),
            Output::Event { .. }
            | Output::Joined { .. }
            | Output::Contact { .. }
            | Output::Detected { .. }
            | Output::Answer { .. } => {}
        }
    }

    fn dial(&mut self, from: usize, target: Target<Room>) {
        let there = match &target {
            Target::Seed(_) => Some(0),
            Target::Peer(room) => self.place(room),
        };
        let Some(to) = there else {
            let error = DialError::Refused;
            return self.inputs.push_back((from, Input::DialFailed { target, error }));
        };
        let link = LinkId(self.links * 2);
        self.links += 1;
        self.ends.extend([(link, from), (other(link), to)]);
        self.inputs.push_back((to, Input::LinkUp { link: other(link), dialled: None }));
        self.inputs.push_back((from, Input::LinkUp { link, dialled: Some(target) }));
    }

    fn place(&self, there: &Room) -> Option<usize> {
        (0..self.engines.len()).find(|place| room(*place) == *there)
    }
}

const fn other(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}

fn clock(mono: Timestamp) -> Now {
    Now { mono, wall: WallTime::from_millis(1_700_000_000_000 + mono.as_nanos() / 1_000_000) }
}

#[test]
fn engines_form_a_cluster_by_addresses_that_are_no_sockets() {
    let mut house = House::new();
    house.run(Duration::from_secs(3));
    let all = BTreeSet::from(ROOMS.map(str::to_owned));
    assert!(house.seen.iter().all(|seen| *seen == all), "{:?}", house.seen);
    for engine in &house.engines {
        assert!(engine.peers().all(|peer| peer.life == Life::Alive));
        let rooms: BTreeSet<Room> =
            engine.addresses(SessionId(0)).into_iter().map(|(_, room)| room).collect();
        assert_eq!(rooms, (0..ROOMS.len()).map(room).collect());
    }

    house.inputs.push_back((2, Input::Drop(SessionId(0))));
    house.run(Duration::from_secs(1));
    assert_eq!(house.seen[0], BTreeSet::from(["hall", "kitchen"].map(str::to_owned)));
}

#[test]
fn errors_name_the_backend_that_the_settings_name() {
    let mut house = House::new();
    house.run(Duration::from_secs(3));
    let name = MemberName::new("cellar").unwrap();
    let nobody = MemberId { name, incarnation: Incarnation::new(1), boot: BootId::from_random(9) };
    let answer = house.engines[0].owned(SessionId(0), &nobody, &[]);
    assert!(matches!(answer, Err(MembershipError::Unavailable { backend: "house", .. })));
}

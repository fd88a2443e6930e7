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

const HOSTS: [&str; 3] = ["hall", "kitchen", "attic"];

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

fn host(index: usize) -> HostName {
    HostName(HOSTS[index].to_owned())
}

/// Serializes and deserializes a value, as a real network would.
fn round_trip<T: Serialize + DeserializeOwned>(sent: &T) -> T {
    postcard::from_bytes(&postcard::to_vec(sent).unwrap()).unwrap()
}

/// Engines connected by an in-memory network with zero latency.
struct TestNet {
    now: Timestamp,
    engines: Vec<Engine<HostName>>,
    inputs: VecDeque<(usize, Input<HostName>)>,
    /// The engine at each link end. The ids of a link's two ends differ in the lowest bit.
    ends: BTreeMap<LinkId, usize>,
    links: u64,
    /// The member names visible to each session.
    seen: Vec<BTreeSet<String>>,
}

impl TestNet {
    /// Creates one member per address, with the first as the seed.
    fn new() -> Self {
        let clock = clock(Timestamp::ZERO);
        let engine = |index: usize| {
            let config = Config {
                backend: "house",
                me: PeerId::from_random(index as u128 + 1),
                addr: host(index),
                seeds: usize::from(index > 0),
                form: Form::Alone,
                timing: Timing::LOCAL,
                mesh: FULL_MESH,
                trust: Trust::default(),
            };
            Engine::new(config, index as u64, clock)
        };
        let join = |index: usize| {
            let input = Input::Join {
                session: SessionId(0),
                scope: Scope::new("house").unwrap(),
                name: NameChoice::Exactly(MemberName::new(HOSTS[index]).unwrap()),
                boot: BootId::from_random(index as u128 + 1),
                metadata: MemberMetadata::default(),
                within: Duration::from_secs(5),
            };
            (index, input)
        };
        Self {
            now: Timestamp::ZERO,
            engines: (0..HOSTS.len()).map(engine).collect(),
            inputs: (0..HOSTS.len()).map(join).collect(),
            ends: BTreeMap::new(),
            links: 0,
            seen: vec![BTreeSet::new(); HOSTS.len()],
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            while let Some((index, input)) = self.inputs.pop_front() {
                self.engines[index].handle(clock(self.now), input);
                while let Some(output) = self.engines[index].poll_output() {
                    self.execute(index, output);
                }
            }
            let deadlines = self.engines.iter().enumerate();
            let deadlines = deadlines.filter_map(|(index, it)| Some((it.poll_timeout()?, index)));
            match deadlines.min() {
                Some((at, index)) if at <= until => {
                    self.now = self.now.max(at);
                    self.inputs.push_back((index, Input::Timeout));
                }
                Some(_) | None => break,
            }
        }
        self.now = until;
    }

    fn execute(&mut self, index: usize, output: Output<HostName>) {
        match output {
            Output::Datagram { to, packet } => {
                let input = Input::Datagram { from: host(index), packet: round_trip(&packet) };
                self.inputs.extend(self.index(&to).map(|to| (to, input)));
            }
            Output::Dial(target) => self.dial(index, target),
            Output::Send { link, message } => {
                let input = Input::Received { link: other(link), message: round_trip(&message) };
                self.inputs.extend(self.ends.get(&other(link)).map(|to| (*to, input)));
            }
            Output::Close(link) => {
                self.ends.remove(&link);
                let there = self.ends.remove(&other(link));
                self.inputs.extend(there.map(|to| (to, Input::LinkDown(other(link)))));
            }
            Output::Event { event: Event::MemberUp(info), .. } => {
                self.seen[index].insert(info.id.name.to_string());
            }
            Output::Event { event: Event::MemberDown(id, _), .. } => {
                self.seen[index].remove(id.name.as_str());
            }
            Output::JoinFailed { error, .. } => panic!("{} cannot join: {error}", HOSTS[index]),
            Output::Event { .. }
            | Output::Joined { .. }
            | Output::Contact { .. }
            | Output::Detected { .. }
            | Output::Answer { .. } => {}
        }
    }

    fn dial(&mut self, from: usize, target: Target<HostName>) {
        let there = match &target {
            Target::Seed(_) => Some(0),
            Target::Peer(host) => self.index(host),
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

    fn index(&self, there: &HostName) -> Option<usize> {
        (0..self.engines.len()).find(|index| host(*index) == *there)
    }
}

const fn other(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}

fn clock(mono: Timestamp) -> Now {
    Now { mono, wall: WallTime::from_millis(1_700_000_000_000 + mono.as_nanos() / 1_000_000) }
}

#[test]
fn engines_form_a_cluster_with_non_socket_addresses() {
    let mut net = TestNet::new();
    net.run(Duration::from_secs(3));
    let all = BTreeSet::from(HOSTS.map(str::to_owned));
    assert!(net.seen.iter().all(|seen| *seen == all), "{:?}", net.seen);
    for engine in &net.engines {
        assert!(engine.peers().all(|peer| peer.life == Life::Alive));
        let hosts: BTreeSet<HostName> =
            engine.addresses(SessionId(0)).into_iter().map(|(_, host)| host).collect();
        assert_eq!(hosts, (0..HOSTS.len()).map(host).collect());
    }

    net.inputs.push_back((2, Input::Drop(SessionId(0))));
    net.run(Duration::from_secs(1));
    assert_eq!(net.seen[0], BTreeSet::from(["hall", "kitchen"].map(str::to_owned)));
}

#[test]
fn errors_use_the_configured_backend_name() {
    let mut net = TestNet::new();
    net.run(Duration::from_secs(3));
    let name = MemberName::new("cellar").unwrap();
    let nobody = MemberId { name, incarnation: Incarnation::new(1), boot: BootId::from_random(9) };
    let answer = net.engines[0].owned(SessionId(0), &nobody, &[]);
    assert!(matches!(answer, Err(MembershipError::Unavailable { backend: "house", .. })));
}

//! Tests of the simulated network, using endpoints that only record their inputs.

use std::{collections::VecDeque, net::SocketAddr};

use pogo_core::time::Now;
use pogo_gossip::swim::Body;

use super::*;
use crate::plan::Options;

/// A fake engine that records its inputs and emits the outputs that a test supplies.
#[derive(Debug)]
struct Recorder {
    inputs: Vec<Input>,
    outputs: VecDeque<Output>,
}

impl Endpoint for Recorder {
    fn new(_config: Config, _preset_window: Duration, _seed: u64, _now: Now) -> Self {
        Self { inputs: Vec::new(), outputs: VecDeque::new() }
    }
    fn handle(&mut self, _now: Now, input: Input) {
        if !matches!(input, Input::Timeout) {
            self.inputs.push(input);
        }
    }
    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }
    fn poll_timeout(&self) -> Option<Timestamp> {
        None
    }
}

const A: MachineIndex = 0;
const B: MachineIndex = 1;

struct World(Net<Recorder>);

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_nanos(seconds * 1_000_000_000)
}

fn process(index: MachineIndex, start: u64) -> Process {
    Process { host: MemberName::new(["a", "b"][index]).unwrap(), start }
}

impl World {
    fn new(seed: u64, change: impl FnOnce(&mut Options)) -> Self {
        let mut plan = Plan::new(seed, Options::default());
        change(&mut plan.options);
        for index in [A, B] {
            plan.at(0, Op::Boot(process(index, 1).host));
        }
        let mut world = Self(Net::new(&plan));
        world.boot(A, 1);
        world.boot(B, 1);
        world
    }

    fn boot(&mut self, index: MachineIndex, start: u64) {
        let now = self.0.now;
        let clock = HostClock { started: self.0.now, ..HostClock::default() };
        self.0.boot(now, &process(index, start), clock);
    }

    fn crash(&mut self, index: MachineIndex, silent: bool) {
        self.0.crash(self.0.now, &process(index, 1), silent);
    }

    fn cut(&mut self) {
        self.0.cut(self.0.now, &[[process(A, 1).host].into()]);
    }

    fn heal(&mut self) {
        self.0.cut(self.0.now, &[]);
    }

    fn run_until(&mut self, until: Timestamp) {
        while let Some(at) = self.0.next_step_at().filter(|at| *at <= until) {
            self.0.step(at);
        }
        self.0.now = until;
    }

    fn asks(&mut self, index: MachineIndex, output: Output) {
        let running = self.0.machines[index].running.as_mut().unwrap();
        running.engine.outputs.push_back(output);
        self.0.handle(index, Input::Timeout);
    }

    /// Returns the inputs that an endpoint received since the previous call.
    fn seen(&mut self, index: MachineIndex) -> Vec<Input> {
        let running = self.0.machines[index].running.as_mut();
        running.map_or_default(|it| std::mem::take(&mut it.engine.inputs))
    }

    fn addr(&self, index: MachineIndex) -> SocketAddr {
        self.0.machines[index].addr
    }

    fn dials(&mut self) {
        let target = Target::Peer(self.addr(B));
        self.asks(A, Output::Dial(target));
    }

    /// Connects A to B and returns the stream's ID at each end.
    fn linked(&mut self) -> (LinkId, LinkId) {
        self.dials();
        self.run_until(self.0.now + Duration::from_secs(1));
        let ups = [A, B].map(|index| match self.seen(index).as_slice() {
            [Input::LinkUp { link, .. }] => *link,
            other => panic!("{other:?}"),
        });
        (ups[0], ups[1])
    }

    fn sends(&mut self, index: MachineIndex, link: LinkId, numbers: std::ops::Range<u64>) {
        for number in numbers {
            self.asks(index, Output::Send { link, message: Message::PutAck(number) });
        }
    }

    /// Sends a datagram from A to B.
    fn probes(&mut self, probe: u64) {
        let to = self.addr(B);
        let packet = Packet {
            from: PeerId::from_random(1),
            body: Body::Nack { probe },
            updates: Vec::new(),
        };
        self.asks(A, Output::Datagram { to, packet });
    }

    fn received(&mut self, index: MachineIndex) -> Vec<u64> {
        let seen = self.seen(index).into_iter().filter_map(|input| match input {
            Input::Received { message: Message::PutAck(number), .. } => Some(number),
            _ => None,
        });
        seen.collect()
    }

    fn is_down(&mut self, index: MachineIndex) -> bool {
        self.seen(index).iter().any(|input| matches!(input, Input::LinkDown(_)))
    }

    fn dial_error(&mut self) -> Option<DialError> {
        self.seen(A).into_iter().find_map(|input| match input {
            Input::DialFailed { error, .. } => Some(error),
            _ => None,
        })
    }
}

#[test]
fn stream_stays_ordered_despite_loss_and_delay() {
    let mut world = World::new(1, |options| {
        options.loss = 200;
        options.delay = Duration::from_millis(20);
    });
    let (a, b) = world.linked();
    world.sends(A, a, 0..100);
    world.sends(B, b, 0..100);
    world.run_until(at(5));
    assert_eq!(world.received(A), (0..100).collect::<Vec<_>>());
    assert_eq!(world.received(B), (0..100).collect::<Vec<_>>());
}

#[test]
fn datagrams_are_dropped_duplicated_and_reordered_as_configured() {
    let mut world = World::new(1, |options| {
        options.loss = 100;
        options.copies = 100;
        options.delay = Duration::from_millis(5);
    });
    (0..1_000).for_each(|probe| world.probes(probe));
    world.run_until(at(1));
    let probes: Vec<u64> = world
        .seen(B)
        .into_iter()
        .map(|input| match input {
            Input::Datagram { packet: Packet { body: Body::Nack { probe }, .. }, .. } => probe,
            other => panic!("{other:?}"),
        })
        .collect();
    let different: BTreeSet<u64> = probes.iter().copied().collect();
    assert!((850..950).contains(&different.len()), "{} of 1,000 arrived", different.len());
    assert!(probes.len() > different.len() + 50, "expected duplicates");
    assert!(!probes.is_sorted(), "expected reordering");
}

#[test]
fn datagrams_in_flight_are_limited() {
    let mut world = World::new(1, |options| options.in_flight = 3);
    for _ in 0..2 {
        for probe in 0..10 {
            world.probes(probe);
        }
        world.run_until(world.0.now + Duration::from_secs(1));
        assert_eq!(world.seen(B).len(), 3);
    }
}

#[test]
fn resumed_process_receives_its_buffered_input() {
    let mut world = World::new(1, |_| {});
    let (a, _) = world.linked();
    world.0.pause(world.0.now, &process(B, 1));
    world.sends(A, a, 0..5);
    (0..1_000).for_each(|probe| world.probes(probe));
    world.run_until(at(20));
    assert!(world.seen(B).is_empty() && !world.is_down(A), "the OS keeps the stream open");
    world.0.resume(world.0.now, &process(B, 1));
    let seen = world.seen(B);
    let datagrams = seen.iter().filter(|input| matches!(input, Input::Datagram { .. })).count();
    assert_eq!((seen.len(), datagrams), (5 + 256, 256), "datagrams are limited by the buffer size");
}

#[test]
fn link_faults_apply_in_one_direction() {
    let mut world = World::new(1, |_| {});
    let (a, b) = world.linked();
    let [one, other] = [A, B].map(|index| BTreeSet::from([process(index, 1).host]));
    world.0.clog(&one, &other, Duration::from_secs(2));
    world.sends(A, a, 0..3);
    world.sends(B, b, 0..3);
    world.run_until(at(2));
    assert_eq!(world.received(A), [0, 1, 2]);
    assert!(world.received(B).is_empty());
    world.run_until(at(4));
    assert_eq!(world.received(B), [0, 1, 2], "messages must arrive late but in order");
    world.0.clog(&one, &other, Duration::ZERO);
    world.0.set_cut(world.0.now, &one, &other, true);
    world.probes(1);
    world.sends(B, b, 3..5);
    world.run_until(at(6));
    assert!(world.seen(B).is_empty());
    assert_eq!(world.received(A), [3, 4]);
    assert!(world.0.link_faults.heal(), "expected a fault to heal");
    world.probes(2);
    world.run_until(at(7));
    assert_eq!(world.seen(B).len(), 1);
}

#[test]
fn slow_process_handles_everything_later_and_in_order() {
    let mut world = World::new(1, |_| {});
    let (a, _) = world.linked();
    world.0.slow(&process(B, 1), Duration::from_secs(3));
    world.sends(A, a, 0..3);
    world.run_until(at(3));
    assert!(world.received(B).is_empty());
    world.0.slow(&process(B, 1), Duration::ZERO);
    world.sends(A, a, 3..5);
    world.run_until(at(6));
    assert_eq!(world.received(B), [0, 1, 2, 3, 4]);
}

#[test]
fn dial_distinguishes_refusal_from_timeout() {
    let mut world = World::new(1, |_| {});
    world.crash(B, false);
    world.dials();
    world.run_until(at(1));
    assert_eq!(world.dial_error(), Some(DialError::Refused));

    let mut world = World::new(1, |_| {});
    world.crash(B, true);
    world.dials();
    world.run_until(Timestamp::from_nanos(900_000_000));
    assert_eq!(world.dial_error(), None, "the dial has not timed out yet");
    world.run_until(at(5));
    assert!(matches!(world.dial_error(), Some(DialError::Unreachable(_))));
    world.boot(B, 2);
    world.linked();

    world.cut();
    world.dials();
    world.run_until(at(20));
    assert!(matches!(world.dial_error(), Some(DialError::Unreachable(_))));
}

#[test]
fn killed_process_is_detected_at_once_and_a_power_loss_only_on_send() {
    let mut world = World::new(1, |_| {});
    let (a, _) = world.linked();
    world.crash(B, false);
    world.run_until(at(2));
    assert!(world.is_down(A));

    let mut world = World::new(1, |_| {});
    let (second, _) = world.linked();
    assert_eq!(a, second);
    world.crash(B, true);
    world.run_until(at(100));
    assert!(!world.is_down(A), "nothing was sent");
    world.boot(B, 2);
    world.sends(A, second, 0..1);
    world.run_until(at(102));
    assert!(world.is_down(A), "the new process does not know the stream");
    assert!(world.seen(B).is_empty());
}

#[test]
fn stream_survives_a_partition_or_times_out_depending_on_the_seed() {
    let mut ends = BTreeSet::new();
    for seed in 0..30 {
        let mut world = World::new(seed, |_| {});
        let (a, b) = world.linked();
        world.cut();
        world.sends(A, a, 0..3);
        world.run_until(at(20));
        assert!(world.received(B).is_empty(), "a partition must block delivery");
        let broke = world.is_down(A);
        world.heal();
        world.sends(A, a, 3..5);
        world.run_until(at(25));
        if broke {
            assert!(world.seen(B).is_empty(), "B has not noticed the broken stream");
            world.sends(B, b, 0..1);
            world.run_until(at(30));
            assert!(world.is_down(B), "B must notice the broken stream on send");
        } else {
            assert_eq!(world.received(B), [0, 1, 2, 3, 4], "all messages must arrive in order");
        }
        ends.insert(broke);
    }
    assert_eq!(ends.len(), 2, "both outcomes must occur");
}

#[test]
fn closed_link_delivers_what_was_sent_before() {
    let mut world = World::new(1, |_| {});
    let (a, b) = world.linked();
    world.sends(A, a, 0..3);
    world.asks(A, Output::Close(a));
    world.sends(A, a, 3..4);
    world.run_until(at(5));
    let seen = world.seen(B);
    assert_eq!(seen.len(), 4, "{seen:?}");
    assert!(matches!(seen.last(), Some(Input::LinkDown(link)) if *link == b));
    assert!(world.seen(A).is_empty(), "the closing side must get no more input");
    assert!(world.0.ends.is_empty());
}

#[test]
fn messages_survive_a_serialization_round_trip() {
    let mut world = World::new(1, |options| options.encoded = true);
    let (a, _) = world.linked();
    world.sends(A, a, 0..3);
    world.run_until(at(2));
    assert_eq!(world.received(B), [0, 1, 2]);
    assert!(world.0.deliveries.is_empty());
}

#[test]
fn firewall_resets_streams_and_refuses_dials_between_live_processes() {
    for streams in [false, true] {
        let mut world = World::new(1, |_| {});
        world.linked();
        let [one, other] = [A, B].map(|index| BTreeSet::from([process(index, 1).host]));
        world.0.refuse(world.0.now, &one, &other, streams);
        world.run_until(at(2));
        assert!(world.is_down(A) && world.is_down(B));
        world.dials();
        world.probes(1);
        world.run_until(at(3));
        let error = world.dial_error();
        assert_eq!(error == Some(DialError::Refused), !streams, "{error:?}");
        assert!(error.is_some(), "the dial must fail at once");
        assert_eq!(world.seen(B).len(), usize::from(streams), "datagrams received");
        let target = Target::Peer(world.addr(A));
        world.asks(B, Output::Dial(target));
        world.run_until(at(10));
        let seen = world.seen(B);
        let silent = |it: &Input| matches!(it, Input::DialFailed { error, .. } if *error == DialError::Unreachable("no answer".to_owned()));
        assert!(seen.iter().any(silent), "the dial from B must time out: {seen:?}");
        world.seen(A);
        world.0.heal_links(world.0.now);
        world.linked();
    }
}

#[test]
fn half_open_stream_drops_data_silently_while_new_streams_work() {
    let mut world = World::new(1, |_| {});
    let (a, b) = world.linked();
    let [one, other] = [A, B].map(|index| BTreeSet::from([process(index, 1).host]));
    world.0.forget(&other, &one);
    world.sends(A, a, 0..3);
    world.sends(B, b, 0..3);
    world.cut();
    world.run_until(at(100));
    world.heal();
    world.run_until(at(600));
    assert!(world.seen(A).is_empty() && world.seen(B).is_empty());
    let (new, _) = world.linked();
    world.sends(A, new, 7..9);
    world.probes(1);
    world.run_until(at(610));
    assert_eq!(world.seen(B).len(), 3);
    world.run_until(at(1_000));
    assert!(world.is_down(A) && world.is_down(B), "both ends must eventually time out");
}

#[test]
fn limited_bandwidth_delays_messages_and_a_full_send_queue_closes_the_stream() {
    let mut world = World::new(1, |_| {});
    world.0.bandwidth = NonZeroU32::new(1_000_000);
    let (link, _) = world.linked();
    let key = ScopedKey { scope: SCOPE.parse().unwrap(), key: Key::new("k".repeat(500)) };
    let megabyte = Message::Get { question: 1, keys: vec![key; 2_000] };
    let send = |world: &mut World, count| {
        for _ in 0..count {
            world.asks(A, Output::Send { link, message: megabyte.clone() });
        }
    };
    send(&mut world, 16);
    world.sends(A, link, 0..1);
    world.run_until(at(17));
    assert!(world.received(B).is_empty());
    world.run_until(at(18));
    assert_eq!(world.received(B), [0]);
    assert!(!world.is_down(A));

    send(&mut world, 17);
    world.run_until(at(19));
    assert!(world.is_down(A) && world.is_down(B));
}

//! Measures one real node that receives synthetic events from 1,000 other members.

use std::{hint::black_box, sync::Arc, time::Duration};

use pogo_core::{
    codec::encode,
    id::{BootId, Generation, Incarnation, Kind, MemberId, MemberName, RequestId},
    membership::{
        Capabilities, DownReason, Event, MemberInfo, MemberMetadata, MemberStatus, OwnedUpdate,
        PutOutcome,
    },
    node::{Answer, Config, Input, MembershipRequest, Node, Output, Request, StartMode, Status},
    record::{Key, Version},
    time::{Now, Timestamp, WallTime},
};
use pogo_tests::cluster::{KIND, child, processor_time, spec};

use crate::{
    BenchError,
    results::Results,
    state_machine::{count, per, resident},
};

const MEMBERS: u32 = 1_000;
/// Number of children per start request.
const BATCH: usize = 1_000;
/// Number of joins and failures sampled for each median.
const SAMPLES: u32 = 11;
const NOW: Now = Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(1_000_000) };

/// Measures a node that knows `children` children.
pub(crate) fn run(children: usize, results: &mut Results) -> Result<(), BenchError> {
    // The node registers no kinds, so all children are placed on other members.
    let me = member(0)?.id;
    let boot = me.boot;
    let mut node = Node::new(Config::default(), boot, 1, NOW);
    let capabilities = Capabilities::least(Duration::from_secs(1), Duration::ZERO);
    feed(&mut node, Input::Joined { me, capabilities });
    deliver(&mut node, Event::Reset { rolled_back: false });
    for number in 1..=MEMBERS {
        deliver(&mut node, Event::MemberUp(member(number)?));
    }
    deliver(&mut node, Event::Synced);

    // Measure the minimum data that any member needs. Keep it allocated so that the node cannot
    // reuse the memory.
    let before = resident();
    let mut specs = Vec::with_capacity(children);
    for number in 0..children {
        let spec = Arc::new(spec(number)?);
        let version = Version::of(1, boot, None);
        specs.push((spec.id.clone(), version, Generation::new(1), spec));
    }
    let of_specs = (resident() - before) / count(black_box(&specs).len());

    let before = resident();
    for from in (0..children).step_by(BATCH) {
        let numbers = from..children.min(from + BATCH);
        let specs = numbers.clone().map(spec).collect::<Result<_, _>>()?;
        let start = Request::Start { specs, mode: StartMode::Start, all_or_nothing: false };
        feed(&mut node, Input::Client(RequestId::new(from as u64), start));
        for number in numbers {
            report(&mut node, number)?;
        }
    }
    let memory = (resident() - before) / count(children);
    results.add(children, "memory, its spec included", "B/child", memory);
    results.add(children, "memory beside id, version and spec", "B/child", memory - of_specs);

    let mut joins = Vec::new();
    let mut deaths = Vec::new();
    for number in 1..=SAMPLES {
        joins.push(deliver(&mut node, Event::MemberUp(member(MEMBERS + number)?)));
    }
    for number in 1..=SAMPLES {
        let id = member(number)?.id;
        let lost = node.inspect().plan_leave(&id.name).ok_or("no such member")?.moves;
        deaths.push(deliver(&mut node, Event::MemberDown(id, DownReason::Failed)));
        for (id, _) in lost {
            report(&mut node, id.as_str().rsplit('/').next().unwrap_or_default().parse()?)?;
        }
    }
    for (what, mut times) in [("a member joins", joins), ("a member dies", deaths)] {
        times.sort_unstable();
        let median = times.get(times.len() / 2).copied().unwrap_or_default();
        results.add(children, what, "us", per(median, 1) / 1e3);
    }
    Ok(())
}

fn member(number: u32) -> Result<MemberInfo, BenchError> {
    let name = MemberName::new(format!("m{number}"))?;
    let boot = BootId::from_random(u128::from(number) + 1);
    let metadata = MemberMetadata { kinds: [Kind::new(KIND)?].into(), ..MemberMetadata::default() };
    let id = MemberId { name, incarnation: Incarnation::new(1), boot };
    Ok(MemberInfo { id, status: MemberStatus::Active, metadata: Arc::new(metadata) })
}

/// Delivers a report from a child's owner that the child is running.
fn report(node: &mut Node, number: usize) -> Result<(), BenchError> {
    let id = child(number)?;
    let owner = node.inspect().owner(&id).ok_or("no owner")?.clone();
    let (stamp, _) = node.inspect().record(&id).ok_or("no record")?;
    // Encode a report in format 1: running, with no restarts, failure, token or address.
    let mut value = Vec::new();
    encode(&(1_u8, stamp.version, [1_u8, 0, 0, 0, 0]), &mut value)?;
    let update = OwnedUpdate { key: Key::new(format!("r/{id}")), value: Some(value.into()) };
    deliver(node, Event::Owned(owner, vec![update]));
    let runs = node.inspect().child(&id).is_some_and(|it| it.status == Status::Running);
    if runs { Ok(()) } else { Err("a report was not taken".into()) }
}

/// Delivers an event and returns the CPU time spent, including follow-up requests.
fn deliver(node: &mut Node, event: Event) -> Duration {
    let began = processor_time();
    feed(node, Input::Membership(event));
    processor_time().saturating_sub(began)
}

/// Passes `input` to the node and acknowledges all its backend requests without storing anything.
fn feed(node: &mut Node, input: Input) {
    node.handle(NOW, input);
    while let Some(output) = node.poll_output() {
        let Output::Membership(id, request) = output else { continue };
        let answer = if let MembershipRequest::Put(puts) = request {
            Answer::Put(vec![PutOutcome::Applied; puts.len()])
        } else {
            Answer::Done
        };
        node.handle(NOW, Input::Answer(id, answer));
    }
}

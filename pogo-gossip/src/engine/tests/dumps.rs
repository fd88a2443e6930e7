//! Tests the copy of a scope as of one instant, and the delay of writes that it needs.

use std::{assert_matches, num::NonZeroU32, time::Duration};

use pogo_core::{
    membership::Role,
    node::{Answer, MembershipRequest},
    record::Key,
};

use super::net::{Net, put, record, scope};
use crate::{
    engine::{CallId, Input},
    message::Message,
    request_id::{DumpStep, RequestId},
    shared_records::ScopedKey,
    swim::FULL_MESH,
};

const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();
const DUMP: MembershipRequest = MembershipRequest::Dump(None, Some(TWO));

fn write(key: &str) -> MembershipRequest {
    let MembershipRequest::Put(puts) = put(key, record(1, "v")) else { unreachable!() };
    MembershipRequest::PutToQuorum(puts, TWO)
}

fn keys(answer: &Answer) -> Vec<&str> {
    let Answer::Dump(page) = answer else { panic!("{answer:?}") };
    page.records.iter().map(|(key, _)| key.as_str()).collect()
}

fn failure(answer: &Answer) -> String {
    let Answer::Failed(error) = answer else { panic!("{answer:?}") };
    error.to_string()
}

/// Begins a dump on `host`, and runs until it has sent the requests of the second step.
fn begin_hold(net: &mut Net, host: usize) -> CallId {
    let call = net.request(host, DUMP);
    let until = net.now + Duration::from_secs(1);
    let is_syncing = |net: &Net| {
        net.hosts[host]
            .engine
            .as_ref()
            .unwrap()
            .dumps
            .open
            .values()
            .all(|it| it.step == DumpStep::Sync)
    };
    while is_syncing(net) {
        assert!(net.step(until));
    }
    call
}

#[test]
fn dump_has_a_write_that_its_peer_has_missed_and_needs_only_a_quorum() {
    for count in [4, FULL_MESH + 5] {
        let mut net = Net::with_roles(count, 3, Role::NonVoter);
        let engine = net.hosts[1].engine.as_mut().unwrap();
        let key = ScopedKey { scope: scope(), key: Key::new("state/a") };
        engine.shared.merge(key, record(1, "v"));
        net.pause(2, true);
        let (took, answer) = net.ask(count - 1, DUMP);
        assert_eq!(keys(&answer), ["state/a"]);
        assert!(took < Duration::from_millis(50), "{took:?}");
        let (took, _) = net.ask(0, write("state/b"));
        assert!(took < Duration::from_millis(150), "{took:?}");
    }
}

#[test]
fn hold_delays_every_quorum_until_it_expires_and_the_dump_then_fails() {
    let mut net = Net::with_roles(4, 3, Role::NonVoter);
    let dump = begin_hold(&mut net, 3);
    net.pause(3, true);
    net.run(Duration::from_millis(20));
    let began = net.now;
    let writes = [0, 1, 2].map(|host| net.request(host, write(&format!("state/{host}"))));
    let limit = net.timing.detection / 4;
    net.run(limit);
    for (host, call) in writes.iter().enumerate() {
        let (at, answer) = &net.hosts[host].answers[call];
        assert_matches!(answer, Answer::Put(_));
        assert!(at.since(began) > limit / 2, "{host}: {:?}", at.since(began));
    }
    net.pause(3, false);
    net.run(Duration::from_millis(50));
    assert!(failure(&net.hosts[3].answers[&dump].1).contains("a quarter of a detection window"));
}

#[test]
fn lone_holder_delays_its_own_write() {
    let mut net = Net::with_roles(2, 1, Role::NonVoter);
    let MembershipRequest::PutToQuorum(puts, _) = write("state/a") else { unreachable!() };
    let engine = net.hosts[0].engine.as_mut().unwrap();
    engine.holds.begin((engine.config.me, 9), &mut engine.env);
    let (took, _) = net.ask(0, MembershipRequest::PutToQuorum(puts, NonZeroU32::MIN));
    let limit = net.timing.detection / 4;
    assert!((limit / 2..=limit).contains(&took), "{took:?}");
}

#[test]
fn overlapping_holds_do_not_add_up() {
    let mut net = Net::with_roles(5, 3, Role::NonVoter);
    let limit = net.timing.detection / 4;
    begin_hold(&mut net, 3);
    net.pause(3, true);
    net.run(Duration::from_millis(20));
    let call = net.request(0, write("state/a"));
    net.run(limit / 2);
    begin_hold(&mut net, 4);
    net.pause(4, true);
    net.run(limit / 2);
    assert!(net.hosts[0].answers.contains_key(&call));
}

#[test]
fn dump_fails_without_enough_voters_that_can_hold() {
    let mut net = Net::formed(3);
    net.pause(1, true);
    net.pause(2, true);
    let call = net.request(0, DUMP);
    let refusal = RequestId::dump(1, DumpStep::Sync).encode();
    for link in [1, 2].map(|other| net.ends_between(0, other)).concat() {
        net.handle(0, Input::Received { link, message: Message::Answered(refusal) });
    }
    assert!(failure(&net.hosts[0].answers[&call].1).contains("too few voters"));
    net.kill(1);
    net.kill(2);
    net.run(Duration::from_secs(5));
    assert!(failure(&net.ask(0, DUMP).1).contains("too few voters"));
}

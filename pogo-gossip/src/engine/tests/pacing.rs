//! Tests the flow control of bulk records on links with limited bandwidth.

use std::{assert_matches, collections::BTreeSet, time::Duration};

use bytes::Bytes;
use pogo_core::{
    membership::{MembershipError, PutOutcome},
    node::{Answer, MembershipRequest},
    record::{Key, Record},
};

use super::{
    net::{Net, publish, put, record, scope},
    records,
};
use crate::{
    engine::{CallId, Input},
    message::Message,
    shared_records::ScopedKey,
    swim::FULL_MESH,
};

const SECOND: Duration = Duration::from_secs(1);
const BANDWIDTH: u32 = 4_000_000;
/// Together, the states take 10 s to transfer, which is longer than every timeout.
const STATES: usize = 200;
const STATE_BYTES: usize = 200_000;
/// The window, one more part, and the responses of the two anti-entropy rounds on a new link.
const LONGEST_QUEUE: u128 = 4_500_000;

fn state(hlc: u64) -> Record {
    static VALUE: [u8; STATE_BYTES] = [b'v'; STATE_BYTES];
    Record { value: Some(Bytes::from_static(&VALUE)), ..record(hlc, "") }
}

fn keys() -> Vec<Key> {
    (0..STATES).map(|n| Key::new(format!("state/{n}"))).collect()
}

/// Writes all states at once through host 0.
fn write_states(net: &mut Net, hlc: u64) -> Vec<CallId> {
    keys().iter().map(|key| net.request(0, put(key.as_str(), state(hlc)))).collect()
}

fn has_states(net: &Net, host: usize, hlc: u64) -> bool {
    let engine = net.hosts[host].engine.as_ref().unwrap();
    let stamp = |key| engine.record(&ScopedKey { scope: scope(), key }).map(|it| it.stamp);
    keys().into_iter().all(|key| stamp(key) == Some(state(hlc).stamp))
}

fn assert_applied(net: &Net, calls: &[CallId]) {
    for call in calls {
        let answer = net.hosts[0].answers.get(call).map(|(_, answer)| answer);
        let is_applied = matches!(answer, Some(Answer::Put(it)) if it[..] == [PutOutcome::Applied]);
        assert!(is_applied, "{call:?}: {answer:?}");
    }
}

fn assert_short_queues(net: &Net) {
    assert!(net.longest_queue < LONGEST_QUEUE, "{} bytes were queued", net.longest_queue);
}

fn slow(mut net: Net, host: Option<usize>) -> Net {
    net.bandwidth = Some(BANDWIDTH);
    net.slow_host = host;
    net
}

/// Returns two members that both have all states.
fn filled() -> Net {
    let mut net = Net::formed(2);
    write_states(&mut net, 1);
    net.run(SECOND);
    slow(net, None)
}

#[test]
fn burst_of_writes_succeeds_and_does_not_delay_small_requests() {
    let mut net = slow(Net::formed(2), None);
    let calls = write_states(&mut net, 1);
    let read = MembershipRequest::Get(vec![Key::new("spec/a")]);
    for request in [put("spec/a", record(1, "v")), publish("report/a", Some("v")), read] {
        let (took, answer) = net.ask(0, request);
        assert!(took < SECOND && !matches!(answer, Answer::Failed(_)), "{took:?}: {answer:?}");
    }
    net.run(SECOND * 12);
    assert_applied(&net, &calls);
    assert_short_queues(&net);
}

#[test]
fn slow_peer_catches_up_without_the_replaced_records() {
    let mut net = slow(Net::formed(3), Some(2));
    for hlc in 1..=5 {
        let calls = write_states(&mut net, hlc);
        net.run(SECOND / 5);
        assert_applied(&net, &calls);
    }
    net.run(SECOND * 13);
    assert!(has_states(&net, 2, 5));
    assert_short_queues(&net);
}

#[test]
fn backlog_is_resent_at_the_pace_of_the_new_link() {
    let mut net = slow(Net::formed(2), None);
    net.run(SECOND * 2);
    let calls = write_states(&mut net, 1);
    net.run(SECOND * 3);
    net.lose_link(0);
    net.run(SECOND * 11);
    assert_applied(&net, &calls);
    assert_short_queues(&net);
}

#[test]
fn flood_of_small_writes_does_not_overflow_a_link() {
    let mut net = slow(Net::formed(2), None);
    let value = "v".repeat(10_000);
    let write = |n| net.request(0, put(&format!("spec/{n}"), record(1, &value)));
    let calls: Vec<_> = (0..2_000).map(write).collect();
    net.run(SECOND * 8);
    assert_applied(&net, &calls);
    assert!(net.longest_queue < 10_000_000, "{} bytes were queued", net.longest_queue);
}

#[test]
fn huge_read_succeeds_and_is_overtaken_by_a_small_one() {
    // As many bytes as all states, in records that are sent although the reader has them.
    let mut net = Net::formed(2);
    let value = "v".repeat(STATE_BYTES / 20);
    let keys: Vec<_> = (0..STATES * 20).map(|n| Key::new(format!("state/{n}"))).collect();
    for key in &keys {
        net.request(0, put(key.as_str(), record(1, &value)));
    }
    net.run(SECOND);
    let mut net = slow(net, None);
    let huge = net.request(0, MembershipRequest::Get(keys));
    let (took, answer) = net.ask(0, MembershipRequest::Get(vec![Key::new("spec/a")]));
    assert!(took < SECOND && matches!(answer, Answer::Got(_)), "{took:?}: {answer:?}");
    net.run(SECOND * 8);
    assert!(!net.hosts[0].answers.contains_key(&huge), "its records are still on their way");
    net.run(SECOND * 3);
    assert!(matches!(net.hosts[0].answers[&huge].1, Answer::Got(_)));
    assert_short_queues(&net);
}

#[test]
fn read_does_not_transfer_large_records_that_the_reader_has() {
    let mut net = filled();
    let (took, answer) = net.ask(0, MembershipRequest::Get(keys().split_off(STATES - 10)));
    assert!(matches!(answer, Answer::Got(records) if records == vec![Some(state(1)); 10]));
    assert!((net.hosts[0].received as usize) < STATE_BYTES, "the read took {took:?}");
}

/// A reader of version 0.2.0 times out while the reply is arriving, and asks again.
#[test]
fn repeated_read_does_not_repeat_the_records() {
    let mut net = filled();
    let link = net.ends_between(1, 0)[0];
    for question in 1..=8 {
        let keys = keys().into_iter().map(|key| ScopedKey { scope: scope(), key }).collect();
        net.handle(1, Input::Received { link, message: Message::Get { question, keys } });
        net.run(SECOND);
    }
    net.run(SECOND * 10);
    let received = net.hosts[0].received as usize;
    assert_eq!(received / STATE_BYTES, STATES);
}

#[test]
fn read_reply_does_not_wait_for_a_backlog_of_writes() {
    let mut net = filled();
    write_states(&mut net, 2);
    let (took, answer) = net.ask(1, MembershipRequest::Get(keys().split_off(STATES - 1)));
    assert!(matches!(answer, Answer::Got(records) if records == [Some(state(2))]));
    assert!(took < SECOND, "{took:?}");
}

#[test]
fn peers_with_full_windows_return_credit_to_each_other() {
    let mut net = slow(Net::formed(2), None);
    write_states(&mut net, 1);
    for n in 0..STATES {
        net.request(1, put(&format!("other/{n}"), state(1)));
    }
    net.run(SECOND * 12);
    for host in 0..2 {
        assert_eq!(records(&net, host).into_iter().collect::<BTreeSet<_>>().len(), STATES);
    }
}

#[test]
fn write_times_out_once_the_data_stops_moving() {
    let mut net = slow(Net::formed(2), None);
    let last = *write_states(&mut net, 1).last().unwrap();
    net.run(SECOND * 3);
    assert!(!net.hosts[0].answers.contains_key(&last));
    // The peer still answers datagrams, so it is not declared failed.
    net.refuse(0, 1, false);
    net.refuse(1, 0, false);
    net.run(SECOND * 3);
    let (_, answer) = &net.hosts[0].answers[&last];
    assert_matches!(answer, Answer::Failed(MembershipError::Ambiguous { .. }));
}

#[test]
fn forwarded_records_are_paced() {
    let last = FULL_MESH + 2;
    let mut net = slow(Net::formed(last + 1), Some(last));
    // Every peer forwards these 6 MB to each of its neighbours.
    for key in &keys()[..30] {
        net.request(0, put(key.as_str(), state(1)));
    }
    net.run(SECOND * 3);
    assert_eq!(records(&net, last).len(), 30);
    assert_short_queues(&net);
}

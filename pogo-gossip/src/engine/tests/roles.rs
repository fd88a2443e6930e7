//! Tests what the copies of non-voters and clients count for (R3, R17).

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{
    membership::Role,
    node::{Answer, MembershipRequest},
    record::Key,
};

use super::net::{Net, put, record};
use crate::swim::FULL_MESH;

const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();

fn quorum_requests() -> [MembershipRequest; 2] {
    let MembershipRequest::Put(puts) = put("state/a", record(1, "v")) else { unreachable!() };
    [
        MembershipRequest::PutToQuorum(puts, TWO),
        MembershipRequest::GetFromQuorum(vec![Key::new("state/a")], TWO),
    ]
}

fn assert_prompt((took, answer): (Duration, Answer)) {
    assert!(!matches!(answer, Answer::Failed(_)), "{answer:?}");
    assert!(took < Duration::from_millis(50), "{took:?}");
}

#[test]
fn quorum_needs_voters_and_waits_for_no_other_member() {
    for count in [6, FULL_MESH + 5] {
        let mut net = Net::with_roles(count, 3, Role::NonVoter);
        net.pause(3, true);
        for request in quorum_requests() {
            assert_prompt(net.ask(count - 1, request));
        }
        net.kill(1);
        net.kill(2);
        net.run(Duration::from_secs(3));
        for request in quorum_requests() {
            assert!(matches!(net.ask(0, request).1, Answer::Failed(_)), "{count}");
        }
    }
}

#[test]
fn write_neither_waits_for_a_client_nor_counts_its_copy() {
    let mut net = Net::with_roles(4, 2, Role::Client);
    net.pause(3, true);
    assert_prompt(net.ask(0, put("spec/a", record(1, "v"))));
    net.pause(1, true);
    let (took, _) = net.ask(0, put("spec/b", record(1, "v")));
    assert!(took > Duration::from_millis(100), "{took:?}");
}

#[test]
fn clients_alone_acknowledge_no_write() {
    let mut net = Net::with_roles(3, 1, Role::Client);
    assert_prompt(net.ask(1, put("spec/a", record(1, "v"))));
    net.kill(0);
    net.run(Duration::from_secs(3));
    assert!(matches!(net.ask(1, put("spec/b", record(1, "v"))).1, Answer::Failed(_)));
}

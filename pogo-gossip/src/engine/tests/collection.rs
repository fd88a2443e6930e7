//! Tests which failed peers delay garbage collection (R19).

use std::time::Duration;

use pogo_core::{
    membership::Role,
    node::{Answer, MembershipRequest},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::net::{Net, boot, put, record};

const MINUTE: Duration = Duration::from_secs(60);
const KEY: &str = "spec/a";

/// Isolates the member m2, and deletes a record that it has. Returns the stamp of the tombstone.
fn delete_without(role: Role) -> (Net, Stamp) {
    let mut net = Net::with_roles(3, 2, role);
    net.ask(0, put(KEY, record(1, "v")));
    net.run(Duration::from_secs(1));
    net.cut(&[0, 1], &[2]);

    let version = Version::of(net.clock(0).wall.as_millis(), boot(1), None);
    let stamp = Stamp { version, stage: Stage::Live };
    net.ask(0, put(KEY, Record { stamp, value: None }));
    net.run(MINUTE);
    (net, stamp)
}

fn remaining(net: &mut Net, host: usize, request: MembershipRequest) -> Option<Record> {
    let (_, answer) = net.ask(host, request);
    let Answer::Got(mut records) = answer else { panic!("{answer:?}") };
    records.remove(0)
}

fn collects(net: &mut Net, stamp: Stamp) -> bool {
    remaining(net, 0, MembershipRequest::Collect(vec![(Key::new(KEY), stamp)])).is_none()
}

#[test]
fn only_a_failed_voter_delays_collection_for_long() {
    for (role, soon, later) in
        [(Role::Client, true, true), (Role::NonVoter, false, true), (Role::Voter, false, false)]
    {
        let (mut net, stamp) = delete_without(role);
        assert_eq!(collects(&mut net, stamp), soon, "{role}");

        net.run(MINUTE * 10);
        assert_eq!(collects(&mut net, stamp), later, "{role}");
    }
}

#[test]
fn forgotten_member_neither_delays_collection_nor_revives_the_record() {
    for role in [Role::NonVoter, Role::Voter] {
        let (mut net, stamp) = delete_without(role);
        net.ask(0, put("member/m2", record(2, r#"{"cordoned":true,"forgotten":true}"#)));
        assert!(collects(&mut net, stamp), "{role}");

        net.run(MINUTE);
        net.heal();
        net.run(MINUTE);
        for host in 0..3 {
            let found = remaining(&mut net, host, MembershipRequest::Get(vec![Key::new(KEY)]));
            assert_eq!(found.and_then(|it| it.value), None, "{role}");
        }
    }
}

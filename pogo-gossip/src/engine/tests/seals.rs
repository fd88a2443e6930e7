//! Tests that a sealed list of voters keeps the records of a lost cluster out (R42).

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{
    id::Scope,
    membership::{MemberMetadata, NameChoice},
    record::Key,
};

use super::{
    net::{Net, addr, boot, put, record, scope},
    voters::{engine, health},
};
use crate::{
    engine::{DiskId, Input, SessionId},
    message::Signal,
    shared_records::ScopedKey,
};

const SECOND: Duration = Duration::from_secs(1);

/// The voter of the lost cluster. Its seeds are the new voter and the relay.
const OLD: usize = 0;
const NEW: usize = 1;
/// A further member of the recovered cluster.
const PEER: usize = 2;
const RELAY: usize = 3;

fn start(net: &mut Net, host: usize, seeds: &[usize]) {
    // The old voter founds its cluster although its seeds are unreachable.
    net.hosts[host].accepts_loss = host == OLD;
    net.hosts[host].seeds = seeds.to_vec();
    net.start(host);
    let disk = DiskId { number: net.now.as_nanos(), is_inherited: false };
    engine(net, host).use_voter_list(NonZeroU32::MIN, disk);
    net.join(host, &format!("m{host}"));
    net.run(SECOND);
}

/// Returns an isolated old voter with a record, and a newer cluster.
fn unsealed() -> Net {
    let mut net = Net::new(4);
    net.cut(&[OLD], &[NEW, PEER, RELAY]);
    start(&mut net, OLD, &[NEW, RELAY]);
    net.run(20 * SECOND);
    net.ask(OLD, put("spec/old", record(1, "v")));

    start(&mut net, NEW, &[]);
    start(&mut net, PEER, &[NEW]);
    net
}

fn seal(net: &mut Net, host: usize) {
    let key = health(net, host).seal_key.clone().unwrap();
    net.ask(host, put(key.as_str(), record(1, "")));
}

fn sealed() -> Net {
    let mut net = unsealed();
    seal(&mut net, NEW);
    net
}

fn heal(net: &mut Net) {
    net.heal();
    net.run(15 * SECOND);
}

fn has_old_record(net: &mut Net, host: usize) -> bool {
    engine(net, host).record(&ScopedKey { scope: scope(), key: Key::new("spec/old") }).is_some()
}

#[test]
fn clusters_without_a_seal_merge() {
    let mut net = unsealed();
    heal(&mut net);
    assert!(has_old_record(&mut net, NEW));
}

#[test]
fn old_voter_stays_unknown_until_its_directory_is_emptied() {
    let mut net = sealed();
    // The lost cluster may itself have been restored.
    seal(&mut net, OLD);
    heal(&mut net);

    for host in [NEW, PEER] {
        assert!(!has_old_record(&mut net, host));
        assert!(
            engine(&mut net, host).peers().all(|it| it.addr != addr(OLD) && it.refutation == 0)
        );
    }
    assert_eq!(net.sees(OLD).len(), 1, "it must know no member to call");

    net.dials.clear();
    net.run(10 * SECOND);
    assert!(net.dials.len() < 60, "{} dials", net.dials.len());

    net.kill(OLD);
    start(&mut net, OLD, &[NEW]);
    assert_eq!(net.sees(NEW).len(), 3);
}

#[test]
fn signal_of_the_transport_does_not_release_a_hello() {
    let mut net = sealed();
    net.heal();
    let until = net.now + 15 * SECOND;
    let link = loop {
        assert!(net.step(until));
        let mut links = net.ends_between(NEW, OLD).into_iter();
        if let Some(link) = links.find(|it| engine(&mut net, NEW).screening.is_held(*it)) {
            break link;
        }
    };

    net.handle(NEW, Input::Received { link, message: Signal::AcceptsCompression.message() });
    assert_eq!(engine(&mut net, NEW).peers().count(), 1);
}

#[test]
fn empty_member_of_any_scope_relays_no_old_record() {
    for (scope, first) in [("s", OLD), ("other", OLD), ("s", NEW), ("other", NEW)] {
        let mut net = sealed();
        net.heal();
        net.cut(&[RELAY, first], &[if first == OLD { NEW } else { OLD }]);
        net.hosts[RELAY].seeds = vec![OLD, NEW];
        net.start(RELAY);
        let join = Input::Join {
            session: SessionId(0),
            scope: Scope::new(scope).unwrap(),
            name: NameChoice::Exactly("relay".parse().unwrap()),
            boot: boot(0),
            metadata: MemberMetadata::default(),
            within: SECOND,
        };
        net.handle(RELAY, join);
        net.run(3 * SECOND);
        heal(&mut net);

        assert_eq!(has_old_record(&mut net, RELAY), first == OLD);
        assert!(!has_old_record(&mut net, NEW) && !has_old_record(&mut net, PEER));
    }
}

#[test]
fn linked_peer_that_adopts_the_old_list_is_refused_and_stops_calling() {
    let mut net = sealed();
    let old = engine(&mut net, OLD).shared.voter_list(&scope()).unwrap();
    engine(&mut net, PEER).shared.merge_voter_list(&scope(), &old);
    net.handle(PEER, Input::Timeout);

    for time in [SECOND / 100, 10 * SECOND] {
        net.run(time);
        assert_eq!((net.sees(NEW).len(), net.sees(PEER).len()), (1, 1));
        assert_eq!(health(&net, NEW).usable, 1);
    }
}

//! Tests the admission of voters over links, and the health that sessions receive (R42).

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{
    membership::{Event, QuorumHealth},
    node::{Answer, MembershipRequest},
    record::Key,
};

use super::net::{Net, put, record};
use crate::engine::{DiskId, Engine, Form};

const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn engine(net: &mut Net, host: usize) -> &mut Engine {
    net.hosts[host].engine.as_mut().unwrap()
}

/// Starts a member without any records.
fn boot(net: &mut Net, host: usize) {
    net.hosts[host].seeds = (0..3).filter(|it| *it != host).collect();
    net.start(host);
    let disk = DiskId { number: net.now.as_nanos() + host as u64, is_inherited: false };
    engine(net, host).use_voter_list(TWO, disk);
    net.join(host, &format!("m{host}"));
}

/// Returns three voters that have acknowledged a write.
fn founded() -> Net {
    let mut net = Net::new(4);
    (0..3).for_each(|host| boot(&mut net, host));
    net.run(SECOND);
    let MembershipRequest::Put(puts) = put("spec/a", record(1, "v")) else { unreachable!() };
    assert!(matches!(net.ask(0, MembershipRequest::PutToQuorum(puts, TWO)).1, Answer::Put(_)));
    net
}

pub(super) fn health(net: &Net, host: usize) -> &QuorumHealth {
    let mut events = net.hosts[host].events.iter().rev();
    events
        .find_map(|(_, _, it)| if let Event::Quorum(it) = it { it.as_deref() } else { None })
        .unwrap()
}

/// Returns whether a quorum has the write, or `None` if the read fails.
fn finds_write(net: &mut Net, host: usize) -> Option<bool> {
    let read = MembershipRequest::GetFromQuorum(vec![Key::new("spec/a")], TWO);
    let Answer::Got(records) = net.ask(host, read).1 else { return None };
    Some(records[0].is_some())
}

#[test]
fn two_empty_voters_are_no_quorum_until_they_have_copied_from_the_third() {
    for (form, apart) in [(Form::Alone, 10), (Form::Never, 30)] {
        let mut net = founded();
        net.cut(&[0, 1], &[2]);
        for host in [0, 1] {
            net.kill(host);
            // Otherwise they would not even join.
            net.hosts[host].accepts_loss = true;
            net.hosts[host].form = form;
        }
        (0..2).for_each(|host| boot(&mut net, host));
        net.run(apart * SECOND);
        assert_eq!(finds_write(&mut net, 0), None);
        assert!(health(&net, 0).is_lost() && health(&net, 2).is_lost());
        net.heal();
        net.run(10 * SECOND);
        assert_eq!(finds_write(&mut net, 0), Some(true));
        assert_eq!(health(&net, 2).usable, 3);
        assert!(health(&net, 2).may_have_lost_writes);
    }
}

#[test]
fn candidate_votes_only_once_its_copy_is_durable() {
    let mut net = founded();
    net.kill(1);
    boot(&mut net, 1);
    engine(&mut net, 1).complete_flush(0);
    net.run(3 * SECOND);
    assert_eq!((health(&net, 0).usable, health(&net, 0).is_admitting), (2, true));
    let flush = engine(&mut net, 1).requested_flush().unwrap();
    engine(&mut net, 1).complete_flush(flush);
    net.run(SECOND);
    assert_eq!((health(&net, 0).usable, health(&net, 0).may_have_lost_writes), (3, false));
}

#[test]
fn fourth_member_waits_until_a_voter_leaves() {
    let mut net = founded();
    boot(&mut net, 3);
    net.run(SECOND);
    assert!(health(&net, 0).candidates.values().any(|it| it.contains("`voter=no`")));
    net.ask(1, MembershipRequest::Leave);
    net.run(SECOND);
    assert_eq!(health(&net, 0).to_string(), "3 of 3 usable, 2 needed");
}

#[test]
fn every_member_reports_a_failing_disk() {
    let mut net = founded();
    for (is_failing, usable) in [(true, 2), (false, 3)] {
        engine(&mut net, 2).set_disk_failing(is_failing);
        net.run(SECOND);
        assert_eq!(health(&net, 2).usable, usable);
        assert_eq!(health(&net, 0), health(&net, 2));
    }
}

//! Tests joins, anti-entropy and failure detection on links with little bandwidth.

use std::time::Duration;

use pogo_core::{membership::Event, record::Key, time::Timestamp};

use super::{
    super::{Input, LinkId, Output},
    departures,
    net::{Net, publish, put, record, scope},
    records,
};
use crate::{
    message::{Message, Signal},
    shared_records::{ScopedKey, SharedStore},
};

const SECOND: Duration = Duration::from_secs(1);
const RECORDS: usize = 300;
/// The total size of the records, which takes 60 s to transfer.
const STATE_BYTES: u32 = 3_000_000;
const BANDWIDTH: u32 = 50_000;
const NEWCOMER: usize = 3;

fn value() -> String {
    "v".repeat(STATE_BYTES as usize / RECORDS)
}

/// Returns three members with many records, and a host for the newcomer.
fn cluster() -> Net {
    let mut net = Net::formed(3);
    for n in 0..RECORDS {
        net.ask(0, put(&format!("spec/{n}"), record(1, &value())));
    }
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    net
}

fn restore(net: &mut Net, host: usize, numbers: impl Iterator<Item = usize>) {
    let mut store = SharedStore::default();
    for n in numbers {
        let key = ScopedKey { scope: scope(), key: Key::new(format!("spec/{n}")) };
        store.merge(key, record(1, &value()));
    }
    net.start(host);
    net.hosts[host].engine.as_mut().unwrap().bring_back(store);
}

fn is_progressing(net: &Net) -> bool {
    net.hosts[NEWCOMER].engine.as_ref().unwrap().is_join_progressing()
}

/// Joins over slow links. Checks that the join never times out, and returns its first snapshot.
fn join_slowly(net: &mut Net) -> Vec<Event> {
    net.bandwidth = Some(BANDWIDTH);
    net.join(NEWCOMER, "newcomer");
    let deadline = net.now + SECOND * 200;
    while net.hosts[NEWCOMER].joined.is_empty() {
        net.run(SECOND);
        assert!(is_progressing(net) && net.now < deadline, "at {:?}", net.now);
    }
    let events = net.told(NEWCOMER, Timestamp::ZERO).into_iter().map(|(_, it)| it.clone());
    events.take_while(|it| *it != Event::Synced).collect()
}

fn shared_records(snapshot: &[Event]) -> usize {
    snapshot.iter().map(|it| if let Event::Shared(all) = it { all.len() } else { 0 }).sum()
}

#[test]
fn slow_join_outlasts_its_timeout_and_receives_each_record_once() {
    let mut net = cluster();
    assert_eq!(shared_records(&join_slowly(&mut net)), RECORDS);
    let received = net.hosts[NEWCOMER].received;
    assert!(received < STATE_BYTES / 10 * 11, "{received} bytes");
}

#[test]
fn join_waits_for_reports_that_are_still_arriving() {
    // The seed's reports outlast the join timeout. Another peer's outlast the detection window.
    for owner in [0, 1] {
        let mut net = Net::formed(3);
        net.hosts.push(Net::new(2).hosts.pop().unwrap());
        for n in 0..100 {
            net.ask(owner, publish(&format!("report/{n}"), Some(&value())));
        }
        let snapshot = join_slowly(&mut net);
        let has_all = |it: &Event| matches!(it, Event::Owned(_, reports) if reports.len() == 100);
        assert!(snapshot.iter().any(has_all), "owner {owner}");
        let received = net.hosts[NEWCOMER].received;
        assert!(received < 1_100_000, "owner {owner}: {received} bytes");
    }
}

#[test]
fn keepalives_do_not_extend_a_stalled_join() {
    let mut net = cluster();
    net.drops_pages = true;
    net.join(NEWCOMER, "newcomer");
    net.run(SECOND * 14);
    assert!(is_progressing(&net));
    net.run(SECOND * 2);
    assert!(!is_progressing(&net) && net.hosts[NEWCOMER].joined.is_empty());
}

#[test]
fn restored_member_fetches_only_the_missing_records() {
    // The last case exceeds the size limit of one round.
    for missing in [0, 10, 250] {
        let mut net = cluster();
        restore(&mut net, NEWCOMER, missing..RECORDS);
        assert_eq!(shared_records(&join_slowly(&mut net)), RECORDS);
        let received = net.hosts[NEWCOMER].received as usize;
        assert!(received < missing * value().len() * 11 / 10 + 10_000, "{missing}: {received}");
    }
}

#[test]
fn restored_members_that_start_together_do_not_wait_for_each_other() {
    let mut net = Net::new(3);
    for host in 0..3 {
        net.hosts[host].seeds = vec![(host + 1) % 3];
        restore(&mut net, host, host..=host);
        net.join(host, &format!("m{host}"));
    }
    net.run(SECOND / 2);
    for host in 0..3 {
        assert_eq!(records(&net, host).len(), 3, "host {host}");
    }
}

#[test]
fn anti_entropy_does_not_multiply_a_backlog() {
    let mut net = Net::formed(2);
    net.bandwidth = Some(BANDWIDTH);
    for n in 0..100 {
        net.request(0, publish(&format!("report/{n}"), Some(&value())));
    }
    net.run(SECOND * 60);
    assert!(net.hosts[1].received < 2_100_000, "{} bytes", net.hosts[1].received);
}

#[test]
fn heartbeats_postpone_a_failure_only_while_they_arrive() {
    let mut net = Net::formed(2);
    let began = net.now;
    let link = net.ends_between(0, 1)[0];
    net.pause(1, true);
    for _ in 0..100 {
        net.handle(0, Input::Received { link, message: Signal::Heartbeat.message() });
        net.run(SECOND / 5);
    }
    assert_eq!(departures(&net, 0, began), []);
    net.run(SECOND);
    assert_eq!(departures(&net, 0, began).len(), 1);
}

#[test]
fn slowly_arriving_hello_does_not_close_the_link() {
    let mut net = Net::formed(1);
    let now = net.clock(0);
    let link = LinkId(99);
    let engine = net.hosts[0].engine.as_mut().unwrap();
    engine.handle(now, Input::LinkUp { link, dialled: None });
    engine.handle(now, Input::Received { link, message: Message::OwnedAck(0) });
    assert!(!std::iter::from_fn(|| engine.poll_output()).any(|it| matches!(it, Output::Close(_))));
}

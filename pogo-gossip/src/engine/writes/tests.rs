//! Acknowledged writes, without an engine.

use std::net::SocketAddr;

use pogo_core::membership::PutOutcome;

use super::*;
use crate::engine::fixture::{DETECTION, Peers, advance, env, key, link, peer, record};

const CALL: CallId = CallId(7);

struct Writer {
    writes: Writes,
    peers: Peers,
    shared: SharedStore,
    env: Env<SocketAddr>,
}

impl Writer {
    fn new(others: &[u8]) -> Self {
        let writes = Writes::new("gossip", DETECTION);
        Self { writes, peers: Peers::linked(others), shared: SharedStore::default(), env: env() }
    }

    fn begin(&mut self, payload: Payload, quorum: Option<Quorum>) -> Begun {
        let topology = self.peers.topology();
        self.writes.begin(
            Waiter::Call(CALL),
            payload,
            quorum,
            &topology,
            &self.shared,
            &mut self.env,
        )
    }

    /// Writes one shared record.
    fn put(&mut self, quorum: Option<Quorum>) -> Begun {
        self.shared.merge_copy(&key("a"), &record(1, "v"));
        let records = vec![(key("a"), record(1, "v"))];
        self.begin(Payload::Shared { records, outcomes: vec![PutOutcome::Applied] }, quorum)
    }

    /// Checks the first write after `time`.
    fn check_after(&mut self, time: Duration) -> Checked {
        advance(&mut self.env, time);
        self.writes.check(1, &self.peers.topology(), &self.shared, &mut self.env)
    }
}

fn is_accepted(checked: &Checked) -> bool {
    matches!(checked.resolution, Some(Resolution::Answer(Waiter::Call(CALL), _)))
}

#[test]
fn lone_peer_needs_no_acknowledgement() {
    assert!(matches!(
        Writer::new(&[]).put(None),
        Begun::Done(Resolution::Answer(_, Answer::Put(_)))
    ));
}

#[test]
fn one_acknowledgement_is_enough_after_a_short_wait_but_a_leave_needs_all() {
    let mut writer = Writer::new(&[2, 3]);
    assert!(matches!(writer.put(None), Begun::Pending(1)));
    assert!(writer.writes.delay_leave(SessionId(1), CallId(8), &mut writer.env).is_empty());
    assert!(writer.writes.ack(1, peer(2)));
    assert!(writer.check_after(Duration::ZERO).resolution.is_none());
    let checked = writer.check_after(WAIT_FOR_ALL);
    assert!(is_accepted(&checked) && checked.leaves.is_empty());
    assert_eq!(writer.writes.is_awaited(1, peer(3)), Some(false));

    assert!(writer.writes.ack(1, peer(3)));
    let checked = writer.check_after(Duration::ZERO);
    assert!(!is_accepted(&checked), "the caller should get only one answer");
    assert!(matches!(checked.leaves[..], [Leave { call: CallId(8), .. }]));
}

#[test]
fn write_without_its_quorum_is_ambiguous_after_two_windows() {
    let mut writer = Writer::new(&[2, 3]);
    writer.put(Some(writer.peers.quorum(3)));
    writer.writes.ack(1, peer(2));
    assert!(writer.check_after(DETECTION).resolution.is_none());
    assert!(matches!(
        writer.check_after(DETECTION).resolution,
        Some(Resolution::Ambiguous { call: CALL, records, .. }) if records.len() == 1
    ));
    assert_eq!(writer.env.timers.next(), None);
}

#[test]
fn write_goes_to_a_new_peer_if_its_only_recipient_fails() {
    let mut writer = Writer::new(&[2]);
    writer.put(None);
    writer.peers.add(3);
    assert_eq!(writer.writes.redirect_if_lost(1, &writer.peers.topology()), None);
    writer.peers.fail(2);
    writer.writes.forget(peer(2));
    assert_eq!(writer.writes.take_rechecks(), [1].into());
    let (links, records) = writer.writes.redirect_if_lost(1, &writer.peers.topology()).unwrap();
    assert_eq!(links, [link(3)]);
    assert_eq!(writer.writes.unacknowledged_by(peer(3)), [(1, records)]);
}

#[test]
fn acknowledged_version_covers_earlier_and_unchanged_owned_records() {
    let mut writer = Writer::new(&[2]);
    writer.begin(Payload::Owned(1), None);
    writer.begin(Payload::Owned(3), None);
    assert_eq!(writer.writes.ack_version(peer(2), 2), [1]);
    assert!(matches!(
        writer.begin(Payload::Owned(2), None),
        Begun::Done(Resolution::Answer(_, Answer::Done))
    ));
}

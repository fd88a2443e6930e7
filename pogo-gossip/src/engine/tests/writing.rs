//! Tests write acknowledgement and cluster-wide reads (R3).

use std::{assert_matches, time::Duration};

use pogo_core::{
    membership::{Event, MemberStatus, MembershipError, PutOutcome},
    node::{Answer, MembershipRequest},
    record::{Key, Record, Stage, Stamp},
};

use super::{
    net::{Net, boot, publish, put, record},
    records,
};
use crate::{
    engine::{CallId, Effect, Input},
    shared_records::ScopedKey,
};

fn is_applied(answer: &Answer) -> bool {
    matches!(answer, Answer::Put(outcomes) if outcomes[..] == [PutOutcome::Applied])
}

#[test]
fn write_is_accepted_when_every_live_peer_has_it() {
    let mut net = Net::formed(3);
    let (took, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert!(is_applied(&answer), "{answer:?}");
    assert!(took > Duration::ZERO && took < Duration::from_millis(2), "{took:?}");
    for host in 1..3 {
        assert_eq!(
            records(&net, host),
            ["spec/a"],
            "peers should have the record before the write completes"
        );
    }
    assert!(records(&net, 0).is_empty(), "the writer should get no event for its own write");
}

#[test]
fn write_is_one_message_for_all_links() {
    let mut net = Net::formed(5);
    let session = net.session(0);
    let engine = net.hosts[0].engine.as_mut().unwrap();
    for request in [put("spec/a", record(1, "v")), publish("report/a", Some("v"))] {
        engine.handle(engine.env.now, Input::Request { session, call: CallId(0), request });
        let effects: Vec<_> = std::iter::from_fn(|| engine.env.outputs.pop_effect()).collect();
        assert!(
            matches!(&effects[..], [Effect::ToAll(links, _)] if links.len() == 4),
            "{effects:?}"
        );
    }
}

#[test]
fn session_receives_only_records_of_its_scope() {
    let mut net = Net::formed(1);
    let keys = [("s", "b"), ("z", "x"), ("a", "y"), ("s", "a")];
    let keys =
        keys.map(|(scope, key)| ScopedKey { scope: scope.parse().unwrap(), key: Key::new(key) });
    let engine = net.hosts[0].engine.as_mut().unwrap();
    let merged = keys.map(|key| (key, record(1, "v"))).into();
    engine.sessions.notify_shared(merged, None, &mut engine.env);
    net.handle(0, Input::Timeout);
    assert_eq!(records(&net, 0), ["b", "a"]);
}

#[test]
fn write_is_accepted_immediately_in_a_single_member_cluster() {
    let mut net = Net::formed(1);
    let (took, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert!(is_applied(&answer));
    assert_eq!(took, Duration::ZERO);
}

#[test]
fn one_silent_peer_of_several_delays_a_write_by_100ms() {
    let mut net = Net::formed(3);
    net.cut(&[2], &[0, 1]);
    let (took, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert!(is_applied(&answer));
    assert_eq!(took, Duration::from_millis(100));
    let (took, answer) = net.ask(0, publish("report/a", Some("v")));
    assert!(matches!(answer, Answer::Done));
    assert_eq!(took, Duration::from_millis(100));
}

#[test]
fn quorum_reads_and_writes_need_a_full_quorum_even_after_peers_fail() {
    let size = std::num::NonZeroU32::new(3).unwrap();
    let write = |hlc| {
        let MembershipRequest::Put(puts) = put("state/a", record(hlc, "v")) else { unreachable!() };
        MembershipRequest::PutToQuorum(puts, size)
    };
    let read = || MembershipRequest::GetFromQuorum(vec![Key::new("state/a")], size);
    let mut net = Net::formed(5);
    net.cut(&[0, 1], &[2, 3, 4]);
    for hlc in [1, 2] {
        let (_, answer) = net.ask(0, write(hlc));
        assert_matches!(answer, Answer::Failed(MembershipError::Ambiguous { .. }));
    }
    assert!(matches!(net.ask(0, read()).1, Answer::Failed(MembershipError::Unavailable { .. })));
    assert!(is_applied(&net.ask(2, write(3)).1));
    assert!(
        matches!(net.ask(3, read()).1, Answer::Got(records) if records == [Some(record(3, "v"))])
    );
}

#[test]
fn frozen_peer_delays_a_quorum_read_by_a_second_and_a_local_read_not_at_all() {
    let mut net = Net::new(3);
    net.timing = crate::timing::Timing::WAN;
    for host in 0..3 {
        net.join(host, &format!("m{host}"));
        net.run(Duration::from_secs(5));
    }
    assert_eq!(net.sees(0).len(), 3);
    assert!(is_applied(&net.ask(1, put("state/a", record(1, "v"))).1));
    net.pause(2, true);
    for (size, seconds) in [(1, 0), (2, 1)] {
        let size = std::num::NonZeroU32::new(size).unwrap();
        let (took, answer) =
            net.ask(0, MembershipRequest::GetFromQuorum(vec![Key::new("state/a")], size));
        assert_matches!(&answer, Answer::Got(it) if *it == [Some(record(1, "v"))]);
        assert_eq!(took, Duration::from_secs(seconds));
    }
}

#[test]
fn start_marker_waits_up_to_a_detection_window_for_a_silent_peer() {
    for (is_back, least, most) in [(true, 300, 400), (false, 400, 1_000)] {
        let mut net = Net::formed(3);
        let live = record(1, "v");
        let stamp = Stamp { stage: Stage::Spent(boot(7)), ..live.stamp };
        let began = net.now;
        net.pause(2, true);
        let call = net.request(0, put("spec/a", Record { stamp, ..live }));
        net.run(Duration::from_millis(least));
        assert!(!net.hosts[0].answers.contains_key(&call));
        net.pause(2, !is_back);
        net.run(Duration::from_millis(most - least + 1));
        assert!(net.hosts[0].answers.contains_key(&call), "after {:?}", net.now.since(began));
    }
}

#[test]
fn unchanged_report_waits_for_a_silent_peer_as_long_as_a_changed_one() {
    let mut net = Net::formed(3);
    net.cut(&[2], &[0, 1]);
    for _ in 0..2 {
        let (took, answer) = net.ask(0, publish("report/a", Some("v")));
        assert_matches!(answer, Answer::Done);
        assert_eq!(took, Duration::from_millis(100));
    }
}

/// An unchanged report sends no delta, so waiting for an acknowledgement would time out.
#[test]
fn unchanged_report_completes_immediately() {
    let mut net = Net::formed(3);
    let (took, _) = net.ask(0, publish("report/a", Some("v")));
    assert!(took > Duration::ZERO);
    let (took, answer) = net.ask(0, publish("report/a", Some("v")));
    assert_matches!(answer, Answer::Done);
    assert_eq!(took, Duration::ZERO);
}

#[test]
fn write_waits_until_the_only_other_peer_is_declared_failed() {
    let mut net = Net::formed(2);
    net.cut(&[0], &[1]);
    let (took, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert!(is_applied(&answer));
    assert!(took > Duration::from_millis(100) && took <= Duration::from_secs(1), "{took:?}");
}

#[test]
fn accepted_write_survives_the_death_of_its_writer() {
    let mut net = Net::formed(3);
    let (_, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert!(is_applied(&answer));
    net.kill(0);
    net.run(Duration::from_millis(500));
    let (_, found) = net.ask(1, MembershipRequest::Get(vec![Key::new("spec/a")]));
    assert_matches!(&found, Answer::Got(records) if records[0].is_some());
}

#[test]
fn acknowledgement_of_a_peer_that_then_fails_does_not_count() {
    let mut net = Net::formed(3);
    net.cut(&[2], &[0, 1]);
    let call = net.request(0, put("spec/a", record(1, "v")));
    net.run(Duration::from_millis(50));
    assert_eq!(records(&net, 1), ["spec/a"]);
    net.kill(1);
    net.run(Duration::from_millis(150));
    assert!(!net.hosts[0].answers.contains_key(&call), "only the writer has the record");
    net.run(Duration::from_secs(3));
    assert!(
        is_applied(&net.hosts[0].answers[&call].1),
        "the write should complete once no peer is left"
    );
}

/// A process that loses a name conflict exits, taking any write that it acknowledged with it.
#[test]
fn acknowledgement_of_a_peer_without_a_member_is_not_enough() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.remove(1));
    net.start(2);
    let refused = net.join(2, "m0");
    net.run(Duration::from_secs(1));
    assert!(net.hosts[2].failed.contains_key(&refused), "the name is taken");
    net.cut(&[1], &[0, 2]);
    let call = net.request(0, put("spec/a", record(1, "v")));
    net.run(Duration::from_millis(150));
    assert!(!net.hosts[0].answers.contains_key(&call), "no other member has the record");
    net.run(Duration::from_secs(3));
    assert!(
        is_applied(&net.hosts[0].answers[&call].1),
        "the write should complete once no other member is left"
    );
}

/// A joining member can still lose its name and exit after publishing itself.
#[test]
fn acknowledgement_of_a_joining_member_is_not_enough() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.remove(1));
    net.hosts[2].stays_joining = true;
    net.join(2, "m2");
    net.run(Duration::from_secs(1));
    assert_eq!(net.sees(0).len(), 3);
    net.cut(&[1], &[0, 2]);
    let call = net.request(0, put("spec/a", record(1, "v")));
    net.run(Duration::from_millis(150));
    assert!(!net.hosts[0].answers.contains_key(&call), "a joining member may still lose its name");
    net.run(Duration::from_secs(3));
    assert!(
        is_applied(&net.hosts[0].answers[&call].1),
        "the write should complete once all live members have it"
    );
}

/// If the check waited for the next failure, the acknowledging member could be dead by then.
#[test]
fn acknowledgement_counts_as_soon_as_its_member_is_active() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.remove(1));
    net.hosts[2].stays_joining = true;
    net.join(2, "m2");
    net.run(Duration::from_secs(1));
    net.cut(&[1], &[0, 2]);
    let call = net.request(0, put("spec/a", record(1, "v")));
    net.run(Duration::from_millis(150));
    net.request(2, MembershipRequest::SetStatus(MemberStatus::Active));
    net.run(Duration::from_millis(50));
    assert_eq!(net.sees(0).len(), 3, "no peer should be declared failed yet");
    assert!(is_applied(&net.hosts[0].answers[&call].1));
}

/// After an ambiguous result the record may still replicate, so the writer's session must see it
/// too.
#[test]
fn writer_receives_the_record_of_an_ambiguous_write() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.remove(1));
    net.hosts[2].stays_joining = true;
    net.join(2, "m2");
    net.run(Duration::from_secs(1));
    net.cut(&[1], &[0]);
    let (_, answer) = net.ask(0, put("spec/a", record(1, "v")));
    let is_open = matches!(answer, Answer::Failed(MembershipError::Ambiguous { .. }));
    assert!(is_open, "the write should be ambiguous if only a joiner has it: {answer:?}");
    assert_eq!(records(&net, 0), ["spec/a"]);
}

#[test]
fn stale_write_returns_the_current_record() {
    let mut net = Net::formed(2);
    net.ask(0, put("spec/a", record(5, "new")));
    let (_, answer) = net.ask(1, put("spec/a", record(4, "old")));
    let Answer::Put(outcomes) = answer else { panic!("{answer:?}") };
    let PutOutcome::Stale { current: Some(current) } = &outcomes[0] else { panic!("{outcomes:?}") };
    assert_eq!(*current, record(5, "new"));
}

/// A member resuming from a pause must not start a temporary child that already ran elsewhere.
#[test]
fn second_start_marker_is_stale_and_returns_the_first() {
    let mut net = Net::formed(2);
    let live = record(1, "v");
    let marked = |stage| {
        let stamp = Stamp { stage, ..live.stamp };
        Record { stamp, ..live.clone() }
    };
    net.ask(0, put("spec/a", live.clone()));
    net.pause(0, true);
    net.run(Duration::from_secs(3));
    let (_, answer) = net.ask(1, put("spec/a", marked(Stage::Done)));
    assert!(is_applied(&answer), "{answer:?}");
    net.pause(0, false);
    let (_, answer) = net.ask(0, put("spec/a", marked(Stage::Spent(boot(7)))));
    let Answer::Put(outcomes) = answer else { panic!("{answer:?}") };
    let PutOutcome::Stale { current: Some(current) } = &outcomes[0] else { panic!("{outcomes:?}") };
    assert_eq!(*current, marked(Stage::Done));
}

#[test]
fn read_queries_every_live_peer_and_fails_if_one_is_silent() {
    let mut net = Net::formed(3);
    let keys = || MembershipRequest::Get(vec![Key::new("spec/none")]);
    let (took, answer) = net.ask(0, keys());
    assert_matches!(&answer, Answer::Got(records) if records[..] == [None]);
    assert!(took > Duration::ZERO && took < Duration::from_millis(2));
    net.pause(2, true);
    let (took, answer) = net.ask(0, keys());
    assert!(took <= Duration::from_secs(1), "{took:?}");
    // Either the paused peer was declared failed in time, or the read timed out.
    let found_dead = matches!(answer, Answer::Got(_)) && net.sees(0).len() == 2;
    let refused = matches!(answer, Answer::Failed(MembershipError::Unavailable { .. }));
    assert!(found_dead || refused, "{answer:?}");
}

/// The returning peer already has the report, so it receives no delta to acknowledge.
#[test]
fn unchanged_report_completes_immediately_after_a_peer_returns() {
    let mut net = Net::formed(3);
    net.ask(0, publish("report/a", Some("v")));
    net.cut(&[2], &[0, 1]);
    net.run(Duration::from_secs(5));
    net.heal();
    net.run(Duration::from_secs(5));
    assert_eq!(net.sees(0).len(), 3);
    let (took, answer) = net.ask(0, publish("report/a", Some("v")));
    assert_matches!(answer, Answer::Done);
    assert_eq!(took, Duration::ZERO);
}

/// The peer stays alive on the second link, but the write was lost with the first.
#[test]
fn write_is_resent_on_the_other_link_if_its_link_breaks() {
    let mut net = Net::new(2);
    for host in 0..2 {
        net.hosts[host].seeds = vec![0, 1];
        net.start(host);
    }
    for host in 0..2 {
        net.join(host, &format!("m{host}"));
    }
    net.run(Duration::from_secs(1));
    assert_eq!(net.links(0), 2, "simultaneous dials should open two links");
    let put = net.request(0, put("spec/a", record(1, "v")));
    let publish = net.request(0, publish("report/a", Some("v")));
    net.lose_link(0);
    net.run(Duration::from_millis(50));
    for call in [put, publish] {
        let (_, answer) = net.hosts[0].answers.get(&call).expect("no response");
        assert!(is_applied(answer) || matches!(answer, Answer::Done), "{answer:?}");
    }
    assert_eq!(records(&net, 1), ["spec/a"]);
}

/// Without a resend, the read would time out and fail the start that depends on it.
#[test]
fn read_completes_on_the_next_link_if_its_link_breaks() {
    let mut net = Net::formed(2);
    net.run(Duration::from_secs(2));
    let get = net.request(0, MembershipRequest::Get(vec![Key::new("spec/a")]));
    net.lose_link(0);
    net.run(Duration::from_millis(200));
    let (_, answer) = net.hosts[0].answers.get(&get).expect("no response");
    assert_matches!(answer, Answer::Got(_));
}

/// Order matters: a member that sees another one draining starts its unreported children (R23).
#[test]
fn status_is_delivered_after_reports_of_the_same_batch() {
    let mut net = Net::formed(2);
    net.run(Duration::from_secs(2));
    let since = net.now;
    net.request(0, publish("report/a", Some("v")));
    net.request(0, MembershipRequest::SetStatus(MemberStatus::Draining));
    net.lose_link(0);
    net.run(Duration::from_millis(500));
    let told = net.told(1, since);
    let [(reported, Event::Owned(..)), (drained, Event::MemberUp(info))] = &told[..] else {
        panic!("{told:?}")
    };
    assert_eq!(
        (drained, &info.status),
        (reported, &MemberStatus::Draining),
        "both should arrive together"
    );
}

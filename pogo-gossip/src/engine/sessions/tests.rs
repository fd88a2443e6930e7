//! Sessions and naming, without an engine.

use std::net::SocketAddr;

use pogo_core::membership::MembershipError;

use super::*;
use crate::{
    engine::fixture::{DETECTION, Peers, boot, env, member, name, open, outputs, peer, scope},
    owned_records::OwnedStore,
    shared_records::SharedStore,
};

const NOW: Timestamp = Timestamp::ZERO;

fn publish_name(sessions: &mut Sessions, id: SessionId) {
    let step = sessions.advance_naming(id, |_, _, _| NameStatus::Free, NOW, NOW);
    assert!(matches!(step, NamingStep::Publish { suffix: 1, .. }));
}

fn events(env: &mut Env<SocketAddr>) -> Vec<Event> {
    let event = |output| {
        let Output::Event { event, .. } = output else { return None };
        Some(event)
    };
    outputs(env).into_iter().filter_map(event).collect()
}

#[test]
fn conflict_fails_an_exact_name_and_advances_a_suffix() {
    let mut exact = Attempt::new(NameChoice::Exactly(name(1)));
    let step = exact.advance(|_| NameStatus::Taken, NOW, NOW);
    assert!(matches!(step, NamingStep::Fail(MembershipError::NameTaken { .. })));

    let mut suffixed = Attempt::new(NameChoice::Suffixed(name(1)));
    assert!(matches!(suffixed.advance(|_| NameStatus::Taken, NOW, NOW), NamingStep::Retry));
    let step = suffixed.advance(|_| NameStatus::Free, NOW, NOW);
    assert!(matches!(step, NamingStep::Publish { name, suffix: 2 } if name.as_str() == "m1-2"));
    assert!(suffixed.has_published(2) && !suffixed.has_published(1));
}

#[test]
fn name_of_an_unlinked_holder_is_taken_over_after_a_probe() {
    let mut peers = Peers::linked(&[2]);
    assert!(matches!(
        NameStatus::of(&scope(), boot(9), &name(2), &peers.topology()),
        NameStatus::Taken
    ));
    peers.unlink(2);
    let status = |name: &MemberName| NameStatus::of(&scope(), boot(9), name, &peers.topology());
    let mut attempt = Attempt::new(NameChoice::Exactly(name(2)));
    let until = NOW + DETECTION;
    assert!(matches!(attempt.advance(status, NOW, until), NamingStep::Probe(it) if it == peer(2)));
    assert!(matches!(attempt.advance(status, NOW, until), NamingStep::Wait));
    assert!(matches!(attempt.advance(status, until, until), NamingStep::Publish { .. }));
}

#[test]
fn join_does_not_complete_after_its_name_is_lost() {
    let view = Peers::linked(&[]).view;
    let mut env = env();
    let mut sessions = Sessions::default();
    let id = open(&mut sessions, 1);
    publish_name(&mut sessions, id);
    assert!(!sessions.lose_name(&scope(), boot(1), &mut env));
    assert!(!sessions.complete_join(id, 1, &view, &mut env));
    assert!(outputs(&mut env).is_empty());
}

#[test]
fn session_gets_the_events_of_others_only_while_it_is_live() {
    let view = Peers::linked(&[]).view;
    let mut env = env();
    let mut sessions = Sessions::default();
    let id = open(&mut sessions, 1);
    publish_name(&mut sessions, id);
    sessions.notify(&scope(), None, Event::StrangerLost, &mut env);
    assert!(sessions.complete_join(id, 1, &view, &mut env));
    sessions.notify(&scope(), Some(boot(1)), Event::StrangerLost, &mut env);
    sessions.notify(&scope(), Some(boot(2)), Event::Synced, &mut env);
    assert!(sessions.lose_name(&scope(), boot(1), &mut env));
    sessions.notify(&scope(), None, Event::StrangerLost, &mut env);
    assert_eq!(events(&mut env), [Event::Synced, Event::Evicted]);
    assert_eq!(sessions.leave(id, &mut env), None);
}

#[test]
fn snapshot_lists_the_members_that_failed_during_the_join_and_did_not_return() {
    let view = Peers::linked(&[2]).view;
    let owned = OwnedStore::new(peer(1));
    let mut env = env();
    let mut sessions = Sessions::default();
    let id = open(&mut sessions, 1);
    sessions.buffer_failure(&scope(), &member(2), &owned);
    sessions.buffer_failure(&scope(), &member(3), &owned);
    sessions.send_snapshot(id, &view, &mut SharedStore::default(), &owned, Vec::new(), &mut env);
    let expected = [
        Event::Reset { rolled_back: false },
        Event::MemberUp(member(1).info),
        Event::MemberUp(member(2).info),
        Event::Lost(member(3).info.id, Vec::new()),
        Event::Synced,
    ];
    assert_eq!(events(&mut env), expected);
}

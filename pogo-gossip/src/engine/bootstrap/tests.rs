//! Bootstrap and its deadlines, without an engine.

use std::net::SocketAddr;

use super::*;
use crate::{
    engine::{
        DialError, Target,
        dialling::Dialler,
        fixture::{DETECTION, Peers, advance, env, link},
    },
    message::Message,
    timing::Timing,
};

const WITHIN: Duration = Duration::from_secs(5);

fn begun(form: Form, env: &mut Env<SocketAddr>) -> Bootstrap {
    let mut bootstrap = Bootstrap::new("gossip", form, DETECTION, env.now.mono);
    assert!(bootstrap.begin(WITHIN, env));
    assert!(!bootstrap.begin(WITHIN, env));
    bootstrap
}

/// Returns the result of a search whose only seed fails with `error`, after `elapsed`.
/// The peer has records on its disk.
fn search(form: Form, members: Members, error: &DialError, elapsed: Duration) -> Search {
    let peers = Peers::linked(&[]);
    let mut env = env();
    let mut dialler = Dialler::new(1, &Timing::LOCAL);
    dialler.on_failed(&Target::Seed(0), error, &peers.swim);
    let mut bootstrap = begun(form, &mut env);
    bootstrap.set_restored(true);
    bootstrap.review_search(dialler.seeds(), &peers.topology(), members, env.now.mono + elapsed)
}

#[test]
fn peer_forms_a_cluster_alone_only_after_the_timeout_and_if_allowed() {
    let error = DialError::Refused;
    assert!(matches!(search(Form::Alone, Members::Founders, &error, WITHIN / 2), Search::Continue));
    assert!(matches!(search(Form::Alone, Members::Founders, &error, WITHIN), Search::FormAlone));
    assert!(matches!(search(Form::Alone, Members::Clients, &error, WITHIN), Search::Continue));
    assert!(matches!(search(Form::Never, Members::Founders, &error, WITHIN), Search::Continue));
}

#[test]
fn rejection_fails_the_join_after_a_grace_period() {
    let error = DialError::Rejected("wrong key".to_owned());
    assert!(matches!(
        search(Form::Alone, Members::Founders, &error, Duration::ZERO),
        Search::Continue
    ));
    assert!(matches!(
        search(Form::Alone, Members::Founders, &error, REJECTION_GRACE),
        Search::Rejected(MembershipError::Denied { reason, .. }) if reason == "wrong key"
    ));
}

#[test]
fn only_data_from_the_source_extends_the_deadline() {
    let peers = Peers::linked(&[2, 3]);
    let mut env = env();
    let mut bootstrap = begun(Form::Alone, &mut env);
    bootstrap.read_from(link(2), 0, &mut env);
    let partial_frame = Message::OwnedAck(0);
    let is_progress = |number, message| {
        bootstrap.is_progress(link(number), message, &peers.links, true, env.now.mono)
    };
    assert!(is_progress(2, &partial_frame));
    assert!(!is_progress(3, &partial_frame));
    assert!(!is_progress(2, &Message::InStep));

    advance(&mut env, WITHIN);
    bootstrap.on_link_lost(link(2));
    assert!(bootstrap.is_discovering());
    bootstrap.read_from(link(3), 0, &mut env);
    assert!(!bootstrap.is_progressing(env.now.mono), "a new source should not count as progress");
    bootstrap.extend(0, &mut env);
    assert_eq!(env.timers.next(), Some(env.now.mono + WITHIN));
}

#[test]
fn view_is_complete_once_every_peer_is_copied_or_the_window_has_passed() {
    let mut peers = Peers::linked(&[2]);
    let mut env = env();
    let dialler = Dialler::<SocketAddr>::new(0, &Timing::LOCAL);
    let mut bootstrap = begun(Form::Alone, &mut env);
    bootstrap.finish(&mut env);
    let now = env.now.mono;
    assert!(!bootstrap.has_complete_view(dialler.seeds(), &peers.topology(), now));
    assert!(bootstrap.has_complete_view(dialler.seeds(), &peers.topology(), now + DETECTION));
    peers.links.mark_copied(link(2));
    assert!(bootstrap.has_complete_view(dialler.seeds(), &peers.topology(), now));
}

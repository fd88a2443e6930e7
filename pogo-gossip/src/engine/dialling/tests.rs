//! The dialler, its seeds and its failed peers, without an engine.

use std::net::SocketAddr;

use super::*;
use crate::engine::fixture::{Peers, addr, advance, env, outputs, peer};

const SEED: Target = Target::Seed(0);

fn dials(env: &mut Env<SocketAddr>) -> Vec<Target> {
    let target = |output| {
        let Output::Dial(target) = output else { panic!("{output:?}") };
        target
    };
    outputs(env).into_iter().map(target).collect()
}

#[test]
fn discovery_dials_seeds_then_former_peers_then_unlinked_peers_once_each() {
    let mut peers = Peers::linked(&[2, 3]);
    peers.unlink(3);
    let mut env = env();
    let mut dialler = Dialler::new(1, &Timing::LOCAL);
    dialler.look_for_former_peers(vec!["saved:1".to_owned()], true);
    for _ in 0..2 {
        dialler.discover(Duration::from_secs(5), &peers.topology(), &mut env);
    }
    assert_eq!(dials(&mut env), [SEED, Target::Seed(1), Target::Peer(addr(3))]);
    assert_eq!(dialler.seeds().former_peer(1), Some("saved:1"));
}

#[test]
fn flapping_link_is_redialled_at_once_only_the_first_time() {
    let mut peers = Peers::linked(&[2]);
    peers.unlink(2);
    let target = Target::Peer(addr(2));
    let mut env = env();
    let mut dialler = Dialler::new(0, &Timing::LOCAL);
    dialler.reconnect(peer(2), Duration::ZERO, &peers.topology(), &mut env);
    assert_eq!(dials(&mut env), [target]);
    dialler.on_link_up(&target);
    dialler.reconnect(peer(2), Duration::ZERO, &peers.topology(), &mut env);
    assert_eq!(dials(&mut env), []);
    assert!(is_scheduled(&target, &env));
    dialler.forget(peer(2), &peers.swim, &mut env);
    assert_eq!(env.timers.next(), None);
}

#[test]
fn unseen_seed_is_retried_rarely_after_bootstrap() {
    let peers = Peers::linked(&[]);
    for is_bootstrapped in [false, true] {
        let mut env = env();
        let mut dialler = Dialler::new(1, &Timing::LOCAL);
        assert!(dialler.on_failed(&SEED, &DialError::Refused, &peers.swim));
        dialler.retry(SEED, is_bootstrapped, &peers.swim, &mut env);
        let delay = env.timers.next().unwrap().since(env.now.mono);
        assert!(if is_bootstrapped { delay == SEED_INTERVAL } else { delay <= INITIAL_BACKOFF });
    }
}

#[test]
fn seed_is_dialled_again_only_after_its_peer_fails() {
    let mut peers = Peers::linked(&[2]);
    let mut env = env();
    let mut dialler = Dialler::new(1, &Timing::LOCAL);
    dialler.on_reached(&SEED, peer(2));
    dialler.dial(SEED, &peers.topology(), &mut env);
    assert_eq!(dials(&mut env), []);
    peers.fail(2);
    dialler.redial_seeds_of(peer(2), &peers.swim, &mut env);
    assert!(is_scheduled(&SEED, &env));
    dialler.dial(SEED, &peers.topology(), &mut env);
    assert_eq!(dials(&mut env), [SEED]);
}

#[test]
fn rotation_dials_each_failed_peer_in_turn_and_expired_ones_less_often() {
    let mut peers = Peers::linked(&[2, 3]);
    let mut env = env();
    let mut dialler = Dialler::new(0, &Timing::LOCAL);
    for number in [2, 3] {
        peers.fail(number);
        assert_eq!(dialler.track_failure(peer(number), true, peer(1), env.now.mono), None);
    }
    dialler.slow_down(peer(3), env.now.mono);
    let mut targets = Vec::new();
    for _ in 0..4 {
        dialler.dial_next_failed_peer(&peers.topology(), &mut env);
        for target in dials(&mut env) {
            dialler.on_failed(&target, &DialError::Refused, &peers.swim);
            targets.push(target);
        }
        advance(&mut env, Timing::LOCAL.redial);
    }
    targets.sort_unstable();
    assert_eq!(targets, [2, 2, 2, 3].map(|it| Target::Peer(addr(it))));
}

#[test]
fn oldest_of_many_failed_peers_loses_its_records() {
    let mut dialler = Dialler::<SocketAddr>::new(0, &Timing::LOCAL);
    let expired =
        (2..=19).filter_map(|it| dialler.track_failure(peer(it), true, peer(1), Timestamp::ZERO));
    assert!(expired.eq([peer(2), peer(3)]));
}

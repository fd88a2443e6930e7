//! Three voters serve carts and a quorum singleton while all other members are replaced.

use std::fs;

use pogo_test_support::by_tier;
use rustix::process::Signal;

use super::{assert_none_failed, await_clean_status, light_load, restart, wait};
use crate::{
    carts::{self, PROGRAM},
    cluster::{Backend, Cluster, Role, Settings},
    fault::Workload,
};

fn replacing_members_fails_no_call(backend: Backend) {
    let voter = Settings { flags: &["--singleton"], ..Settings::VOTER };
    let mut settings = vec![voter; 3];
    settings.extend(vec![Settings { role: Role::NonVoter, ..voter }; by_tier(2, 12)]);
    let mut cluster = Cluster::start(backend, PROGRAM, &settings);
    carts::run(&mut cluster, &mut light_load(24), |cluster, clients| {
        for at in 3..settings.len() {
            restart(cluster, clients, at, if at % 2 == 0 { Signal::KILL } else { Signal::TERM });
            clients.advance(cluster, &[at]);
        }
        for at in 0..3 {
            restart(cluster, clients, at, Signal::TERM);
            wait(cluster, clients, at);
        }
        clients.advance(cluster, &cluster.all());
        assert_none_failed(cluster, clients);
        await_clean_status(cluster);
    });

    let runs = fs::read_to_string(cluster.directory().join("singleton.runs")).unwrap();
    assert!(runs.lines().count() > 1, "the singleton never moved: {runs}");
    assert!(
        runs.lines().all(|it| ["m0", "m1", "m2"].contains(&it)),
        "the singleton overlapped or ran on a non-voter: {runs}"
    );
}

#[test]
fn replacing_members_fails_no_call_on_gossip() {
    replacing_members_fails_no_call(Backend::Gossip);
}

#[test]
fn replacing_members_fails_no_call_on_libp2p() {
    replacing_members_fails_no_call(Backend::Libp2p);
}

//! A fourth machine starts from an image of a voter, during a partition.

use pogo_test_support::by_tier;
use rustix::process::Signal;

use super::stop;
use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Settings},
    fault::{TAKEOVER_TIME, Workload},
};

/// This voter is a seed, so the clone finds it.
const OUTDATED: usize = 0;
const CURRENT: usize = 1;
const ORIGINAL: usize = 2;
const CLONE: usize = 3;

fn histories_are_linearizable_with_a_clone(backend: Backend) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[Settings::VOTER; 3]);
    let mut clients = Clients::new(by_tier(12, 300), 0);
    clients.interval *= 3;

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        stop(cluster, clients, ORIGINAL, Signal::TERM);
        cluster.clone_disk(ORIGINAL);
        cluster.restart(ORIGINAL);
        clients.run_until(cluster, "the original is ready", Cluster::is_ready);

        // After a restart, this voter knows of no failed member that could block a takeover.
        stop(cluster, clients, OUTDATED, Signal::TERM);
        clients.advance(cluster, &[CURRENT, ORIGINAL]);

        cluster.record("the clone reaches only the outdated voter".to_owned());
        cluster.lan.partition(&[&[CURRENT, ORIGINAL], &[OUTDATED, CLONE]]);
        cluster.restart(OUTDATED);
        cluster.add(Settings::VOTER);
        clients.run_until(cluster, "all members are ready", Cluster::is_ready);
        clients.run_for(cluster, TAKEOVER_TIME);
        clients.burst(cluster, CLONE);
        clients.advance(cluster, &[CURRENT, ORIGINAL]);

        cluster.record("the clone takes the seat of the isolated original".to_owned());
        cluster.isolate(ORIGINAL);
        clients.advance(cluster, &cluster.all_except(ORIGINAL));
        clients.burst(cluster, ORIGINAL);

        cluster.lan.heal();
        clients.advance(cluster, &cluster.all());
    });
}

#[test]
fn histories_are_linearizable_with_a_clone_on_gossip() {
    histories_are_linearizable_with_a_clone(Backend::Gossip);
}

/// Both backends admit voters through the same engine.
mod soak {
    #[test]
    fn histories_are_linearizable_with_a_clone_on_libp2p() {
        super::histories_are_linearizable_with_a_clone(super::Backend::Libp2p);
    }
}

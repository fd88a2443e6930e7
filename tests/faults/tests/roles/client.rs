//! A client calls entities, leaves nothing to clean up, and does not start without a cluster.

use std::{collections::BTreeMap, fs};

use pogo::ChildInfo;
use rustix::process::Signal;

use super::{assert_none_failed, await_clean_status, light_load, poll, stop, wait};
use crate::{
    carts::{self, PROGRAM},
    cluster::{Backend, Cluster, Role, Settings},
    fault::{self, Workload},
};

const CARTS: usize = 16;
const CLIENT: Settings = Settings { role: Role::Client, ..Settings::VOTER };

/// Returns the member of each cart that stays active.
fn placement(cluster: &Cluster) -> BTreeMap<String, String> {
    let children: Vec<ChildInfo> = cluster.query(0, "children");
    let active = children.into_iter().filter(|it| it.kind.as_str() == "cart");
    active.filter_map(|it| Some((it.id.to_string(), it.member?.to_string()))).collect()
}

fn client_moves_no_child_and_needs_a_cluster(backend: Backend) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[Settings::VOTER; 3]);
    let mut clients = light_load(CARTS);
    // A random deletion would change the placement.
    clients.dormant = CARTS;
    wait(&mut cluster, &mut clients, 0);
    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        wait(cluster, clients, 0);
        let before = placement(cluster);
        assert_eq!(before.len(), CARTS / 2);
        for signal in [Signal::TERM, Signal::KILL] {
            let at = cluster.add(CLIENT);
            clients.run_until(cluster, "the client is ready", Cluster::is_ready);
            clients.advance(cluster, &[at]);
            assert_eq!(placement(cluster), before);
            stop(cluster, clients, at, signal);
            cluster.remove_last();
            await_clean_status(cluster);
            assert_eq!(placement(cluster), before);
        }
        assert_none_failed(cluster, clients);
    });

    fault::stop(&mut cluster, &mut clients, &[0, 1, 2], Signal::TERM);
    let at = cluster.add(CLIENT);
    poll("the client exits", || cluster.members[at].exit_status().map(drop).ok_or(()));
    let log = fs::read_to_string(cluster.directory().join(format!("m{at}.log"))).unwrap();
    assert!(log.contains("this client found no member"), "{log}");
}

#[test]
fn client_moves_no_child_and_needs_a_cluster_on_gossip() {
    client_moves_no_child_and_needs_a_cluster(Backend::Gossip);
}

#[test]
fn client_moves_no_child_and_needs_a_cluster_on_libp2p() {
    client_moves_no_child_and_needs_a_cluster(Backend::Libp2p);
}

#[test]
fn client_moves_no_child_and_needs_a_cluster_on_etcd() {
    client_moves_no_child_and_needs_a_cluster(Backend::Etcd);
}

#[test]
fn client_moves_no_child_and_needs_a_cluster_on_redis() {
    client_moves_no_child_and_needs_a_cluster(Backend::Redis);
}

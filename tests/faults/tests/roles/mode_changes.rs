//! Follows the manual's steps from available mode to three voters, to five, and back to three.

use pogo::{ChildSpec, Exclusivity};
use rustix::process::Signal;

use super::{assert_none_failed, await_clean_status, light_load, restart, stop, wait};
use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Role, Settings},
    fault::Workload,
};

const NON_VOTER: usize = 3;

/// Restarts `members` with a new quorum, and runs `pogo wait` between the restarts.
fn roll(cluster: &mut Cluster, clients: &mut Clients, members: &[usize], quorum: u32) {
    cluster.record(format!("rolling out quorum={quorum}"));
    for &at in members {
        cluster.settings[at].quorum = Some(quorum);
        restart(cluster, clients, at, Signal::TERM);
        if members.last() != Some(&at) {
            wait(cluster, clients, at);
        }
    }
}

/// Runs `pogo wait`, after which every entity must have the new mode.
fn complete(cluster: &mut Cluster, clients: &mut Clients, quorum: u32) {
    wait(cluster, clients, 2);
    let mode = Exclusivity::Quorum { size: quorum.try_into().unwrap() };
    let specs: Vec<ChildSpec> = cluster.query(2, "children --specs");
    assert!(specs.len() >= clients.dormant);
    for spec in specs {
        assert_eq!(spec.exclusivity, Some(mode), "{}", spec.id);
    }
}

fn entities_change_their_mode_under_load(backend: Backend) {
    let available = Settings { quorum: None, ..Settings::VOTER };
    let mut cluster = Cluster::start(backend, PROGRAM, &[available; 4]);
    let mut clients = light_load(24);
    clients.dormant = 8;
    wait(&mut cluster, &mut clients, 0);
    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        cluster.settings[NON_VOTER].role = Role::NonVoter;
        roll(cluster, clients, &[NON_VOTER, 0, 1, 2], 2);
        complete(cluster, clients, 2);
        clients.advance(cluster, &cluster.all());

        roll(cluster, clients, &[NON_VOTER, 0, 1, 2], 3);
        complete(cluster, clients, 3);
        for _ in 0..2 {
            let at = cluster.add(Settings { quorum: Some(3), ..Settings::VOTER });
            clients.run_until(cluster, "the new voter is ready", Cluster::is_ready);
            wait(cluster, clients, at);
        }
        clients.advance(cluster, &cluster.all());

        roll(cluster, clients, &[NON_VOTER, 0, 1, 2, 4, 5], 2);
        for at in [5, 4] {
            stop(cluster, clients, at, Signal::TERM);
            cluster.remove_last();
        }
        complete(cluster, clients, 2);
        clients.advance(cluster, &cluster.all());
        assert_none_failed(cluster, clients);
        await_clean_status(cluster);
    });
}

#[test]
fn entities_change_their_mode_under_load_on_gossip() {
    entities_change_their_mode_under_load(Backend::Gossip);
}

/// Both backends change modes through the same engine.
mod soak {
    #[test]
    fn entities_change_their_mode_under_load_on_libp2p() {
        super::entities_change_their_mode_under_load(super::Backend::Libp2p);
    }
}

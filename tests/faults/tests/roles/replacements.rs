//! All voters are replaced in turn with empty disks.

use rustix::process::Signal;
use serde_json::Value;

use super::{assert_none_failed, await_clean_status, light_load, poll, stop, wait};
use crate::{
    carts::{self, PROGRAM},
    cluster::{Backend, Cluster, Settings},
    fault::Workload,
};

fn voters_are_replaced_under_load(backend: Backend) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[Settings::VOTER; 3]);
    let mut clients = light_load(24);
    clients.dormant = 8;
    wait(&mut cluster, &mut clients, 0);
    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        for suffix in ["", "-new"] {
            for at in cluster.all() {
                stop(cluster, clients, at, Signal::TERM);
                assert_unusable((at + 1) % 3, cluster);
                cluster.erase_disk(at);
                cluster.settings[at].name_suffix = suffix;
                cluster.restart(at);
                clients.run_until(cluster, "the new voter is ready", Cluster::is_ready);
                wait(cluster, clients, at);
            }
        }
        assert_none_failed(cluster, clients);
        await_clean_status(cluster);
    });
}

/// Asserts that the member `at` reports one voter as unusable, and does not let another one stop.
fn assert_unusable(at: usize, cluster: &Cluster) {
    poll("the status reports the missing voter", || {
        let status: Value = cluster.query(at, "status");
        let is_reported =
            status["quorum"]["usable"] == 2 && status["problems"][0]["status"] == "unusable-voter";
        is_reported.then_some(()).ok_or(status)
    });
    let output =
        cluster.pogo(at, "wait --timeout 100ms --healthy-for 0s").wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("it has left"), "{output:?}");
}

#[test]
fn voters_are_replaced_under_load_on_gossip() {
    voters_are_replaced_under_load(Backend::Gossip);
}

/// Both backends admit voters through the same engine.
mod soak {
    #[test]
    fn voters_are_replaced_under_load_on_libp2p() {
        super::voters_are_replaced_under_load(super::Backend::Libp2p);
    }
}

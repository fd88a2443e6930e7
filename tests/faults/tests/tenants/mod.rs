//! The example `tenants` behaves as its README and docs/production/operating.md describe. Only its URL depends on the backend.

mod database;
mod service;

use std::fs::{self, File};

use pogo_test_support::by_tier;
use rustix::process::Signal;

use self::service::{PROGRAM, Service, poll};
use crate::cluster::{Backend, Role, Settings, built};

fn with_workers(backend: Backend) -> Service {
    let service = Service::start(backend);
    service.publish(1);
    service.await_workers(0, |_| true);
    service
}

fn workers_never_overlap(backend: Backend) {
    let mut service = with_workers(backend);
    service.pogo(2, "wait").unwrap();
    assert!(service.await_workers(0, |_| true).iter().any(|it| it.member == "m2"));
    service.cluster.isolate(2);
    service.await_workers(0, |it| it.member != "m2");
    service.cluster.lan.heal();
    service.pogo(2, "wait").unwrap();

    service.stop(1, Signal::KILL);
    service.await_workers(0, |it| it.member != "m1");
    service.cluster.restart(1);
    service.pogo(1, "wait").unwrap();

    for at in 0..3 {
        service.update(at);
    }
    service.publish(5);
    service.await_workers(0, |it| it.batch == 5 && it.resumed_at > 0);
    assert_eq!(service.overlap(), None);
}

#[test]
fn workers_never_overlap_on_gossip() {
    workers_never_overlap(Backend::Gossip);
}

#[test]
fn singleton_scheduled_job_and_carts_run_beside_the_workers() {
    let mut service = with_workers(Backend::Postgres);
    assert_eq!(service.send(0, "POST", "/carts/17").unwrap(), "1");
    service.update(0);
    assert_eq!(service.send(1, "POST", "/carts/17").unwrap(), "2");

    service.pogo(1, "trigger invoices --wait").unwrap();
    assert!(service.log_line("sending an invoice").is_some());

    let saved = service.pogo(1, "snapshot save snapshot").unwrap();
    assert!(saved.contains("exact") && !saved.contains("not exact"), "{saved}");

    poll("the monitor has run", || service.log_line("the workers' progress").ok_or(()));
    poll("the status is clean", || service.pogo(1, "status"));
}

#[test]
fn overlap_would_be_noticed() {
    let service = Service::start(Backend::Redis);
    let slots = service.cluster.directory().join("slots");
    fs::create_dir(&slots).unwrap();
    let slot = File::create(slots.join("t0")).unwrap();
    slot.lock().unwrap();
    service.publish(1);
    poll("a member logs the overlap", || service.overlap().ok_or(()));
}

/// As in a Deployment, each new member has a new name, and is ready before an old one stops.
#[test]
fn members_of_a_store_are_replaced_while_the_list_changes() {
    let mut service = with_workers(Backend::Redis);
    let pod = Settings { role: Role::NonVoter, ..Settings::VOTER };
    let mut newest = service.cluster.add(pod);
    for round in 0..by_tier(4, 30) {
        service.tenants = round + 1..round + 13;
        service.publish(5);
        service.await_probe(newest);
        service.await_workers(newest, |_| true);
        newest = (newest + 1) % 4;
        service.stop(newest, Signal::TERM);
        service.cluster.settings[newest] = pod;
        service.cluster.restart(newest);
    }
    service.await_workers(newest, |it| it.batch == 5);
    assert!(service.get(newest, "/tenants/t0").unwrap_err().contains("no such tenant"));
    poll("the status is clean", || service.pogo(newest, "status"));
    assert_eq!(service.overlap(), None);
}

#[test]
fn broken_release_stops_at_the_first_member() {
    broken_release_is_halted_and_rolled_back(Backend::Redis);
}

fn broken_release_is_halted_and_rolled_back(backend: Backend) {
    let mut service = with_workers(backend);
    service.pogo(0, "wait").unwrap();
    service.stop(0, Signal::TERM);
    if !backend.is_store() {
        // The member begins as a candidate, which owns no worker yet.
        fs::remove_dir_all(service.cluster.directory().join("m0")).unwrap();
    }
    service.cluster.program = built("examples/broken_tenants");
    service.cluster.restart(0);
    poll("the probe reports the rejections", || {
        let response =
            service.get(0, "/pogo/readyz/rollout").expect_err("the probe never succeeds");
        response.contains("cannot run children").then_some(()).ok_or(response)
    });
    service.await_workers(1, |it| it.member != "m0");
    for (at, command) in [(0, "wait --timeout 1s"), (0, "status"), (1, "status")] {
        let output = service.pogo(at, command).unwrap_err();
        assert!(output.contains("m0") && output.contains("cursor"), "{output}");
    }
    service.get(0, "/pogo/readyz").unwrap();
    service.get(1, "/pogo/readyz/rollout").unwrap();

    service.cluster.program = built(PROGRAM);
    service.update(0);
    poll("the status is clean", || service.pogo(1, "status"));
    assert!(service.await_workers(0, |_| true).iter().any(|it| it.member == "m0"));
    assert_eq!(service.overlap(), None);
}

#[test]
fn snapshot_moves_the_workers_to_a_store_and_back() {
    let mut source = with_workers(Backend::Gossip);
    let specs = source.pogo(0, "children --specs").unwrap();
    for backend in [Backend::Etcd, Backend::Gossip] {
        let before = source.await_workers(0, |_| true);
        let target = Service::start(backend);
        target.pogo(0, "wait --healthy-for 0s").unwrap();
        let file = target.cluster.directory().join("snapshot");
        source.pogo(0, &format!("snapshot save {}", file.display())).unwrap();
        source = target;
        source.pogo(0, "snapshot restore snapshot").unwrap();
        source.publish(1);
        for (before, after) in before.iter().zip(source.await_workers(1, |_| true)) {
            assert!(after.resumed_at >= before.offset, "{before:?}, {after:?}");
        }
        assert_eq!(source.pogo(0, "children --specs").unwrap(), specs);
        assert_eq!(source.overlap(), None);
    }
}

mod soak {
    use super::*;

    #[test]
    fn workers_never_overlap_on_libp2p() {
        workers_never_overlap(Backend::Libp2p);
    }

    #[test]
    fn workers_never_overlap_on_etcd() {
        workers_never_overlap(Backend::Etcd);
    }

    #[test]
    fn workers_never_overlap_on_redis() {
        workers_never_overlap(Backend::Redis);
    }

    #[test]
    fn workers_never_overlap_on_postgres() {
        workers_never_overlap(Backend::Postgres);
    }

    #[test]
    fn broken_release_stops_at_the_first_voter() {
        broken_release_is_halted_and_rolled_back(Backend::Gossip);
    }

    /// The new member can run the carts' shards, which far outnumber the workers that it rejects.
    #[test]
    fn broken_release_stops_on_postgres() {
        broken_release_is_halted_and_rolled_back(Backend::Postgres);
    }

    /// With a quorum of 2, no worker could start among five voters.
    #[test]
    fn workers_follow_a_growing_quorum() {
        let mut service = with_workers(Backend::Gossip);
        let voter = Settings { quorum: Some(3), ..Settings::VOTER };
        for at in 0..3 {
            service.cluster.settings[at] = voter;
            service.update(at);
        }
        for _ in 0..2 {
            let at = service.cluster.add(voter);
            service.pogo(at, "wait --timeout 90s").unwrap();
        }
        service.publish(5);
        service.stop(0, Signal::KILL);
        service.await_workers(4, |it| it.member != "m0" && it.batch == 5 && it.resumed_at > 0);
        assert_eq!(service.overlap(), None);
    }
}

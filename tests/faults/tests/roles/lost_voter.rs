//! The crash of a voter delays only the entities that it may have run.

use std::time::Duration;

use pogo::{ChildInfo, Status};
use rustix::process::Signal;
use serde_json::Value;

use super::{light_load, poll, stop, wait};
use crate::{
    carts::{PROGRAM, requests::Outcome},
    cluster::{Backend, Cluster, Settings},
    fault::Workload,
};

const CARTS: usize = 16;

fn own_idle_entities_wake_during_the_takeover_wait(backend: Backend, settings: Settings) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[settings; 3]);
    let mut clients = light_load(CARTS);
    clients.dormant = CARTS;
    clients.advance(&cluster, &cluster.all());
    wait(&mut cluster, &mut clients, 0);
    poll("the carts with odd numbers are idle", || {
        let children: Vec<ChildInfo> = cluster.query(0, "children");
        let idle = children.iter().filter(|it| it.status == Status::Idle).count();
        (idle == CARTS / 2).then_some(()).ok_or(children)
    });
    let owner = |id: &str| {
        let explanation: Value = cluster.query(0, &format!("explain {id}"));
        (0..3).find(|at| explanation["owner"] == format!("m{at}")).unwrap()
    };
    let lost = owner("cart/0");
    let own: Vec<_> =
        (1..CARTS).step_by(2).filter(|it| owner(&format!("idle-cart/{it}")) != lost).collect();
    assert!(!own.is_empty(), "m{lost} owns every idle cart");

    stop(&mut cluster, &mut clients, lost, Signal::KILL);
    let survivors = cluster.all_except(lost);
    for &at in &survivors {
        poll("the crash is detected", || {
            let status: Value = cluster.query(at, "status");
            (status["members"]["active"] == 2).then_some(()).ok_or(status)
        });
    }
    for cart in own {
        let outcome = clients.read_once(&cluster, survivors[0], cart);
        assert!(matches!(outcome, Outcome::Ok(_)), "cart {cart}: {outcome:?}");
    }

    clients.timeout = Duration::from_secs(1);
    let outcome = clients.read_once(&cluster, survivors[0], 0);
    assert!(matches!(outcome, Outcome::NotApplied(_)), "the takeover wait is over: {outcome:?}");
}

#[test]
fn own_idle_entities_wake_during_the_takeover_wait_on_gossip() {
    // A proof of death would end the wait.
    let settings = Settings { parameters: "expel=no", ..Settings::VOTER };
    own_idle_entities_wake_during_the_takeover_wait(Backend::Gossip, settings);
}

#[test]
fn own_idle_entities_wake_during_the_takeover_wait_on_libp2p() {
    own_idle_entities_wake_during_the_takeover_wait(Backend::Libp2p, Settings::VOTER);
}

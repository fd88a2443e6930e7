//! A rolling restart fails no call and repeats no effect, in either home of the entities.

use std::{fs, time::Duration};

use pogo_test_support::{by_tier, wait::blocking::eventually};
use rustix::process::Signal;

use crate::{
    carts::{
        self, Clients, PROGRAM,
        requests::{Action, EFFECT_LOG, Item, Outcome},
    },
    cluster::{Backend, Cluster, Settings, WITHIN},
    fault::{self, Workload},
};

fn rolling_restart_is_invisible(flags: &'static [&'static str]) {
    let mut cluster =
        Cluster::start(Backend::Postgres, PROGRAM, &[Settings { flags, ..Settings::VOTER }; 3]);

    // With this rate and timeout, a busy machine causes no failures.
    let mut clients = Clients::new(by_tier(12, 60), 0);
    clients.interval = Duration::from_millis(40);
    clients.timeout = Duration::from_secs(30);

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        for at in cluster.all() {
            cluster.members[at].stop_serving();
            clients.run_until(cluster, "its calls have ended", |it| it.members[at].pending() == 0);
            fault::restart(cluster, clients, &[at], Signal::TERM);
            clients.advance(cluster, &cluster.all());
        }
    });

    clients.await_responses(&cluster);
    let failed = clients.calls.iter().find(|it| it.items().is_none());
    assert!(failed.is_none(), "a call failed: {failed:?}");

    let added = added_items(&clients);
    let reserved = eventually("each added item is reserved", WITHIN, || {
        let reserved = reserved_items(&cluster);
        added.iter().find(|it| !reserved.contains(it)).map_or(Ok(reserved), Err)
    });
    assert_eq!(reserved, added);
}

fn added_items(clients: &Clients) -> Vec<Item> {
    let applied = clients.calls.iter().filter(|it| matches!(it.outcome, Outcome::Ok(_)));
    let mut items: Vec<_> = applied
        .filter_map(|it| if let Action::Add(item) = it.request.action { Some(item) } else { None })
        .collect();

    // The clients repeat calls that have a key.
    items.sort_unstable();
    items.dedup();
    items
}

/// Returns the item of each attempt of an effect.
fn reserved_items(cluster: &Cluster) -> Vec<Item> {
    let log = fs::read_to_string(cluster.directory().join(EFFECT_LOG)).unwrap_or_default();
    let mut items: Vec<_> = log.lines().map(|it| it.parse().unwrap()).collect();
    items.sort_unstable();
    items
}

#[test]
fn rolling_restart_of_rows_fails_no_call_and_repeats_no_effect() {
    rolling_restart_is_invisible(&["--effects", "--sharded"]);
}

mod soak {
    #[test]
    fn rolling_restart_of_children_fails_no_call_and_repeats_no_effect() {
        super::rolling_restart_is_invisible(&["--effects"]);
    }
}

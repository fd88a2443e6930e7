//! Calls children while members are killed, drained and disconnected from the store.

#[path = "../../../pogo-cli/tests/network/calls_under_faults/scenario.rs"]
mod scenario;

use std::{
    process::{Child, Command},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::task::block_in_place;

use self::scenario::{Deployment, MEMBERS, count_calls_under_faults};
use crate::{
    each_store::{Store, on_each_store, short_ttl},
    members::TTL,
    proxy::Route,
    support::program,
};

/// Members on this machine, each with its own route to the store.
struct Routed {
    store: Store,
    routes: Vec<Route>,
}

impl Deployment for Routed {
    const MODE: &str = "strict";
    const ISOLATION_TIME: Duration = TTL.saturating_mul(2);

    fn command(&self, at: usize) -> Command {
        let query = format!("{}&calls=127.0.0.1:0", short_ttl());

        let mut command = Command::new(program("examples/counting_member"));
        command.arg(self.store.url(&self.routes[at].endpoints(), "counters", &query));
        command
    }

    fn spawn(&self, _at: usize, mut command: Command) -> Child {
        command.spawn().expect("the member starts")
    }

    fn isolate(&self, at: usize) {
        self.routes[at].cut_off();
    }

    fn heal(&self) {
        self.routes.iter().for_each(Route::reconnect);
    }
}

async fn calls_count_once_despite_kills_drains_and_partitions(store: Store) {
    let server = store.start().await;
    let routes = join_all((0..MEMBERS).map(|_| server.route())).await;

    block_in_place(|| count_calls_under_faults(Routed { store, routes }));
}

on_each_store! {
    etcd: soak, redis: soak, postgres: default;
    calls_count_once_despite_kills_drains_and_partitions,
}

//! Engines in a small virtual network.

mod clocks;
mod collection;
mod departed_peers;
mod dumps;
mod failures;
mod former_peers;
mod founding;
mod joining;
mod keepalive;
mod merges;
mod net;
mod pacing;
mod partial_mesh;
mod persistence;
mod quorum_probes;
mod refused_dials;
mod roles;
mod seals;
mod slow_links;
mod voters;
mod writing;

use std::time::Duration;

use pogo_core::{
    membership::{DownReason, Event},
    time::Timestamp,
};

use self::net::Net;

/// Returns the time, name and reason of each `MemberDown` event on `host` after `since`.
fn departures(net: &Net, host: usize, since: Timestamp) -> Vec<(Duration, String, DownReason)> {
    let told = net.told(host, since).into_iter();
    let downs = told.filter_map(|(at, event)| {
        let Event::MemberDown(id, why) = event else { return None };
        Some((at.since(since), id.name.to_string(), *why))
    });
    downs.collect()
}

/// Returns the keys of the shared records delivered to `host`, in order.
fn records(net: &Net, host: usize) -> Vec<String> {
    let told = net.told(host, Timestamp::ZERO).into_iter();
    let shared = told.filter_map(|(_, event)| {
        let Event::Shared(records) = event else { return None };
        Some(records)
    });
    shared.flatten().map(|(key, _)| key.to_string()).collect()
}

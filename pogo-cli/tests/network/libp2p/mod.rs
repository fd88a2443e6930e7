//! Tests the libp2p backend on a LAN and behind NAT.

mod conformance;
mod nat;

use std::{collections::BTreeSet, time::Duration};

use tempfile::TempDir;

use crate::{
    agent::{Agent, ask},
    lan::Lan,
    namespace::Namespace,
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(40);

/// Waits until the agent at a machine sees exactly these members.
fn sees(machine: &Namespace, names: &[&str]) {
    let wanted: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    eventually("the member list matches", WITHIN, || {
        let seen = ask(machine, |agent| agent.members()).map_err(|error| error.to_string())?;
        if seen == wanted { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}

#[test]
fn two_hosts_on_one_lan_discover_each_other_without_a_seed() {
    let lan: Lan = Lan::new(3);
    let dir: TempDir = tempfile::tempdir().expect("failed to create directory");
    let start = |at: usize, name: &str, more: &str| {
        let base = dir.path().join(name);
        let url = format!("libp2p://0.0.0.0?mdns=yes&open=yes{more}");
        Agent::start(lan.machine(at), name, &url, [""; 0], &base)
    };
    let _one = start(0, "one", "");
    sees(lan.machine(0), &["one"]);
    let _two = start(1, "two", "");
    for at in 0..2 {
        sees(lan.machine(at), &["one", "two"]);
    }
    // mDNS also discovers peers of other clusters. They must not block cluster formation.
    let _other = start(2, "other", "&cluster=other");
    sees(lan.machine(2), &["other"]);
    sees(lan.machine(0), &["one", "two"]);
}

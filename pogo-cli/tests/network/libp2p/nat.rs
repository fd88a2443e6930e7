//! Tests members behind NAT routers that drop unsolicited inbound traffic.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tempfile::TempDir;

use super::{WITHIN, sees};
use crate::{
    agent::{Agent, ask},
    namespace::{FirewallRule, Namespace},
    run_intervals::Spans,
    wait::{eventually, throughout},
};

/// A publicly reachable relay and two home networks behind NAT.
struct Internet {
    relay: Namespace,
    homes: [Home; 2],
    _exchange: Namespace,
}

struct Home {
    machine: Namespace,
    _router: Namespace,
    _rules: Vec<FirewallRule>,
}

const RELAY: &str = "203.0.113.1";

impl Internet {
    /// Creates the networks. `masquerade` holds iptables options that control NAT port mapping.
    fn new(masquerade: &str) -> Self {
        let exchange = Namespace::new();
        let relay = Namespace::new();
        exchange.ip(["link add exchange type bridge", "link set exchange up"]);
        plug(&exchange, &relay, "relay", &format!("{RELAY}/24"));
        let homes = [2, 3].map(|number| Home::new(&exchange, number, masquerade));
        Self { relay, homes, _exchange: exchange }
    }
}

/// Connects `machine` to the public bridge and assigns it `address`.
fn plug(exchange: &Namespace, machine: &Namespace, port: &str, address: &str) {
    let pid = machine.pid();
    exchange.ip([
        format!("link add {port} type veth peer name wan netns {pid}"),
        format!("link set {port} master exchange up"),
    ]);
    machine.ip([format!("address add {address} dev wan"), "link set wan up".to_owned()]);
}

impl Home {
    fn new(exchange: &Namespace, number: u8, masquerade: &str) -> Self {
        let router = Namespace::new();
        let machine = Namespace::new();
        plug(exchange, &router, &format!("home{number}"), &format!("203.0.113.{number}/24"));
        router.ip([format!("link add lan type veth peer name eth0 netns {}", machine.pid())]);
        router.ip(["address add 192.168.1.1/24 dev lan", "link set lan up"]);
        machine.ip([
            format!("address add 192.168.1.{number}/24 dev eth0"),
            "link set eth0 up".to_owned(),
            "route add default via 192.168.1.1".to_owned(),
        ]);
        router.inside(|| {
            fs::write("/proc/sys/net/ipv4/ip_forward", "1")
                .expect("failed to enable IP forwarding");
        });
        let rules = vec![
            router.firewall(&format!("POSTROUTING -t nat -o wan -j MASQUERADE {masquerade}")),
            router.firewall("INPUT -i wan -j DROP"),
        ];
        Self { machine, _router: router, _rules: rules }
    }
}

/// One agent on the relay and one in each home network.
struct Members {
    agents: Vec<Agent>,
    spans: Spans,
    internet: Internet,
    dir: TempDir,
}

const NAMES: [&str; 3] = ["relay", "ann", "ben"];

impl Members {
    fn new(internet: Internet) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        fs::write(dir.path().join("psk"), "5e".repeat(32)).expect("failed to write key");
        let spans = Spans::of(NAMES.map(|name| base(dir.path(), name).with_extension("spans")));
        let mut members = Self { agents: Vec::new(), spans, internet, dir };
        let psk = members.dir.path().join("psk").display().to_string();
        let url = |more: &str| format!("libp2p://0.0.0.0:7947?psk={psk}&preset=local{more}");
        members.start(0, &url("&relay=serve"));
        sees(members.machine(0), &NAMES[..1]);
        for at in 1..3 {
            members.start(at, &url(&format!("&bootstrap={RELAY}&relay={RELAY}")));
        }
        for at in 0..3 {
            sees(members.machine(at), &NAMES);
        }
        members
    }

    fn machine(&self, at: usize) -> &Namespace {
        match at.checked_sub(1) {
            None => &self.internet.relay,
            Some(home) => &self.internet.homes[home].machine,
        }
    }

    fn start(&mut self, at: usize, url: &str) {
        let base = base(self.dir.path(), NAMES[at]);
        let spans = base.with_extension("spans");
        let args = [OsStr::new("--spans"), spans.as_os_str()];
        let agent = Agent::start(self.machine(at), NAMES[at], url, args, &base);
        self.agents.push(agent);
    }

    /// Waits until each child runs once on these members, and each of them runs some.
    fn run_on(&mut self, children: &BTreeSet<String>, members: &[usize]) {
        eventually("each child runs once and every member has children", WITHIN, || {
            self.spans.read();
            let runs = self.spans.one_of_each(children, members)?;
            let busy: BTreeSet<usize> = runs.values().map(|(at, _)| *at).collect();
            if busy.len() == members.len() { Ok(()) } else { Err(format!("only {busy:?}")) }
        });
    }
}

fn base(dir: &Path, name: &str) -> PathBuf {
    dir.join(name)
}

fn start_children(machine: &Namespace) -> BTreeSet<String> {
    let children: BTreeSet<String> = (0..30).map(|at| format!("idle/{at:03}")).collect();
    let asked = children.clone();
    ask(machine, move |agent| agent.start(&asked));
    children
}

#[test]
fn members_behind_nat_connect_directly_and_outlive_their_relay() {
    let mut members = Members::new(Internet::new(""));
    let children = start_children(members.machine(1));
    members.run_on(&children, &[0, 1, 2]);
    eventually("a direct connection", WITHIN, || {
        let found = |agent: &Agent| agent.log().contains("hole punching succeeded");
        if members.agents.iter().any(found) { Ok(()) } else { Err("none is found") }
    });
    // Allow time for both peers to close their relayed connection.
    throughout("all see each other", Duration::from_secs(4), || {
        let seen = ask(members.machine(1), |agent| agent.members());
        let seen = seen.map_err(|error| error.to_string())?;
        if seen.len() == 3 { Ok(()) } else { Err(format!("{seen:?}")) }
    });

    let killed = Instant::now();
    drop(members.agents.remove(0));
    for at in 1..3 {
        sees(members.machine(at), &NAMES[1..]);
    }
    members.run_on(&children, &[1, 2]);
    println!("the relay's children ran again after {:?}", killed.elapsed());
    throughout("both see each other", Duration::from_secs(5), || {
        let seen = ask(members.machine(1), |agent| agent.members());
        let seen = seen.map_err(|error| error.to_string())?;
        if seen.len() == 2 { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}

#[test]
fn members_behind_symmetric_nat_communicate_through_the_relay() {
    // A random external port for each connection defeats hole punching.
    let mut members = Members::new(Internet::new("--random-fully"));
    let children = start_children(members.machine(2));
    members.run_on(&children, &[0, 1, 2]);
    drop(members.agents.remove(1));
    sees(members.machine(2), &["relay", "ben"]);
    members.run_on(&children, &[0, 2]);
}

//! Tests member discovery with common IPv4, IPv6 and DNS configurations.

mod name_server;

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, UdpSocket},
    path::PathBuf,
    process::Command,
    time::Duration,
};

use tempfile::TempDir;

use self::name_server::NameServer;
use crate::{
    agent::{Agent, ask},
    documented_commands,
    http::local_token,
    lan::Lan,
    wait::eventually,
};

/// Timeout for discovery. An unresponsive DNS server delays each lookup by 5 s.
const WITHIN: Duration = Duration::from_secs(40);

/// Machines on one network and the agents that run on them.
struct Hosts {
    agents: Vec<Agent>,
    lan: Lan,
    /// Holds the key and the logs, so it must be dropped last.
    dir: TempDir,
}

impl Hosts {
    /// Creates machines that share one cluster key.
    fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        let mut keygen = Command::new(env!("CARGO_BIN_EXE_pogo"));
        keygen.args(["keygen", "--out", "pogo.key"]).current_dir(dir.path());
        assert!(keygen.status().expect("failed to run keygen").success());
        Self { agents: Vec::new(), lan: Lan::new(count), dir }
    }

    fn key(&self) -> PathBuf {
        self.dir.path().join("pogo.key")
    }

    /// Starts an agent on the next machine. Replaces `pogo.key` in `url` with the key's full path.
    fn start(&mut self, url: &str) {
        let at = self.agents.len();
        let url = url.replace("pogo.key", &self.key().display().to_string());
        let machine = self.lan.machine(at);
        let base = self.dir.path().join(name(at));
        self.agents.push(Agent::start(machine, &name(at), &url, [""; 0], &base));
    }

    /// Runs shell commands on the next machine. The last command must start an agent.
    fn paste(&mut self, commands: &str) {
        let at = self.agents.len();
        let machine = self.lan.machine(at);
        let base = self.dir.path().join(name(at));
        // Use `exec` so that the cleanup kills the agent and not just its shell.
        let commands = commands.replace("pogo agent", "exec pogo agent");
        let mut shell =
            documented_commands::fresh_shell(machine.program("bash"), self.dir.path(), &commands);
        // The shell has its own home directory, and so another local token.
        shell.env("POGO_HTTP_TOKEN", local_token());
        self.agents.push(Agent::run(machine, shell, &base));
    }

    /// Waits until member `at` sees `count` members, including itself.
    fn sees(&self, at: usize, count: usize) {
        eventually("the member count matches", WITHIN, || {
            let seen = ask(self.lan.machine(at), |agent| agent.members());
            let seen = seen.map_err(|error| error.to_string())?;
            if seen.len() == count { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    }

    /// Waits until all members see each other.
    fn wait_for_members(&self) {
        let wanted: BTreeSet<_> = (0..self.agents.len()).map(name).collect();
        eventually("all see each other", WITHIN, || {
            for at in 0..self.agents.len() {
                let seen = ask(self.lan.machine(at), |agent| agent.members());
                let seen = seen.map_err(|error| format!("{}: {error}", name(at)))?;
                if seen != wanted {
                    return Err(format!("{} sees {seen:?}", name(at)));
                }
            }
            Ok(())
        });
    }
}

fn name(at: usize) -> String {
    char::from(b'a' + u8::try_from(at).expect("too many machines")).to_string()
}

#[test]
fn documented_commands_form_a_cluster_over_ipv4() {
    let mut hosts = Hosts::new(2);
    fs::remove_file(hosts.key()).expect("failed to remove key");
    for block in documented_commands::blocks("docs/backends/gossip.md", "## On several machines") {
        hosts.paste(&block);
        // The next machine needs the key that the first block generates.
        hosts.wait_for_members();
    }
    let chosen = format!("addr={}:7946", Lan::address(0));
    let log = hosts.agents[0].log();
    assert!(
        log.lines()
            .any(|it| it.contains("selected an address to advertise") && it.contains(&chosen))
    );
}

#[test]
fn members_form_a_cluster_over_ipv6() {
    let mut hosts = Hosts::new(3);
    for at in 0..3 {
        hosts.lan.machine(at).ip([format!("address del {}/24 dev eth0", Lan::address(at))]);
    }
    let seeds = format!("&seeds=[{}]", Lan::address_v6(0));
    for seeds in ["", &seeds, &seeds] {
        hosts.start(&format!("gossip://[::]:7946?key=pogo.key{seeds}"));
    }
    hosts.wait_for_members();
}

#[test]
fn dual_stack_and_ipv4_only_members_form_a_cluster() {
    let mut hosts = Hosts::new(3);
    hosts.start("gossip://[::]:7946?key=pogo.key");
    let first = Lan::address(0);
    hosts.start(&format!("gossip://[::]:7946?key=pogo.key&seeds={first}"));
    hosts.start(&format!("gossip://0.0.0.0:7946?key=pogo.key&seeds={first}"));
    hosts.wait_for_members();
}

#[test]
fn member_without_seeds_is_reachable_on_its_default_route_interface() {
    let mut hosts = Hosts::new(1);
    hosts.lan.machine(0).ip([
        "link add uplink type bridge",
        "link set uplink up",
        "address add 10.88.0.1/24 dev uplink",
        "route add default via 10.88.0.254",
    ]);
    hosts.start("gossip://0.0.0.0:7946?key=pogo.key");
    hosts.wait_for_members();
    assert!(hosts.agents[0].log().contains("addr=10.88.0.1:7946"));
}

/// Debian writes `127.0.1.1 NAME` to /etc/hosts. A member whose own hostname is a seed must not
/// advertise that loopback address.
#[test]
fn members_whose_hostnames_resolve_to_loopback_find_each_other() {
    let mut hosts = Hosts::new(3);
    for at in 0..3 {
        let address = |of| if of == at { Ipv4Addr::new(127, 0, 1, 1) } else { Lan::address(of) };
        let lines = (0..3).map(|of| format!("{} host-{}\n", address(of), name(of)));
        hosts.lan.machine(at).file("hosts", &lines.collect::<String>());
    }
    for _ in 0..3 {
        hosts.start("gossip://0.0.0.0:7946?key=pogo.key&seeds=host-a,host-b,host-c");
    }
    hosts.wait_for_members();
}

/// Mimics a headless service or Compose replicas: one DNS name resolves to all running members and
/// one stale address.
#[test]
fn replicas_with_one_name_as_their_only_seed_form_one_cluster() {
    let mut hosts = Hosts::new(5);
    let server = NameServer::start(hosts.lan.machine(0), Lan::address(0));
    let silent = Lan::address(4);
    // This socket receives DNS queries and never responds.
    let _silent =
        hosts.lan.machine(4).inside(move || UdpSocket::bind((silent, 53)).expect("bind failed"));
    let nobody = Lan::address(200);
    for at in 0..5 {
        let servers = if at == 3 { vec![silent, Lan::address(0)] } else { vec![Lan::address(0)] };
        let lines = servers.iter().map(|it| format!("nameserver {it}\n"));
        hosts.lan.machine(at).file("resolv.conf", &lines.collect::<String>());
        hosts.lan.machine(at).file("hosts", "127.0.0.1 localhost\n");
        server.set([nobody].into_iter().chain((0..=at).map(Lan::address)));
        hosts.start("gossip://0.0.0.0:7946?key=pogo.key&seeds=pogo");
    }
    hosts.wait_for_members();
}

/// Each member forms its own cluster until DNS also returns the other members.
#[test]
fn members_added_to_dns_late_find_each_other() {
    let mut hosts = Hosts::new(3);
    let mut servers = Vec::new();
    for at in 0..3 {
        let machine = hosts.lan.machine(at);
        servers.push(NameServer::start(machine, Lan::address(at)));
        servers[at].set([Lan::address(at)]);
        machine.file("resolv.conf", &format!("nameserver {}\n", Lan::address(at)));
        machine.file("hosts", "127.0.0.1 localhost\n");
        hosts.start("gossip://0.0.0.0:7946?key=pogo.key&seeds=pogo");
    }
    for at in 0..3 {
        hosts.sees(at, 1);
    }
    for server in servers {
        server.set((0..3).map(Lan::address));
    }
    hosts.wait_for_members();
}

#[test]
fn member_starts_alone_while_dns_is_down_and_finds_the_others_later() {
    let mut hosts = Hosts::new(2);
    let address = Lan::address(0);
    let silent =
        hosts.lan.machine(0).inside(move || UdpSocket::bind((address, 53)).expect("a free port"));
    hosts.lan.machine(0).file("resolv.conf", &format!("nameserver {address}\n"));
    hosts.lan.machine(0).file("hosts", "127.0.0.1 localhost\n");
    hosts.start("gossip://0.0.0.0:7946?key=pogo.key&seeds=pogo");
    hosts.start("gossip://0.0.0.0:7946?key=pogo.key");
    hosts.sees(0, 1);
    drop(silent);
    NameServer::start(hosts.lan.machine(0), address).set([Lan::address(1)]);
    hosts.wait_for_members();
}

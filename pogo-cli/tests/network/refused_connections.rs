//! Tests refused and blackholed connections. A live member must not be declared failed, and a
//! killed one must be detected immediately.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    time::Duration,
};

use pogo_test_support::{by_tier, proxy::Proxy, record_latency};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use crate::{
    agent::{Agent, ask},
    cluster::{Cluster, WITHIN},
    lan::Lan,
    run_intervals::{Spans, now},
    wait::{eventually, throughout},
};

/// Failure detection window of `preset=local`.
const DETECTION: Duration = Duration::from_secs(1);
pub(crate) const PORT: u16 = 7946;

/// Applies firewall rules to machine 1. Asserts that no member fails, no child moves, and new
/// children start.
fn assert_firewall_causes_no_failover(rules: &[&str]) {
    let mut cluster = Cluster::new(3, 30);
    let all = cluster.all();
    let before = cluster.settled();
    let began = now();
    let rules: Vec<_> = rules.iter().map(|it| cluster.lan.machine(1).firewall(it)).collect();
    throughout("no member is declared failed", by_tier(5, 15) * DETECTION, || {
        cluster.spans.read();
        let changes = cluster.spans.since(began);
        if changes.is_empty() { cluster.each_sees(&all) } else { Err(format!("{changes:?}")) }
    });
    for member in all {
        let new: Vec<_> = (0..10).map(|at| format!("new/{member}-{at}")).collect();
        cluster.children.extend(new.iter().cloned());
        ask(cluster.lan.machine(member), move |agent| agent.start(&new));
    }
    let during = cluster.settled();
    assert!(
        before.iter().all(|(child, run)| during.get(child) == Some(run)),
        "no child should move"
    );
    drop(rules);
    assert_eq!(cluster.settled(), during);
}

#[test]
fn member_that_rejects_tcp_from_one_peer_is_not_declared_failed() {
    assert_firewall_causes_no_failover(&[
        "INPUT -s 10.0.0.1 -p tcp -j REJECT --reject-with tcp-reset",
    ]);
}

#[test]
fn member_that_rejects_tcp_and_udp_from_one_peer_is_not_declared_failed() {
    assert_firewall_causes_no_failover(&[
        "INPUT -s 10.0.0.1 -p tcp -j REJECT --reject-with tcp-reset",
        "INPUT -s 10.0.0.1 -p udp -j REJECT",
    ]);
}

/// Returns the local and remote ports of this namespace's gossip connections to `peer`.
pub(crate) fn connections(peer: Ipv4Addr) -> BTreeSet<(u16, u16)> {
    let table = fs::read_to_string("/proc/thread-self/net/tcp").expect("failed to read TCP table");
    let end = |text: &str| {
        let (ip, port) = text.split_once(':')?;
        let ip = u32::from_str_radix(ip, 16).ok()?;
        Some((Ipv4Addr::from(ip.to_ne_bytes()), u16::from_str_radix(port, 16).ok()?))
    };
    let ports = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let here = end(fields.next()?)?;
        let there = end(fields.next()?)?;
        let state = fields.next()?;
        (there.0 == peer && state == "01").then_some((here.1, there.1))
    };
    table.lines().filter_map(ports).filter(|it| it.0 == PORT || it.1 == PORT).collect()
}

#[test]
fn blackholed_connection_is_replaced_within_the_detection_window() {
    let mut cluster = Cluster::new(2, 10);
    let before = cluster.settled();
    let machine = cluster.lan.machine(0);
    let peer = Lan::address(1);
    let links = machine.inside(move || connections(peer));
    assert!(!links.is_empty(), "the members should be connected");
    let rules = links.iter().flat_map(|(here, there)| {
        [
            format!("INPUT -p tcp -s {peer} --sport {there} --dport {here} -j DROP"),
            format!("OUTPUT -p tcp -d {peer} --sport {here} --dport {there} -j DROP"),
        ]
    });
    let rules: Vec<_> = rules.map(|rule| machine.firewall(&rule)).collect();

    let new: Vec<_> = (0..10).map(|at| format!("new/{at}")).collect();
    cluster.children.extend(new.iter().cloned());
    let forgotten = now();
    ask(machine, move |agent| agent.start(&new));
    let took = now().saturating_sub(forgotten);
    record_latency("a start over a dead connection", took, DETECTION + DETECTION / 2);
    let after = cluster.settled();
    assert!(
        before.iter().all(|(child, run)| after.get(child) == Some(run)),
        "no child should move"
    );
    drop(rules);
}

#[test]
fn member_whose_address_changes_is_reached_at_the_new_one_and_keeps_its_children() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let key = dir.path().join("pogo.key");
    fs::write(&key, "5e".repeat(32)).expect("failed to write key");
    let lan = Lan::new(3);
    let backend = format!(
        "gossip://0.0.0.0:{PORT}?seeds={}&key={}&preset=local",
        Lan::address(0),
        key.display()
    );
    let file = |at| dir.path().join(format!("{at}.spans"));
    let agents = (0..3).map(|at| {
        let name = format!("m{at}");
        let spans = file(at);
        let args = [OsStr::new("--spans"), spans.as_os_str()];
        Agent::start(lan.machine(at), &name, &backend, args, &dir.path().join(&name))
    });
    let agents: Vec<_> = agents.collect();
    let mut spans = Spans::of((0..3).map(file));
    let all_see_all = || {
        (0..3).try_for_each(|at| {
            let seen =
                ask(lan.machine(at), |agent| agent.members()).map_err(|it| it.to_string())?;
            if seen.len() == 3 { Ok(()) } else { Err(format!("m{at} sees {seen:?}")) }
        })
    };
    eventually("the members see each other", WITHIN, all_see_all);
    let mut children: BTreeSet<String> = (0..30).map(|at| format!("idle/{at}")).collect();
    let first = children.clone();
    ask(lan.machine(0), move |agent| agent.start(&first));
    let before = eventually("all children run", WITHIN, || {
        spans.read();
        spans.one_of_each(&children, &[0, 1, 2])
    });

    lan.machine(2).ip(["address delete 10.0.0.3/24 dev eth0", "address add 10.0.0.33/24 dev eth0"]);
    eventually("the new address is advertised", WITHIN, || {
        let log = agents[2].log();
        if log.contains("to=10.0.0.33:7946") { Ok(()) } else { Err(log) }
    });
    let new: Vec<_> = (0..10).map(|at| format!("new/{at}")).collect();
    children.extend(new.iter().cloned());
    ask(lan.machine(2), move |agent| agent.start(&new));
    let after = eventually("all children run", WITHIN, || {
        spans.read();
        spans.one_of_each(&children, &[0, 1, 2])
    });
    assert!(
        before.iter().all(|(child, run)| after.get(child) == Some(run)),
        "no child should move"
    );
    eventually("the members see each other again", WITHIN, all_see_all);
}

/// Three agents on separate machines. The last one can be behind a proxy.
struct ThreeAgents {
    agents: Vec<Agent>,
    lan: Lan,
    spans: Spans,
    children: BTreeSet<String>,
    _folder: TempDir,
}

impl ThreeAgents {
    /// Starts the agents. The last one advertises port `front` and has no seeds, so all its
    /// connections use that port.
    fn new(lan: Lan, front: u16, preset: &str) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        let key = dir.path().join("pogo.key");
        fs::write(&key, "5e".repeat(32)).expect("failed to write key");
        let file = |at| dir.path().join(format!("{at}.spans"));
        let agents = (0..3).map(|at| {
            let last = format!("{}:{front}", Lan::address(2));
            let way = if at == 2 { format!("advertise={last}") } else { format!("seeds={last}") };
            let address = Lan::address(at);
            let key = key.display();
            let backend = format!("gossip://{address}:{PORT}?{way}&key={key}&preset={preset}");
            let spans = file(at);
            let args = [OsStr::new("--spans"), spans.as_os_str()];
            let name = format!("m{at}");
            Agent::start(lan.machine(at), &name, &backend, args, &dir.path().join(&name))
        });
        let agents = agents.collect();
        let spans = Spans::of((0..3).map(file));
        let mut trio = Self { agents, lan, spans, children: BTreeSet::new(), _folder: dir };
        eventually("the members see each other", WITHIN, || trio.all_see_all());
        trio.start("idle", 30);
        trio
    }

    fn all_see_all(&self) -> Result<(), String> {
        (0..3).try_for_each(|at| match ask(self.lan.machine(at), |agent| agent.members()) {
            Ok(seen) if seen.len() == 3 => Ok(()),
            other => Err(format!("m{at} sees {other:?}")),
        })
    }

    /// Starts children and waits until each runs once.
    fn start(&mut self, name: &str, count: usize) {
        let new: Vec<_> = (0..count).map(|at| format!("{name}/{at:03}")).collect();
        self.children.extend(new.iter().cloned());
        ask(self.lan.machine(0), move |agent| agent.start(&new));
        self.runs_all_on(&[0, 1, 2]);
    }

    fn runs_all_on(&mut self, members: &[usize]) {
        eventually("each child runs once", WITHIN, || {
            self.spans.read();
            self.spans.one_of_each(&self.children, members).map(drop)
        });
    }
}

/// With `preset=lan`, detection by timeout takes three seconds. That distinguishes it from
/// immediate detection even on a busy machine.
#[test]
fn killed_member_is_detected_immediately() {
    let mut trio = ThreeAgents::new(Lan::new(3), PORT, "lan");
    let killed = now();
    trio.agents[2].process.kill().expect("kill failed");
    trio.runs_all_on(&[0, 1]);
    let took = trio.spans.last_change().saturating_sub(killed);
    record_latency("failover after a kill", took, Duration::from_secs(3));
}

/// Reads a kernel SNMP counter of the current network namespace.
fn counted(protocol: &str, name: &str) -> u64 {
    let table = fs::read_to_string("/proc/thread-self/net/snmp").expect("failed to read counters");
    let mut rows = table.lines().filter(|it| it.starts_with(protocol)).map(str::split_whitespace);
    let names = rows.next().expect("missing header row");
    let values = rows.next().expect("missing value row");
    let (_, value) = names.zip(values).find(|it| it.0 == name).expect("counter not found");
    value.parse().expect("valid number")
}

/// ICMP port-unreachable replies are rate limited. Redials must not use up the replies needed to
/// detect the next crash on that host.
#[test]
fn redials_of_a_stopped_member_send_no_udp_probes() {
    let mut trio = ThreeAgents::new(Lan::new(3), PORT, "local");
    trio.agents[2].process.kill().expect("kill failed");
    trio.runs_all_on(&[0, 1]);
    let machine = trio.lan.machine(2);
    let refused = || machine.inside(|| (counted("Tcp:", "OutRsts"), counted("Udp:", "NoPorts")));
    let mut since = refused();
    eventually("30 consecutive TCP refusals without a UDP probe", WITHIN, || {
        let (streams, datagrams) = refused();
        if datagrams > since.1 {
            since = (streams, datagrams);
        }
        if streams >= since.0 + 30 { Ok(()) } else { Err((streams, datagrams)) }
    });
}

/// Forwards TCP but not UDP from `at` to `to`, until the result is dropped. Call this inside the
/// machine's namespace, which the runtime's thread inherits.
fn open_proxy(at: SocketAddr, to: SocketAddr) -> (Proxy, Runtime) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("failed to build runtime");
    let listener = TcpListener::bind(at).expect("a free port");
    (Proxy::recording(listener, to, runtime.handle()), runtime)
}

#[test]
fn member_is_not_declared_failed_during_a_short_proxy_outage() {
    let front = 8946;
    let lan = Lan::new(3);
    let at = |port| SocketAddr::from((Lan::address(2), port));
    let before = at(front);
    let behind = at(PORT);
    let proxy = lan.machine(2).inside(move || open_proxy(before, behind));
    let mut trio = ThreeAgents::new(lan, front, "local");

    // A peer recognizes the proxy by the source of a datagram. Only the reply to such a datagram can reach this member.
    let received = || trio.lan.machine(2).inside(|| counted("Udp:", "InDatagrams"));
    eventually("a peer has received a datagram from behind the proxy", WITHIN, || {
        if received() > 0 { Ok(()) } else { Err("no reply has arrived") }
    });

    let began = now();
    assert!(!proxy.0.recorded().is_empty(), "no connection used the proxy");
    drop(proxy);
    throughout("no member is declared failed", Duration::from_secs(2), || {
        trio.spans.read();
        let changes = trio.spans.since(began);
        if changes.is_empty() { trio.all_see_all() } else { Err(format!("{changes:?}")) }
    });
    trio.start("new", 10);
    let proxy = trio.lan.machine(2).inside(move || open_proxy(before, behind));
    trio.start("newer", 10);
    trio.all_see_all().expect("all members should see each other");
    drop(proxy);
}

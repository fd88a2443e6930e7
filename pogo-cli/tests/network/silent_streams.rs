//! Tests that a stream between members fails if its packets are dropped, and not if its reader is only slow.
//!
//! Calls, watches and raw streams share their transport. Raw streams have no timeout of their own, which could hide a bug in it.

use std::{
    io,
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use pogo::{Supervisor, backend::membership::Stream, cluster::MemberName};
use pogo_runtime::internal;
use pogo_test_support::{by_tier, record_latency};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, split},
    runtime::{Builder, Runtime},
    time::timeout,
};

use crate::{
    cluster::WITHIN,
    namespace::{FirewallRule, Namespace},
    refused_connections::{PORT, connections},
    wait::eventually,
};

/// Two members on the loopback interface of one machine.
struct Pair {
    caller: Supervisor,
    callee: Supervisor,
    runtime: Runtime,
    machine: Namespace,
    /// Makes libp2p use TCP, whose connections the tests can list.
    _without_quic: Option<FirewallRule>,
}

impl Pair {
    /// Concurrent tests need different ports, because a process shares one transport for each address.
    fn start(scheme: &str, callee_port: u16) -> Self {
        let machine = Namespace::new();
        let without_quic = (scheme == "libp2p").then(|| machine.firewall("INPUT -p udp -j DROP"));
        // The worker inherits the namespace, and so do the threads that it starts.
        let runtime =
            machine.inside(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());
        let runtime = runtime.expect("failed to build runtime");

        let [receiver, caller] =
            [("callee", callee_port), ("caller", callee_port + 1)].map(|(name, port)| {
                let url = format!("{scheme}://127.0.0.1:{port}?seeds=127.0.0.1:{callee_port}");
                let start = async move {
                    Supervisor::builder("test").name(name).backend(&url).start().await
                };
                run(&runtime, start).expect("failed to start member")
            });
        eventually("the members see each other", WITHIN, || {
            let members = runtime.block_on(caller.members()).expect("the member has stopped");
            if members.len() == 2 { Ok(()) } else { Err(members) }
        });

        Self { caller, callee: receiver, runtime, machine, _without_quic: without_quic }
    }

    /// Returns both ends of a new stream.
    fn open(&self) -> (Stream, Stream) {
        let caller = self.caller.clone();
        let mut incoming = internal::accept_raw_streams(&self.callee);

        run(&self.runtime, async move {
            let receiver = MemberName::new("callee").expect("a valid name");
            let outbound =
                internal::open_raw_stream(&caller, &receiver).await.expect("failed to open stream");
            (outbound, incoming.recv().await.expect("the member has stopped"))
        })
    }

    /// Drops the packets of all current connections, like a firewall that has lost its state.
    fn forget_connections(&self) -> Vec<FirewallRule> {
        let ports = self.machine.inside(|| connections(Ipv4Addr::LOCALHOST));
        let rule = |(from, to)| format!("INPUT -p tcp --sport {from} --dport {to} -j DROP");
        ports.into_iter().map(|ports| self.machine.firewall(&rule(ports))).collect()
    }
}

/// Runs `work` inside the runtime's namespace.
fn run<T: Send + 'static>(runtime: &Runtime, work: impl Future<Output = T> + Send + 'static) -> T {
    // A timer in the same task would wake `work`, and so hide a lost wakeup.
    let task = runtime.spawn(work);
    let result = runtime.block_on(async { timeout(WITHIN, task).await });
    result.expect("the task timed out").expect("the task panicked")
}

/// Returns the errors of an idle stream, of one with data in flight, and of that one's other end.
fn errors_of_forgotten_streams(scheme: &str) -> [io::Error; 3] {
    let pair = Pair::start(scheme, PORT);
    let (mut idle, _idle_peer) = pair.open();
    let (mut busy, mut busy_peer) = pair.open();

    let _rules = pair.forget_connections();
    let forgotten = Instant::now();
    let results = run(&pair.runtime, async move {
        busy.write_all(b"request").await.expect("failed to write");
        busy.flush().await.expect("failed to flush");
        tokio::join!(idle.read_u8(), busy.read_u8(), busy_peer.read_u8())
    });

    record_latency("noticing a silent stream", forgotten.elapsed(), Duration::from_secs(10));
    <[_; 3]>::from(results).map(|result| result.expect_err("no byte can arrive"))
}

#[test]
fn silent_streams_time_out_on_gossip() {
    for error in errors_of_forgotten_streams("gossip") {
        // A watcher would take a closed or reset stream as a sign of an exit.
        assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
    }
}

/// These streams share their connection with the link, whose own keepalive closes it.
#[cfg(feature = "libp2p")]
#[test]
fn silent_streams_end_on_libp2p() {
    drop(errors_of_forgotten_streams("libp2p"));
}

#[test]
fn stream_survives_a_peer_that_does_not_read() {
    /// More than the buffers of both sockets can hold.
    const BYTES: usize = 16 << 20;
    let longer_than_the_silence_limit = Duration::from_secs(by_tier(9, 30));
    let pair = Pair::start("gossip", PORT + 2);
    let (outbound, mut inbound) = pair.open();

    run(&pair.runtime, async move {
        let (mut reader, mut writer) = split(outbound);
        let mut request = tokio::spawn(async move {
            let send = async {
                writer.write_all(&vec![0; BYTES]).await?;
                writer.flush().await
            };
            tokio::try_join!(send, reader.read_u8())
        });
        timeout(longer_than_the_silence_limit, &mut request)
            .await
            .expect_err("the stream has failed");

        inbound.read_exact(&mut vec![0; BYTES]).await.expect("failed to read");
        inbound.write_u8(1).await.expect("failed to write");
        inbound.flush().await.expect("failed to flush");
        request.await.expect("the task panicked").expect("the stream has failed");
    });
}

//! In-process TCP proxies for fault injection. Each server has one to keep its address stable
//! across restarts. A member gets private proxies if a test needs to disconnect it.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
    sync::watch,
    task::AbortHandle,
    time::{MissedTickBehavior, interval},
};

use crate::support::{on_shared_runtime, shared_runtime};

/// Interval at which the rate limiter refills.
const TICK: Duration = Duration::from_millis(10);

/// A server's current address, or `None` while it is down.
#[derive(Debug, Clone, Default)]
pub(crate) struct Target(Arc<Mutex<Option<SocketAddr>>>);

impl Target {
    pub(crate) fn set(&self, address: Option<SocketAddr>) {
        *self.0.lock().expect("no panic under this lock") = address;
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        *self.0.lock().expect("no panic under this lock")
    }
}

/// A TCP proxy in front of one server.
#[derive(Debug)]
pub(crate) struct Proxy {
    address: SocketAddr,
    gate: watch::Sender<Gate>,
    budget: ByteBudget,
    accepting: AbortHandle,
}

/// Remaining bytes from the server before one connection is closed. The budget is unlimited
/// afterwards.
#[derive(Debug, Clone)]
struct ByteBudget(Arc<AtomicU64>);

impl ByteBudget {
    const ALL: u64 = u64::MAX;

    /// Consumes `count` bytes and returns whether they fit in the budget.
    fn take(&self, count: usize) -> bool {
        let count = u64::try_from(count).expect("value out of range");
        let rest = |left: u64| match left {
            Self::ALL => None,
            left => Some(left.checked_sub(count).unwrap_or(Self::ALL)),
        };
        let taken = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, rest);
        taken.map_or(true, |left| left >= count)
    }
}

/// The proxy's current fault settings, which apply in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Gate {
    /// Stalls all traffic. Connections stay open, and new ones are accepted.
    is_held: bool,
    /// The generation assigned to new connections.
    generation: u64,
    /// Connections older than this generation are closed.
    closed_before: u64,
    /// Connections older than this generation stall forever.
    silent_before: u64,
    /// Limit in bytes per second for each connection and direction.
    rate_limit: Option<usize>,
}

impl Gate {
    const OPEN: Self = Self {
        is_held: false,
        generation: 0,
        closed_before: 0,
        silent_before: 0,
        rate_limit: None,
    };

    const fn lets_pass(&self, generation: u64) -> bool {
        !self.is_held && generation >= self.silent_before
    }
}

impl Proxy {
    pub(crate) async fn before(target: &Target) -> Self {
        let gate = watch::Sender::new(Gate::OPEN);
        let budget = ByteBudget(Arc::new(AtomicU64::new(ByteBudget::ALL)));
        let (target, gates, allows) = (target.clone(), gate.clone(), budget.clone());
        on_shared_runtime(async move {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
            let address = listener.local_addr().expect("local_addr failed");
            let accepting =
                shared_runtime().spawn(accept(listener, target, gates, allows)).abort_handle();
            Self { address, gate, budget, accepting }
        })
        .await
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stalls or resumes traffic without losing data.
    pub(crate) fn set_held(&self, is_held: bool) {
        self.gate.send_modify(|gate| gate.is_held = is_held);
    }

    /// Closes a connection after `bytes` more bytes from the server.
    pub(crate) fn break_after(&self, bytes: u64) {
        self.budget.0.store(bytes, Ordering::Release);
    }

    /// Closes all current connections.
    pub(crate) fn break_connections(&self) {
        self.gate.send_modify(|gate| {
            gate.generation += 1;
            gate.closed_before = gate.generation;
        });
    }

    /// Stalls current connections forever, like a firewall that lost its state. New connections
    /// work.
    pub(crate) fn blackhole_connections(&self) {
        self.gate.send_modify(|gate| {
            gate.generation += 1;
            gate.silent_before = gate.generation;
        });
    }

    /// Limits each connection to `bytes` per second.
    pub(crate) fn set_rate_limit(&self, bytes: usize) {
        self.gate.send_modify(|gate| gate.rate_limit = Some(bytes));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.break_connections();
    }
}

async fn accept(
    listener: TcpListener,
    target: Target,
    gates: watch::Sender<Gate>,
    budget: ByteBudget,
) {
    while let Ok((client, _)) = listener.accept().await {
        let mut gate = gates.subscribe();
        let generation = gate.borrow_and_update().generation;
        let is_broken = gates.subscribe();
        let (target, budget) = (target.clone(), budget.clone());
        shared_runtime().spawn(async move {
            // Check for closure first, so that stalled data is discarded instead of delivered.
            tokio::select! {
                biased;
                () = broken(is_broken, generation) => {}
                () = connect(client, &target, gate, generation, budget) => {}
            }
        });
    }
}

async fn broken(mut gate: watch::Receiver<Gate>, generation: u64) {
    // An error means that the proxy is gone.
    drop(gate.wait_for(|gate| generation < gate.closed_before).await);
}

async fn connect(
    client: TcpStream,
    target: &Target,
    mut gate: watch::Receiver<Gate>,
    generation: u64,
    budget: ByteBudget,
) {
    if !opens(&mut gate, generation).await {
        return;
    }
    // If the server is down, close immediately, as a crashed server would.
    let Some(address) = target.address() else { return };
    let Ok(server) = TcpStream::connect(address).await else { return };
    // Disable Nagle's algorithm so that the proxy adds no delay.
    drop((client.set_nodelay(true), server.set_nodelay(true)));
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    // An error closes both directions. EOF closes only one.
    drop(tokio::try_join!(
        pump(from_client, to_server, gate.clone(), generation, None),
        pump(from_server, to_client, gate, generation, Some(budget))
    ));
}

async fn opens(gate: &mut watch::Receiver<Gate>, generation: u64) -> bool {
    gate.wait_for(|gate| gate.lets_pass(generation)).await.is_ok()
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut gate: watch::Receiver<Gate>,
    generation: u64,
    budget: Option<ByteBudget>,
) -> std::io::Result<()> {
    let mut bytes = vec![0; 16 * 1024];
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut left = 0;
    loop {
        let read = from.read(&mut bytes).await;
        if !opens(&mut gate, generation).await {
            return Ok(());
        }
        let rate_limit = gate.borrow().rate_limit;
        if let (Some(rate_limit), Ok(read)) = (rate_limit, &read) {
            while left < *read {
                ticks.tick().await;
                left += rate_limit / 100;
            }
            left -= *read;
        }
        match read? {
            0 => return to.shutdown().await,
            read if budget.as_ref().is_none_or(|it| it.take(read)) => {
                to.write_all(&bytes[..read]).await?;
            }
            _too_many => return Err(ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// One member's private proxies to all servers.
#[derive(Debug)]
pub(crate) struct Route(Vec<Proxy>);

impl Route {
    pub(crate) async fn to(targets: impl IntoIterator<Item = &Target>) -> Self {
        let mut proxies = Vec::new();
        for target in targets {
            proxies.push(Proxy::before(target).await);
        }
        Self(proxies)
    }

    /// Returns the proxy addresses for the member's configuration.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.0.iter().map(|proxy| proxy.address().to_string()).collect()
    }

    /// Stalls or resumes traffic to endpoint `at`.
    pub(crate) fn set_held(&self, at: usize, is_held: bool) {
        self.0[at].set_held(is_held);
    }

    /// Stalls all traffic without closing connections.
    pub(crate) fn cut_off(&self) {
        self.0.iter().for_each(|proxy| proxy.set_held(true));
    }

    /// Resumes traffic after `cut_off`.
    pub(crate) fn reconnect(&self) {
        self.0.iter().for_each(|proxy| proxy.set_held(false));
    }

    /// Closes one connection to each server after `bytes` more bytes from that server.
    pub(crate) fn break_after(&self, bytes: u64) {
        self.0.iter().for_each(|proxy| proxy.break_after(bytes));
    }

    /// Stalls current connections forever without closing them. New connections work.
    pub(crate) fn blackhole_connections(&self) {
        self.0.iter().for_each(Proxy::blackhole_connections);
    }

    /// Limits each connection to `bytes` per second.
    pub(crate) fn set_rate_limit(&self, bytes: usize) {
        self.0.iter().for_each(|proxy| proxy.set_rate_limit(bytes));
    }

    /// Closes every connection; new ones may be made.
    pub(crate) fn break_connections(&self) {
        self.0.iter().for_each(Proxy::break_connections);
    }
}

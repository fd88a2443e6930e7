//! An in-process TCP proxy that injects faults, records traffic, and keeps a server's address
//! stable across restarts.

use std::{
    io::ErrorKind,
    net::{self, Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
    runtime::Handle,
    sync::watch,
    task::AbortHandle,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::runtime::on_shared_runtime;

/// Interval at which the rate limiter refills.
const TICK: Duration = Duration::from_millis(10);

/// A server's current address, or `None` while it is down.
#[derive(Debug, Clone, Default)]
pub struct Target(Arc<Mutex<Option<SocketAddr>>>);

impl Target {
    /// Sets the address for new connections.
    pub fn set(&self, address: Option<SocketAddr>) {
        *self.0.lock().expect("no panic under this lock") = address;
    }

    /// Returns the current address.
    pub fn address(&self) -> Option<SocketAddr> {
        *self.0.lock().expect("no panic under this lock")
    }
}

/// A TCP proxy in front of one server.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    gate: watch::Sender<Gate>,
    budget: ByteBudget,
    recorder: Recorder,
    accepting: AbortHandle,
}

/// One connection that a proxy has forwarded.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    /// The bytes from the client.
    pub bytes: Vec<u8>,
    /// Whether the client and the server have ended the connection.
    pub is_closed: bool,
}

/// The recordings of a proxy, or `None` if it does not record.
#[derive(Debug, Clone)]
struct Recorder(Option<Arc<Mutex<Vec<Recording>>>>);

impl Recorder {
    fn with<T>(&self, access: impl FnOnce(&mut Vec<Recording>) -> T) -> Option<T> {
        let mut all = self.0.as_ref()?.lock().expect("no panic under this lock");
        Some(access(&mut all))
    }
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
        let taken = self.0.try_update(Ordering::AcqRel, Ordering::Acquire, rest);
        taken.map_or(true, |left| left >= count)
    }
}

/// The proxy's current fault settings.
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
    /// The least time for which bytes from the server are kept back.
    reply_delay: Duration,
    /// Stalls only the bytes from the server.
    are_replies_held: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Requests,
    Replies,
}

impl Gate {
    const OPEN: Self = Self {
        is_held: false,
        generation: 0,
        closed_before: 0,
        silent_before: 0,
        rate_limit: None,
        reply_delay: Duration::ZERO,
        are_replies_held: false,
    };

    const fn lets_pass(&self, generation: u64) -> bool {
        !self.is_held && generation >= self.silent_before
    }
}

impl Proxy {
    /// Starts a proxy on a free loopback port, on the shared runtime.
    pub async fn before(target: &Target) -> Self {
        let target = target.clone();
        on_shared_runtime(async move {
            let listener = net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
            Self::start(listener, target, Recorder(None))
        })
        .await
    }

    /// Starts a proxy on `runtime` that records what clients send to `server`.
    pub fn recording(listener: net::TcpListener, server: SocketAddr, runtime: &Handle) -> Self {
        let _context = runtime.enter();
        let target = Target(Arc::new(Mutex::new(Some(server))));
        Self::start(listener, target, Recorder(Some(Arc::default())))
    }

    fn start(listener: net::TcpListener, target: Target, recorder: Recorder) -> Self {
        let address = listener.local_addr().expect("local_addr failed");
        listener.set_nonblocking(true).expect("set_nonblocking failed");
        let listener = TcpListener::from_std(listener).expect("failed to register the listener");
        let gate = watch::Sender::new(Gate::OPEN);
        let budget = ByteBudget(Arc::new(AtomicU64::new(ByteBudget::ALL)));
        let task = accept(listener, target, gate.clone(), budget.clone(), recorder.clone());
        Self { address, gate, budget, recorder, accepting: tokio::spawn(task).abort_handle() }
    }

    /// Returns the connections that reached the server, oldest first.
    pub fn recorded(&self) -> Vec<Recording> {
        self.recorder.with(|all| all.clone()).expect("the proxy does not record")
    }

    /// Returns the address that the proxy listens on.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stalls or resumes traffic without losing data.
    pub fn set_held(&self, is_held: bool) {
        self.gate.send_modify(|gate| gate.is_held = is_held);
    }

    /// Closes a connection after `bytes` more bytes from the server.
    pub fn break_after(&self, bytes: u64) {
        self.budget.0.store(bytes, Ordering::Release);
    }

    /// Closes all current connections.
    pub fn break_connections(&self) {
        self.gate.send_modify(|gate| {
            gate.generation += 1;
            gate.closed_before = gate.generation;
        });
    }

    /// Stalls current connections forever, like a firewall that lost its state. New connections
    /// work.
    pub fn blackhole_connections(&self) {
        self.gate.send_modify(|gate| {
            gate.generation += 1;
            gate.silent_before = gate.generation;
        });
    }

    /// Limits each connection to `bytes` per second.
    pub fn set_rate_limit(&self, bytes: usize) {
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
    recorder: Recorder,
) {
    while let Ok((client, _)) = listener.accept().await {
        let mut gate = gates.subscribe();
        let generation = gate.borrow_and_update().generation;
        let is_broken = gates.subscribe();
        let target = target.clone();
        let budget = budget.clone();
        let recorder = recorder.clone();
        tokio::spawn(async move {
            // Check for closure first, so that stalled data is discarded instead of delivered.
            tokio::select! {
                biased;
                () = broken(is_broken, generation) => {}
                () = connect(client, &target, gate, generation, budget, recorder) => {}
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
    recorder: Recorder,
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
    let index = recorder.with(|all| {
        all.push(Recording::default());
        all.len() - 1
    });
    let index = index.unwrap_or_default();
    let record = |bytes: &[u8]| {
        recorder.with(|all| all[index].bytes.extend_from_slice(bytes));
        true
    };
    let fits = |bytes: &[u8]| budget.take(bytes.len());
    // An error closes both directions. EOF closes only one.
    drop(tokio::try_join!(
        pump(from_client, to_server, gate.clone(), generation, Direction::Requests, record),
        pump(from_server, to_client, gate, generation, Direction::Replies, fits)
    ));
    recorder.with(|all| all[index].is_closed = true);
}

async fn opens(gate: &mut watch::Receiver<Gate>, generation: u64) -> bool {
    gate.wait_for(|gate| gate.lets_pass(generation)).await.is_ok()
}

/// Forwards one direction. Aborts the connection if `admit` rejects the bytes that were read.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut gate: watch::Receiver<Gate>,
    generation: u64,
    direction: Direction,
    admit: impl Fn(&[u8]) -> bool,
) -> std::io::Result<()> {
    let mut bytes = vec![0; 16 * 1024];
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut left = 0;
    loop {
        let read = from.read(&mut bytes).await;
        if direction == Direction::Replies {
            let due = Instant::now() + gate.borrow().reply_delay;
            while Instant::now() < due {
                // The next read must take the whole backlog, or the delays would add up.
                bytes.resize(1 << 20, 0);
                ticks.tick().await;
            }
            // An error means that the proxy is gone.
            drop(gate.wait_for(|gate| !gate.are_replies_held).await);
        }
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
            read if admit(&bytes[..read]) => {
                to.write_all(&bytes[..read]).await?;
            }
            _too_many => return Err(ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// One member's private proxies to all servers.
#[derive(Debug)]
pub struct Route(Vec<Proxy>);

impl Route {
    /// Starts a proxy for each target.
    pub async fn to(targets: impl IntoIterator<Item = &Target>) -> Self {
        let mut proxies = Vec::new();
        for target in targets {
            proxies.push(Proxy::before(target).await);
        }
        Self(proxies)
    }

    /// Returns the proxy addresses for the member's configuration.
    pub fn endpoints(&self) -> Vec<String> {
        self.0.iter().map(|proxy| proxy.address().to_string()).collect()
    }

    /// Stalls or resumes traffic to endpoint `at`.
    pub fn set_held(&self, at: usize, is_held: bool) {
        self.0[at].set_held(is_held);
    }

    /// Stalls all traffic without closing connections.
    pub fn cut_off(&self) {
        self.0.iter().for_each(|proxy| proxy.set_held(true));
    }

    /// Resumes traffic after `cut_off`.
    pub fn reconnect(&self) {
        self.0.iter().for_each(|proxy| proxy.set_held(false));
    }

    /// Closes one connection to each server after `bytes` more bytes from that server.
    pub fn break_after(&self, bytes: u64) {
        self.0.iter().for_each(|proxy| proxy.break_after(bytes));
    }

    /// Stalls current connections forever without closing them. New connections work.
    pub fn blackhole_connections(&self) {
        self.0.iter().for_each(Proxy::blackhole_connections);
    }

    /// Limits each connection to `bytes` per second.
    pub fn set_rate_limit(&self, bytes: usize) {
        self.0.iter().for_each(|proxy| proxy.set_rate_limit(bytes));
    }

    /// Delays the bytes from the servers by one to two times `delay`.
    pub fn set_reply_delay(&self, delay: Duration) {
        for proxy in &self.0 {
            proxy.gate.send_modify(|gate| gate.reply_delay = delay);
        }
    }

    /// Stalls or resumes only the bytes from the servers, including delayed ones.
    pub fn set_replies_held(&self, are_held: bool) {
        for proxy in &self.0 {
            proxy.gate.send_modify(|gate| gate.are_replies_held = are_held);
        }
    }

    /// Closes every connection; new ones may be made.
    pub fn break_connections(&self) {
        self.0.iter().for_each(Proxy::break_connections);
    }
}

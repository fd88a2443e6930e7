//! Members with a scripted store and network, in virtual time.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    io,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::OptionFuture;
use pogo_backend::store::lock;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName},
    membership::{
        CALLS_ADDRESS, DownReason, Event, ExpelOutcome, Incoming, MemberInfo, MemberMetadata,
        MemberStatus, MembershipError, OwnedUpdate, Stream,
        holds::{HoldDeadline, Holds},
    },
    record::Key,
    time::{Clock, Now, Timestamp},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split},
    sync::{mpsc, watch},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::calls::{
    version_suffix::VersionSuffix,
    watch::{
        hold::{Context, guardian::guard_members, member::hold},
        view::{Target, View},
    },
};

pub(super) const TTL: Duration = Duration::from_secs(15);
/// The address of the store. A member's address is its number.
pub(super) const STORE: usize = usize::MAX;

async fn pass(duration: Duration) {
    timeout(duration, pending::<()>()).await.unwrap_err();
}

fn id(at: usize) -> MemberId {
    MemberId {
        name: MemberName::new(format!("m{at}")).unwrap(),
        incarnation: Incarnation::new(1),
        boot: BootId::from_random(at as u128),
    }
}

fn number(id: &MemberId) -> usize {
    usize::try_from(id.boot.bits()).unwrap()
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    /// The directed links that drop packets. TCP delivers them once the link is back.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// The members whose firewall resets all connections with other members.
    pub(super) rejecting: BTreeSet<usize>,
    pub(super) frozen: BTreeSet<usize>,
    /// The members whose connection to the store has no counters.
    pub(super) without_counters: BTreeSet<usize>,
    /// When members have reconnected to the store. Their feeds do not show it yet.
    pub(super) reconnected: BTreeMap<usize, Instant>,
    pub(super) is_store_stalled: bool,
    pub(super) latency: Duration,
}

#[derive(Debug, Default)]
pub(super) struct State {
    contexts: BTreeMap<usize, Arc<Context>>,
    ports: BTreeMap<usize, mpsc::Sender<Incoming>>,
    counters: BTreeMap<usize, u64>,
    /// The guardian, the member and the time of each expulsion.
    pub(super) expelled: Vec<(usize, usize, Instant)>,
    /// The number of expulsions that a counter has defeated.
    pub(super) defeated: usize,
    pub(super) writes: usize,
    pub(super) dials: usize,
}

impl State {
    fn remove(&mut self, at: usize) {
        self.counters.remove(&at);
        for context in self.contexts.values() {
            emit(context, &Event::MemberDown(id(at), DownReason::Failed));
        }
    }
}

fn emit(context: &Context, event: &Event) {
    context.view.send_if_modified(|view| view.observe(event));
}

fn introduce(context: &Context, at: usize, status: MemberStatus) {
    let mut metadata = MemberMetadata::default();
    VersionSuffix { key: None, is_on_ring: true }.append_to(&mut metadata.version);
    emit(context, &Event::MemberUp(MemberInfo { id: id(at), status, metadata: metadata.into() }));

    let address = OwnedUpdate { key: Key::new(CALLS_ADDRESS), value: Some("host:1".into()) };
    emit(context, &Event::Owned(id(at), vec![address]));
}

#[derive(Debug)]
struct Network {
    began: Instant,
    faults: watch::Sender<Faults>,
    state: Mutex<State>,
}

impl Clock for Network {
    fn now(&self) -> Now {
        Now { mono: Timestamp::from_start(self.began.elapsed()), ..Now::default() }
    }
}

impl Network {
    async fn until(&self, condition: impl FnMut(&Faults) -> bool) {
        drop(self.faults.subscribe().wait_for(condition).await.unwrap());
    }

    async fn travel(&self, from: usize, to: usize) {
        let latency = self.faults.borrow().latency;
        pass(latency).await;
        self.until(|faults| !faults.cut.contains(&(from, to))).await;
    }

    async fn dial(self: Arc<Self>, from: usize, to: usize) -> io::Result<Stream> {
        lock(&self.state).dials += 1;
        for _round_trip in 0..3 {
            self.travel(from, to).await;
            self.travel(to, from).await;
        }

        let rejects =
            move |faults: &Faults| [from, to].iter().any(|at| faults.rejecting.contains(at));
        if rejects(&self.faults.borrow()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        let ((ours, near), (far, theirs)) = (duplex(4096), duplex(4096));
        let incoming: Incoming = Box::new(move || Ok(Box::new(theirs) as Stream));
        if lock(&self.state).ports[&to].try_send(incoming).is_err() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        tokio::spawn(async move {
            let ((near_in, near_out), (far_in, far_out)) = (split(near), split(far));
            tokio::select! {
                () = self.until(rejects) => {}
                _ = self.relay(near_in, far_out, from, to) => {}
                _ = self.relay(far_in, near_out, to, from) => {}
            }
        });
        Ok(Box::new(ours))
    }

    async fn relay(
        &self,
        mut source: impl AsyncRead + Unpin,
        mut sink: impl AsyncWrite + Unpin,
        from: usize,
        to: usize,
    ) -> io::Result<()> {
        loop {
            let mut bytes = Vec::with_capacity(4096);
            let is_closed = source.read_buf(&mut bytes).await? == 0;
            self.travel(from, to).await;

            if is_closed {
                return Ok(());
            }
            sink.write_all(&bytes).await?;
        }
    }
}

#[derive(Debug)]
struct Client {
    at: usize,
    network: Arc<Network>,
    deadline: HoldDeadline,
}

impl Client {
    /// A request continues while its sender is frozen.
    async fn request<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T, MembershipError> {
        let at = self.at;
        let network = Arc::clone(&self.network);
        if network.faults.borrow().without_counters.contains(&at) {
            return Err(MembershipError::Unsupported { backend: "store", what: "counters" });
        }

        let request = tokio::spawn(async move {
            network.travel(at, STORE).await;
            network.until(|faults| !faults.is_store_stalled).await;
            let outcome = {
                let mut state = lock(&network.state);
                state.counters.contains_key(&at).then(|| apply(&mut state))
            };

            network.travel(STORE, at).await;
            outcome.ok_or(MembershipError::SessionEnded)
        });
        request.await.unwrap()
    }
}

#[async_trait]
impl Holds for Client {
    fn deadline(&self) -> &HoldDeadline {
        &self.deadline
    }

    fn since_reconnect(&self) -> Option<Duration> {
        self.network.faults.borrow().reconnected.get(&self.at).map(Instant::elapsed)
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        let at = self.at;
        self.request(move |state| {
            state.writes += 1;
            state.counters.entry(at).and_modify(|stored| *stored = counter.max(*stored));
        })
        .await
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        let guardian = self.at;
        let member = number(member);
        self.request(move |state| match state.counters.get(&member).copied() {
            None => ExpelOutcome::Absent,
            Some(stored) if stored > counter => {
                state.defeated += 1;
                ExpelOutcome::Renewed
            }
            Some(_) => {
                state.expelled.push((guardian, member, Instant::now()));
                state.remove(member);
                ExpelOutcome::Expelled
            }
        })
        .await
    }
}

/// Leases never expire here.
pub(super) struct Cluster {
    network: Arc<Network>,
    processes: BTreeMap<usize, AbortOnDropHandle<()>>,
    failovers: BTreeMap<usize, Duration>,
    /// The members whose singletons would have begun to stop.
    pub(super) stopped: BTreeSet<usize>,
}

impl Cluster {
    /// Starts one member for each `failover` in seconds. 0 stands for none.
    pub(super) async fn start(failovers: &[u64], prepare: impl FnOnce(&mut Faults)) -> Self {
        let mut faults = Faults { latency: Duration::from_millis(1), ..Faults::default() };
        prepare(&mut faults);

        let faults = watch::Sender::new(faults);
        let network = Arc::new(Network { began: Instant::now(), faults, state: Mutex::default() });
        let (processes, failovers_of, stopped) = Default::default();
        let mut cluster = Self { network, processes, failovers: failovers_of, stopped };

        failovers.iter().enumerate().for_each(|(at, seconds)| cluster.join(at, *seconds));
        cluster.run_for(Duration::from_secs(3)).await;
        cluster
    }

    pub(super) fn join(&mut self, at: usize, failover_seconds: u64) {
        let network = Arc::clone(&self.network);
        let client =
            Client { at, network: Arc::clone(&network), deadline: HoldDeadline::default() };
        let clock: Arc<Network> = Arc::clone(&network);
        let context = Context::new(id(at), clock, Arc::new(client), View::shared(TTL));
        let (port, streams) = mpsc::channel(8);

        let mut state = self.state();
        state.contexts.insert(at, Arc::clone(&context));
        state.ports.insert(at, port);
        state.counters.insert(at, 0);
        for other in state.counters.keys() {
            introduce(&context, *other, MemberStatus::Active);
            introduce(&state.contexts[other], at, MemberStatus::Active);
        }
        drop(state);
        emit(&context, &Event::Synced);

        let failover = Duration::from_secs(failover_seconds);
        let holding = (!failover.is_zero()).then(|| {
            self.failovers.insert(at, failover);
            let clock = Arc::clone(&network);
            let network = Arc::clone(&network);
            let dial = move |target: Target| Arc::clone(&network).dial(at, number(&target.id));
            hold(Arc::clone(&context), failover, move || Some(clock.now().mono + TTL), dial)
        });

        let process = tokio::spawn(async move {
            let mut tasks = pin!(async {
                tokio::join!(guard_members(context, streams), OptionFuture::from(holding))
            });
            loop {
                tokio::select! {
                    biased;
                    () = network.until(|faults| faults.frozen.contains(&at)) => {}
                    _ = &mut tasks => return,
                }
                network.until(|faults| !faults.frozen.contains(&at)).await;
            }
        });
        self.processes.insert(at, AbortOnDropHandle::new(process));
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.processes.remove(&at);
    }

    pub(super) fn leave(&mut self, at: usize) {
        self.state().remove(at);
        self.kill(at);
    }

    pub(super) fn set_status(&self, at: usize, status: MemberStatus) {
        self.state().contexts.values().for_each(|context| introduce(context, at, status));
    }

    pub(super) fn inject(&self, change: impl FnOnce(&mut Faults)) {
        self.network.faults.send_modify(change);
    }

    pub(super) fn state(&self) -> std::sync::MutexGuard<'_, State> {
        lock(&self.network.state)
    }

    pub(super) fn context(&self, at: usize) -> Arc<Context> {
        Arc::clone(&self.state().contexts[&at])
    }

    /// Returns the guardian and the member of each expulsion.
    pub(super) fn expulsions(&self) -> Vec<(usize, usize)> {
        self.state().expelled.iter().map(|(guardian, member, _)| (*guardian, *member)).collect()
    }

    /// Lets time pass. Fails if a member is expelled before its deadline.
    pub(super) async fn run_for(&mut self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            pass(Duration::from_millis(20)).await;

            for (at, failover) in &self.failovers {
                let stops_at = self.network.now().mono + *failover / 5 + Duration::from_millis(100);
                if self.processes.contains_key(at) && self.context(*at).deadline().get() <= stops_at
                {
                    self.stopped.insert(*at);
                }
            }
        }

        let state = self.state();
        for (_, member, at) in &state.expelled {
            let expelled_at = Timestamp::from_start(*at - self.network.began);
            assert!(state.contexts[member].deadline().get() <= expelled_at, "m{member} overlaps");
        }
    }
}

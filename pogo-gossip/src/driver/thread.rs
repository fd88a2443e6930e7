//! The driver thread: an event loop that feeds the engine and executes its outputs.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use pogo_backend::{SystemClock, random};
use pogo_core::{
    id::{BootId, MemberId, Scope},
    membership::{Event, MemberMetadata, MembershipError, NameChoice},
    node::{Answer, MembershipRequest},
    record::Key,
    time::{Clock, Timestamp},
};
use tokio::{
    runtime,
    sync::{mpsc, oneshot, watch},
    task::yield_now,
    time::sleep,
};

use super::{
    Network, Opened, ProbeResults, Settings, saved_peers::SavedPeers, timer::DeadlineTimer,
};
use crate::{
    LOG,
    engine::{CallId, DiskId, Effect, Engine, Input, Output, SessionId, Target},
    message::{Message, Signal},
    peer::PeerId,
    persistence::{DataDirError, PersistOutcome, Persister, Restored, disk_id},
};

/// Maximum number of inputs to process before yielding to the I/O tasks.
const MAX_INPUTS_PER_POLL: usize = 256;

/// A write of at least this many records is flushed to the links immediately.
const BATCH: usize = 128;

/// Time allowed at shutdown to flush the network and the disk.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);

/// How long to wait for a previous owner to unlock the data directory.
const DATA_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Handle to a running transport. Dropping it stops the driver thread.
#[derive(Debug)]
pub struct Transport<N: Network> {
    commands: mpsc::UnboundedSender<Command<N::Address>>,
    gauges: N::Gauges,
    sessions: AtomicU64,
    is_join_progressing: Arc<AtomicBool>,
}

/// A command from a session to the driver thread.
#[derive(Debug)]
pub(crate) enum Command<A> {
    /// Join the cluster and subscribe to events.
    Join {
        join: Box<Joining>,
        events: mpsc::UnboundedSender<Event>,
        contacts: Arc<ProbeResults>,
        reply: JoinReply,
    },
    /// Execute a membership request and send the response to `reply`.
    Ask { session: SessionId, request: MembershipRequest, reply: oneshot::Sender<Answer> },
    /// Enable or disable quorum probes of all peers.
    ProbeAll { session: SessionId, on: bool },
    /// Read owned records.
    Owned { session: SessionId, member: MemberId, keys: Vec<Key>, reply: OwnedReply },
    /// List the addresses of the members visible to the session.
    Addresses { session: SessionId, reply: oneshot::Sender<Vec<(BootId, A)>> },
    /// The session was dropped.
    Drop(SessionId),
}

impl<A> Command<A> {
    /// Returns whether this is a write large enough to flush immediately.
    const fn is_batch(&self) -> bool {
        matches!(self, Self::Ask { request: MembershipRequest::Put(puts), .. } if puts.len() >= BATCH)
    }
}

/// Parameters of a join.
#[derive(Debug)]
pub(crate) struct Joining {
    pub(crate) session: SessionId,
    pub(crate) scope: Scope,
    pub(crate) name: NameChoice,
    pub(crate) boot: BootId,
    pub(crate) metadata: MemberMetadata,
    pub(crate) within: Duration,
}

pub(crate) type JoinReply = oneshot::Sender<Result<MemberId, MembershipError>>;
pub(crate) type OwnedReply = oneshot::Sender<Result<Vec<Option<Bytes>>, MembershipError>>;

impl<N: Network> Transport<N> {
    /// Sends a command to the driver thread.
    ///
    /// # Errors
    /// Returns [`MembershipError::SessionEnded`] if the thread has exited.
    pub(crate) fn notify(&self, command: Command<N::Address>) -> Result<(), MembershipError> {
        self.commands.send(command).map_err(|_command| MembershipError::SessionEnded)
    }

    /// Allocates a session id.
    pub(crate) fn new_session(&self) -> SessionId {
        SessionId(self.sessions.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns whether the driver thread still accepts commands.
    pub fn is_running(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Returns the latest result of [`Engine::is_join_progressing`].
    pub(super) fn is_join_progressing(&self) -> bool {
        self.is_join_progressing.load(Ordering::Relaxed)
    }

    /// Returns the network's shared runtime state, such as counters.
    pub const fn gauges(&self) -> &N::Gauges {
        &self.gauges
    }
}

/// Starts a transport. `ended` is dropped once its network has closed.
///
/// # Errors
/// Returns a [`MembershipError`] if startup fails. Nothing is left open.
///
/// # Cancel safety
/// Dropping the future stops the transport.
pub(super) async fn start<N: Network>(
    settings: Settings<N::Config>,
    ended: watch::Sender<()>,
) -> Result<Transport<N>, MembershipError> {
    let (report, started) = oneshot::channel();
    thread::Builder::new()
        .name("pogo-gossip".to_owned())
        .spawn(move || run(settings, report, ended))
        .map_err(|error| no_resources::<N>("a thread", &error))?;
    started.await.unwrap_or_else(|_gone| {
        Err(no_resources::<N>(
            "a thread",
            &io::Error::other("the gossip thread panicked at startup"),
        ))
    })
}

type Report<N> = oneshot::Sender<Result<Transport<N>, MembershipError>>;

fn run<N: Network>(settings: Settings<N::Config>, report: Report<N>, ended: watch::Sender<()>) {
    match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            runtime.block_on(serve(settings, report));
            // Do not wait for blocking DNS lookups.
            runtime.shutdown_background();
        }
        Err(error) => drop(report.send(Err(no_resources::<N>("a runtime", &error)))),
    }
    drop(ended);
}

fn no_resources<N: Network>(what: &str, error: &io::Error) -> MembershipError {
    misconfigured::<N>(format!("cannot obtain {what} from the operating system: {error}"))
}

const fn misconfigured<N: Network>(reason: String) -> MembershipError {
    MembershipError::Misconfigured { backend: N::NAME, reason }
}

async fn serve<N: Network>(settings: Settings<N::Config>, mut report: Report<N>) {
    let opened = tokio::select! {
        opened = Driver::open(settings) => opened,
        () = report.closed() => return,
    };
    match opened {
        Ok((driver, transport)) => {
            // If the caller was cancelled, this drops the only command sender and the driver exits.
            drop(report.send(Ok(transport)));
            driver.run().await;
        }
        Err(error) => drop(report.send(Err(error))),
    }
}

/// State of the driver thread.
struct Driver<N: Network> {
    engine: Engine<N::Address>,
    network: N,
    /// Present if a data directory is configured.
    persister: Option<Persister<N::Address>>,
    saved_peers: SavedPeers,
    clock: SystemClock,
    alarm: DeadlineTimer,
    commands: mpsc::UnboundedReceiver<Command<N::Address>>,
    sessions: BTreeMap<SessionId, SessionChannels>,
    calls: BTreeMap<CallId, oneshot::Sender<Answer>>,
    next_call: u64,
    is_join_progressing: Arc<AtomicBool>,
}

/// Channels from the driver to one session.
struct SessionChannels {
    events: mpsc::UnboundedSender<Event>,
    contacts: Arc<ProbeResults>,
    joining: Option<JoinReply>,
}

impl<N: Network> Driver<N> {
    async fn open(settings: Settings<N::Config>) -> Result<(Self, Transport<N>), MembershipError> {
        let clock = SystemClock::start_now();
        // Load the records before listening, because a slow load would leave probes unanswered.
        let kept = bring_back::<N>(&settings, &clock).await?;
        let randomness = |error| no_resources::<N>("randomness", &error);
        let me = PeerId::from_random(u128::from_le_bytes(random().map_err(randomness)?));
        let seed = u64::from_le_bytes(random().map_err(randomness)?);
        let has_fixed_port = N::listens_on(&settings.config).is_some();
        let disk = identify_disk::<N>(
            &settings.config,
            u64::from_le_bytes(random().map_err(randomness)?),
        )?;
        let quorum = N::quorum(&settings.config);
        let accepts_loss = N::accepts_loss(&settings.config);
        let seed_names = N::seed_names(&settings.config);
        let preset_window = N::preset_window(&settings.config);
        let Opened { network, engine, gauges } = N::open(settings, me).await?;
        let preset_window = preset_window.unwrap_or(engine.timing.detection);
        let mut engine = Engine::with_preset_window(engine, preset_window, seed, clock.now());
        engine.name_seeds(seed_names);
        if accepts_loss {
            engine.accept_loss();
        }
        if let Some(size) = quorum {
            engine.use_voter_list(size, disk);
        }
        let (persister, peers) = kept.map_or_else(Default::default, |(persister, restored)| {
            engine.bring_back(restored.records);
            engine.note_changes(true);
            engine.complete_flush(0);
            (Some(persister), restored.peers)
        });
        engine.look_for_former_peers(peers.clone(), has_fixed_port);
        let (sender, commands) = mpsc::unbounded_channel();
        let is_join_progressing = Arc::new(AtomicBool::new(false));
        let driver = Self {
            engine,
            network,
            persister,
            saved_peers: SavedPeers::new(peers),
            clock,
            alarm: DeadlineTimer::new(),
            commands,
            sessions: BTreeMap::new(),
            calls: BTreeMap::new(),
            next_call: 0,
            is_join_progressing: Arc::clone(&is_join_progressing),
        };
        let sessions = AtomicU64::new(0);
        Ok((driver, Transport { commands: sender, gauges, sessions, is_join_progressing }))
    }

    /// Runs the event loop until the command channel closes.
    async fn run(mut self) {
        // Drain pending input before firing a timeout. Otherwise a lagging loop would time out
        // replies that have already arrived.
        let mut looked = false;
        loop {
            self.persist();
            if self.process_input() {
                // Let the link tasks run.
                yield_now().await;
                continue;
            }
            let persister = self.persister.as_ref().and_then(Persister::poll_timeout);
            let next = self.engine.poll_timeout().into_iter().chain(persister).min();
            match next.map(|at| at.since(self.now())) {
                Some(Duration::ZERO) if looked => {
                    looked = false;
                    self.feed(Input::Timeout);
                }
                Some(Duration::ZERO) => {
                    looked = true;
                    yield_now().await;
                }
                Some(_) | None => {
                    looked = false;
                    if !self.wait(next).await {
                        return self.shut_down().await;
                    }
                }
            }
        }
    }

    async fn shut_down(mut self) {
        self.persist();
        if let Some(persister) = &self.persister {
            self.saved_peers.update(&self.engine, &self.network, persister);
        }
        let safe = async {
            if let Some(persister) = self.persister {
                persister.close(SHUTDOWN_TIMEOUT).await;
            }
        };
        tokio::join!(self.network.shut_down(SHUTDOWN_TIMEOUT), safe);
    }

    fn now(&self) -> Timestamp {
        self.clock.now().mono
    }

    /// Submits changes to the disk and sends the acknowledgements that have become durable.
    fn persist(&mut self) {
        let now = self.now();
        let Some(persister) = &mut self.persister else { return };
        let PersistOutcome { outputs, health } = persister.turn(&mut self.engine, now);
        if self.saved_peers.is_due(self.engine.view_size(), now) {
            self.saved_peers.update(&self.engine, &self.network, persister);
        }
        for output in outputs {
            self.execute(output);
        }
        if let Some(health) = health {
            for port in self.sessions.values().filter(|port| port.joining.is_none()) {
                drop(port.events.send(Event::Health(health.clone())));
            }
        }
    }

    /// Processes pending inputs and commands. Returns whether there were any.
    fn process_input(&mut self) -> bool {
        for taken in 0..MAX_INPUTS_PER_POLL {
            if let Some(input) = self.network.poll() {
                self.feed(input);
            } else if let Ok(command) = self.commands.try_recv() {
                let is_batch = command.is_batch();
                self.handle_command(command);
                if is_batch {
                    // Flush now, so that peers process this batch while we handle the next.
                    return true;
                }
            } else {
                return taken > 0;
            }
        }
        true
    }

    /// Waits for more work. Returns `false` once the command channel is closed.
    async fn wait(&mut self, until: Option<Timestamp>) -> bool {
        let now = self.now();
        let time_is_up = async {
            match until {
                Some(until) => self.alarm.wait_until(now, until).await,
                None => std::future::pending().await,
            }
        };
        let disk = async {
            match &mut self.persister {
                Some(persister) => persister.ready().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            command = self.commands.recv() => match command {
                Some(command) => {
                    let is_batch = command.is_batch();
                    self.handle_command(command);
                    if is_batch {
                        yield_now().await;
                    }
                }
                None => return false,
            },
            () = self.network.ready() => {}
            () = disk => {}
            () = time_is_up => {}
        }
        true
    }

    fn handle_command(&mut self, command: Command<N::Address>) {
        match command {
            Command::Join { join, events, contacts, reply } => {
                let Joining { session, scope, name, boot, metadata, within } = *join;
                self.sessions
                    .insert(session, SessionChannels { events, contacts, joining: Some(reply) });
                self.feed(Input::Join { session, scope, name, boot, metadata, within });
            }
            Command::Ask { session, request, reply } => {
                let call = CallId(self.next_call);
                self.next_call += 1;
                self.calls.insert(call, reply);
                self.feed(Input::Request { session, call, request });
            }
            Command::ProbeAll { session, on } => self.feed(Input::ProbeAll { session, on }),
            Command::Owned { session, member, keys, reply } => {
                // The caller may have been cancelled.
                drop(reply.send(self.engine.owned(session, &member, &keys)));
            }
            Command::Addresses { session, reply } => {
                drop(reply.send(self.engine.addresses(session)));
            }
            Command::Drop(session) => {
                self.sessions.remove(&session);
                self.feed(Input::Drop(session));
                if self.engine.has_left() {
                    // An engine cannot rejoin after leaving, so later joins must start a new
                    // transport.
                    self.commands.close();
                }
            }
        }
    }

    /// Passes an input to the engine and executes the resulting outputs.
    fn feed(&mut self, input: Input<N::Address>) {
        let write = if let Input::Request {
            call,
            request: MembershipRequest::Put(_) | MembershipRequest::PutToQuorum(..),
            ..
        } = &input
        {
            Some(*call)
        } else {
            None
        };
        self.engine.handle(self.clock.now(), input);
        self.is_join_progressing.store(self.engine.is_join_progressing(), Ordering::Relaxed);
        if let Some(persister) = &mut self.persister {
            persister.collect_changes(&mut self.engine, write);
        }
        while let Some(effect) = self.engine.poll_effect() {
            match (effect, &mut self.persister) {
                // Broadcasts are never acknowledgements, so they need not wait for the disk.
                (Effect::ToAll(links, message), _) => self.network.send_to_all(&links, &message),
                (Effect::One(output), None) => self.execute(output),
                (Effect::One(output), Some(persister)) => {
                    if let Some(output) = persister.hold(output) {
                        self.execute(output);
                    }
                }
            }
        }
    }

    fn dial(&mut self, target: Target<N::Address>) {
        if let Target::Seed(seed) = target
            && let Some(address) = self.engine.former_peer(seed)
        {
            return self.network.dial_former_peer(target, address);
        }
        self.network.dial(target);
    }

    /// Executes one engine output. Responses and events for dropped receivers are discarded.
    fn execute(&mut self, output: Output<N::Address>) {
        match output {
            Output::Datagram { to, packet } => self.network.send_datagram(to, &packet),
            Output::Dial(Target::Peer(addr)) if self.engine.heeds_refusal_at(&addr) => {
                self.network.check_on(addr);
            }
            Output::Dial(Target::Peer(addr)) if self.engine.has_no_live_peer_at(&addr) => {
                self.network.dial_failed_peer(addr);
            }
            Output::Dial(target) => self.dial(target),
            Output::Send { link, message } => {
                self.network.send(link, &message);
                if matches!(message, Message::Hello(_)) {
                    self.network.send(link, &Signal::AcceptsCompression.message());
                }
            }
            Output::Close(link) => self.network.close(link),
            Output::Joined { session, me } => {
                let port = self.sessions.get_mut(&session);
                if let Some(reply) = port.and_then(|port| port.joining.take()) {
                    drop(reply.send(Ok(me)));
                }
            }
            Output::JoinFailed { session, error } => {
                let port = self.sessions.remove(&session);
                if let Some(reply) = port.and_then(|port| port.joining) {
                    drop(reply.send(Err(error)));
                }
            }
            Output::Contact { session, member, asked } => {
                if let Some(port) = self.sessions.get(&session) {
                    port.contacts.note(member, self.clock.now().mono.since(asked));
                }
            }
            Output::Detected { after } => self.network.note_death(after),
            Output::Event { session, event } => {
                if matches!(event, Event::MemberUp(_) | Event::MemberDown(..) | Event::Quorum(_)) {
                    self.network.keep_lifelines(self.engine.watchers());
                }

                let is_last = event == Event::Evicted;
                let health = self.persister.as_ref().and_then(Persister::health);
                let health = health.filter(|_| event == Event::Synced);
                if let Some(port) = self.sessions.get(&session) {
                    if let Event::MemberDown(member, _) = &event {
                        port.contacts.forget(member.boot);
                    }
                    drop(port.events.send(event));
                    if let Some(health) = health {
                        drop(port.events.send(Event::Health(health)));
                    }
                }
                if is_last {
                    self.sessions.remove(&session);
                }
            }
            Output::Answer { call, answer } => {
                if let Some(reply) = self.calls.remove(&call) {
                    drop(reply.send(answer));
                }
            }
        }
    }
}

/// Returns the id of the locked data directory, or that of this process's memory. A new id has `number`.
fn identify_disk<N: Network>(config: &N::Config, number: u64) -> Result<DiskId, MembershipError> {
    let new = DiskId { number, is_inherited: false };
    let Some((directory, _)) = N::data(config) else { return Ok(new) };
    let loaded = if N::quorum(config).is_some() {
        disk_id::load(directory, number)
    } else {
        disk_id::waive(directory).map(|()| new)
    };
    loaded.map_err(|source| {
        misconfigured::<N>(DataDirError::System { path: directory.to_owned(), source }.to_string())
    })
}

/// Loads the stored records and starts the persister, if a data directory is configured.
async fn bring_back<N: Network>(
    settings: &Settings<N::Config>,
    clock: &SystemClock,
) -> Result<Option<(Persister<N::Address>, Restored)>, MembershipError> {
    let Some((directory, stall_timeout)) = N::data(&settings.config) else { return Ok(None) };
    let began = clock.now().mono;
    let open = || Persister::open(directory, &settings.cluster, stall_timeout);
    let mut opened = open();
    // A member in this process that just left may still be flushing and holding the lock.
    while matches!(opened, Err(DataDirError::InUse { .. }))
        && clock.now().mono.since(began) < DATA_LOCK_TIMEOUT
    {
        sleep(DATA_LOCK_TIMEOUT / 100).await;
        opened = open();
    }
    let (persister, restored) = opened.map_err(|error| misconfigured::<N>(error.to_string()))?;
    let directory = directory.display();
    let took = clock.now().mono.since(began);
    tracing::info!(
        target: LOG,
        %directory,
        records = restored.records.len(),
        ?took,
        "loaded shared records from the data directory"
    );
    Ok(Some((persister, restored)))
}

impl<N: Network> std::fmt::Debug for Driver<N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("network", &self.network).finish_non_exhaustive()
    }
}

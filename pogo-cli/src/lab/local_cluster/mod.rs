//! Manages a cluster of local agent processes for the demo and benchmarks.
//!
//! A [`Fleet`] assigns names, ports and seeds, kills agents, and restarts them at the same address.
//! It reads the start and end time of each run from the agents' span files into a [`Ledger`].
//!
//! Dropping the fleet kills its agents. If this process is killed, they exit because their stdin
//! closes.

mod address;
mod client;
mod process;
mod resource_usage;
mod run_log_reader;

use std::{
    collections::BTreeMap,
    env, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::{join_all, try_join_all};
use pogo::{StartError, Supervisor, backend::membership::Role, cluster::MemberStatus};
use pogo_http::clock::monotonic;
use tempfile::TempDir;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::{
    address::Ports,
    process::{Launch, Process},
    run_log_reader::SpanReader,
};
pub(crate) use self::{
    address::{Template, TemplateError, with_calls},
    client::{Client, dashboard_link},
    process::Killed,
    resource_usage::Usage,
    run_log_reader::SpansError,
};
use crate::{client::ClientError, run_tracker::Ledger};

/// An error from managing local agent processes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FleetError {
    /// An agent's process cannot be started.
    #[error("cannot start an agent: {program}")]
    Spawn {
        /// The path of the pogo binary.
        program: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// An agent failed to start or to join the cluster.
    #[error("agent {name} {what}; last lines of its log:\n{log}")]
    Agent {
        /// The name of the agent.
        name: String,
        /// A description of the failure.
        what: &'static str,
        /// The last lines of the agent's log.
        log: String,
    },
    /// An HTTP request to an agent failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An agent's span file is unreadable or invalid.
    #[error(transparent)]
    Spans(#[from] SpansError),
    /// A local I/O operation failed.
    #[error(transparent)]
    System(#[from] io::Error),
    /// This process failed to join the agents' cluster.
    #[error("cannot join the cluster as a client")]
    Join(#[source] Box<StartError>),
}

/// A cluster of agent processes on this machine.
#[derive(Debug)]
pub(crate) struct Fleet {
    program: PathBuf,
    template: Template,
    /// Additional command-line arguments for every agent.
    pub(crate) flags: Vec<String>,
    /// The time that an agent may take to join.
    pub(crate) ready_timeout: Duration,
    ledger: Ledger,
    reader: Arc<Mutex<SpanReader>>,
    _watch: AbortOnDropHandle<()>,
    processes: BTreeMap<String, (u64, Process)>,
    places: BTreeMap<String, Ports>,
    next_process: u64,
    // Declared last, so that the directory is removed after the processes have exited.
    dir: TempDir,
}

/// A running agent process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    /// The member name.
    pub name: String,
    /// The process id.
    pub pid: u32,
    /// A client for the agent's HTTP API.
    pub client: Client,
}

/// The hidden flag of `pogo agent` that registers the `wallet` entity.
const WALLETS_FLAG: &str = "--wallets";
/// Interval for reading the span files. It does not affect the recorded times.
const READ_INTERVAL: Duration = Duration::from_millis(2);
/// The default of `pogo agent --scope`.
const SCOPE: &str = "pogo";
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);

impl Fleet {
    /// Creates an empty fleet that runs the current executable and records runs in `ledger`.
    ///
    /// # Errors
    /// Fails if the executable cannot be located or the temporary directory cannot be created.
    pub(crate) fn new(template: Template, ledger: Ledger) -> Result<Self, FleetError> {
        Self::of(env::current_exe()?, template, ledger)
    }

    /// Creates an empty fleet that runs the pogo binary at `program`.
    ///
    /// # Errors
    /// Fails if the temporary directory cannot be created.
    pub(crate) fn of(
        program: PathBuf,
        template: Template,
        ledger: Ledger,
    ) -> Result<Self, FleetError> {
        let reader = Arc::new(Mutex::new(SpanReader::new(ledger.clone())));
        let watch = tokio::spawn(read_spans(Arc::clone(&reader)));
        Ok(Self {
            program,
            template,
            flags: Vec::new(),
            ready_timeout: READY_TIMEOUT,
            ledger,
            reader,
            _watch: AbortOnDropHandle::new(watch),
            processes: BTreeMap::new(),
            places: BTreeMap::new(),
            next_process: 1,
            dir: tempfile::Builder::new().prefix("pogo-").tempdir()?,
        })
    }

    /// Makes the agents offer the `wallet` entity, in a cluster that will have `agents` of them.
    pub(crate) fn with_wallets(mut self, agents: u16) -> Self {
        self.template = self.template.for_entities(agents);
        self.flags.push(WALLETS_FLAG.to_owned());
        self
    }

    /// Joins the running agents' cluster as a client in this process.
    pub(crate) async fn join_as_client(&self) -> Result<Supervisor, FleetError> {
        let url = self.template.client_url(&self.seeds());
        let builder = Supervisor::builder(SCOPE).backend(url).name("client").client();
        let started = Box::pin(builder.version(env!("CARGO_PKG_VERSION")).start()).await;
        started.map_err(|error| FleetError::Join(Box::new(error)))
    }

    /// Returns the peer-to-peer addresses of the running agents.
    fn seeds(&self) -> Vec<SocketAddr> {
        self.processes.keys().filter_map(|name| self.places.get(name)?.address).collect()
    }

    /// Starts the first agent, then the rest, and waits until all see each other.
    ///
    /// # Errors
    /// Fails if an agent does not start or join. Started agents run until the fleet is dropped.
    pub(crate) async fn start_all(&mut self, names: &[String]) -> Result<(), FleetError> {
        let (first, others) = names.split_at(names.len().min(1));
        for batch in [first, others] {
            self.start_batch(batch).await?;
        }
        self.wait_until_converged().await
    }

    /// Starts one agent, reusing its previous address, and returns the time until all agents saw
    /// it.
    ///
    /// # Errors
    /// Fails if the agent does not start or join.
    pub(crate) async fn start(&mut self, name: &str) -> Result<Duration, FleetError> {
        let begun = Instant::now();
        self.start_batch(&[name.to_owned()]).await?;
        self.wait_until_converged().await?;
        Ok(begun.elapsed())
    }

    async fn start_batch(&mut self, names: &[String]) -> Result<(), FleetError> {
        let seeds = self.seeds();
        let mut started = Vec::new();
        for name in names {
            if !self.places.contains_key(name) {
                self.places.insert(name.clone(), self.template.reserve()?);
            }
            let Some(place) = self.places.get_mut(name) else { continue };
            place.release();
            let url = self.template.url(place, &seeds);
            let http = place.http;
            let number = self.next_process;
            self.next_process += 1;
            let file = |what: &str| self.dir.path().join(format!("{number}.{what}"));
            let spans = file("spans");
            let log = file("log");
            let program = self.program.as_path();
            let flags = self.flags.as_slice();
            let timeout = self.ready_timeout;
            started.push(async move {
                Process::start(Launch {
                    program,
                    name,
                    url: &url,
                    flags,
                    http,
                    spans,
                    log,
                    timeout,
                })
                .await
                .map(|process| (number, process))
            });
        }
        for (number, process) in try_join_all(started).await? {
            let ended = Arc::clone(&process.ended);
            self.reader().add(number, &process.name, &process.spans, ended)?;
            self.processes.insert(process.name.clone(), (number, process));
        }
        Ok(())
    }

    /// Waits until every agent lists exactly the live agents, all of them active.
    async fn wait_until_converged(&self) -> Result<(), FleetError> {
        let deadline = Instant::now() + CONVERGE_TIMEOUT;
        for (_, process) in self.processes.values() {
            // Skip an agent that has exited. `fallen` reports it later.
            while process.ended.get().is_none()
                && !self.sees_all_agents(process).await.unwrap_or_default()
            {
                if Instant::now() > deadline {
                    return Err(process.failure("did not see all other agents within 30 s"));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn sees_all_agents(&self, process: &Process) -> Result<bool, FleetError> {
        let mut seen = Client::new(process.http).members().await?;
        seen.retain(|member| member.role != Role::Client);
        let is_active = |name: &str| {
            seen.iter().any(|it| it.id.name.as_str() == name && it.status == MemberStatus::Active)
        };
        let live = self.processes.values().filter(|(_, process)| process.ended.get().is_none());
        let live: Vec<_> = live.map(|(_, process)| process.name.as_str()).collect();
        Ok(seen.len() == live.len() && live.iter().all(|it| is_active(it)))
    }

    /// Kills an agent with SIGKILL and reaps it. Returns `None` if no agent has that name.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent or the span file cannot be read.
    pub(crate) async fn kill(&mut self, name: &str) -> Result<Option<Killed>, FleetError> {
        let Some((number, process)) = self.processes.remove(name) else { return Ok(None) };
        let spans = process.spans.clone();
        self.reader().expect_death();
        let killed = process.kill().await?;
        self.reader().end_process(number, killed.at)?;
        // Delete the file now, because a demo may run for days.
        remove(&spans);
        Ok(Some(killed))
    }

    /// Shuts down an agent gracefully, starts it again and waits until all agents see it.
    pub(crate) async fn restart(&mut self, name: &str) -> Result<(), FleetError> {
        self.shut_down(name).await?;
        self.start(name).await.map(drop)
    }

    /// Shuts down an agent gracefully.
    pub(crate) async fn shut_down(&mut self, name: &str) -> Result<(), FleetError> {
        if let Some((number, process)) = self.processes.remove(name) {
            process.stop(CONVERGE_TIMEOUT).await;
            self.reader().end_process(number, monotonic())?;
        }
        Ok(())
    }

    /// Pauses an agent with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Errors
    /// Fails if the agent does not exist or the signal cannot be sent.
    pub(crate) fn freeze(&self, name: &str, is_frozen: bool) -> io::Result<()> {
        let (_, process) = self.processes.get(name).ok_or(io::ErrorKind::NotFound)?;
        process.freeze(is_frozen)
    }

    /// Kills every agent.
    ///
    /// # Errors
    /// [`FleetError`].
    pub(crate) async fn kill_all(&mut self) -> Result<(), FleetError> {
        let processes = std::mem::take(&mut self.processes).into_values();
        for killed in join_all(processes.map(|(_, process)| process.kill())).await {
            killed?;
        }
        Ok(())
    }

    /// Shuts down all agents gracefully, and kills those that do not exit in time.
    pub(crate) async fn stop(&mut self) {
        let processes = std::mem::take(&mut self.processes).into_values();
        join_all(processes.map(|(_, process)| process.stop(STOP_TIMEOUT))).await;
    }

    /// Returns the running agents, ordered by name.
    pub(crate) fn members(&self) -> Vec<Member> {
        let member = |(_, process): &(u64, Process)| Member {
            name: process.name.clone(),
            pid: process.pid(),
            client: Client::new(process.http),
        };
        self.processes.values().map(member).collect()
    }

    /// Returns an agent that exited unexpectedly. Call [`kill`](Self::kill) to reap it.
    pub(crate) fn fallen(&self) -> Option<&str> {
        let fallen = self.processes.values().find(|(_, process)| process.ended.get().is_some());
        fallen.map(|(_, process)| process.name.as_str())
    }

    /// Returns the running agent with the given name.
    pub(crate) fn member(&self, name: &str) -> Option<Member> {
        self.members().into_iter().find(|member| member.name == name)
    }

    /// Returns the ledger in which the children's runs are recorded.
    pub(crate) const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Reads all span records written so far into the ledger.
    ///
    /// # Errors
    /// Returns [`FleetError::Spans`], also if an earlier background read failed.
    pub(crate) fn read_spans(&self) -> Result<(), FleetError> {
        Ok(self.reader().pass()?)
    }

    /// Pauses or resumes background parsing of span files, which competes with the agents for CPU.
    pub(crate) fn hold_spans(&self, is_held: bool) {
        self.reader().is_held = is_held;
    }

    /// Returns how many start and end records the agents have written, including unparsed ones.
    ///
    /// # Errors
    /// Fails if a span file cannot be read.
    pub(crate) fn spans_written(&self) -> Result<usize, FleetError> {
        Ok(self.reader().fetch()?)
    }

    fn reader(&self) -> MutexGuard<'_, SpanReader> {
        self.reader.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Periodically reads new span records into the ledger.
async fn read_spans(reader: Arc<Mutex<SpanReader>>) {
    let mut passes = interval(READ_INTERVAL);
    passes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        passes.tick().await;
        // The error persists, so the next explicit read reports it.
        if reader.lock().unwrap_or_else(PoisonError::into_inner).follow().is_err() {
            return;
        }
    }
}

fn remove(path: &Path) {
    // On failure, the file is removed later with the temporary directory.
    drop(std::fs::remove_file(path));
}

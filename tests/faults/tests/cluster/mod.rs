//! Member processes on a private LAN. Each has its own machine, and a further machine runs the store.

mod backend;
mod cli;
mod member;
mod postgres;

use std::{
    env,
    fs::{self, File},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::mpsc::{self, Receiver, Sender},
    thread,
    time::Duration,
};

pub(crate) use pogo_test_support::built;
use pogo_test_support::{lan::Lan, namespace::kill_with_parent, wait::blocking::eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) use self::{backend::Backend, member::Member};
use crate::control::{Response, now};

/// The timeout of every wait.
pub(crate) const WITHIN: Duration = Duration::from_secs(120);
/// The free space that is required to use tmpfs. etcd preallocates 128 MB.
const MIN_FREE_BYTES: u64 = 1 << 30;

/// The number of members that can be added after the start.
const SPARE_MACHINES: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Keeps its name and data directory across restarts.
    Voter,
    /// Has a new name at each start, and no data directory.
    NonVoter,
    /// The program gets the flag `--client`.
    Client,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) role: Role,
    /// Applies only to gossip and libp2p.
    pub(crate) quorum: Option<u32>,
    /// The URL's parameters for calls. They apply only to stores. 0.8.0 opens no port without them.
    pub(crate) calls: &'static str,
    /// Further parameters of the URL.
    pub(crate) parameters: &'static str,
    /// The program's arguments after the URL.
    pub(crate) flags: &'static [&'static str],
    /// Follows `m0`, `m1` and so on in the member's name.
    pub(crate) name_suffix: &'static str,
}

impl Settings {
    pub(crate) const VOTER: Self = Self {
        role: Role::Voter,
        quorum: Some(2),
        parameters: "",
        flags: &[],
        name_suffix: "",
        calls: "calls=auto",
    };
    /// Releases up to 0.6.0 need these settings.
    pub(crate) const WITH_KEY_FILE: Self =
        Self { calls: "calls=0.0.0.0:7947&calls_key=pogo.key", ..Self::VOTER };
}

pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    /// The settings for the next start of each member.
    pub(crate) settings: Vec<Settings>,
    pub(crate) server_machine: usize,
    pub(crate) lan: Lan,
    pub(crate) began: Duration,
    /// The injected faults and their times.
    pub(crate) events: Vec<(Duration, String)>,
    pub(crate) backend: Backend,
    /// The program for the next start of any member.
    pub(crate) program: PathBuf,
    server: Option<Child>,
    postgres: postgres::Servers,
    sender: Sender<Response<Value>>,
    responses: Receiver<Response<Value>>,
    /// The working directory of all processes. It has their logs, and is kept if the test fails.
    directory: TempDir,
}

impl Cluster {
    /// Starts the example `program` once for each entry of `settings`, and waits until all members are ready.
    pub(crate) fn start(backend: Backend, program: &str, settings: &[Settings]) -> Self {
        Self::start_program(backend, built(&format!("examples/{program}")), settings)
    }

    /// Does the same as [`Self::start`] for a program at any path.
    pub(crate) fn start_program(backend: Backend, program: PathBuf, settings: &[Settings]) -> Self {
        let mut cluster = Self::launch(backend, program, settings);
        eventually("all members are ready", WITHIN, || cluster.is_ready().then_some(()).ok_or(()));
        cluster
    }

    /// Starts the members without waiting for them. The program need not implement the control protocol.
    pub(crate) fn launch(backend: Backend, program: PathBuf, settings: &[Settings]) -> Self {
        let mut cluster = Self::without_members(backend, program, settings);
        let first_start = if backend.is_store() { "&new=yes" } else { "" };
        cluster.members = (0..settings.len()).map(|at| cluster.spawn(at, first_start)).collect();
        cluster
    }

    /// Starts only the store.
    pub(crate) fn without_members(
        backend: Backend,
        program: PathBuf,
        settings: &[Settings],
    ) -> Self {
        let server_machine = settings.len() + SPARE_MACHINES;
        let (sender, responses) = mpsc::channel();
        let mut cluster = Self {
            members: Vec::new(),
            settings: settings.to_vec(),
            server_machine,
            lan: Lan::new(server_machine + 1),
            began: now(),
            events: Vec::new(),
            backend,
            program,
            server: None,
            postgres: postgres::Servers::default(),
            sender,
            responses,
            directory: working_directory(),
        };
        cluster.start_server();
        cluster
    }

    /// Starts a further member, and returns its index.
    pub(crate) fn add(&mut self, settings: Settings) -> usize {
        let at = self.members.len();
        assert!(at < self.server_machine, "no machine is free");
        self.record(format!("m{at} is added"));
        self.settings.push(settings);
        self.members.push(self.spawn(at, ""));
        at
    }

    /// Removes the last member, and kills it if it still runs.
    pub(crate) fn remove_last(&mut self) {
        self.members.pop();
        self.settings.pop();
    }

    /// Returns the indices of all members.
    pub(crate) fn all(&self) -> Vec<usize> {
        (0..self.members.len()).collect()
    }

    pub(crate) fn all_except(&self, member: usize) -> Vec<usize> {
        (0..self.members.len()).filter(|&at| at != member).collect()
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Counts the occurrences of `texts` in the logs of all members.
    pub(crate) fn count_in_logs(&self, texts: &[&str]) -> usize {
        let count = |at| {
            let path = self.directory().join(format!("{}.log", self.name(at)));
            let log = fs::read_to_string(path).unwrap_or_default();
            texts.iter().map(|text| log.matches(text).count()).sum::<usize>()
        };
        self.all().into_iter().map(count).sum()
    }

    /// Returns whether all members are ready. Panics if one has exited.
    pub(crate) fn is_ready(&mut self) -> bool {
        for (at, member) in self.members.iter_mut().enumerate() {
            assert_eq!(member.exit_status(), None, "m{at} has exited by itself");
        }
        self.members.iter().all(Member::is_ready)
    }

    /// Partitions a member from the other members and the store.
    pub(crate) fn isolate(&self, member: usize) {
        let mut others = self.all_except(member);
        others.push(self.server_machine);
        self.lan.partition(&[&others, &[member]]);
    }

    /// Starts a member that has exited.
    pub(crate) fn restart(&mut self, at: usize) {
        self.record(format!("m{at} starts"));
        self.members[at] = self.spawn(at, "");
    }

    /// Returns the next response from any member, or `None` if there is none by `deadline`.
    pub(crate) fn receive<T: DeserializeOwned>(&self, deadline: Duration) -> Option<Response<T>> {
        let Response { id, began, ended, outcome } =
            self.responses.recv_timeout(deadline.saturating_sub(now())).ok()?;
        Some(Response { id, began, ended, outcome: serde_json::from_value(outcome).unwrap() })
    }

    pub(crate) fn record(&mut self, event: String) {
        println!("{:?} at {:.1?}: {event}", self.backend, now().saturating_sub(self.began));
        self.events.push((now(), event));
    }

    fn start_server(&mut self) {
        if self.backend == Backend::Postgres {
            return self.start_postgres();
        }
        let address = Lan::address(self.server_machine);
        let Some((mut command, port)) = self.backend.server(address) else { return };
        command.current_dir(self.directory()).stdout(self.log("server")).stderr(self.log("server"));
        self.server = Some(self.lan.machine(self.server_machine).start(command));
        eventually("the store listens", WITHIN, || {
            self.lan.machine(0).inside(move || TcpStream::connect((address, port)).map(drop))
        });
    }

    /// Makes the store answer no request for `duration`, without closing a connection. This call blocks meanwhile.
    pub(crate) fn stall_store(&mut self, duration: Duration) {
        self.record(format!("the store stalls for {duration:?}"));

        let Some(server) = &self.server else {
            // PostgreSQL has many processes, but each request ends with a read of this table.
            let seconds = duration.as_secs_f64();
            self.sql(&format!("LOCK pogo.anchors; SELECT pg_sleep({seconds})")).unwrap();
            return;
        };

        let end = now() + duration;
        kill_process(Pid::from_child(server), Signal::STOP).unwrap();
        eventually("the stall ends", WITHIN, || (now() >= end).then_some(()).ok_or(()));
        kill_process(Pid::from_child(server), Signal::CONT).unwrap();
    }

    /// Deletes the data directory of a voter that has exited.
    pub(crate) fn erase_disk(&mut self, at: usize) {
        self.record(format!("m{at} loses its disk"));
        fs::remove_dir_all(self.directory().join(self.name(at))).unwrap();
    }

    /// Copies the data directory of a voter that has exited, for the member that is added next.
    pub(crate) fn clone_disk(&mut self, at: usize) {
        self.record(format!("the disk of m{at} is cloned"));
        let clone = self.directory().join(format!("m{}", self.members.len()));
        fs::create_dir(&clone).unwrap();

        for file in fs::read_dir(self.directory().join(self.name(at))).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), clone.join(file.file_name())).unwrap();
        }
    }

    fn name(&self, at: usize) -> String {
        format!("m{at}{}", self.settings[at].name_suffix)
    }

    fn spawn(&self, at: usize, suffix: &str) -> Member {
        let name = self.name(at);
        let url = self.backend.url(&name, self.settings[at], Lan::address(self.server_machine));
        self.spawn_with_url(at, &(url + suffix))
    }

    /// Starts the process of member `at`, without adding it to `members`.
    pub(crate) fn spawn_with_url(&self, at: usize, url: &str) -> Member {
        let name = self.name(at);
        let mut command = kill_with_parent(&self.program);
        command.arg(url).args(self.settings[at].flags).current_dir(self.directory());
        command.args((self.settings[at].role == Role::Client).then_some("--client"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(self.log(&name));
        Member::new(self.lan.machine(at).start(command), self.sender.clone())
    }

    fn log(&self, name: &str) -> File {
        let path = self.directory().join(format!("{name}.log"));
        File::options().create(true).append(true).open(path).expect("failed to open log")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            drop(server.kill());
            drop(server.wait());
        }
        if thread::panicking() {
            self.directory.disable_cleanup(true);
            println!("the logs and data of all processes are in {}", self.directory().display());
        }
    }
}

/// Creates a directory with a cluster key. It prefers tmpfs, because an fsync on a shared disk can outlast a lease.
fn working_directory() -> TempDir {
    let memory = PathBuf::from("/dev/shm");
    let free_bytes = rustix::fs::statvfs(&memory).map_or(0, |it| it.f_bavail * it.f_frsize);
    let parent = if free_bytes >= MIN_FREE_BYTES { memory } else { env::temp_dir() };
    let directory = TempDir::with_prefix_in("pogo-faults-", parent).unwrap();
    let key = directory.path().join("pogo.key");
    fs::write(&key, "0123456789abcdef".repeat(4)).unwrap();
    fs::set_permissions(key, PermissionsExt::from_mode(0o600)).unwrap();
    directory
}

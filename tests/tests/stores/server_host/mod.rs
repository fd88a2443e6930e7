//! Runs a server in a container or as a local process.

mod container;
mod process;

use std::{env, fmt::Debug, fs, net::SocketAddr, path::Path, sync::Arc};

use async_trait::async_trait;
use tokio::process::Command;

use self::{
    container::{Container, Network},
    process::LocalProcess,
};
use crate::{proxy::Target, support::output};

/// Describes how to start a server program.
#[derive(Debug)]
pub(crate) struct Engine {
    /// Server name. `POGO_<NAME>` selects container or process, and `<NAME>_IMAGE` selects the
    /// image.
    pub(crate) name: &'static str,
    /// The program and the arguments that precede the configuration file.
    pub(crate) command: &'static [&'static str],
    pub(crate) trailing_args: &'static [&'static str],
    /// Name of the configuration file.
    pub(crate) settings: &'static str,
    /// Whether the server needs an unprivileged user with a name.
    pub(crate) refuses_root: bool,
    /// Ports used inside a container.
    pub(crate) ports: Ports,
}

/// The ports that a server listens on in a container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) metrics: u16,
    pub(crate) peer: u16,
}

impl Engine {
    /// Returns the full command line for the configuration file `settings`.
    fn command(&self, settings: String) -> Vec<String> {
        let args = self.command.iter().map(|word| (*word).to_owned());
        let last = self.trailing_args.iter().map(|word| (*word).to_owned());
        args.chain([settings]).chain(last).collect()
    }

    /// Returns whether `POGO_<NAME>`, or else `POGO_ETCD`, selects a local process.
    fn is_process(&self) -> bool {
        let variable = format!("POGO_{}", self.name.to_uppercase());
        let text = env::var(&variable).or_else(|_| env::var("POGO_ETCD"));
        match text.as_deref() {
            Ok("process") => true,
            Ok("container") | Err(_) => false,
            Ok(other) => panic!("{variable} is {other:?}: expected \"container\" or \"process\""),
        }
    }
}

/// A container or local process that hosts one server. Its files survive server restarts.
#[async_trait]
pub(crate) trait Machine: Debug + Send + Sync {
    /// Returns the server's listen addresses and advertised peer address.
    fn binds(&self) -> Binds;

    /// Returns the path of `file` as the server sees it.
    fn path(&self, file: &str) -> String;

    /// Returns the server's directory as the test sees it.
    fn dir(&self) -> &Path;

    /// Reads a file from the server's directory.
    fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.dir().join(file)).expect("failed to read file")
    }

    /// Writes a file to the server's directory.
    fn write(&self, file: &str, content: &[u8]) {
        fs::write(self.dir().join(file), content).expect("failed to write file");
    }

    /// Writes `files` and starts the server, which must not be running.
    async fn start(&self, files: &[(String, Vec<u8>)]) -> Endpoints;

    /// Kills the server with SIGKILL.
    async fn kill(&self);

    /// Returns the server's PID on the host.
    async fn process(&self) -> u32;

    /// Suspends or resumes the server.
    async fn set_paused(&self, is_paused: bool);

    /// Prepares a command that runs on the server's machine.
    fn command(&self, args: &[String]) -> Command;

    /// Runs a command on the server's machine and returns its stdout.
    async fn run(&self, args: &[String]) -> Result<String, String> {
        output(self.command(args)).await
    }

    /// Returns the server's log.
    async fn log(&self) -> String;

    /// Partitions the server from its peers, or heals the partition. Clients can still connect.
    async fn set_partitioned(&self, is_partitioned: bool);
}

/// A server's listen and advertised addresses, as `host:port`.
#[derive(Debug, Clone)]
pub(crate) struct Binds {
    pub(crate) client: String,
    pub(crate) metrics: String,
    pub(crate) peer: String,
    pub(crate) peer_outside: String,
}

/// The addresses at which the test can reach a running server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoints {
    pub(crate) client: SocketAddr,
    pub(crate) metrics: SocketAddr,
}

/// The connections that a private network carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Only those between servers, so that a partition does not disconnect the clients.
    Peers,
    All,
}

/// A network of machines. All tests share the default one.
///
/// Servers that connect to each other need a private one. Docker gives the address of a killed
/// container to the next container, so the surviving servers would reach a server of another test.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subnet(Option<Arc<Network>>);

impl Subnet {
    pub(crate) async fn private(engine: &Engine, traffic: Traffic) -> Self {
        Self(if engine.is_process() { None } else { Some(Arc::new(Network::make(traffic).await)) })
    }

    pub(crate) async fn add_machine(&self, engine: &'static Engine) -> Box<dyn Machine> {
        if engine.is_process() {
            Box::new(LocalProcess::new(engine))
        } else {
            Box::new(Container::new(engine, self.0.clone()).await)
        }
    }
}

/// Prepares a local process, for a program that has no image.
pub(crate) fn local_process(engine: &'static Engine) -> Box<dyn Machine> {
    Box::new(LocalProcess::new(engine))
}

/// A server's current addresses for proxies, updated on each restart.
#[derive(Debug, Clone, Default)]
pub(crate) struct Targets {
    /// Address for clients, unset while the server is closed to them.
    pub(crate) client: Target,
    /// Address for administration, set whenever the server is running.
    pub(crate) operators: Target,
    pub(crate) metrics: Target,
}

impl Targets {
    /// Makes a started server reachable for administration only.
    pub(crate) fn set_closed(&self, reached: Endpoints) {
        self.operators.set(Some(reached.client));
        self.metrics.set(Some(reached.metrics));
    }

    pub(crate) fn open(&self) {
        self.client.set(self.operators.address());
    }

    /// Clears all addresses after the server has stopped.
    pub(crate) fn clear(&self) {
        for target in [&self.client, &self.operators, &self.metrics] {
            target.set(None);
        }
    }
}

//! Where a server runs: in a container, or as a process of this machine.

mod container;
mod process;

use std::{env, fmt::Debug, fs, net::SocketAddr, path::Path};

use async_trait::async_trait;

use self::{container::Container, process::LocalProcess};
use crate::proxy::Target;

/// A program that serves, and how it is started.
#[derive(Debug)]
pub(crate) struct Engine {
    /// Its name for people. `POGO_NAME` says where it runs, and `NAME_IMAGE` names its image.
    pub(crate) name: &'static str,
    /// What starts it: words before the file that tells it everything, and after that.
    pub(crate) command: &'static [&'static str],
    pub(crate) last_words: &'static [&'static str],
    /// The name of that file.
    pub(crate) settings: &'static str,
    /// Inside a container.
    pub(crate) ports: Ports,
}

/// Where a server is asked in a container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) metrics: u16,
    pub(crate) peer: u16,
}

impl Engine {
    /// The whole command.
    fn command(&self, settings: String) -> Vec<String> {
        let words = self.command.iter().map(|word| (*word).to_owned());
        let last = self.last_words.iter().map(|word| (*word).to_owned());
        words.chain([settings]).chain(last).collect()
    }

    /// Whether it runs as a process, because the user says so; where he says nothing of this one, as etcd does.
    fn is_process(&self) -> bool {
        let variable = format!("POGO_{}", self.name.to_uppercase());
        let said = env::var(&variable).or_else(|_| env::var("POGO_ETCD"));
        match said.as_deref() {
            Ok("process") => true,
            Ok("container") | Err(_) => false,
            Ok(other) => panic!("{variable} is {other:?}: say \"container\" or \"process\""),
        }
    }
}

/// What one server runs on. It keeps its files, also those of a server that was killed.
#[async_trait]
pub(crate) trait Machine: Debug + Send + Sync {
    /// The addresses that the server binds, and the one under which its peers find it.
    fn binds(&self) -> Binds;

    /// A file of this name, as the server sees it.
    fn path(&self, file: &str) -> String;

    /// Where its files are, as this test sees them.
    fn folder(&self) -> &Path;

    /// What is in a file of this name.
    fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.folder().join(file)).expect("the file is there")
    }

    /// Puts a file of this name beside it.
    fn write(&self, file: &str, content: &[u8]) {
        fs::write(self.folder().join(file), content).expect("a file");
    }

    /// Writes its files, and starts it. Only while it does not run.
    async fn start(&self, files: &[(String, Vec<u8>)]) -> Reached;

    /// Kills it, without a chance to say good-bye.
    async fn kill(&self);

    /// The id that this machine's system gives its process.
    async fn process(&self) -> u32;

    /// Freezes it, or lets it go on.
    async fn set_paused(&self, is_paused: bool);

    /// Runs a program beside the server, with its files.
    async fn run(&self, words: &[String]) -> Result<String, String>;

    /// What the server has said.
    async fn log(&self) -> String;

    /// Cuts it off from its peers and not from its clients, or ends that.
    async fn set_divided(&self, is_divided: bool);
}

/// Addresses as host and port.
#[derive(Debug, Clone)]
pub(crate) struct Binds {
    pub(crate) client: String,
    pub(crate) metrics: String,
    pub(crate) peer: String,
    pub(crate) peer_outside: String,
}

/// Where this test reaches a server that runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reached {
    pub(crate) client: SocketAddr,
    pub(crate) metrics: SocketAddr,
}

/// A machine for each of `count` servers, which reach each other.
pub(crate) async fn machines(engine: &'static Engine, count: usize) -> Vec<Box<dyn Machine>> {
    if engine.is_process() {
        let boxed = |machine| Box::new(machine) as Box<dyn Machine>;
        return (0..count).map(|_| boxed(LocalProcess::new(engine))).collect();
    }
    let boxed = |machine| Box::new(machine) as Box<dyn Machine>;
    Container::several(engine, count).await.into_iter().map(boxed).collect()
}

/// The targets of proxies, which follow a server that starts again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Targets {
    /// Where clients are led; nowhere while the server is closed to them.
    pub(crate) client: Target,
    /// The same for operators, for as long as it runs.
    pub(crate) operators: Target,
    pub(crate) metrics: Target,
}

impl Targets {
    /// It runs, and only operators reach it.
    pub(crate) fn set_closed(&self, reached: Reached) {
        self.operators.set(Some(reached.client));
        self.metrics.set(Some(reached.metrics));
    }

    pub(crate) fn open(&self) {
        self.client.set(self.operators.address());
    }

    /// It does not run.
    pub(crate) fn clear(&self) {
        for target in [&self.client, &self.operators, &self.metrics] {
            target.set(None);
        }
    }
}

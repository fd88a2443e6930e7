//! Runs servers as local processes, for hosts without Docker.

use std::{
    fs,
    net::SocketAddr,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Mutex,
};

use async_trait::async_trait;
use pogo_conformance::free_address;
use pogo_test_support::postgres::unprivileged;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{Binds, Endpoints, Engine, Machine};
use crate::temp_dirs::{PID, temp_dir};

/// A server process and its directory. Both are cleaned up on drop.
#[derive(Debug)]
pub(super) struct LocalProcess {
    engine: &'static Engine,
    dir: TempDir,
    client: SocketAddr,
    metrics: SocketAddr,
    peer: SocketAddr,
    child: Mutex<Option<Child>>,
}

impl LocalProcess {
    pub(super) fn new(engine: &'static Engine) -> Self {
        let [client, metrics, peer] = [(); 3].map(|()| free_address().expect("a free port"));
        Self { engine, dir: temp_dir(), client, metrics, peer, child: Mutex::default() }
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.lock().expect("no panic under this lock");
        let pid = Pid::from_child(child.as_ref().expect("server should be running"));
        kill_process(pid, signal).expect("failed to send signal");
    }
}

#[async_trait]
impl Machine for LocalProcess {
    fn binds(&self) -> Binds {
        Binds {
            client: self.client.to_string(),
            metrics: self.metrics.to_string(),
            peer: self.peer.to_string(),
            peer_outside: self.peer.to_string(),
        }
    }

    fn path(&self, file: &str) -> String {
        self.dir.path().join(file).to_str().expect("path is not UTF-8").to_owned()
    }

    fn dir(&self) -> &Path {
        self.dir.path()
    }

    async fn start(&self, files: &[(String, Vec<u8>)]) -> Endpoints {
        for (file, content) in files {
            self.write(file, content);
        }
        let log = fs::OpenOptions::new().create(true).append(true).open(self.path("log"));
        let log = log.expect("failed to open log");
        let mut args = Vec::new();
        if self.engine.refuses_root {
            args = unprivileged(self.dir.path());
        }
        args.extend(self.engine.command(self.path(self.engine.settings)));
        let child = Command::new(&args[0])
            .args(&args[1..])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("failed to clone file handle"))
            .stderr(log)
            .spawn();
        let child = child.unwrap_or_else(|error| panic!("{} is needed: {error}", args[0]));
        fs::write(self.path(PID), child.id().to_string()).expect("failed to write file");
        *self.child.lock().expect("no panic under this lock") = Some(child);
        Endpoints { client: self.client, metrics: self.metrics }
    }

    async fn kill(&self) {
        let mut child = self
            .child
            .lock()
            .expect("no panic under this lock")
            .take()
            .expect("server should be running");
        child.kill().expect("kill failed");
        let status = child.wait().expect("wait failed");
        assert!(status.signal().is_some(), "the server had already exited with {status}");
    }

    async fn process(&self) -> u32 {
        self.child
            .lock()
            .expect("no panic under this lock")
            .as_ref()
            .expect("server should be running")
            .id()
    }

    async fn set_paused(&self, is_paused: bool) {
        self.signal(if is_paused { Signal::STOP } else { Signal::CONT });
    }

    fn command(&self, args: &[String]) -> tokio::process::Command {
        let (program, args) = args.split_first().expect("a program");
        let mut command = tokio::process::Command::new(program);
        command.args(args).env("ETCDCTL_API", "3");
        command
    }

    async fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    async fn set_partitioned(&self, _: bool) {
        panic!("processes of one machine cannot be partitioned: this test needs containers");
    }
}

impl Drop for LocalProcess {
    fn drop(&mut self) {
        let Ok(Some(child)) = self.child.get_mut().map(Option::as_mut) else { return };
        drop(child.kill());
        drop(child.wait());
    }
}

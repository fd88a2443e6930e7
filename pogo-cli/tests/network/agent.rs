//! Runs an agent process in a network namespace.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
};

use crate::{http::ApiClient, namespace::Namespace};

/// A running `pogo agent`; it is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) process: Child,
    log: PathBuf,
}

impl Agent {
    /// Starts an agent with extra arguments. It logs to `base` with the extension `log`. The log is
    /// printed if the test fails.
    pub(crate) fn start<S: AsRef<OsStr>>(
        machine: &Namespace,
        name: &str,
        backend: &str,
        args: impl IntoIterator<Item = S>,
        base: &Path,
    ) -> Self {
        let mut program = machine.program(env!("CARGO_BIN_EXE_pogo"));
        program.args(["agent", "--name", name, "--backend", backend]).args(args);
        Self::run(machine, program, base)
    }

    /// Starts `program`, which must be an agent or `exec` one.
    pub(crate) fn run(machine: &Namespace, mut program: Command, base: &Path) -> Self {
        let log = base.with_extension("log");
        program.env("POGO_LOG", "info").env("POGO_ACCEPT_LOSS", "yes");
        program.stdin(Stdio::null()).stdout(Stdio::null());
        program.stderr(
            fs::File::options().create(true).append(true).open(&log).expect("failed to open file"),
        );
        Self { process: machine.start(program), log }
    }

    /// Returns the log, including the output of earlier agents with the same `base`.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
        if thread::panicking() {
            println!("{}:\n{}", self.log.display(), self.log());
        }
    }
}

/// Queries the agent on `machine` through that machine's loopback interface.
pub(crate) fn ask<T: Send + 'static>(
    machine: &Namespace,
    query: impl FnOnce(ApiClient) -> T + Send + 'static,
) -> T {
    machine.inside(move || query(ApiClient::local(7900)))
}

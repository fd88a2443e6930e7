//! Runs the `pogo` program against a member, as an operator would.

use std::process::{Child, Stdio};

use pogo_test_support::namespace::kill_with_parent;
use serde::de::DeserializeOwned;

use super::{Cluster, built};
use crate::control::API_ADDRESS;

impl Cluster {
    /// Starts a command on the machine of member `at`, with piped output.
    pub(crate) fn pogo(&self, at: usize, arguments: &str) -> Child {
        let mut command = kill_with_parent(built("pogo"));
        command.args(arguments.split(' ')).args(["--http", API_ADDRESS]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.lan.machine(at).start(command)
    }

    /// Runs a command with `--json`, and decodes its output.
    pub(crate) fn query<T: DeserializeOwned>(&self, at: usize, arguments: &str) -> T {
        let output = self.pogo(at, &format!("{arguments} --json")).wait_with_output().unwrap();
        serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("pogo {arguments}: {error}: {output:?}"))
    }
}

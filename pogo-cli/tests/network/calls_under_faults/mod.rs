//! Calls children while members are killed, drained and partitioned from each other.

mod scenario;

use std::{
    fs,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use tempfile::TempDir;

use self::scenario::{Deployment, MEMBERS, count_calls_under_faults};
use crate::lan::Lan;

/// One member on each machine of a network.
struct Peers {
    lan: Lan,
    scheme: &'static str,
    /// The URL parameter that names the key file.
    key_parameter: &'static str,
    keys: TempDir,
}

impl Peers {
    fn new(scheme: &'static str, key_parameter: &'static str) -> Self {
        let keys = tempfile::tempdir().expect("failed to create directory");
        fs::write(keys.path().join("key"), "5e".repeat(32)).expect("failed to write key");
        Self { lan: Lan::new(MEMBERS), scheme, key_parameter, keys }
    }
}

impl Deployment for Peers {
    /// A majority that remains available with one member down.
    const MODE: &str = "4";
    const ISOLATION_TIME: Duration = Duration::from_secs(3);

    fn command(&self, at: usize) -> Command {
        let built =
            Path::new(env!("CARGO_BIN_EXE_pogo")).with_file_name("examples/counting_member");
        assert!(built.exists(), "{}: `scripts/test.sh network` builds it first", built.display());

        let address = |at| format!("{}:7946", Lan::address(at));
        let seeds = [0, 1, 2].map(address).join(",");
        let key = format!("{}={}/key", self.key_parameter, self.keys.path().display());

        let mut command = self.lan.machine(at).program(built.to_str().expect("a path in UTF-8"));
        command.arg(format!(
            "{}://{}?seeds={seeds}&{key}&preset=local&accept_loss=yes",
            self.scheme,
            address(at)
        ));
        command
    }

    fn spawn(&self, at: usize, command: Command) -> Child {
        self.lan.machine(at).start(command)
    }

    fn isolate(&self, at: usize) {
        let others: Vec<_> = (0..MEMBERS).filter(|other| *other != at).collect();
        self.lan.partition(&[&others, &[at]]);
    }

    fn heal(&self) {
        self.lan.heal();
    }
}

#[test]
fn calls_on_gossip_count_once_despite_kills_drains_and_partitions() {
    count_calls_under_faults(Peers::new("gossip", "key"));
}

#[cfg(feature = "libp2p")]
#[test]
fn calls_on_libp2p_count_once_despite_kills_drains_and_partitions() {
    count_calls_under_faults(Peers::new("libp2p", "psk"));
}

//! A PostgreSQL primary with a synchronous standby. Both run on the store's machine.

use std::{
    fs,
    process::{Child, Command, Stdio},
    time::Duration,
};

use pogo_test_support::{
    lan::Lan,
    namespace::kill_with_parent,
    postgres::{FIND_PROGRAMS, unprivileged},
    wait::blocking::eventually_with,
};

use super::{Cluster, WITHIN, built};

const PORTS: [u16; 2] = [5432, 5433];
/// Each attempt starts two processes.
const POLL: Duration = Duration::from_millis(200);

/// The two servers, whose data directories are named after their ports.
#[derive(Default)]
pub(super) struct Servers {
    processes: [Option<Child>; 2],
    primary: usize,
}

impl Servers {
    fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.processes[at].take() {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.kill(0);
        self.kill(1);
    }
}

impl Cluster {
    pub(super) fn start_postgres(&mut self) {
        let setup = "initdb -D data -U postgres -A trust -E UTF8 --no-locale --no-sync; \
            echo 'host all all 10.0.0.0/24 trust' >>data/pg_hba.conf";
        self.start_postgres_server(0, setup);
        self.wait_for_postgres("SELECT true");
        self.start_standby();
    }

    /// Runs the output of `pogo schema` on the primary.
    pub(crate) fn migrate(&self) {
        let port = PORTS[self.postgres.primary];
        let script = format!(
            "{FIND_PROGRAMS}; \"$0\" schema | psql -X -v ON_ERROR_STOP=1 -h 127.0.0.1 -p {port} -U postgres"
        );
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(built("pogo")).stdout(Stdio::piped());

        let output =
            self.lan.machine(self.server_machine).start(command).wait_with_output().unwrap();
        assert_eq!(output.stdout, b"DO\n", "{output:?}");
    }

    /// Kills the primary, and restarts it from its data.
    pub(crate) fn crash_primary(&mut self) {
        self.postgres.kill(self.postgres.primary);
        self.start_postgres_server(self.postgres.primary, "rm data/postmaster.pid");
    }

    /// Promotes the standby. The former primary keeps running, but can confirm nothing.
    pub(crate) fn promote_standby(&mut self) {
        self.postgres.primary = 1 - self.postgres.primary;
        self.wait_for_postgres("SELECT NOT pg_is_in_recovery() OR pg_promote()");
    }

    /// Replaces the server that is not the primary with a new standby.
    pub(crate) fn start_standby(&mut self) {
        let source = PORTS[self.postgres.primary];
        let standby = 1 - self.postgres.primary;
        self.postgres.kill(standby);
        let setup = format!(
            "rm -rf data; pg_basebackup -h 127.0.0.1 -p {source} -U postgres -D data -R -c fast"
        );
        self.start_postgres_server(standby, &setup);
        self.wait_for_postgres("SELECT true FROM pg_stat_replication WHERE application_name = 'standby' AND sync_state = 'sync'");
    }

    fn start_postgres_server(&mut self, at: usize, setup: &str) {
        let port = PORTS[at];
        let name = format!("server-{port}");
        let directory = self.directory().join(&name);
        fs::create_dir_all(&directory).unwrap();
        let script = format!(
            "set -e; {FIND_PROGRAMS}; {setup}; exec postgres -D data -h 127.0.0.1,{} -p {port} -k '' \
             -c cluster_name=standby -c synchronous_standby_names=standby -c dynamic_shared_memory_type=sysv",
            Lan::address(self.server_machine)
        );
        let wrapper = unprivileged(&directory);
        let mut command = kill_with_parent(&wrapper[0]);
        command.args(&wrapper[1..]).args(["sh", "-c", &script]).current_dir(directory);
        command.stdout(self.log(&name)).stderr(self.log(&name));
        self.postgres.processes[at] = Some(self.lan.machine(self.server_machine).start(command));
    }

    /// Runs statements on the primary. Returns their rows as `psql -At` prints them, or else the error.
    pub(crate) fn sql(&self, statements: &str) -> Result<String, String> {
        let port = PORTS[self.postgres.primary];
        let script =
            format!("{FIND_PROGRAMS}; psql -XAtq -h 127.0.0.1 -p {port} -U postgres -c \"$0\"");
        let mut command = Command::new("sh");
        command.args(["-c", &script, statements]);

        let output =
            self.lan.machine(self.server_machine).inside(move || command.output()).unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Waits until `query` returns true on the primary.
    fn wait_for_postgres(&self, query: &str) {
        let is_true = || self.sql(query).and_then(|it| if it == "t" { Ok(()) } else { Err(it) });
        eventually_with(|| std::thread::park_timeout(POLL), query, WITHIN, is_true);
    }
}

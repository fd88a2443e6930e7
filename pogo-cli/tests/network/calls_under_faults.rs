//! Calls children while members are killed, drained and partitioned. Each acknowledged call must
//! count exactly once, errors must be of an expected kind, and no call may hang.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use pogo_test_support::by_tier;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{
    cluster::WITHIN,
    lan::Lan,
    wait::{eventually, throughout},
};

/// Number of members that make calls. They are never killed.
const CALLING_MEMBERS: usize = 3;
/// Indices of the members that are killed and drained.
const VICTIMS: [usize; 2] = [3, 4];
const MEMBERS: usize = 6;
/// Quorum size: a majority that remains available with one member down.
const QUORUM: &str = "4";
/// Pause between faults. A crash within a second of a child's start counts toward its quarantine.
const SETTLE_TIME: Duration = Duration::from_millis(2500);
/// Partition duration, longer than the detection window of `preset=local`.
const PARTITION_TIME: Duration = Duration::from_secs(3);

/// A process of `counting_member`, which is killed when this is dropped.
#[derive(Debug)]
struct Member {
    process: Child,
    /// File that receives the process's stdout and stderr.
    out: PathBuf,
}

impl Member {
    fn output(&self) -> String {
        fs::read_to_string(&self.out).unwrap_or_default()
    }

    /// Waits until the output contains `what`.
    fn wait_for_output(&self, what: &str, within: Duration) {
        eventually(&format!("a member prints {what:?}"), within, || {
            let output = self.output();
            if output.contains(what) { Ok(()) } else { Err(output) }
        });
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("failed to send signal");
    }

    fn wait_for_exit(&mut self) {
        eventually("the process ends", WITHIN, || {
            self.process.try_wait().expect("try_wait failed").ok_or("it lives")
        });
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
        if thread::panicking() {
            println!("{}:\n{}", self.out.display(), self.output());
        }
    }
}

/// A cluster with one member on each machine of a network.
struct Cluster {
    members: Vec<Member>,
    lan: Lan,
    backend: fn(usize, &Path) -> String,
    dir: TempDir,
}

impl Cluster {
    fn over(backend: fn(usize, &Path) -> String) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        fs::write(dir.path().join("key"), "5e".repeat(32)).expect("failed to write key");
        fs::create_dir(dir.path().join("reports")).expect("failed to create directory");
        let mut cluster = Self { members: Vec::new(), lan: Lan::new(MEMBERS), backend, dir };
        for at in 0..MEMBERS {
            let member = cluster.start(at);
            cluster.members.push(member);
        }
        cluster
    }

    fn start(&self, at: usize) -> Member {
        let dir = self.dir.path();
        let built =
            Path::new(env!("CARGO_BIN_EXE_pogo")).with_file_name("examples/counting_member");
        assert!(built.exists(), "{}: `scripts/test.sh network` builds it first", built.display());
        let machine = self.lan.machine(at);
        let mut program = machine.program(built.to_str().expect("a path in UTF-8"));
        program.args([(self.backend)(at, &dir.join("key")), format!("m{at}"), QUORUM.to_owned()]);
        if at < CALLING_MEMBERS {
            program.arg(dir.join("reports")).arg(CALLING_MEMBERS.to_string());
        }
        let out = dir.join(format!("{at}.out"));
        let file =
            File::options().create(true).append(true).open(&out).expect("failed to open file");
        let also = file.try_clone().expect("failed to clone file handle");
        program.stdin(Stdio::null()).stdout(file).stderr(also);
        Member { process: machine.start(program), out }
    }

    /// Asserts that the calling members keep running for `duration`.
    fn assert_callers_survive(&mut self, duration: Duration) {
        let clients = &mut self.members[..CALLING_MEMBERS];
        throughout("the calling members stay alive", duration, || {
            clients.iter_mut().try_for_each(|it| match it.process.try_wait() {
                Ok(None) => Ok(()),
                ended => Err(format!("{ended:?}: {}", it.output())),
            })
        });
    }

    fn cut_off(&mut self, one: usize) {
        let others: Vec<_> = (0..MEMBERS).filter(|at| *at != one).collect();
        self.lan.partition(&[&others, &[one]]);
        self.assert_callers_survive(PARTITION_TIME);
        self.lan.heal();
    }
}

fn seeds() -> String {
    let seeds: Vec<_> = (0..3).map(|at| format!("{}:7946", Lan::address(at))).collect();
    seeds.join(",")
}

fn count_calls_under_faults(backend: fn(usize, &Path) -> String) {
    let mut cluster = Cluster::over(backend);
    for client in &cluster.members[..CALLING_MEMBERS] {
        client.wait_for_output("has begun to ask", Duration::from_secs(60));
    }
    let rounds = by_tier(2, 4);
    for round in 0..rounds {
        for (victim, signal) in VICTIMS.into_iter().zip([Signal::KILL, Signal::TERM]) {
            cluster.members[victim].signal(signal);
            cluster.members[victim].wait_for_exit();
            cluster.assert_callers_survive(PARTITION_TIME);
            let before = cluster.members[victim].output().lines().count();
            cluster.members[victim] = cluster.start(victim);
            eventually("the member rejoins", WITHIN, || {
                let output = cluster.members[victim].output();
                if output.lines().count() > before { Ok(()) } else { Err(output) }
            });
            cluster.assert_callers_survive(SETTLE_TIME);
        }
        // Alternate between isolating a non-calling and a calling member.
        cluster.cut_off([5, 2][round % 2]);
        cluster.assert_callers_survive(SETTLE_TIME);
    }
    fs::write(cluster.dir.path().join("reports/stop"), "").expect("failed to write stop file");
    for client in &cluster.members[..CALLING_MEMBERS] {
        client.wait_for_output("counted:", WITHIN);
    }
    println!("{rounds} rounds: {}", cluster.members[0].output().lines().last().unwrap_or_default());
}

#[test]
fn calls_on_gossip_count_once_despite_kills_drains_and_partitions() {
    count_calls_under_faults(|at, key| {
        let address = Lan::address(at);
        let key = key.display();
        format!("gossip://{address}:7946?seeds={}&key={key}&preset=local", seeds())
    });
}

#[cfg(feature = "libp2p")]
#[test]
fn calls_on_libp2p_count_once_despite_kills_drains_and_partitions() {
    count_calls_under_faults(|at, key| {
        let address = Lan::address(at);
        let key = key.display();
        format!("libp2p://{address}:7946?seeds={}&psk={key}&preset=local", seeds())
    });
}

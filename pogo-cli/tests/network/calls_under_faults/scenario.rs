//! Calls children while members are killed, drained and partitioned. Each acknowledged call must
//! count exactly once, errors must be of an expected kind, and no call may hang.
//!
//! The store tests include this file too.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use pogo_test_support::{
    by_tier,
    wait::blocking::{eventually, throughout},
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Number of members that make calls. They are never killed.
const CALLING_MEMBERS: usize = 3;
/// Indices of the members that are killed and drained.
const VICTIMS: [usize; 2] = [3, 4];
pub(super) const MEMBERS: usize = 6;
/// Pause between faults. A crash within a second of a child's start counts toward its quarantine.
const SETTLE_TIME: Duration = Duration::from_millis(2500);
/// How long a victim stays down.
const DOWNTIME: Duration = Duration::from_secs(3);
/// The timeout of every wait.
const WITHIN: Duration = Duration::from_secs(60);

/// The backend and the network of the members.
pub(super) trait Deployment {
    /// The exclusivity of the counters: `strict`, or a quorum size.
    const MODE: &str;
    /// Must exceed the time in which the backend detects a failure.
    const ISOLATION_TIME: Duration;

    /// Prepares `counting_member` with the backend URL of member `at`.
    fn command(&self, at: usize) -> Command;

    fn spawn(&self, at: usize, command: Command) -> Child;

    fn isolate(&self, at: usize);

    fn heal(&self);
}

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

struct Cluster<D> {
    members: Vec<Member>,
    deployment: D,
    dir: TempDir,
}

impl<D: Deployment> Cluster<D> {
    fn over(deployment: D) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        fs::create_dir(dir.path().join("reports")).expect("failed to create directory");
        let mut cluster = Self { members: Vec::new(), deployment, dir };
        for at in 0..MEMBERS {
            let member = cluster.start(at);
            cluster.members.push(member);
        }
        cluster
    }

    fn start(&self, at: usize) -> Member {
        let dir = self.dir.path();
        let mut program = self.deployment.command(at);
        program.arg(format!("m{at}")).arg(D::MODE);
        if at < CALLING_MEMBERS {
            program.arg(dir.join("reports")).arg(CALLING_MEMBERS.to_string());
        }

        let out = dir.join(format!("{at}.out"));
        let file =
            File::options().create(true).append(true).open(&out).expect("failed to open file");
        let also = file.try_clone().expect("failed to clone file handle");
        program.stdin(Stdio::null()).stdout(file).stderr(also);
        Member { process: self.deployment.spawn(at, program), out }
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
        self.deployment.isolate(one);
        self.assert_callers_survive(D::ISOLATION_TIME);
        self.deployment.heal();
    }
}

pub(super) fn count_calls_under_faults(deployment: impl Deployment) {
    let mut cluster = Cluster::over(deployment);
    for client in &cluster.members[..CALLING_MEMBERS] {
        client.wait_for_output("has begun to ask", WITHIN);
    }

    let rounds = by_tier(2, 4);
    for round in 0..rounds {
        for (victim, signal) in VICTIMS.into_iter().zip([Signal::KILL, Signal::TERM]) {
            cluster.members[victim].signal(signal);
            cluster.members[victim].wait_for_exit();
            cluster.assert_callers_survive(DOWNTIME);

            let before = cluster.members[victim].output().matches("takes part").count();
            cluster.members[victim] = cluster.start(victim);
            eventually("the member rejoins", WITHIN, || {
                let output = cluster.members[victim].output();
                if output.matches("takes part").count() > before { Ok(()) } else { Err(output) }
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

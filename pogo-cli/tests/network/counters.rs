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
const ASKERS: usize = 3;
/// Indices of the members that are killed and drained.
const MORTALS: [usize; 2] = [3, 4];
const MEMBERS: usize = 6;
/// Quorum size: a majority that remains available with one member down.
const QUORUM: &str = "4";
/// Pause between faults. A crash within a second of a child's start counts toward its quarantine.
const CALM: Duration = Duration::from_millis(2500);
/// Partition duration, longer than the detection window of `preset=local`.
const CUT: Duration = Duration::from_secs(3);

/// A process of `counting_member`, which is killed when this is dropped.
#[derive(Debug)]
struct Member {
    process: Child,
    /// File that receives the process's stdout and stderr.
    out: PathBuf,
}

impl Member {
    fn said(&self) -> String {
        fs::read_to_string(&self.out).unwrap_or_default()
    }

    /// Waits until the output contains `what`.
    fn says(&self, what: &str, within: Duration) {
        eventually(&format!("a member prints {what:?}"), within, || {
            let said = self.said();
            if said.contains(what) { Ok(()) } else { Err(said) }
        });
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("the process is there");
    }

    fn ends(&mut self) {
        eventually("the process ends", WITHIN, || {
            self.process.try_wait().expect("it can be asked").ok_or("it lives")
        });
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
        if thread::panicking() {
            println!("{}:\n{}", self.out.display(), self.said());
        }
    }
}

/// A cluster with one member on each machine of a network.
struct Cluster {
    members: Vec<Member>,
    lan: Lan,
    backend: fn(usize, &Path) -> String,
    folder: TempDir,
}

impl Cluster {
    fn over(backend: fn(usize, &Path) -> String) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("key"), "5e".repeat(32)).expect("a key");
        fs::create_dir(folder.path().join("reports")).expect("a folder");
        let mut cluster = Self { members: Vec::new(), lan: Lan::new(MEMBERS), backend, folder };
        for at in 0..MEMBERS {
            let member = cluster.start(at);
            cluster.members.push(member);
        }
        cluster
    }

    fn start(&self, at: usize) -> Member {
        let folder = self.folder.path();
        let built =
            Path::new(env!("CARGO_BIN_EXE_pogo")).with_file_name("examples/counting_member");
        assert!(built.exists(), "{}: `scripts/test.sh network` builds it first", built.display());
        let machine = self.lan.machine(at);
        let mut program = machine.program(built.to_str().expect("a path in UTF-8"));
        program.args([
            (self.backend)(at, &folder.join("key")),
            format!("m{at}"),
            QUORUM.to_owned(),
        ]);
        if at < ASKERS {
            program.arg(folder.join("reports")).arg(ASKERS.to_string());
        }
        let out = folder.join(format!("{at}.out"));
        let file = File::options().create(true).append(true).open(&out).expect("a file");
        let also = file.try_clone().expect("the same file");
        program.stdin(Stdio::null()).stdout(file).stderr(also);
        Member { process: machine.start(program), out }
    }

    /// Asserts that the calling members keep running for `duration`.
    fn askers_live(&mut self, lasts: Duration) {
        let askers = &mut self.members[..ASKERS];
        throughout("those who ask live", lasts, || {
            askers.iter_mut().try_for_each(|it| match it.process.try_wait() {
                Ok(None) => Ok(()),
                ended => Err(format!("{ended:?}: {}", it.said())),
            })
        });
    }

    fn cut_off(&mut self, one: usize) {
        let others: Vec<_> = (0..MEMBERS).filter(|at| *at != one).collect();
        self.lan.divide(&[&others, &[one]]);
        self.askers_live(CUT);
        self.lan.heal();
    }
}

fn seeds() -> String {
    let seeds: Vec<_> = (0..3).map(|at| format!("{}:7946", Lan::address(at))).collect();
    seeds.join(",")
}

fn count_calls_under_faults(backend: fn(usize, &Path) -> String) {
    let mut cluster = Cluster::over(backend);
    for asker in &cluster.members[..ASKERS] {
        asker.says("has begun to ask", Duration::from_secs(60));
    }
    let rounds = by_tier(2, 4);
    for round in 0..rounds {
        for (mortal, signal) in MORTALS.into_iter().zip([Signal::KILL, Signal::TERM]) {
            cluster.members[mortal].signal(signal);
            cluster.members[mortal].ends();
            cluster.askers_live(CUT);
            let before = cluster.members[mortal].said().lines().count();
            cluster.members[mortal] = cluster.start(mortal);
            eventually("it takes part again", WITHIN, || {
                let said = cluster.members[mortal].said();
                if said.lines().count() > before { Ok(()) } else { Err(said) }
            });
            cluster.askers_live(CALM);
        }
        // Alternate between isolating a non-calling and a calling member.
        cluster.cut_off([5, 2][round % 2]);
        cluster.askers_live(CALM);
    }
    fs::write(cluster.folder.path().join("reports/stop"), "").expect("the stop file");
    for asker in &cluster.members[..ASKERS] {
        asker.says("counted:", WITHIN);
    }
    println!("{rounds} rounds: {}", cluster.members[0].said().lines().last().unwrap_or_default());
}

#[test]
fn calls_are_counted_once_while_members_on_gossip_are_killed_drained_and_cut_off() {
    count_calls_under_faults(|at, key| {
        let (address, key) = (Lan::address(at), key.display());
        format!("gossip://{address}:7946?seeds={}&key={key}&preset=local", seeds())
    });
}

#[cfg(feature = "libp2p")]
#[test]
fn calls_are_counted_once_while_members_on_libp2p_are_killed_drained_and_cut_off() {
    count_calls_under_faults(|at, key| {
        let (address, key) = (Lan::address(at), key.display());
        format!("libp2p://{address}:7946?seeds={}&psk={key}&preset=local", seeds())
    });
}

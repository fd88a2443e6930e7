//! A killed member is expelled, and a wrong verdict is harmless (R43).

mod sidecar;

use std::{fs, time::Duration};

use pogo_test_support::{by_tier, first_seed, lan::Lan};
use rustix::process::Signal;

use self::sidecar::Sidecar;
use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Settings, WITHIN},
    control::now,
    fault::{self, Workload},
};

const JOINED: &str = "listening for calls";
const EXPELLED: &str = "expelled a member";
const ANSWERED: &str = "it has answered through the store";
const HOLDS_CLAIM: &str = "it runs a singleton";
/// The duration of a fault that leads to no verdict, and of the pause before it is repeated.
const ATTEMPT: Duration = Duration::from_secs(5);

fn read(cluster: &Cluster, file: &str) -> String {
    fs::read_to_string(cluster.directory().join(file)).unwrap_or_default()
}

/// Members behind sidecars, and their clients.
struct Mesh<'a> {
    cluster: &'a mut Cluster,
    clients: &'a mut Clients,
    sidecars: &'a mut [Option<Sidecar>],
}

impl Mesh<'_> {
    fn restart(&mut self, members: &[usize], signal: Signal) {
        fault::stop(self.cluster, self.clients, members, signal);
        self.start(members);
    }

    fn start(&mut self, members: &[usize]) {
        for &at in members {
            self.cluster.record(format!("m{at} starts"));
            let url = Sidecar::member_url(self.cluster.backend, at);
            self.cluster.members[at] = self.cluster.spawn_with_url(at, &url);
        }
        self.clients.run_until(self.cluster, "all members are ready", Cluster::is_ready);
    }

    /// Kills a member, and restarts it under the same name.
    fn kill_last_member(&mut self) {
        let watching = format!("watching the member at {}:{}", Lan::address(2), Sidecar::PORT);
        self.clients
            .run_until(self.cluster, "it is watched", |it| it.count_in_logs(&[&watching]) >= 2);

        fault::stop(self.cluster, self.clients, &[2], Signal::KILL);

        // If a request times out on an overloaded machine, the watchers must leave the member to its lease.
        let outcomes = [EXPELLED, "the store is unavailable"];
        self.clients
            .run_until(self.cluster, "it is expelled", |it| it.count_in_logs(&outcomes) > 0);

        // An earlier start could end the session with the dead process's marker, before the watchers reach a verdict.
        self.start(&[2]);
    }

    fn expel_live_member(&mut self, at: usize) {
        let joins = self.cluster.count_in_logs(&[JOINED]);
        self.restart_sidecar(at, EXPELLED);

        self.clients
            .run_until(self.cluster, "it rejoins", |it| it.count_in_logs(&[JOINED]) > joins);
        self.clients.advance(self.cluster, &self.cluster.all());
    }

    /// Starts a singleton, and returns its member.
    fn start_singleton(&mut self) -> usize {
        // The member that has joined last knows that all are active.
        self.clients.advance(self.cluster, &self.cluster.all());
        let start = self.cluster.pogo(2, "start one --kind singleton --singleton");
        let output = start.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let runs = |cluster: &Cluster| read(cluster, "singleton.runs");
        self.clients.run_until(self.cluster, "the singleton runs", |it| !runs(it).is_empty());
        runs(self.cluster).trim().trim_start_matches('m').parse().unwrap()
    }

    /// Repeats a fault until it returns `true`, because a watcher suspects only a member that it has reached.
    fn repeat(&mut self, what: &str, mut fault: impl FnMut(&mut Self) -> bool) {
        let deadline = now() + WITHIN;
        self.cluster.record(what.to_owned());

        while !fault(self) {
            assert!(now() < deadline, "the expected verdict is missing after: {what}");
            self.clients.run_for(self.cluster, ATTEMPT);
        }
        self.clients.advance(self.cluster, &self.cluster.all());
    }

    /// Returns whether the logs get more than `before` of `verdicts` within one attempt.
    fn await_verdict(&mut self, verdicts: &[&str], before: usize) -> bool {
        let end = now() + ATTEMPT;
        let is_logged = |cluster: &Cluster| cluster.count_in_logs(verdicts) > before;

        self.clients.run_until(self.cluster, "the attempt ends", |it| is_logged(it) || now() > end);
        is_logged(self.cluster)
    }

    fn reject_calls(&mut self, at: usize) {
        // On an overloaded machine, the answer can be late.
        let verdicts = [ANSWERED, EXPELLED];
        let before = self.cluster.count_in_logs(&verdicts);
        let rule =
            format!("INPUT -p tcp --dport {} -j REJECT --reject-with tcp-reset", Sidecar::PORT);

        self.repeat(&format!("m{at} rejects calls"), |mesh| {
            let _rule = mesh.cluster.lan.machine(at).firewall(&rule);
            mesh.sidecars[at].as_ref().unwrap().calls.break_connections();
            mesh.await_verdict(&verdicts, before)
        });
    }

    fn restart_sidecar(&mut self, at: usize, verdict: &str) {
        let before = self.cluster.count_in_logs(&[verdict]);

        self.repeat(&format!("the sidecar of m{at} restarts"), |mesh| {
            mesh.clients.burst(mesh.cluster, at);
            mesh.sidecars[at] = None;

            let has_verdict = mesh.await_verdict(&[verdict], before);
            if has_verdict && verdict == EXPELLED {
                // The member does not know of its expulsion, and all its instances become outdated.
                mesh.clients.advance(mesh.cluster, &mesh.cluster.all_except(at));
                mesh.clients.burst(mesh.cluster, at);
            }

            mesh.sidecars[at] = Some(Sidecar::start(mesh.cluster, at));
            has_verdict
        });
    }
}

fn wrong_verdicts_are_harmless(backend: Backend) {
    for round in 0..by_tier(1, 5) {
        run_scenario(backend, first_seed() + round);
    }
}

fn run_scenario(backend: Backend, seed: u64) {
    let settings = Settings { flags: &["--offer-singleton"], ..Settings::VOTER };
    let mut cluster = Cluster::start(backend, PROGRAM, &[settings; 3]);
    let mut sidecars = [0, 1, 2].map(|at| Some(Sidecar::start(&cluster, at)));
    let mut clients = Clients::new(by_tier(12, 60), seed);
    clients.interval = Duration::from_millis(50);

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        let mut mesh = Mesh { cluster, clients, sidecars: &mut sidecars };
        mesh.restart(&[0, 1, 2], Signal::TERM);

        mesh.kill_last_member();
        let holder = mesh.start_singleton();

        // After a store error, a process neither expels nor is expelled for a while. A new process does not wait.
        let at = mesh.cluster.all_except(holder)[0];
        mesh.reject_calls(at);
        mesh.restart(&[at], Signal::TERM);

        mesh.expel_live_member(at);
        mesh.restart(&[at], Signal::TERM);

        mesh.restart_sidecar(holder, HOLDS_CLAIM);

        assert_eq!(read(mesh.cluster, "singleton.runs"), format!("m{holder}\n"));
        let runs = fs::File::open(mesh.cluster.directory().join("singleton.runs")).unwrap();
        runs.try_lock().expect_err("the singleton should still hold its lock");
        println!("expulsions: {} on {backend:?}", mesh.cluster.count_in_logs(&[EXPELLED]));
    });
}

#[test]
fn wrong_verdicts_are_harmless_on_redis() {
    wrong_verdicts_are_harmless(Backend::Redis);
}

/// All stores share the watch, and the conformance suite covers their requests.
mod soak {
    use std::{env, hint::spin_loop, thread};

    use super::*;

    #[test]
    fn wrong_verdicts_are_harmless_on_etcd() {
        wrong_verdicts_are_harmless(Backend::Etcd);
    }

    #[test]
    fn wrong_verdicts_are_harmless_on_postgres() {
        wrong_verdicts_are_harmless(Backend::Postgres);
    }

    /// `POGO_BUSY_THREADS` replaces the default of 16 spinning threads for each core.
    #[test]
    fn cpu_overload_expels_no_member() {
        let cores = thread::available_parallelism().unwrap().get();
        let busy_threads =
            env::var("POGO_BUSY_THREADS").map_or(16 * cores, |it| it.parse().unwrap());

        let mut clusters = [Backend::Etcd, Backend::Redis, Backend::Postgres].map(|backend| {
            let mut clients = Clients::new(12, first_seed());
            clients.interval = Duration::from_millis(200);
            (Cluster::start(backend, PROGRAM, &[Settings::VOTER; 3]), clients)
        });

        let end = now() + Duration::from_secs(by_tier(10, 600));
        for _ in 0..busy_threads {
            thread::spawn(move || {
                while now() < end {
                    spin_loop();
                }
            });
        }
        while now() < end {
            for (cluster, clients) in &mut clusters {
                clients.step(cluster);
            }
        }

        println!("load average: {}", fs::read_to_string("/proc/loadavg").unwrap());
        for (cluster, clients) in &mut clusters {
            clients.advance(cluster, &cluster.all());
            assert_eq!(cluster.count_in_logs(&[EXPELLED]), 0, "on {:?}", cluster.backend);
        }
    }
}

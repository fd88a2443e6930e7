//! Rolling deploys and rollbacks that change schedules and their settings, in virtual time.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use pogo_core::{
    random::Rng,
    spec::{ChildSpec, Exclusivity, Shutdown},
};
use pogo_runtime::{Child, ChildContext, ChildKinds, Exit};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use pogo_test_support::{by_depth, by_tier, seeds};
use tokio::time::timeout;

use crate::{Missed, Outcome, Overlap, Run, RunRecord, Schedule, ScheduleState};

const JOBS: usize = 4;
const SECOND: Duration = Duration::from_secs(1);
/// Longer than any jitter and run together.
const QUIET_TIME: Duration = Duration::from_secs(45);
/// The runs that are owed start in turn. At most 20 can wait, and each takes up to 7 s.
const CATCH_UP_SECONDS: u32 = 150;
/// Any two of these have a common due time in each minute.
const EXPRESSIONS: [&str; 6] = [
    "@every 2s",
    "@every 4s",
    "@every 6s",
    "*/5 * * * * *",
    "0,7,20,30,48 * * * * *",
    "CRON_TZ=Asia/Tokyo */10 * * * * *",
];

fn pick<T: Copy>(random: &mut Rng, values: &[T]) -> T {
    values[random.below(values.len())]
}

/// The settings of one job in one release.
struct Settings {
    schedule: Schedule,
    grace: Duration,
}

impl Settings {
    fn random(random: &mut Rng) -> Self {
        let schedule = Schedule::new(pick(random, &EXPRESSIONS))
            .unwrap()
            .retry(false)
            .jitter(pick(random, &[0, 0, 3, 25]) * SECOND)
            .missed(pick(random, &[Missed::RunOnce, Missed::Skip]))
            .overlap(pick(random, &[Overlap::Skip, Overlap::Wait, Overlap::Kill]));
        Self { schedule, grace: pick(random, &[2, 3, 5]) * SECOND }
    }
}

/// One job, and what has happened to it.
struct Job {
    old: Settings,
    new: Settings,
    run_time: Duration,
    starts: Mutex<Vec<SystemTime>>,
    outcomes: Mutex<Vec<RunRecord>>,
}

impl Job {
    fn random(random: &mut Rng) -> Self {
        Self {
            old: Settings::random(random),
            new: Settings::random(random),
            run_time: pick(random, &[0, 1, 3, 7]) * SECOND,
            starts: Mutex::default(),
            outcomes: Mutex::default(),
        }
    }

    const fn settings(&self, is_new: bool) -> &Settings {
        if is_new { &self.new } else { &self.old }
    }

    async fn work(&self, run: Run) -> Exit {
        self.starts.lock().unwrap().push(run.due());
        if timeout(self.run_time, run.stopping()).await.is_ok() {
            return Err("it was asked to stop".into());
        }
        Ok(())
    }

    /// Returns the due times so far that both releases name, except the most recent ones.
    fn common_due_times(&self) -> Vec<SystemTime> {
        let outcomes = self.outcomes.lock().unwrap();
        let first = outcomes.iter().map(|run| run.due).min().unwrap();
        let last = outcomes.iter().map(|run| run.due).max().unwrap() - QUIET_TIME / 3;

        let of_old = self.old.schedule.cron.all_after(first).take_while(|due| *due <= last);
        of_old.filter(|due| self.new.schedule.cron.names(*due)).collect()
    }

    fn outcomes_of(&self, due: SystemTime) -> Vec<RunRecord> {
        let covers = |run: &&RunRecord| (run.due..=run.last_due.unwrap_or(run.due)).contains(&due);
        self.outcomes.lock().unwrap().iter().filter(covers).cloned().collect()
    }

    /// Checks that each of the due times `common` has exactly one outcome.
    fn check(&self, common: &[SystemTime], mode: Exclusivity, context: &str) {
        let starts = self.starts.lock().unwrap();
        let distinct: BTreeSet<_> = starts.iter().collect();
        assert_eq!(distinct.len(), starts.len(), "{context}: a due time has run twice");

        // Only a quorum run restarts for a grace period, and only for a shorter one.
        let is_replaced = |run: &&RunRecord| run.reason.as_deref() == Some("the job was replaced");
        if mode == Exclusivity::Strict || self.old.grace == self.new.grace {
            assert_eq!(self.outcomes.lock().unwrap().iter().find(is_replaced), None, "{context}");
        }

        assert!(!common.is_empty(), "{context}: no due time is checked");
        for due in common {
            let found = self.outcomes_of(*due);
            let [run] = &found[..] else { panic!("{context}: {due:?} has the outcomes {found:?}") };
            assert_eq!(
                distinct.contains(due),
                run.outcome != Outcome::Skipped,
                "{context}: {run:?}"
            );
        }
    }
}

/// The code of all members. The argument of a child is the index of its job.
#[derive(Clone)]
struct Service {
    jobs: Vec<Arc<Job>>,
    /// The members that run the new release.
    updated: Arc<Mutex<BTreeSet<String>>>,
}

impl Child for Service {
    const KIND: &'static str = "job";
    type Args = usize;
    type State = ScheduleState;

    async fn run(&self, args: usize, cx: ChildContext<ScheduleState>) -> Exit {
        let job = &self.jobs[args];
        let is_new = self.updated.lock().unwrap().contains(cx.member().as_str());

        let observed = Arc::clone(job);
        let schedule = job.settings(is_new).schedule.clone().observe(move |run| {
            if !matches!(run.outcome, Outcome::Delayed | Outcome::Running) {
                observed.outcomes.lock().unwrap().push(run.clone());
            }
        });
        schedule.run(&cx, |run| job.work(run)).await
    }
}

struct Deployment {
    cluster: SimCluster,
    service: Service,
    mode: Exclusivity,
    members: Vec<String>,
    random: Rng,
}

impl Deployment {
    fn start(seed: u64) -> Self {
        // A single member leaves gaps in which no member can run a job.
        let (backend, count, mode) = match seed % 3 {
            0 => (BackendKind::Store, 1, Exclusivity::Strict),
            1 => (BackendKind::Store, 3, Exclusivity::Strict),
            _ => (BackendKind::Gossip, 3, Exclusivity::Quorum { size: 2.try_into().unwrap() }),
        };
        let mut random = Rng::new(seed);
        let jobs = (0..JOBS).map(|_| Arc::new(Job::random(&mut random))).collect();
        let service = Service { jobs, updated: Arc::default() };

        let code = service.clone();
        let kinds = move || ChildKinds::default().kind(code.clone());
        let cluster = SimCluster::over(backend, count, seed, kinds).unwrap();
        let members = cluster.members().iter().map(ToString::to_string).collect();

        let mut deployment = Self { cluster, service, mode, members, random };
        for spec in deployment.specs(false) {
            deployment.cluster.start_child(spec).unwrap();
        }
        deployment
    }

    fn specs(&self, is_new: bool) -> Vec<ChildSpec> {
        let spec_of = |(index, job): (usize, &Arc<Job>)| {
            let spec = ChildSpec::new::<Service>(index, &index).unwrap();
            spec.exclusivity(self.mode).shutdown(Shutdown::Grace(job.settings(is_new).grace))
        };
        self.service.jobs.iter().enumerate().map(spec_of).collect()
    }

    fn wait_up_to(&mut self, seconds: u64) {
        let millis = self.random.next_u64() % (seconds * 1_000);
        self.cluster.run_for(Duration::from_millis(millis)).unwrap();
    }

    fn restart(&mut self, member: &str, is_new: bool) {
        self.cluster.drain(member, pick(&mut self.random, &[1, 10]) * SECOND).unwrap();
        while self.cluster.members().iter().any(|it| it.as_str() == member) {
            self.cluster.run_for(SECOND / 4).unwrap();
        }
        self.wait_up_to(20);

        if is_new {
            self.service.updated.lock().unwrap().insert(member.to_owned());
        } else {
            self.service.updated.lock().unwrap().remove(member);
        }
        self.cluster.boot(member).unwrap();
        self.cluster.run_for(5 * SECOND).unwrap();
        self.wait_up_to(10);
    }

    /// Replaces the first `count` members. As with a declared list, the specs change once all members agree.
    fn roll_out(&mut self, is_new: bool, count: usize) {
        for member in self.members.clone().iter().take(count) {
            self.restart(member, is_new);
        }

        if count == self.members.len() {
            for spec in self.specs(is_new) {
                let member = self.cluster.supervisor(&self.members[0]).unwrap();
                let replacement = async move { member.start_or_replace(spec).await };
                self.cluster.block_on(replacement).unwrap().unwrap();
            }
        }
    }
}

#[test]
fn due_time_that_both_releases_name_gets_exactly_one_outcome() {
    for seed in seeds(by_tier(by_depth(2, 3), 1_000)) {
        let mut deployment = Deployment::start(seed);
        deployment.cluster.run_for(QUIET_TIME).unwrap();

        // The first rollout may be halted before it is rolled back.
        let all = deployment.members.len();
        let count = 1 + deployment.random.below(all);
        deployment.roll_out(true, count);
        deployment.roll_out(false, count);
        deployment.roll_out(true, all);
        deployment.cluster.run_for(QUIET_TIME).unwrap();

        for (index, job) in deployment.service.jobs.iter().enumerate() {
            let common = job.common_due_times();
            for _ in 0..CATCH_UP_SECONDS {
                if common.iter().all(|due| !job.outcomes_of(*due).is_empty()) {
                    break;
                }
                deployment.cluster.run_for(SECOND).unwrap();
            }

            job.check(&common, deployment.mode, &format!("seed {seed}, job {index}"));
        }
    }
}

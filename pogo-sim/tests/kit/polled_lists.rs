//! The poller of `Builder::tasks_from`, with frozen members, failing queries and rolling deploys.

use std::{
    collections::BTreeMap,
    fmt,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_core::{
    node::{ChildInfo, Listing},
    random::Rng,
    spec::{Args, ChildSpec},
};
use pogo_runtime::{
    ApplyError, ApplyOptions, ChildContext, ChildError, ChildKinds, Exit,
    internal::{self, poll_list},
};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op},
    trace_event::Fact,
};
use pogo_test_support::{by_tier, first_seed};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
const POLLER: &str = "feed.list";
const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];
const BACKENDS: [BackendKind; 3] = [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip];
/// The worker of a row that never changes.
const BYSTANDER: &str = "feed/0";
/// The version of a row that makes its worker unhealthy.
const BROKEN: usize = usize::MAX;

#[derive(Serialize, Deserialize)]
struct Row {
    key: usize,
    version: usize,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.key)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Queries {
    Succeed,
    Fail,
    Hang,
}

#[derive(Clone)]
struct Database {
    versions: BTreeMap<usize, usize>,
    queries: Queries,
}

/// Takes half of each cycle, so that many freezes find the poller with a list that it has not applied.
async fn query(database: Database) -> Result<Vec<Row>, ChildError> {
    timeout(SECOND, pending::<()>()).await.unwrap_err();
    match database.queries {
        Queries::Succeed => {
            Ok(database.versions.into_iter().map(|(key, version)| Row { key, version }).collect())
        }
        Queries::Fail => Err("connection refused".into()),
        Queries::Hang => pending().await,
    }
}

async fn worker(row: Row, cx: ChildContext) -> Exit {
    cx.set_status(&row.version)?;
    if row.version == BROKEN {
        cx.set_unhealthy("the row is broken");
    }
    cx.stopping().await;
    Ok(())
}

struct Service {
    cluster: SimCluster,
    database: Arc<Mutex<Database>>,
    random: Rng,
}

impl Service {
    fn start(backend: BackendKind, seed: u64) -> Self {
        let database = Database { versions: [(0, 0), (1, 0)].into(), queries: Queries::Succeed };
        let database = Arc::new(Mutex::new(database));
        let shared = Arc::clone(&database);
        let load = move || query(shared.lock().unwrap().clone());
        let poller = move |(): (), cx| poll_list(cx, "feed", SECOND, load.clone());
        let kinds =
            move || ChildKinds::default().kind_fn("feed", worker)?.kind_fn(POLLER, poller.clone());

        let mut cluster = SimCluster::over(backend, MEMBERS.len(), seed, kinds).unwrap();
        let args = Args::new(&()).unwrap();
        cluster
            .start_child(ChildSpec::of_kind(POLLER.parse().unwrap(), POLLER.parse().unwrap(), args))
            .unwrap();
        cluster.run_for(5 * SECOND).unwrap();
        Self { cluster, database, random: Rng::new(seed) }
    }

    fn set_queries(&self, queries: Queries) {
        self.database.lock().unwrap().queries = queries;
    }

    /// Changes random rows for at least `time`.
    fn change_rows_for(&mut self, time: Duration) {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            let key = 1 + self.random.below(4);
            match self.random.below(3) {
                0 => self.database.lock().unwrap().versions.remove(&key),
                version => self.database.lock().unwrap().versions.insert(key, version),
            };
            self.cluster.run_for(Duration::from_millis(self.random.next_u64() % 3_000)).unwrap();
        }
    }

    /// Advances to a moment within or just after the poller's next change, if one begins soon.
    fn reach_next_change(&mut self) {
        let seen = self.cluster.trace().len();
        let is_change = |(_, fact): &(_, Fact)| matches!(fact, Fact::Asked { .. });
        for _ in 0..2_000 {
            if self.cluster.trace()[seen..].iter().any(is_change) {
                break;
            }
            self.cluster.run_for(SECOND / 1_000).unwrap();
        }
        self.cluster.run_for(Duration::from_millis(self.random.next_u64() % 10)).unwrap();
    }

    fn inject_fault(&mut self) {
        self.change_rows_for(SECOND);
        if self.random.below(2) == 0 {
            self.reach_next_change();
        }

        let Some(holder) = self.cluster.holders(POLLER).unwrap().pop() else { return };
        let lasts = self.cluster.detection() + Duration::from_secs(self.random.next_u64() % 16);
        match self.random.below(5) {
            0 => self.deploy(),
            1 => {
                self.cluster.crash(holder.as_str()).unwrap();
                self.change_rows_for(lasts);
                self.cluster.happen(Op::Boot(holder)).unwrap();
            }
            2 => {
                let others: Vec<_> =
                    MEMBERS.into_iter().filter(|it| *it != holder.as_str()).collect();
                self.cluster.cut(&[&[holder.as_str()], &others]).unwrap();
                self.change_rows_for(lasts);
                self.cluster.heal();
            }
            _ => {
                self.cluster.pause(holder.as_str(), lasts).unwrap();
                self.change_rows_for(lasts);
            }
        }
    }

    fn deploy(&mut self) {
        for member in MEMBERS {
            let deadline = self.cluster.now() + 60 * SECOND;
            while self.cluster.members().len() == MEMBERS.len() {
                assert!(self.cluster.now() < deadline, "{member} does not leave");
                // The simulator ignores this while the member is joining.
                self.cluster.drain(member, 10 * SECOND).unwrap();
                self.change_rows_for(SECOND);
            }
            self.cluster.boot(member).unwrap();
            self.change_rows_for(SECOND);
        }
    }

    /// Returns the poller and the workers.
    fn children(&mut self) -> (ChildInfo, Vec<ChildInfo>) {
        let member = self.cluster.supervisor("m0").unwrap();
        let listing = async move { member.which_children(Listing::Global).await.unwrap() };
        let mut children = self.cluster.block_on(listing).unwrap();
        (children.remove(0), children)
    }

    fn assert_follows_the_list(&mut self) {
        self.cluster.settle().unwrap();
        let (poller, workers) = self.children();
        let running: Vec<_> = workers
            .iter()
            .map(|it| (it.id.to_string(), it.app_status.as_ref().unwrap().decode().unwrap()))
            .collect();

        let versions = self.database.lock().unwrap().versions.clone();
        let listed: Vec<_> =
            versions.into_iter().map(|(key, version)| (format!("feed/{key}"), version)).collect();
        assert_eq!(running, listed);
        assert_eq!(poller.unhealthy, None);
    }

    /// Returns the revision of the stored manifest, which a list without a revision gets in its error.
    fn revision(&mut self) -> u64 {
        let member = self.cluster.supervisor("m0").unwrap();
        let mut options = ApplyOptions::default();
        options.set = Some("feed".parse().unwrap());
        options.dry_run = true;

        match self.cluster.block_on(async move { member.apply([], &options).await }).unwrap() {
            Err(ApplyError::RevisionConflict { current, .. }) => current,
            other => panic!("{other:?}"),
        }
    }

    /// Sets or removes a row, and returns the revision under which the workers follow it.
    fn change_row(&mut self, key: usize, version: Option<usize>) -> u64 {
        match version {
            Some(version) => self.database.lock().unwrap().versions.insert(key, version),
            None => self.database.lock().unwrap().versions.remove(&key),
        };

        self.cluster.run_for(10 * SECOND).unwrap();
        self.assert_follows_the_list();
        self.revision()
    }

    /// Returns the reasons for which a child has been asked to stop.
    fn stops_of(&self, id: &str) -> Vec<&str> {
        let facts = self.cluster.trace().iter().map(|(_, fact)| fact);
        facts
            .filter(|it| it.child().is_some_and(|child| child.as_str() == id))
            .filter_map(
                |it| if let Fact::StopAsked { reason, .. } = it { Some(*reason) } else { None },
            )
            .collect()
    }
}

#[test]
fn workers_reach_the_latest_list_after_faults() {
    // A thawed poller creates a worker that a newer list has pruned.
    let outdated_write = (691, BackendKind::Store);
    let random = (first_seed()..).zip(BACKENDS.into_iter().cycle()).take(by_tier(30, 1_000));

    for (seed, backend) in std::iter::once(outdated_write).chain(random) {
        println!("seed {seed} on {backend}");
        let mut service = Service::start(backend, seed);
        for _ in 0..5 {
            let queries = match service.random.below(8) {
                0 => Queries::Hang,
                1 | 2 => Queries::Fail,
                _ => Queries::Succeed,
            };
            service.set_queries(queries);
            service.inject_fault();
        }

        service.set_queries(Queries::Succeed);
        service.cluster.run_for(45 * SECOND).unwrap();
        service.assert_follows_the_list();

        let stops = service.stops_of(BYSTANDER);
        assert!(!stops.contains(&"terminated") && !stops.contains(&"replaced"), "{stops:?}");
    }
}

#[test]
fn manifest_is_written_only_around_an_empty_list_or_by_a_new_poller() {
    for backend in BACKENDS {
        let mut service = Service::start(backend, 0);
        let first = service.revision();

        assert_eq!(service.change_row(1, Some(1)), first, "a changed row on {backend}");
        assert_eq!(service.change_row(1, Some(0)), first, "a reverted row on {backend}");
        assert_eq!(service.change_row(2, Some(0)), first, "an added row on {backend}");
        assert_eq!(service.change_row(2, None), first, "a row outside the manifest on {backend}");
        assert_eq!(service.change_row(1, None), first, "a removed row on {backend}");
        assert_eq!(service.change_row(1, Some(0)), first, "a row that returns on {backend}");
        assert_eq!(service.change_row(1, None), first, "its second removal on {backend}");

        let holder = service.cluster.holders(POLLER).unwrap().remove(0);
        service.cluster.crash(holder.as_str()).unwrap();
        service.cluster.run_for(30 * SECOND).unwrap();
        service.cluster.boot(holder.as_str()).unwrap();
        service.cluster.run_for(30 * SECOND).unwrap();

        let later = service.change_row(3, Some(0));
        assert!(later > first, "a new poller on {backend}");
        assert_eq!(service.change_row(3, Some(1)), later, "its next change on {backend}");
        assert_eq!(service.change_row(3, None), later, "its next removal on {backend}");
        assert_eq!(service.change_row(0, None), later + 1, "an empty list on {backend}");
        assert_eq!(service.change_row(0, Some(0)), later + 2, "the list after it on {backend}");
    }
}

#[test]
fn failed_or_hung_query_is_reported_and_stops_no_worker() {
    let mut service = Service::start(BackendKind::Store, 0);
    for (queries, reason) in
        [(Queries::Fail, "connection refused"), (Queries::Hang, "no result within 30s")]
    {
        service.set_queries(queries);
        service.cluster.run_for(40 * SECOND).unwrap();

        let (poller, workers) = service.children();
        assert!(poller.unhealthy.unwrap().contains(reason));
        assert_eq!(workers.len(), 2);
        assert!(service.stops_of(BYSTANDER).is_empty());
    }
}

#[test]
fn unchanged_list_sends_no_request_but_undoes_a_manual_stop() {
    for backend in BACKENDS {
        let mut service = Service::start(backend, 0);
        let is_request = |(_, fact): &&(_, Fact)| matches!(fact, Fact::Asked { .. });
        let requests =
            |service: &Service| service.cluster.trace().iter().filter(is_request).count();

        let before = requests(&service);
        service.cluster.run_for(60 * SECOND).unwrap();
        assert_eq!(requests(&service), before, "{backend}");

        service.cluster.terminate_child(BYSTANDER).unwrap();
        service.cluster.run_for(5 * SECOND).unwrap();
        assert!(requests(&service) > before + 1, "the trace has the poller's requests too");
        assert_eq!(service.stops_of(BYSTANDER), ["terminated"]);
        service.assert_follows_the_list();
    }
}

#[test]
fn broken_row_halts_a_rollout_only_in_the_first_list_of_a_poller() {
    for (is_new_poller, expected) in [(false, vec![]), (true, vec!["failing-list"])] {
        let mut service = Service::start(BackendKind::Store, 0);
        let member = service.cluster.supervisor("m0").unwrap();
        if is_new_poller {
            service.set_queries(Queries::Fail);
            let member = member.clone();
            let restart = async move { member.restart_child(&POLLER.parse().unwrap()).await };
            assert!(service.cluster.block_on(restart).unwrap().unwrap());
            service.cluster.run_for(5 * SECOND).unwrap();
        }

        service.database.lock().unwrap().versions.insert(1, BROKEN);
        service.set_queries(Queries::Succeed);
        service.cluster.run_for(20 * SECOND).unwrap();
        assert!(service.children().1[1].unhealthy.is_some());

        let problems = async move {
            internal::inspect(&member, |node| node.rollout_problems()).await.unwrap()
        };
        let problems = service.cluster.block_on(problems).unwrap();
        assert_eq!(problems.iter().map(|it| it.status).collect::<Vec<_>>(), expected);
    }
}

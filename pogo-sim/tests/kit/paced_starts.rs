//! Workers of a kind with `max_starts`, in first starts, failovers, drains and joins (R52).

use std::{collections::BTreeMap, ops::Range, time::Duration};

use pogo_core::{
    node::{ChildInfo, Listing, Status},
    spec::ChildSpec,
    time::Timestamp,
};
use pogo_runtime::{Batch, Child, ChildContext, ChildKinds, Exit};
use pogo_sim::{
    kit::SimCluster,
    plan::{KIND, Op, StoreOp},
    trace_event::Fact,
};
use pogo_test_support::by_tier;
use tokio::time::timeout;

const LIMIT: usize = 4;
const SECOND: Duration = Duration::from_secs(1);
const CONNECT_TIME: Duration = SECOND;
const BACKENDS: [&str; 3] = ["store\nset mode=strict", "store", "gossip"];

fn workers() -> u32 {
    by_tier(60, 300)
}

struct Worker;

impl Child for Worker {
    /// The option `max-starts` applies to this kind.
    const KIND: &'static str = KIND;
    /// Whether the worker ever connects.
    type Args = bool;
    type State = ();

    async fn run(&self, args: bool, cx: ChildContext) -> Exit {
        let connects = args;
        if timeout(CONNECT_TIME, cx.stopping()).await.is_err() && connects {
            cx.ready();
        }
        cx.stopping().await;
        Ok(())
    }
}

struct Service(SimCluster);

impl Service {
    /// Starts three members. `m3` can join later.
    fn start(backend: &str) -> Self {
        Self::with_limit(backend, LIMIT)
    }

    fn with_limit(backend: &str, limit: usize) -> Self {
        let plan = format!(
            "seed 0\nset backend={backend}\nset max-starts={limit}\nset default-restarts=true\nset start-timeout=30000ms
            0 boot m0\n0 boot m1\n0 boot m2\n{} boot m3",
            u32::MAX
        );
        let kinds = || ChildKinds::default().kind(Worker);
        Self(SimCluster::of_plan(&plan.parse().unwrap(), kinds).unwrap())
    }

    fn add_workers(&mut self, numbers: Range<u32>, connects: bool) {
        let specs: Vec<_> =
            numbers.map(|number| ChildSpec::new::<Worker>(number, &connects).unwrap()).collect();
        self.add(specs);
    }

    fn add(&mut self, specs: Vec<ChildSpec>) {
        let member = self.0.supervisor("m0").unwrap();

        let outcomes =
            self.0.block_on(async move { member.start_children(specs, Batch::AllOrNothing).await });
        assert!(outcomes.unwrap().iter().all(Result::is_ok));
    }

    fn children(&mut self) -> Vec<ChildInfo> {
        let member = self.0.supervisor("m0").unwrap();
        self.0
            .block_on(async move { member.which_children(Listing::Global).await })
            .unwrap()
            .unwrap()
    }

    fn await_running(&mut self, count: u32, within: Duration) {
        let deadline = self.0.now() + within;
        loop {
            let children = self.children();
            let running = children.iter().filter(|child| child.status == Status::Running);
            if running.count() == count as usize {
                return;
            }

            assert!(self.0.now() < deadline, "{children:#?}");
            self.0.run_for(SECOND).unwrap();
        }
    }

    /// Returns the most runs that one process has had between launch and readiness.
    fn most_starts(&self) -> usize {
        let mut starting = BTreeMap::<_, Vec<_>>::new();
        let mut most = 0;

        for (_, fact) in self.0.trace() {
            if let Fact::Started(started) = fact {
                let runs = starting.entry(&started.host).or_default();
                runs.push((started.boot, started.run));
                runs.retain(|(boot, _)| *boot == started.boot);
                most = most.max(runs.len());
            } else if let Fact::Ready { host, run, .. } | Fact::Exited { host, run, .. } = fact {
                starting.entry(host).or_default().retain(|(_, other)| other != run);
            }
        }
        most
    }

    /// Returns the longest time from the stop of a worker until it was ready again.
    fn longest_downtime(&self) -> Duration {
        let mut stopped = BTreeMap::<_, Timestamp>::new();
        let mut longest = Duration::ZERO;

        for (at, fact) in self.0.trace() {
            if let Fact::StopAsked { child, .. } = fact {
                stopped.entry(child).or_insert(*at);
            } else if let Fact::Ready { child, .. } = fact
                && let Some(since) = stopped.remove(child)
            {
                longest = longest.max(at.since(since));
            }
        }
        longest
    }
}

#[test]
fn no_member_exceeds_the_limit_and_a_planned_move_stops_no_worker_that_would_wait() {
    for backend in BACKENDS {
        let mut service = Service::start(backend);
        let enough_time = 30 * SECOND + CONNECT_TIME * workers() / 3;
        service.add_workers(0..workers(), true);
        service.await_running(workers(), enough_time);

        service.0.boot("m3").unwrap();
        service.0.run_for(enough_time).unwrap();
        service.0.drain("m1", enough_time).unwrap();
        service.0.run_for(enough_time).unwrap();
        service.await_running(workers(), Duration::ZERO);

        let downtime = service.longest_downtime();
        println!("{backend:?}: a worker was down for at most {downtime:?}");
        assert!((CONNECT_TIME..=2 * CONNECT_TIME).contains(&downtime), "{backend}");

        service.0.crash("m2").unwrap();
        service.0.run_for(enough_time).unwrap();
        service.await_running(workers(), enough_time);
        assert_eq!(service.most_starts(), LIMIT, "{backend}");
    }
}

#[test]
fn hanging_workers_starve_no_others() {
    let mut service = Service::start("store");
    for member in ["m1", "m2"] {
        service.0.drain(member, SECOND).unwrap();
    }
    service.0.run_for(5 * SECOND).unwrap();

    // At first they take every place, until their start timeout.
    service.add_workers(0..4, false);
    service.add_workers(4..20, true);
    service.await_running(16, 45 * SECOND);

    // Their retries leave half of the places.
    service.0.run_for(50 * SECOND).unwrap();
    service.add_workers(20..30, true);
    service.await_running(26, 7 * SECOND);
    assert_eq!(service.most_starts(), LIMIT);
}

#[test]
fn hanging_workers_take_turns_with_a_drain_at_a_single_place() {
    let mut service = Service::with_limit("store", 1);
    service.0.drain("m2", SECOND).unwrap();
    service.add_workers(0..12, true);
    service.await_running(12, 30 * SECOND);
    service.add_workers(12..20, false);
    service.0.run_for(300 * SECOND).unwrap();

    // Each worker that moves waits for at most one start timeout.
    service.0.drain("m1", 1_000 * SECOND).unwrap();
    service.0.run_for(900 * SECOND).unwrap();

    let children = service.children();
    assert!(
        children
            .iter()
            .all(|child| child.member.as_ref().is_some_and(|name| name.as_str() == "m0")),
        "{children:#?}"
    );
    service.await_running(12, SECOND);
    assert_eq!(service.most_starts(), 1);
}

/// The moves wait for the hanging worker, which delays their group. Its retry must not wait for them in turn.
#[test]
fn move_that_waits_for_its_group_reserves_no_place() {
    let replica = |number: u32, connects: bool| {
        ChildSpec::new::<Worker>(number, &connects).unwrap().spread("web")
    };
    let mut service = Service::with_limit("store", 1);
    service.0.drain("m2", SECOND).unwrap();
    service.add_workers(0..8, false);
    service.0.run_for(300 * SECOND).unwrap();
    service.add((10..14).map(|number| replica(number, true)).collect());
    service.await_running(4, 120 * SECOND);

    service.add(vec![replica(14, false)]);
    service.0.drain("m1", 3_000 * SECOND).unwrap();
    service.0.run_for(1_500 * SECOND).unwrap();

    let children = service.children();
    let is_on_m0 =
        |child: &ChildInfo| child.member.as_ref().is_some_and(|name| name.as_str() == "m0");
    assert!(children.iter().all(is_on_m0), "{children:#?}");
    service.await_running(4, SECOND);
    assert_eq!(service.most_starts(), 1);
}

#[test]
fn crashes_are_not_attributed_to_waiting_workers() {
    let mut service = Service::start("store");
    service.add_workers(0..300, true);

    for _ in 0..3 {
        for member in ["m1", "m2"] {
            service.0.crash(member).unwrap();
        }
        service.0.run_for(SECOND).unwrap();
        for member in ["m1", "m2"] {
            service.0.boot(member).unwrap();
        }
        service.0.run_for(12 * SECOND).unwrap();
    }

    let children = service.children();
    assert!(children.iter().filter(|child| child.awaits_turn()).count() > 50);
    let is_delayed = |child: &&ChildInfo| {
        matches!(child.status, Status::Quarantined { .. } | Status::Backoff { .. })
    };
    for child in children.iter().filter(is_delayed) {
        let is_start =
            |fact: &Fact| matches!(fact, Fact::Started(started) if started.child == child.id);
        let starts = service.0.trace().iter().filter(|(_, fact)| is_start(fact)).count();
        assert!(starts >= 2, "{child:?}");
    }
    service.await_running(300, 300 * SECOND);
}

#[test]
fn waiting_workers_start_during_an_outage_of_the_store() {
    let mut service = Service::start("store");
    service.add_workers(0..60, true);
    service.0.run_for(2 * SECOND).unwrap();

    service.0.happen(Op::Store(StoreOp::Outage(true))).unwrap();
    service.0.run_for(30 * SECOND).unwrap();

    // Only the workers whose turn had just come wait for the store, to publish that they start.
    let ready = service.0.trace().iter().filter(|(_, fact)| matches!(fact, Fact::Ready { .. }));
    assert!(ready.count() >= 60 - 3 * LIMIT);
    assert_eq!(service.most_starts(), LIMIT);
}

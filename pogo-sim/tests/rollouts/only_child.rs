//! A kind's only child tries two other members if it keeps failing, and no member becomes unready for that (R31).

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    node::{Explanation, Status},
    spec::{ChildSpec, Exclusivity},
};
use pogo_runtime::{
    Child, ChildContext, ChildKinds, Exit,
    internal::{self, TrialStage},
};
use pogo_sim::{
    kit::SimCluster,
    plan::{Op, StoreOp},
    trace_event::Fact,
};
use pogo_test_support::{by_tier, seeds_or};
use tokio::time::timeout;

const ID: &str = "relay/1";
const SECOND: Duration = Duration::from_secs(1);
const BACKENDS: [&str; 3] = ["store", "hub", "gossip\nset quorum=2"];

/// What the relay does on a member that cannot reach the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symptom {
    /// The run is ready at once, as a function is, and therefore seems to run well until it fails.
    FailsWhenReady,
    FailsBeforeReady,
    NeverReady,
    StopsMakingProgress,
    /// The run continues, like a schedule or a poller whose work fails.
    Unhealthy,
}

#[derive(Debug, Default)]
struct Environment {
    symptoms: BTreeMap<MemberName, Symptom>,
    is_busy: bool,
}

struct Relay(Arc<Mutex<Environment>>);

impl Child for Relay {
    const KIND: &'static str = "relay";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext<()>) -> Exit {
        let symptom = || self.0.lock().unwrap().symptoms.get(cx.member()).copied();
        match symptom() {
            Some(Symptom::FailsBeforeReady) => return Err("cannot reach the broker".into()),
            Some(Symptom::NeverReady) => pending().await,
            _ => cx.ready(),
        }

        let watchdog = cx.watchdog(5 * SECOND);
        let mut guard = None;
        while timeout(2 * SECOND, cx.stopping()).await.is_err() {
            match symptom() {
                None => {}
                Some(Symptom::Unhealthy) => cx.set_unhealthy("cannot reach the broker"),
                Some(Symptom::StopsMakingProgress) => pending().await,
                Some(_) => return Err("the connection broke".into()),
            }
            watchdog.progress();

            if !self.0.lock().unwrap().is_busy {
                guard = None;
            } else if guard.is_none() {
                guard = cx.busy().await.ok();
            }
        }
        Ok(())
    }
}

struct Service {
    sim: SimCluster,
    members: Vec<MemberName>,
    environment: Arc<Mutex<Environment>>,
    /// The length of the trace when the relay had settled on its first member.
    settled_at: usize,
}

impl Service {
    fn start(backend: &str, members: usize, seed: u64) -> Self {
        Self::with_mode(backend, members, seed, Exclusivity::Singleton)
    }

    /// Starts the members with the default restart policy. Each then restarts, so that it is still on trial.
    fn with_mode(backend: &str, members: usize, seed: u64, mode: Exclusivity) -> Self {
        let members: Vec<MemberName> =
            (0..members).map(|number| format!("m{number}").parse().unwrap()).collect();
        let mut plan = format!(
            "seed {seed}\nset backend={backend}\nset default-restarts=true\nset start-timeout=30000ms"
        );
        plan.extend(members.iter().map(|member| format!("\n0 boot {member}")));

        let environment = Arc::<Mutex<Environment>>::default();
        let shared = Arc::clone(&environment);
        let kinds = move || ChildKinds::default().kind(Relay(Arc::clone(&shared)));
        let mut sim = SimCluster::of_plan(&plan.parse().unwrap(), kinds).unwrap();
        sim.start_child(ChildSpec::new::<Relay>(1, &()).unwrap().exclusivity(mode)).unwrap();
        sim.settle().unwrap();

        let mut service = Self { sim, members, environment, settled_at: 0 };
        for member in service.explain().order.iter().take(3).rev() {
            service.restart(member);
        }
        service.sim.run_for(15 * SECOND).unwrap();
        service.settled_at = service.sim.trace().len();
        service
    }

    fn restart(&mut self, member: &MemberName) {
        self.sim.drain(member.as_str(), 20 * SECOND).unwrap();
        while self.sim.members().contains(member) {
            self.sim.run_for(SECOND).unwrap();
        }
        self.sim.boot(member.as_str()).unwrap();
        self.sim.run_for(3 * SECOND).unwrap();
    }

    fn explain(&mut self) -> Explanation {
        let supervisor = self.sim.supervisor("m0").unwrap();
        let explanation = self.sim.block_on(async move { supervisor.explain(&id()).await });
        explanation.unwrap().unwrap().unwrap()
    }

    fn holder(&mut self) -> MemberName {
        self.explain().child.member.unwrap()
    }

    fn cut_off(&self, members: &[MemberName], symptom: Symptom) {
        let symptoms = members.iter().map(|member| (member.clone(), symptom));
        self.environment.lock().unwrap().symptoms = symptoms.collect();
    }

    fn cut_off_holder(&mut self, symptom: Symptom) -> MemberName {
        let holder = self.holder();
        self.cut_off(std::slice::from_ref(&holder), symptom);
        holder
    }

    fn repair(&self) {
        self.environment.lock().unwrap().symptoms.clear();
    }

    /// Advances time, and asserts once per second that every member is ready and none is listed as `rejecting`.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.sim.run_for(SECOND).unwrap();

            let names = self.members.iter().map(MemberName::as_str);
            let supervisors: Vec<_> =
                names.map(|name| self.sim.supervisor(name).unwrap()).collect();
            let probes = supervisors.into_iter().map(async |supervisor| {
                let stage =
                    internal::inspect(&supervisor, |node| node.probe_stage()).await.unwrap();
                (
                    stage,
                    internal::inspect(&supervisor, |node| node.rollout_problems()).await.unwrap(),
                )
            });
            let verdicts = self.sim.block_on(futures_util::future::join_all(probes)).unwrap();

            for (member, (stage, problems)) in self.members.iter().zip(verdicts) {
                let is_ready = !matches!(stage, TrialStage::Waiting | TrialStage::Failing);
                let now = self.sim.now();
                assert!(
                    is_ready && problems.is_empty(),
                    "{member} at {now:?}: {stage:?} {problems:?}"
                );
            }
        }
    }

    /// Returns the member of each start since the relay settled.
    fn starts(&self) -> Vec<MemberName> {
        let starts = self.sim.trace()[self.settled_at..].iter().filter_map(|(_, fact)| {
            let Fact::Started(started) = fact else { return None };
            Some(started.host.clone())
        });
        starts.collect()
    }

    /// Returns the members to which the relay has moved from `first`.
    fn moves(&self, first: &MemberName) -> Vec<MemberName> {
        let mut holders = vec![first.clone()];
        holders.extend(self.starts());
        holders.dedup();
        holders.split_off(1)
    }

    fn runs_on(&mut self, member: &MemberName) -> bool {
        let child = self.explain().child;
        child.status == Status::Running && child.member.as_ref() == Some(member)
    }
}

fn id() -> ChildId {
    ID.parse().unwrap()
}

/// Checks an outage of ten minutes on all members, and the three minutes after it.
fn check_common_outage(mut service: Service, symptom: Symptom) {
    let order = service.explain().order;
    service.cut_off(&service.members, symptom);
    service.pass(600);
    assert_eq!(service.moves(&order[0]), order[1..3], "{symptom:?}");

    // The relay returns to its first member directly, after it has proven itself on the third.
    service.repair();
    service.pass(180);
    assert_eq!(service.moves(&order[0])[2..], order[..1], "{symptom:?}");
    assert!(service.runs_on(&order[0]));
    assert_eq!(service.explain().rejected, []);
}

#[test]
fn common_outage_among_thirty_members_costs_two_moves_and_no_readiness() {
    for seed in seeds_or(0..by_tier(1, 10)) {
        let backend = if seed % 2 == 0 { "store" } else { "hub" };
        check_common_outage(Service::start(backend, 30, seed), Symptom::FailsWhenReady);
    }
}

#[test]
fn common_outage_costs_two_moves_whatever_the_symptom() {
    check_common_outage(Service::start("store", 4, 0), Symptom::FailsBeforeReady);
    check_common_outage(Service::start("hub", 4, 0), Symptom::NeverReady);
    check_common_outage(Service::start(BACKENDS[2], 3, 0), Symptom::StopsMakingProgress);
}

#[test]
fn relay_leaves_a_broken_member_which_stays_ready_during_its_retries() {
    let symptoms = [Symptom::FailsWhenReady, Symptom::NeverReady, Symptom::FailsBeforeReady];
    for (backend, symptom) in BACKENDS.into_iter().zip(symptoms) {
        let mut service = Service::start(backend, 3, 0);
        let second = service.explain().order[1].clone();
        let first = service.cut_off_holder(symptom);
        service.pass(70);
        assert!(service.runs_on(&second), "{symptom:?}");

        // Each retry is a move to the broken member and back. Their delays grow.
        service.pass(600);
        let moves = service.moves(&first);
        assert!((3..=7).contains(&moves.len()), "{symptom:?}: {moves:?}");
        assert_eq!(BTreeSet::from_iter(moves), [first, second].into());
    }
}

#[test]
fn relay_leaves_its_third_member_once_the_first_may_work_again() {
    let mut service = Service::start("hub", 3, 0);
    let order = service.explain().order;
    service.cut_off(&order, Symptom::FailsWhenReady);
    service.pass(200);

    // The relay is quarantined by the time of the retry, and waits for up to 150 s more.
    service.cut_off(&order[2..], Symptom::FailsWhenReady);
    service.pass(1_000);
    assert!(service.runs_on(&order[0]));
}

#[test]
fn unhealthy_run_stays_on_its_member() {
    let mut service = Service::start("hub", 3, 0);
    service.cut_off_holder(Symptom::Unhealthy);
    service.pass(120);
    assert_eq!(service.starts(), []);
}

#[test]
fn return_waits_for_a_busy_relay_and_its_failure_is_still_no_fault() {
    let mut service = Service::start("store", 3, 0);
    let first = service.cut_off_holder(Symptom::FailsWhenReady);
    service.environment.lock().unwrap().is_busy = true;
    service.pass(300);
    assert_eq!(service.moves(&first).len(), 1);

    service.environment.lock().unwrap().is_busy = false;
    service.pass(30);
    assert_eq!(service.moves(&first).len(), 3);
}

#[test]
fn relay_stays_on_its_member_while_the_store_is_down_or_full() {
    for (fault, end) in
        [(StoreOp::Outage(true), None), (StoreOp::Full(true), Some(StoreOp::Full(false)))]
    {
        let mut service = Service::with_mode("store", 3, 0, Exclusivity::Available);
        let first = service.cut_off_holder(Symptom::FailsWhenReady);
        service.sim.happen(Op::Store(fault)).unwrap();
        service.sim.run_for(100 * SECOND).unwrap();

        // A restart needs no store during an outage, but waits for a full store to accept its report.
        service.repair();
        if let Some(end) = end {
            service.sim.happen(Op::Store(end)).unwrap();
        }
        service.sim.run_for(40 * SECOND).unwrap();
        assert_eq!(service.sim.holders(ID).unwrap(), std::slice::from_ref(&first));
        assert_eq!(service.moves(&first), []);
    }
}

#[test]
fn restart_or_pause_ends_the_rejections() {
    let via: MemberName = "m0".parse().unwrap();
    let restart = vec![Op::Restart { via: via.clone(), child: id() }];
    let pause = vec![
        Op::PauseChild { via: via.clone(), child: id() },
        Op::ResumeChild { via, child: id() },
    ];

    for requests in [restart, pause] {
        let mut service = Service::start("store", 3, 0);
        let first = service.holder();
        service.cut_off(&service.members, Symptom::FailsBeforeReady);
        service.pass(120);
        assert_eq!(service.explain().rejected.len(), 2);

        service.repair();
        for request in requests {
            service.sim.happen(request).unwrap();
            service.pass(5);
        }
        assert_eq!(service.explain().rejected, []);
        assert!(service.runs_on(&first));
    }
}

#[test]
fn cordoned_member_keeps_its_failing_relay() {
    let mut service = Service::start("hub", 3, 0);
    let member = service.cut_off_holder(Symptom::FailsWhenReady);
    service.sim.happen(Op::Cordon { via: member.clone(), member: member.clone() }).unwrap();
    service.pass(120);
    assert_eq!(service.moves(&member), []);
}

#[test]
fn next_process_of_a_broken_member_fails_its_trial() {
    let mut service = Service::start("store", 3, 0);
    let member = service.cut_off_holder(Symptom::FailsBeforeReady);
    while service.holder() == member {
        service.pass(1);
    }

    // The relay has just proven itself elsewhere, and the retry has not begun.
    service.pass(61);
    service.restart(&member);
    service.sim.run_for(5 * SECOND).unwrap();

    let supervisor = service.sim.supervisor(member.as_str()).unwrap();
    let stage = service
        .sim
        .block_on(async move { internal::inspect(&supervisor, |node| node.probe_stage()).await });
    assert_eq!(stage.unwrap().unwrap(), TrialStage::Failing);
}

//! A long run with default settings that a deploy, a crash or an outage interrupts, in virtual time.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use pogo_core::{
    id::MemberName,
    spec::{ChildSpec, Exclusivity},
};
use pogo_runtime::{Child, ChildContext, ChildKinds, Exit};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op, StoreOp},
};
use tokio::time::timeout;

use crate::{Run, Schedule, ScheduleState};

const SECOND: Duration = Duration::from_secs(1);
const RUN_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Ledger {
    begun: Vec<(SystemTime, MemberName)>,
    finished: Vec<SystemTime>,
}

/// A job whose argument is whether its runs follow a stop request.
#[derive(Clone, Default)]
struct Report(Arc<Mutex<Ledger>>);

impl Child for Report {
    const KIND: &'static str = "report";
    type Args = bool;
    type State = ScheduleState;

    async fn run(&self, args: bool, cx: ChildContext<ScheduleState>) -> Exit {
        let job = |run: Run| {
            self.0.lock().unwrap().begun.push((run.due(), cx.member().clone()));
            async move {
                let stop = async { if args { run.stopping().await } else { pending().await } };
                if timeout(RUN_TIME, stop).await.is_ok() {
                    return Err("it was asked to stop".into());
                }
                self.0.lock().unwrap().finished.push(run.due());
                Ok(())
            }
        };
        Schedule::new("@every 5m")?.run(&cx, job).await
    }
}

impl Report {
    /// Starts three members, and returns once a run has begun, with its due time and member.
    fn begin(&self, follows_stop: bool) -> (SimCluster, SystemTime, MemberName) {
        let job = self.clone();
        let kinds = move || ChildKinds::default().kind(job.clone());
        let mut cluster = SimCluster::over(BackendKind::Store, 3, 0, kinds).unwrap();
        let spec = ChildSpec::new::<Self>("sales", &follows_stop).unwrap();
        cluster.start_child(spec.exclusivity(Exclusivity::Strict)).unwrap();

        for _ in 0..360 {
            cluster.run_for(SECOND).unwrap();
            if let Some((due, member)) = self.0.lock().unwrap().begun.first().cloned() {
                return (cluster, due, member);
            }
        }
        panic!("no run has begun");
    }
}

#[test]
fn interrupted_run_is_repeated_and_finishes_once() {
    let faults: [fn(MemberName) -> Vec<Op>; 3] = [
        |member| vec![Op::Drain { member, deadline: 10 * SECOND }],
        |member| vec![Op::Crash { member, silent: true }],
        |_| vec![Op::Store(StoreOp::Outage(true)), Op::Store(StoreOp::Outage(false))],
    ];

    for follows_stop in [false, true] {
        for (index, fault) in faults.iter().enumerate() {
            let report = Report::default();
            let (mut cluster, due, member) = report.begin(follows_stop);
            for step in fault(member) {
                cluster.happen(step).unwrap();
                cluster.run_for(25 * SECOND).unwrap();
            }
            cluster.run_for(2 * RUN_TIME).unwrap();

            let ledger = report.0.lock().unwrap();
            assert_eq!(ledger.begun.len(), 2, "fault {index}, {follows_stop}: {ledger:?}");
            assert_eq!(ledger.finished, [due], "fault {index}, {follows_stop}: {ledger:?}");
        }
    }
}

//! Singletons under random faults, on every backend model. On gossip, some runs first change the size of the quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo::{ChildKinds, prelude::*};
use pogo_sim::kit::FaultTest;
use pogo_test_support::by_tier;
use tokio::{sync::mpsc, time::timeout};

use crate::{report::Report, run_seeds};

/// The latest run for each tenant, and the tenants for which an earlier run has worked afterwards.
#[derive(Default)]
struct Runs {
    latest: BTreeMap<u8, u32>,
    overlaps: BTreeSet<u8>,
}

struct Worker(Arc<Mutex<Runs>>);

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = u8;
    type State = ();

    async fn run(&self, args: u8, cx: ChildContext) -> Exit {
        let lock = || self.0.lock().expect("no panic under this lock");
        let run = *lock().latest.entry(args).and_modify(|it| *it += 1).or_default();
        cx.ready();
        while timeout(Duration::from_millis(250), cx.stopping()).await.is_err() {
            let mut runs = lock();
            if runs.latest.get(&args) != Some(&run) {
                runs.overlaps.insert(args);
            }
        }
        Ok(())
    }
}

fn workers(tenants: [u8; 2]) -> [ChildSpec; 2] {
    tenants.map(|it| {
        ChildSpec::new::<Worker>(it, &it).expect("a valid spec").exclusivity(Exclusivity::Singleton)
    })
}

#[test]
fn singletons_of_sets_and_schedules_never_overlap() {
    run_seeds(by_tier(16, 1_000), |seed| {
        let (outbox, mut sent) = mpsc::unbounded_channel();
        let runs = Arc::<Mutex<Runs>>::default();
        let shared = Arc::clone(&runs);
        let kinds = move || {
            ChildKinds::default()
                .kind(Worker(Arc::clone(&shared)))?
                .kind(Report { outbox: outbox.clone() })
        };
        let job = ChildSpec::new::<Report>("sales", &())?.exclusivity(Exclusivity::Singleton);
        let test =
            FaultTest::new(seed, kinds).declare("fixed", [job]).declare("fixed", workers([0, 1]));
        let report = test.apply("tenants", workers([2, 3])).run()?;

        let mut reported = BTreeSet::new();
        let repeated = iter::from_fn(|| sent.try_recv().ok()).find(|due| !reported.insert(*due));
        let overlap = runs.lock().expect("no panic under this lock").overlaps.pop_first();
        // A store that loses data also loses its claims.
        if !report.has_lost_data && (repeated.is_some() || overlap.is_some()) {
            return Err(
                format!("repeated report: {repeated:?}, overlapping tenant: {overlap:?}").into()
            );
        }
        Ok(report)
    });
}

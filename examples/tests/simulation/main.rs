//! Runs the examples' own source under random faults. `POGO_SEEDS=7,1000..2000` selects other seeds.

#![expect(clippy::expect_used, reason = "a test fails by panicking")]

mod account;
mod cancellations;
mod cart;
mod consistency;
mod fatal_transfers;
mod fencing;
mod journal;
#[path = "../../service_monitor/monitor.rs"]
#[expect(clippy::print_stdout, reason = "the example prints its alerts")]
mod monitor;
mod outbox;
mod recipes;
#[path = "../../scheduled_job/report.rs"]
mod report;
mod session;
mod singletons;
mod transfers;
#[path = "../../wallet/wallet.rs"]
mod wallet;
mod watches;

use std::{
    collections::BTreeSet, env, error::Error, iter, ops::Range, process::Command, sync::Arc,
};

use pogo::{ChildKinds, ChildSpec, Exclusivity, entity::Entity};
use pogo_sim::kit::{Entities, FaultReport, FaultTest};
use pogo_test_support::{by_tier, seeds};
use tokio::sync::mpsc;

use self::{
    fencing::Clerk,
    journal::Journal,
    monitor::ServiceMonitor,
    report::Report,
    session::Session,
    wallet::{Wallet, WalletRef},
};

/// Write `n` deposits 4^n cents, so digit `n` of the balance in base 4 counts how often it was applied.
fn deposits(balance: u64) -> Vec<u32> {
    (0..32).flat_map(|n| (0..(balance >> (2 * n)) % 4).map(move |_| n)).collect()
}

fn wallets() -> Entities<Wallet> {
    let stored = |wallet: Wallet| deposits(serde_json::json!(wallet).as_u64().expect("a balance"));
    Entities::new(|it, n| WalletRef::from(it).deposit(4_u32.pow(n)).into(), stored)
        .reading(|it| WalletRef::from(it).balance().into(), deposits)
        .with(|model| model.max_writes = 16)
        .with(|model| model.children = 4)
}

fn monitors(hosts: Range<u8>) -> impl Iterator<Item = ChildSpec> {
    hosts.map(|it| {
        ChildSpec::new::<ServiceMonitor>(it, &[127, 0, 0, it].into()).expect("a valid spec")
    })
}

fn run(seed: u64) -> Result<FaultReport, Box<dyn Error>> {
    let (outbox, mut sent) = mpsc::unbounded_channel();
    let database = fencing::Shared::default();
    let shared = Arc::clone(&database);
    let kinds = move || {
        ChildKinds::default()
            .kind(Wallet::kind())?
            .kind(Journal::kind(false))?
            .kind(Session)?
            .kind(ServiceMonitor { probe: Box::new(|_| Box::pin(async { true })) })?
            .kind(Report { outbox: outbox.clone() })?
            .kind(Clerk::new(&shared, true))
    };
    let test = FaultTest::new(seed, kinds)
        .clients(wallets())
        .clients(Journal::workload())
        .clients(Session);
    let mode = test.exclusivity();
    let report = test
        .declare("service", [ChildSpec::new::<Report>("sales", &())?])
        .declare(
            "service",
            ChildSpec::new::<Clerk>(1, &()).ok().filter(|_| mode == Exclusivity::Strict),
        )
        .declare("service", monitors(1..3))
        .apply("tenants", monitors(3..5))
        .run()?;

    if mode != Exclusivity::Available && !report.has_lost_data {
        let mut reported = BTreeSet::new();
        if let Some(due) = iter::from_fn(|| sent.try_recv().ok()).find(|due| !reported.insert(*due))
        {
            return Err(format!("the report for {due:?} was sent twice").into());
        }
    }
    if database.lock().expect("no panic under this lock").losses > 0 {
        return Err("an outdated clerk has overwritten its successor".into());
    }
    Ok(report)
}

/// Runs `count` seeds, or those of `POGO_SEEDS`. All of them must pass.
#[expect(clippy::panic, clippy::print_stdout, reason = "only tests call this")]
fn run_seeds(
    count: u64,
    run: impl Fn(u64) -> Result<FaultReport, Box<dyn Error>>,
) -> Vec<FaultReport> {
    let mut failures = Vec::new();
    let mut reports = Vec::new();
    for seed in seeds(count) {
        match run(seed) {
            Ok(report) => {
                println!("seed {seed}: {report:?}");
                reports.push(report);
            }
            Err(error) if env::var_os("POGO_SEEDS").is_none() => panic!("seed {seed}: {error}"),
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    reports
}

/// Returns the error of the first seed that fails.
fn first_failure(test: fn(u64) -> FaultTest) -> String {
    (0..500).find_map(|seed| test(seed).run().err()).expect("a seed finds the bug").to_string()
}

#[test]
fn examples_keep_their_guarantees() {
    let reports = run_seeds(by_tier(24, 1_000), run);
    assert!(reports.iter().any(|it| it.kept > 0), "no write was acknowledged");
    assert!(reports.iter().all(|it| it.undecided == 0), "a history was too complex to judge");
}

/// Seeds that have found a rare bug.
#[test]
fn rare_cases_keep_their_guarantees() {
    for (seed, case) in [
        (40, "an outdated run completes, although it has not seen an acknowledged write"),
        (85, "a member leaves a quorum that another has just joined"),
        (725, "a joiner receives a child before it has read its probe results"),
        (3293, "the clock is set back while an alarm is delivered"),
        (100_718, "a strict child has run elsewhere while this member waited for its claim"),
        (103_092, "an owner forwards a child whose idle mark is on its way"),
        (206_467, "the release of the first quorum child overtakes its spec"),
        (700_018, "the clock is set back while an alarm waits at the gate"),
        (712_145, "a new member lets a session expire from a restored backup"),
        (719_861, "a non-voter regains its quorum while no child waits for it"),
    ] {
        run(seed).expect(case);
    }
}

/// Tokio seeds its own randomness differently in each process.
#[test]
fn same_seed_gives_the_same_run_in_another_process() {
    let output = Command::new(env::current_exe().expect("the path of this test"))
        .args(["--exact", "examples_keep_their_guarantees", "--nocapture"])
        .env("POGO_SEEDS", format!("0..{}", by_tier(3, 200)))
        .output()
        .expect("this test starts again");
    let output = String::from_utf8_lossy(&output.stdout);
    for seed in 0..by_tier(3, 200) {
        let line = format!("seed {seed}: {:?}", run(seed).expect("the seed passes"));
        assert!(output.contains(&line), "the other process has not printed {line}");
    }
}

#[test]
fn manual_shows_the_tested_source() {
    let shows =
        |page: &str, source: &str| page.contains(source.split_once("\n\n").expect("a header").1);
    assert!(shows(include_str!("../../../docs/library/testing.md"), include_str!("cart.rs")));
}

#[test]
fn workload_of_an_unregistered_kind_is_refused() {
    let error =
        FaultTest::new(0, || Ok(ChildKinds::default())).clients(wallets()).run().unwrap_err();
    assert!(error.to_string().contains(r#""wallet" is not registered"#), "{error}");
}

#[test]
fn run_that_tests_nothing_fails() {
    let test = |seed| FaultTest::new(seed, || ChildKinds::default().kind(Wallet::kind()));
    assert!(test(0).run().unwrap_err().to_string().contains("has no children"));
    // Seed 2 is a rolling restart, and an empty wallet rejects every withdrawal.
    let overdrafts = Entities::new(
        |it, _| WalletRef::from(it).withdraw(1).into(),
        |_: Wallet| Vec::<u32>::new(),
    );
    let error = test(2).clients(overdrafts).run().unwrap_err();
    assert!(error.to_string().contains("every write was rejected"), "{error}");
}

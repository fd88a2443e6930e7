//! Mutation testing: each injected bug must fail a check within its seed budget.
//!
//! A surviving mutant reveals a weak check. Run with
//! `RUSTFLAGS="--cfg pogo_mutants" cargo test -p pogo-sim --target-dir target/mutants --test main
//! mutants -- --nocapture`; the resulting table is in `MUTANTS.md`.

mod plans;
mod table;

use std::{
    collections::BTreeSet,
    fs,
    num::NonZeroUsize,
    panic,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use pogo_core::mutant::plant;
use pogo_sim::{
    runner::run_seed,
    scenario::{self, cluster},
    world::run_plan,
};

use self::table::{MUTANTS, Mutant, Over};
use crate::exact::saved_plan;

/// The invariant that detected a mutant, and the number of seeds needed.
#[derive(Debug)]
struct Found {
    law: &'static str,
    seeds: u64,
}

/// Returns the check that a run violates.
fn run(over: Over, seed: u64) -> Option<&'static str> {
    let outcome = match over {
        Over::Scenario(name, backend) => run_seed(scenario::find(name).unwrap(), backend, seed),
        Over::Cluster(shape) => run_plan(&cluster::plan(shape, seed)),
        Over::Profile(profile, backend) => {
            run_plan(&cluster::profiles::plan(profile, backend, seed))
        }
        Over::Plan(text) => run_plan(&format!("seed {seed}\n{text}").parse().unwrap()),
        Over::Saved(name) => run_plan(&saved_plan(name).parse().unwrap()),
        Over::Test(test) => return panic::catch_unwind(test).err().map(|_| "exact result"),
    };

    outcome.violation.map(|(_, violation)| violation.law)
}

/// Like [`run`], but a panic counts as a failed consistency check.
fn violated_invariant(over: Over, seed: u64) -> Option<&'static str> {
    panic::catch_unwind(|| run(over, seed)).unwrap_or(Some("S12 local consistency"))
}

/// Searches for a seed that fails with the mutant and passes without it.
fn find(mutant: &Mutant) -> Option<Found> {
    (0..mutant.within).find_map(|seed| {
        plant(Some(mutant.name));
        let law = violated_invariant(mutant.over, seed);
        plant(None);
        let law = law?;
        let is_due_to_it = violated_invariant(mutant.over, seed).is_none();
        is_due_to_it.then_some(Found { law, seeds: seed + 1 })
    })
}

#[test]
fn each_mutant_violates_an_invariant_within_its_seed_budget() {
    let only = std::env::var("MUTANT").ok();
    let chosen: Vec<&Mutant> = MUTANTS
        .iter()
        .filter(|it| only.as_deref().is_none_or(|only| it.name.contains(only)))
        .collect();
    // Mutants are expected to panic, so hide their panic messages.
    panic::set_hook(Box::new(|_| {}));
    let jobs = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(mutant) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let row = find(mutant);
                    eprintln!("{}: {row:?}", mutant.name);
                    found.lock().unwrap().push((mutant.name, row));
                }
            });
        }
    });
    drop(panic::take_hook());
    let found = found.into_inner().unwrap();
    println!("| mutant | what it breaks | runs over | detected by | seeds | at most |");
    println!("|---|---|---|---|---|---|");
    let mut missed = Vec::new();
    for mutant in chosen {
        let row = found.iter().find(|(name, _)| *name == mutant.name);
        let Mutant { name, breaks, over, within } = mutant;
        if let Some((_, Some(Found { law, seeds }))) = row {
            println!("| {name} | {breaks} | {over} | {law} | {seeds} | {within} |");
        } else {
            println!("| {name} | {breaks} | {over} | **none** | | {within} |");
            missed.push(name);
        }
    }
    assert!(missed.is_empty(), "no invariant detects {missed:?}");
}

#[test]
fn mutant_table_matches_the_source_and_the_docs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut planted = BTreeSet::new();
    for dir in
        ["pogo-core/src/node", "pogo-core/src/history", "pogo-gossip/src", "pogo-sim/src/store"]
    {
        collect(&root.join(dir), &mut planted);
    }
    // The mutants on that page are detected by ordinary tests, not by the simulator.
    let others = fs::read_to_string(root.join("design/mutation-tests.md")).unwrap();
    planted.retain(|name| !others.contains(&format!("\n| {name} |")));
    let rows: BTreeSet<String> = MUTANTS.iter().map(|mutant| mutant.name.to_owned()).collect();
    assert_eq!(planted, rows);
    let page = fs::read_to_string(root.join("pogo-sim/MUTANTS.md")).unwrap();
    for name in rows {
        assert!(page.contains(&format!("| {name} |")), "{name} has no row in MUTANTS.md");
    }
}

/// Collects the names of the mutants in all files under `dir`.
fn collect(dir: &Path, planted: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, planted);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let names = text.split("is_mutated(\"").skip(1);
            planted.extend(names.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        }
    }
}

//! A workload of shopping carts. Each cart yields one history, which is checked for linearizability.

mod clients;
pub(crate) mod history;
pub(crate) mod model;
#[path = "../../programs/cart_member/requests.rs"]
pub(crate) mod requests;

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

pub(crate) use self::clients::Clients;
use self::model::Verdict;
use crate::{cluster::Cluster, fault::Workload};

pub(crate) const PROGRAM: &str = "cart_member";

/// Creates the carts, runs `scenario`, and asserts that all histories are linearizable.
pub(crate) fn run(
    cluster: &mut Cluster,
    clients: &mut Clients,
    scenario: impl FnOnce(&mut Cluster, &mut Clients),
) {
    // The histories are checked even if the cluster does not recover from a fault.
    let result = catch_unwind(AssertUnwindSafe(|| {
        clients.advance(cluster, &cluster.all());
        scenario(cluster, clients);
        clients.read_all(cluster);
    }));
    let checked = clients.histories().len();
    let failed = check_histories(cluster, clients);
    let counts = history::count(&clients.calls);
    println!(
        "histories: {checked} checked, {failed} failed on {:?}; calls: {counts:?}",
        cluster.backend
    );
    assert_eq!(failed, 0, "some histories failed the check");
    result.unwrap_or_else(|panic| resume_unwind(panic));
}

/// Saves and checks every history. Returns the number that fail, and prints an excerpt of the first three.
fn check_histories(cluster: &Cluster, clients: &Clients) -> usize {
    let mut failures = 0;
    for (cart, history) in clients.histories().iter().enumerate() {
        let verdict = model::check(history);
        let marked = if let Verdict::Violation(at) = verdict { Some(at) } else { None };
        let lines = history::describe(history, marked, cluster);
        let path = cluster.directory().join(format!("cart-{cart}.history"));
        fs::write(&path, lines.join("\n") + "\n").unwrap();
        let reason = match verdict {
            Verdict::Linearizable => continue,
            Verdict::Violation(_) => "no valid order explains the marked call",
            Verdict::TimedOut => "the checker timed out",
        };
        failures += 1;
        if failures <= 3 {
            let mark = lines.iter().position(|it| it.starts_with('>')).unwrap_or(0);
            let excerpt = &lines[mark.saturating_sub(25)..lines.len().min(mark + 5)];
            println!("{}: {reason}\n{}", path.display(), excerpt.join("\n"));
        }
    }
    failures
}

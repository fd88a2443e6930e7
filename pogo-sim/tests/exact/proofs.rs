//! The time from a kill to the next start of a singleton, with and without proofs of death (R53).

use super::*;

/// Kills a member that runs some of twelve singletons. Returns the time until the last of them has started again.
fn downtime(backend: &str, settings: &str, proofs: u32, seed: u64) -> Duration {
    let workload = format!("3000 start m0 {}\n20000 crash m0 noticed\n60000 heal", ids(12));
    let outcome = run(&format!(
        "{}{settings}\nset proofs={proofs}\nseed {seed}\n{workload}",
        three(backend, "")
    ));

    let lost = started_on(&outcome, "m0", at(20_000));
    let restart_of = |child: &&str| {
        let mut later = starts(&outcome).filter(|(time, _)| *time > at(20_000));
        later.find(|(_, start)| start.child.as_str() == *child).unwrap().0
    };
    lost.iter().map(restart_of).max().unwrap().since(at(20_000))
}

#[test]
fn singletons_start_soon_after_a_proof_but_not_before_it_has_settled() {
    let quorum = "set mode=quorum:2\nset quorum=2\nset disks=true";

    for (backend, settings) in [("gossip", quorum), ("store", "set mode=strict")] {
        // One proof in five is late.
        let downtimes = (0..6).map(|seed| downtime(backend, settings, 1_000, seed));
        let with_proofs = downtimes.min().unwrap();
        assert!((SECOND / 4..SECOND / 2).contains(&with_proofs), "{backend}: {with_proofs:?}");

        let without = downtime(backend, settings, 0, 0);
        assert!(without > 2 * SECOND, "{backend}: {without:?}");
    }
}

//! The order and the result of a drain (R23, R30).

use super::*;

/// Runs twelve children, and drains `m0` after 8 s.
fn drain(backend: &str, seed: u64, behaviour: &str) -> Outcome {
    let workload = format!(
        "3000 start m0 {} {behaviour}\n8000 drain m0 20000ms\nseed {seed}\n40000 heal",
        ids(12)
    );
    run(&(three(backend, "") + &workload))
}

#[test]
pub(crate) fn result_lists_each_child_as_moved() {
    for backend in ["hub", "store", "gossip"] {
        let outcome = drain(backend, 0, "stop=300ms");
        let held = started_on(&outcome, "m0", at(8_000));

        let result = events(&outcome).find_map(|(_, fact)| match fact {
            Fact::Drained { moved, stopped, left_behind, .. } => {
                Some((moved, stopped, left_behind))
            }
            _ => None,
        });
        let (moved, stopped, left_behind) = result.unwrap();

        assert_eq!(
            moved.iter().map(pogo_core::id::ChildId::as_str).collect::<BTreeSet<_>>(),
            held,
            "{backend}"
        );
        assert!(!held.is_empty() && stopped.is_empty() && left_behind.is_empty(), "{backend}");
    }
}

/// Returns the time at which the first member exits.
fn first_exit(outcome: &Outcome) -> Timestamp {
    times(outcome, |fact| matches!(fact, Fact::Stopped { .. }))[0]
}

#[test]
fn drain_ends_at_its_deadline_although_the_successors_are_not_ready() {
    let workload =
        format!("3000 start m0 {} start=4000ms\n8000 drain m0 2000ms\n40000 heal", ids(12));
    let exit = first_exit(&run(&(three("hub", "") + &workload)));

    assert!((at(10_000)..at(10_500)).contains(&exit), "{exit:?}");
}

#[test]
fn child_that_ignores_a_drain_gets_its_grace_period_even_beyond_the_deadline() {
    let exit = first_exit(&drain("hub", 0, "stop=ignore grace=60000ms"));

    assert!((at(68_000)..at(68_500)).contains(&exit), "{exit:?}");
}

#[test]
pub(crate) fn start_first_child_starts_once_more_and_is_never_down() {
    for seed in 0..20 {
        let outcome = drain("hub", seed, "handover=start-first");
        let moves = started_on(&outcome, "m0", at(8_000)).len();
        assert_eq!(starts(&outcome).count(), 12 + moves, "seed {seed}");

        replay(&outcome, |_, fact, picture| {
            if let Fact::StopAsked { child, host, .. } = fact {
                let has_successor =
                    picture.of(child).iter().any(|it| it.host != *host && it.is_running());
                assert!(has_successor, "seed {seed}: {fact:?}");
            }
        });
    }
}

/// `c8` waits for a claim whose response was lost, and `c9` is the only ready child of their group.
#[test]
fn last_ready_child_of_a_group_does_not_move_while_a_claim_is_unconfirmed() {
    let outcome = run_saved("store-lost-claim-reply-frees-group");
    let first_after = |from, is_it: &dyn Fn(&Fact) -> bool| {
        times(&outcome, is_it).into_iter().find(|time| *time > from)
    };
    let moves = |id: &'static str| move |fact: &Fact| matches!(fact, Fact::StopAsked { child, reason: "moving", .. } if child.as_str() == id);

    let stopped = first_after(at(8_500), &moves("c8")).unwrap();
    let ready = first_after(
        stopped,
        &|fact| matches!(fact, Fact::Ready { child, .. } if child.as_str() == "c8"),
    )
    .unwrap();

    assert!(ready.since(stopped) > SECOND);
    assert!(first_after(stopped, &moves("c9")).is_none_or(|time| time > ready));
}

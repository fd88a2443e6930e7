//! Which of two instances survives a partition, and when the other stops (R8).

use std::fmt::Write as _;

use super::*;

const CHILDREN: usize = 20;
const HEALED: u64 = 32_000;

/// Runs the children on both sides of a partition. `meanwhile` returns an operation for each child.
fn split(backend: &str, behaviour: &str, meanwhile: impl Fn(usize) -> String) -> Outcome {
    let mut plan = three(backend, "set start-timeout=60000ms\n");
    writeln!(plan, "3000 start m0 {} {behaviour}\n14000 cut m0", ids(CHILDREN)).unwrap();
    for child in 0..CHILDREN {
        writeln!(plan, "{}", meanwhile(child)).unwrap();
    }

    run(&format!("{plan}{HEALED} heal\n50000 heal"))
}

#[test]
pub(crate) fn duplicates_end_soon_after_the_partition_and_nothing_starts() {
    for backend in ["hub", "gossip"] {
        let outcome = split(backend, "", |_| String::new());
        let stops =
            times(&outcome, |fact| matches!(fact, Fact::StopAsked { reason: "superseded", .. }));

        assert_eq!((stops.len(), starts(&outcome).count()), (CHILDREN, 2 * CHILDREN), "{backend}");
        assert!(stops.iter().all(|time| *time < at(HEALED) + 2 * SECOND), "{backend}: {stops:?}");
    }
}

#[test]
pub(crate) fn survivor_receives_the_state_of_its_duplicate() {
    let mut exported = BTreeSet::new();
    let mut absorbed = BTreeSet::new();

    for (_, fact) in events(&split("hub", "", |_| String::new())) {
        match fact {
            Fact::Exited { child, exported: Some(state), .. } => {
                _ = exported.insert((child.clone(), *state));
            }
            Fact::Absorbed { child, state, .. } => _ = absorbed.insert((child.clone(), *state)),
            _ => {}
        }
    }

    assert_eq!(exported.len(), CHILDREN);
    assert_eq!(absorbed, exported);
}

#[test]
pub(crate) fn survivors_do_not_depend_on_the_owners_in_a_view() {
    let survivors = |change: &str| split("hub", "", |_| change.to_owned()).running;
    assert_eq!(survivors("20000 cordon m0 m0"), survivors(""));
}

#[test]
pub(crate) fn running_instance_does_not_yield_to_one_that_starts() {
    let outcome = split("hub", "start=2000ms", |child| format!("{} fail c{child}", HEALED - 1_500));
    let mut stopped_starts = 0;

    replay(&outcome, |_, fact, picture| {
        if let Fact::StopAsked { child, host, reason: "superseded", .. } = fact {
            let (own, others): (Vec<_>, Vec<_>) =
                picture.of(child).iter().partition(|it| it.host == *host);
            let is_ready = own[0].ready.is_some();

            assert!(!is_ready || others.iter().any(|it| it.ready.is_some()), "{fact:?}");
            stopped_starts += usize::from(!is_ready);
        }
    });
    assert!(stopped_starts > 0);
}

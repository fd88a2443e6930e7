//! The state that a start inherits if no promise decides that (R9).

use std::collections::BTreeMap;

use pogo_sim::promise::UserEvent;

use super::*;

#[test]
pub(crate) fn drain_just_after_a_crash_hands_every_state_over() {
    let workload = format!(
        "2000 start m0 {}\n10000 crash m2 noticed\n10500 drain m1 5000ms\n11500 boot m2",
        ids(8)
    );
    let mut exported = BTreeMap::new();
    let mut handovers = 0;

    for (_, fact) in events(&run(&(three("hub", "") + &workload))) {
        match fact {
            Fact::Exited { child, exported: Some(state), .. } => _ = exported.insert(child, *state),
            Fact::Started(start) => {
                assert_eq!(start.inherited, exported.get(&start.child).copied(), "{start:?}");
                handovers += usize::from(start.inherited.is_some());
            }
            _ => {}
        }
    }
    assert!(handovers > 0);
}

#[test]
pub(crate) fn handed_over_state_is_inherited_again_after_a_failure() {
    let outcome = run(
        "0 boot m0\n1000 start m0 c0\n2000 boot m1\n5000 drain m0 5000ms\n12000 fail c0\n15000 heal",
    );
    let inherited: Vec<_> = starts(&outcome).map(|(_, start)| start.inherited).collect();

    assert_eq!(inherited, [None, Some(1), Some(1)]);
}

/// Returns for each start of `id` after `from` milliseconds what it has inherited, and the latest acknowledged checkpoint.
fn starts_after_checkpoints(plan: &str, id: &str, from: u64) -> Vec<(Option<u64>, u64)> {
    let outcome = run_saved(plan);
    let is_selected = |fact: &Fact| fact.child().is_some_and(|child| child.as_str() == id);
    let mut acknowledged = None;
    let mut starts = Vec::new();

    for (_, fact) in events(&outcome).filter(|(time, fact)| *time > at(from) && is_selected(fact)) {
        match fact {
            Fact::Seen { event: UserEvent::Acknowledged(state), .. } => acknowledged = Some(*state),
            Fact::Started(start) => {
                starts.extend(acknowledged.map(|state| (start.inherited, state)));
            }
            _ => {}
        }
    }

    assert!(!starts.is_empty());
    starts
}

#[test]
pub(crate) fn acknowledged_first_checkpoint_wins_against_that_of_an_isolated_predecessor() {
    let starts = starts_after_checkpoints("gossip-first-checkpoints-tie", "c15", 0);
    assert!(starts.iter().all(|(inherited, latest)| *inherited >= Some(*latest)), "{starts:?}");
}

#[test]
pub(crate) fn start_after_an_expired_forwarding_inherits_the_state_of_the_recipient() {
    let starts = starts_after_checkpoints("hub-expired-forwarding-hides-state", "c23", 25_000);
    assert!(starts.iter().all(|(inherited, latest)| *inherited >= Some(*latest)), "{starts:?}");
}

/// The child is available and has a duplicate, so a start can miss a concurrent checkpoint.
#[test]
pub(crate) fn member_with_a_slow_feed_inherits_what_was_stored_after_a_wipe() {
    let starts = starts_after_checkpoints("store-feed-lags-after-wipe", "c16", 44_000);
    assert!(starts.iter().all(|(inherited, _)| inherited.is_some()), "{starts:?}");
}

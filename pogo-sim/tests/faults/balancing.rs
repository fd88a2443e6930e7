//! The load bound and groups across joins, drains and crashes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use pogo_test_support::by_tier;

use super::*;

const BACKENDS: [&str; 3] = ["hub", "gossip", "store"];

/// Returns a plan that boots the members and starts the children after 5 s.
fn cluster(settings: &str, members: usize, children: usize, behaviour: &str) -> String {
    let mut plan = String::from("seed 1\n");
    for setting in settings.split(' ') {
        writeln!(plan, "set {setting}").unwrap();
    }
    for member in 0..members {
        writeln!(plan, "0 boot m{member}").unwrap();
    }
    let ids: Vec<_> = (0..children).map(|number| format!("c{number}")).collect();
    plan + &format!("5000 start m0 {} start=20ms {behaviour}\n", ids.join(","))
}

fn loads(outcome: &Outcome) -> Vec<usize> {
    let mut loads = BTreeMap::<_, usize>::new();
    for member in outcome.running.values() {
        *loads.entry(member).or_default() += 1;
    }
    loads.into_values().collect()
}

/// Counts the starts until the cluster converged.
fn starts(outcome: &Outcome) -> usize {
    let facts = outcome.trace.iter().take_while(|(_, fact)| !matches!(fact, Fact::Phase("serve")));
    facts.filter(|(_, fact)| matches!(fact, Fact::Started(_))).count()
}

#[test]
fn six_children_run_two_on_each_of_three_members_for_any_names() {
    for (round, backend) in (0..by_tier(30, 600)).zip(BACKENDS.iter().cycle()) {
        let plan = cluster(&format!("backend={backend} max-load=1.0"), 3, 6, "")
            .replace(" m0", &format!(" a{round}"))
            .replace(" m1", &format!(" b{round}"))
            .replace(",c", &format!(",job{round}-"));
        let outcome = run(&plan);
        assert_eq!((loads(&outcome), starts(&outcome)), (vec![2, 2, 2], 6), "{plan}");
    }
}

#[test]
fn children_of_every_mode_start_within_the_bound() {
    for behaviour in ["restart=temporary", "exclusivity=strict", "exclusivity=quorum:2"] {
        let outcome = run(&cluster("backend=store max-load=1.0", 3, 12, behaviour));
        assert_eq!((loads(&outcome), starts(&outcome)), (vec![4; 3], 12), "{behaviour}");
    }
}

#[test]
fn join_moves_only_the_share_of_the_new_member() {
    for behaviour in ["", "handover=start-first", "exclusivity=quorum:3"] {
        let plan = cluster("backend=gossip max-load=1.0", 3, 24, behaviour);
        let outcome = run(&(plan + "30000 boot m3"));
        assert_eq!((loads(&outcome), starts(&outcome)), (vec![6; 4], 30), "{behaviour}");
    }
}

#[test]
fn crash_or_drain_moves_only_the_children_of_that_member() {
    for backend in BACKENDS {
        for event in ["crash m0 noticed", "crash m1 silent", "drain m2 10000ms"] {
            let core: Vec<_> =
                ["m0", "m1", "m2", "m3"].into_iter().filter(|it| !event.contains(it)).collect();
            let settings = format!("backend={backend} max-load=1.0 core={}", core.join(","));
            let plan = cluster(&settings, 4, 24, "") + &format!("9000 {event}\n30000 heal");
            let outcome = run(&plan);
            assert_eq!((loads(&outcome), starts(&outcome)), (vec![8; 3], 30), "{plan}");
        }
    }
}

#[test]
fn rolling_restart_moves_most_children_once() {
    let mut plan = cluster("max-load=1.25", 10, 200, "");
    for member in 0..10 {
        let at = 9_000 + 3_000 * member;
        writeln!(plan, "{at} drain m{member} 10000ms\n{} boot m{member}", at + 1_000).unwrap();
    }
    let outcome = run(&plan);
    let loads = loads(&outcome);
    let moves = starts(&outcome) - 200;
    assert!(loads.len() == 10 && loads.iter().all(|load| (16..=25).contains(load)), "{loads:?}");
    assert!((200..=260).contains(&moves), "{moves}");
}

#[test]
fn groups_start_in_place_and_spread_over_new_members() {
    for backend in BACKENDS {
        let settings = format!("backend={backend} groups=true");
        let outcome = run(&cluster(&settings, 5, 32, ""));
        assert_eq!(starts(&outcome), 32, "{backend}");

        // The children are spread over members, kept together, and spread over three zones.
        let used = |children: std::ops::Range<u8>, places| {
            let member = |child| outcome.running[format!("c{child}").as_str()].as_str();
            let place = |child| member(child).split_at(1).1.parse::<u8>().unwrap() % places;
            children.map(place).collect::<BTreeSet<_>>().len()
        };
        assert_eq!([used(0..4, 5), used(4..7, 5), used(7..10, 3)], [4, 1, 3], "{backend}");

        let plan = cluster(&settings, 1, 4, "") + "9000 boot m1\n12000 boot m2\n15000 boot m3";
        assert_eq!(loads(&run(&plan)), [1; 4], "{backend}");
    }
}

#[test]
fn preference_chooses_a_member_but_causes_no_move() {
    // The child prefers the zone of m1.
    let member = |plan: String| run(&plan).running.get("c10").cloned().unwrap();
    assert_eq!(member(cluster("groups=true", 4, 11, "")), name("m1"));
    assert_eq!(member(cluster("groups=true", 1, 11, "") + "9000 boot m1"), name("m0"));
}

#[test]
fn forwarded_children_that_fail_stay_on_their_members() {
    let outcome = run(&cluster("max-load=1.0", 3, 12, "then=fail:5ms"));
    let mut members = BTreeMap::new();
    for (_, fact) in outcome.trace.iter().take_while(|(time, _)| *time < at(12_000)) {
        if let Fact::Started(started) = fact {
            assert_eq!(*members.entry(&started.child).or_insert(&started.host), &started.host);
        }
    }
    assert_eq!(members.len(), 12);
}

//! Tests that gossip tolerates firewall faults, clock steps and reused member names.

use pogo_sim::observed_state::{Instance, Picture};

use super::*;

/// A plan line that starts eight children after two seconds.
const CHILDREN: &str = "2000 start m0 c0,c1,c2,c3,c4,c5,c6,c7\n";

/// Returns the members that ran each child at time `millis`.
fn running_at(outcome: &Outcome, millis: u64) -> Vec<(String, Vec<String>)> {
    let mut picture = Picture::default();
    for (it, fact) in outcome.trace.iter().take_while(|(it, _)| *it <= at(millis)) {
        picture.apply(*it, fact);
    }
    let hosts = |all: &[Instance]| all.iter().map(|one| one.host.to_string()).collect();
    picture.instances.iter().map(|(child, all)| (child.to_string(), hosts(all))).collect()
}

/// Returns whether the child had exactly one instance at time `millis`.
fn runs_once(outcome: &Outcome, child: &str, millis: u64) -> bool {
    running_at(outcome, millis).iter().any(|(it, hosts)| it == child && hosts.len() == 1)
}

/// When clients were told that a start was accepted.
fn accepted(outcome: &Outcome) -> Vec<Timestamp> {
    let is_accepted = |what: &str| what.ends_with("refused []") && !what.starts_with("started 0");
    times(outcome, |fact| matches!(fact, Fact::Replied { what, .. } if is_accepted(what)))
}

#[test]
fn firewalled_member_stays_alive_while_one_peer_reaches_it() {
    for how in ["", " streams"] {
        let plan = three("gossip", "");
        let outcome = run(&format!(
            "{plan}{CHILDREN}5000 refuse m1>m2{how}\n8000 start m1 d0\n8000 start m2 d1\n8000 start m0 d2\n20000 heal\n"
        ));
        for reader in ["m0", "m1", "m2"] {
            assert_eq!(losses(&outcome, reader), [], "{reader}, refuse{how}");
        }
        let during = accepted(&outcome).into_iter().filter(|it| *it >= at(8_000));
        let soon = during.filter(|it| *it < at(8_500)).count();
        assert_eq!(soon, 3, "refuse{how}: {:?}", accepted(&outcome));
        for child in ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7", "d0", "d1", "d2"] {
            assert!(runs_once(&outcome, child, 12_000), "{child}, refuse{how}");
        }
        let started = starts(&outcome).iter().filter(|(it, _)| *it < at(20_000)).count();
        assert_eq!(started, 11, "a child started twice, refuse{how}");
    }
}

#[test]
fn half_open_stream_is_detected_in_time() {
    for (names, forgotten) in [
        (&["m0", "m1"][..], "5000 forget m0>m1\n"),
        (&["m0", "m1", "m2"], "5000 forget m0>m1,m2\n5000 forget m1>m2\n"),
        (&["m0", "m1", "m2"], "5000 forget m1>m2\n"),
    ] {
        let plan = members(names, "gossip", "");
        let outcome = run(&format!(
            "{plan}{CHILDREN}{forgotten}5100 start m0 d0,d1,d2,d3\n8000 start m1 e0,e1,e2,e3\n20000 heal\n"
        ));
        assert_eq!(losses(&outcome, "m0"), [], "{forgotten}: datagrams still arrive");
        assert!(accepted(&outcome).iter().any(|it| (at(8_000)..at(8_500)).contains(it)));
        for child in ["d0", "d1", "d2", "d3", "e0", "e1", "e2", "e3"] {
            assert!(runs_once(&outcome, child, 9_000), "{forgotten}: {child}");
        }
    }
}

#[test]
fn cluster_wide_clock_step_delays_nothing() {
    for step in ["+90000ms", "-90000ms", "+7200000ms", "-7200000ms"] {
        let plan = three("gossip", "");
        let outcome = run(&format!(
            "{plan}{CHILDREN}5000 step m0,m1,m2 {step}\n5000 start m0 d0\n8000 start m1 d1\n8000 start m2 d2\n10000 terminate m2 d1\n12000 replace m1 d2 value=1\n20000 heal\n"
        ));
        let soon = accepted(&outcome).into_iter().filter(|it| (at(8_000)..at(8_500)).contains(it));
        assert_eq!(soon.count(), 2, "{step}: {:?}", accepted(&outcome));
        assert!(runs_once(&outcome, "d2", 15_000), "{step}");
        assert!(!runs_once(&outcome, "d1", 15_000), "{step}: d1 was terminated");
        for reader in ["m0", "m1", "m2"] {
            assert_eq!(losses(&outcome, reader), [], "{step}");
        }
    }
}

#[test]
fn member_whose_name_was_taken_over_stops_its_children_until_the_name_is_free() {
    for (away, back) in [("cut m1", "heal"), ("pause m1 12000ms", "heal")] {
        let plan = three("gossip", "");
        let outcome = run(&format!(
            "{plan}{CHILDREN}5000 {away}\n9000 twin twin0 m1 stays\n17000 {back}\n40000 crash twin0 noticed\n60000 heal\n"
        ));
        let taken = running_at(&outcome, 39_000);
        assert_eq!(taken.len(), 8, "{away}");
        for (child, hosts) in &taken {
            assert!(hosts.len() == 1 && hosts[0] != "m1", "{away}: {child} on {hosts:?}");
        }
        assert!(
            taken.iter().any(|(_, hosts)| hosts == &["twin0"]),
            "{away}: twin0 must run a child"
        );
        let joins =
            times(&outcome, |fact| matches!(fact, Fact::Joined { host } if *host == name("m1")));
        assert!(joins.last().is_some_and(|it| *it >= at(40_000) && *it < at(45_000)), "{joins:?}");
        assert!(outcome.running.values().any(|host| *host == name("m1")), "{away}");
    }
}

//! Members that join but cannot run the children that placement gives them.

use super::*;

const CHILDREN: [&str; 6] = ["c0", "c1", "c2", "c3", "c4", "c5"];

/// Starts the children on `m0`, gives the `unfit` members a defect, and adds `m1` and `m2`.
fn join(backend: &str, unfit: &[&str], defect: &str) -> Outcome {
    let mut lines = vec![members(&["m0"], backend, "")];
    lines.extend(CHILDREN.map(|child| format!("4000 start m0 {child}")));
    for member in unfit {
        lines.extend(CHILDREN.map(|child| format!("6000 unfit {member} {child} {defect}")));
    }
    lines.push("7000 boot m1\n7000 boot m2\n100000 heal\n".to_owned());
    run(&lines.join("\n"))
}

#[test]
fn children_end_up_on_the_fit_member_with_their_state_and_only_canaries_leave_it() {
    for backend in ["hub", "store", "gossip"] {
        // Two members have two rounds of retries each. A canary starts on the unfit member, and again on the fit one.
        for (defect, quiet_from, retries) in
            [("args", 6_000, 0), ("state", 15_000, 0), ("start", 15_000, 8)]
        {
            let outcome = join(backend, &["m1", "m2"], defect);
            assert_eq!(
                outcome.running.values().collect::<Vec<_>>(),
                [&name("m0"); 6],
                "{backend} {defect}"
            );
            assert_eq!(times(&outcome, |fact| matches!(fact, Fact::HandoverLost { .. })), []);
            let quiet = at(quiet_from)..at(100_000);
            let late = starts(&outcome).iter().filter(|(at, _)| quiet.contains(at)).count();
            assert!(late <= retries, "{backend} {defect}: {late} starts");
        }
    }
}

#[test]
fn child_that_fails_everywhere_settles_where_it_last_ran_well() {
    let starts = starts(&join("hub", &["m0", "m1", "m2"], "start"));
    let late = at(15_000)..at(100_000);
    let retries: Vec<_> = starts.iter().filter(|(at, _)| late.contains(at)).collect();
    assert!(starts.iter().any(|(at, host)| *at < late.start && host != "m0"));
    assert!(retries.iter().all(|(_, host)| host == "m0"), "{retries:?}");
}

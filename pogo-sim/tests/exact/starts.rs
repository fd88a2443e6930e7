//! When members start nothing, or only a few children (R22, R52).

use super::*;

#[test]
pub(crate) fn member_starts_only_as_many_children_at_once_as_its_limit() {
    let outcome =
        run(&format!("set max-starts=2\n0 boot m0\n1000 start m0 {} start=200ms", ids(12)));
    let mut most = 0;

    replay(&outcome, |_, _, picture| {
        let starting = picture.instances.values().flatten().filter(|it| it.ready.is_none());
        most = starting.count().max(most);
    });
    assert_eq!(most, 2);
}

/// `c1` and `c2` hang in turn at the only place of `m0`, and `c3` restarts each time that the place becomes free.
#[test]
pub(crate) fn move_waits_for_one_start_timeout_although_a_failing_child_restarts() {
    let outcome = run("\
set max-starts=1
set default-restarts=true
set start-timeout=30000ms
0 boot m0
0 boot m1
1000 cordon m0 m0
2000 start m1 c0
4000 cordon m1 m1
4000 uncordon m0 m0
6000 start m0 c1,c2 start=hang
6000 start m0 c3 then=panic:0ms
100000 drain m1 300000ms
400000 heal
");

    assert_eq!(started_on(&outcome, "m0", at(100_000)), ["c1", "c2", "c3"].into());
    assert!(started_on(&outcome, "m0", at(131_000)).contains("c0"));
}

#[test]
pub(crate) fn first_member_to_rejoin_after_an_outage_takes_nothing_over() {
    let for_each_member = |operation: &str| {
        (0..5).map(|member| format!("{operation} m{member}\n")).collect::<Vec<_>>().concat()
    };
    let plan = format!(
        "set latency=300ms\n{}6000 start m0 {}\n{}50000 heal",
        for_each_member("0 boot"),
        ids(10),
        for_each_member("20000 evict"),
    );

    for seed in 0..5 {
        let outcome = run(&format!("seed {seed}\n{plan}"));
        let takeover = starts(&outcome).find(|(time, _)| *time > at(20_000));
        assert_eq!(takeover, None, "seed {seed}");
    }
}

#[test]
pub(crate) fn settled_cluster_handles_few_inputs_however_many_children_it_has() {
    for children in [1, 100] {
        let inputs = |quiet: u64| {
            let plan = three("hub", &format!("set quiet={quiet}000ms\n"));
            run(&format!("{plan}1000 start m0 {}", ids(children))).stats.inputs
        };

        let per_minute = inputs(70) - inputs(10);
        assert!(per_minute <= 3 * 30, "{per_minute} inputs with {children} children");
    }
}

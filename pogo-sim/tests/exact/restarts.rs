//! Backoff, start timeouts and quarantine (R10, R11).

use super::*;

/// The time for which a child stays in quarantine.
const QUARANTINE: Duration = Duration::from_secs(120);

/// Returns the times between the starts of one child that fails at once.
fn restart_delays(settings: &str, millis: u64) -> Vec<Duration> {
    let outcome =
        run(&format!("{}1000 start m0 c0 start=fail:0ms\n{millis} heal", three("hub", settings)));
    let times: Vec<_> = starts(&outcome).map(|(time, _)| time).collect();

    times.windows(2).map(|pair| pair[1].since(pair[0])).collect()
}

#[test]
pub(crate) fn backoff_doubles_up_to_its_limit() {
    let outcome =
        run("set default-restarts=true\n0 boot m0\n1000 start m0 c0 start=fail:0ms\n200000 heal");
    let times: Vec<_> = starts(&outcome).map(|(time, _)| time).take(13).collect();
    assert_eq!(times.len(), 13);

    for (failure, pair) in times.windows(2).enumerate() {
        let expected = (SECOND / 10 * (1 << failure)).min(30 * SECOND);
        let delay = pair[1].since(pair[0]);
        assert!(
            (expected / 2..expected + SECOND / 20).contains(&delay),
            "{delay:?} for {expected:?}"
        );
    }
}

#[test]
pub(crate) fn sixth_failure_begins_a_quarantine() {
    let delays = restart_delays("", 200_000);

    assert!(delays[..5].iter().all(|delay| *delay < 2 * SECOND), "{delays:?}");
    assert!(delays[5] >= QUARANTINE, "{delays:?}");
}

#[test]
pub(crate) fn hanging_start_is_stopped_at_its_timeout() {
    let outcome =
        run("set start-timeout=5000ms\n0 boot m0\n1000 start m0 c0 start=hang\n9000 heal");
    let (started, _) = starts(&outcome).next().unwrap();

    let stops = times(&outcome, |fact| matches!(fact, Fact::StopAsked { .. }));
    assert_eq!(stops[0].since(started), 5 * SECOND);
}

#[test]
pub(crate) fn quarantine_survives_a_drain() {
    let workload =
        format!("2000 start m0 {} then=fail:10ms\n25000 drain m0 20000ms\n60000 heal", ids(8));
    let outcome = run(&(three("hub", "") + &workload));

    assert!(!started_on(&outcome, "m0", at(25_000)).is_empty());
    assert_eq!(starts(&outcome).find(|(time, _)| (at(25_000)..at(60_000)).contains(time)), None);
}

/// The child's time limit is one minute. The unit tests of `Failures` cover a child that returns to its member.
#[test]
fn failing_child_is_quarantined_after_its_time_limit() {
    let outcome =
        run("set patience=60000ms\n0 boot m0\n4000 start m0 c0 then=panic:9ms\n150000 heal");
    let times: Vec<_> = starts(&outcome).map(|(time, _)| time).collect();

    let last = times.last().unwrap();
    assert!((60 * SECOND..64 * SECOND).contains(&last.since(times[0])), "{times:?}");
}

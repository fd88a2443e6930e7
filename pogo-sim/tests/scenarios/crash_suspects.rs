//! Measures how quickly a fatal child is found, and for how long an innocent one is held back (R11).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::time::Timestamp;
use pogo_sim::{plan::BackendKind, runner::run_seed, scenario, trace_event::Fact, world::Outcome};
use pogo_test_support::by_tier;

/// Runs a scenario on all backends, but only one seed in ten on gossip, which is slow to simulate. Every run must pass.
fn outcomes(name: &str, seeds: u64) -> impl Iterator<Item = Outcome> {
    let scenario = scenario::find(name).unwrap();
    (0..seeds).map(move |seed| {
        let backend = match seed % 10 {
            0 => BackendKind::Gossip,
            1..=4 => BackendKind::Store,
            _ => BackendKind::Hub,
        };
        let outcome = run_seed(scenario, backend, seed);
        assert!(outcome.violation.is_none(), "{backend:?} seed {seed}: {:?}", outcome.violation);
        outcome
    })
}

/// Returns the facts before the first quarantine.
fn until_quarantine(outcome: &Outcome) -> impl Iterator<Item = &(Timestamp, Fact)> {
    outcome.trace.iter().take_while(|(at, _)| *at < outcome.oracle.quarantines()[0].0)
}

/// Returns the total downtime of each innocent child until the first quarantine.
fn downtimes(outcome: &Outcome) -> Vec<Duration> {
    let mut hosts = BTreeMap::new();
    let mut down_since = BTreeMap::new();
    let mut downtimes = BTreeMap::<_, Duration>::new();
    for (at, fact) in until_quarantine(outcome) {
        if let Fact::Ready { host, child, .. } = fact {
            hosts.insert(child, host);
            let downtime = down_since.remove(child).map(|since| at.since(since));
            *downtimes.entry(child).or_default() += downtime.unwrap_or_default();
        } else if let Fact::Exited { child, .. } = fact {
            down_since.entry(child).or_insert(*at);
        } else if let Fact::Crashed { host, .. } = fact {
            for (child, _) in hosts.iter().filter(|(_, it)| **it == host) {
                down_since.entry(*child).or_insert(*at);
            }
        }
    }
    downtimes.remove(&outcome.oracle.quarantines()[0].1);
    downtimes.into_values().collect()
}

fn percentile<T: Ord + Copy>(values: &mut [T], percent: usize) -> T {
    values.sort_unstable();
    values[(values.len() - 1) * percent / 100]
}

#[test]
fn fatal_child_is_the_only_one_in_quarantine() {
    let mut crashes = Vec::new();
    let mut all = Vec::new();
    let mut longest = Vec::new();
    for outcome in outcomes("fatal-child", by_tier(20, 1_000)) {
        let is_crash = |(_, fact): &&(_, Fact)| matches!(fact, Fact::Crashed { .. });
        crashes.push(until_quarantine(&outcome).filter(is_crash).count());
        let downtimes = downtimes(&outcome);
        longest.extend(downtimes.iter().max().copied());
        all.extend(downtimes);
    }
    for percent in [50, 90, 100] {
        println!(
            "percentile {percent}: {} crashes; downtime {:.1?}, and {:.1?} for the most affected child",
            percentile(&mut crashes, percent),
            percentile(&mut all, percent),
            percentile(&mut longest, percent),
        );
    }
    assert!(percentile(&mut crashes, 50) <= 8, "{crashes:?}");
}

#[test]
fn random_crashes_rarely_quarantine_a_child() {
    let clusters = by_tier(20, 1_000);
    let has_blamed = |outcome: &Outcome| {
        outcome.oracle.quarantines().iter().any(|(_, _, reason)| reason.contains("successive"))
    };
    let blamed = outcomes("random-crashes", clusters).filter(has_blamed).count() as u64;
    println!("{blamed} of {clusters} clusters have quarantined a child");
    assert!(blamed <= clusters / 100);
}

/// Returns the longest time from the backoff or quarantine of a child to its start, across moves. If its holder crashes
/// meanwhile, another failover begins.
fn longest_delay(outcome: &Outcome) -> Duration {
    let mut waits = outcome.oracle.waits().iter().peekable();
    let mut waiting = BTreeMap::new();
    let mut longest = Duration::ZERO;
    for (now, fact) in &outcome.trace {
        while let Some((at, child, holder)) = waits.next_if(|(at, ..)| at < now) {
            waiting.entry(child).or_insert((*at, holder)).1 = holder;
        }
        if matches!(fact, Fact::Crashed { .. } | Fact::Phase(_)) {
            let oldest = waiting.values().map(|(since, _)| now.since(*since)).max();
            longest = longest.max(oldest.unwrap_or_default());
        }
        if let Fact::Started(started) = fact {
            let delay = waiting.remove(&started.child).map(|(since, _)| now.since(since));
            longest = longest.max(delay.unwrap_or_default());
        } else if let Fact::Crashed { host, .. } = fact {
            waiting.retain(|_, (_, holder)| *holder != host);
        }
    }
    longest
}

#[test]
fn random_kills_hold_no_child_back_for_long() {
    let runs = by_tier(10, 300);
    let mut delays: Vec<_> = outcomes("random-kills", runs)
        .map(|it| longest_delay(&it))
        .inspect(|it| println!("longest delay: {it:.1?}"))
        .collect();
    let late = delays.iter().filter(|it| **it > Duration::from_secs(20)).count() as u64;
    for percent in [50, 90, 99, 100] {
        println!("percentile {percent}: {:.1?}", percentile(&mut delays, percent));
    }
    println!("{late} of {runs} runs have held a child back for more than 20 s");
    assert!(delays.iter().any(|it| !it.is_zero()), "no child was a suspect");
    assert!(late <= runs / 100);
}

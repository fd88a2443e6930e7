//! Measures the total CPU cost of each kind of change for three nodes on the in-memory backend.

use std::time::Duration;

use pogo_core::node::{Listing, Request};
use pogo_tests::cluster::{Cluster, Work, child, processor_time, spec};

use crate::{BenchError, results::Results};

/// Number of children per start request.
const BATCH: usize = 1_000;
/// Number of samples for each median.
const SAMPLES: usize = 201;

/// Measures a cluster of `children` children.
pub(crate) fn run(children: usize, results: &mut Results) -> Result<(), BenchError> {
    let before = resident();
    let mut cluster = Cluster::new(3)?;

    let began = cluster.work();
    for from in (0..children).step_by(BATCH) {
        let specs = (from..children.min(from + BATCH)).map(spec).collect::<Result<_, _>>()?;
        cluster.start(specs);
    }
    running(&cluster, children)?;
    let bulk = cluster.work().since(began).busy;
    results.add(children, "start in bulk", "ns each", per(bulk, children));
    results.add(
        children,
        "memory, 3 members and store",
        "B/child",
        (resident() - before) / count(children),
    );

    let after_start = cluster.measure(|it| it.advance(Duration::from_secs(120))).busy;
    results.add(children, "first 120 s after", "ns/child", per(after_start, children));
    let idle = cluster.measure(|it| it.advance(Duration::from_secs(100))).busy;
    results.add(children, "idle", "us/s", per(idle, 100) / 1e3);

    singles(&mut cluster, children, results)?;
    lists(&cluster, children, results)?;
    members(&mut cluster, children, results)
}

fn singles(
    cluster: &mut Cluster,
    children: usize,
    results: &mut Results,
) -> Result<(), BenchError> {
    let mut work = Vec::new();
    for n in children..children + SAMPLES {
        let spec = spec(n)?;
        work.push(cluster.measure(|it| drop(it.start(vec![spec]))));
    }
    running(cluster, children + SAMPLES)?;
    results.add(children, "start of one", "ns", median(&mut work));

    let mut work = Vec::new();
    for n in 0..SAMPLES {
        let id = child(n * (children / SAMPLES))?;
        work.push(cluster.measure(|it| it.fail(&id)));
    }
    running(cluster, children + SAMPLES)?;
    results.add(children, "failure and restart of one", "ns", median(&mut work));

    let mut work = Vec::new();
    for n in children..children + SAMPLES {
        let request = Request::Terminate(child(n)?);
        work.push(cluster.measure(|it| drop(it.ask(request))));
    }
    running(cluster, children)?;
    results.add(children, "terminate of one", "ns", median(&mut work));
    Ok(())
}

fn lists(cluster: &Cluster, children: usize, results: &mut Results) -> Result<(), BenchError> {
    let node = cluster.nodes().next().ok_or("no members")?;
    let best = (0..5).map(|_| {
        let began = processor_time();
        let listed = node.inspect().children(Listing::Global);
        let took = processor_time().saturating_sub(began);
        (listed.len() == children).then_some(took)
    });
    let best = best.collect::<Option<Vec<_>>>().ok_or("a child is not listed")?;
    let best = best.into_iter().min().unwrap_or_default();
    results.add(children, "list", "ns/child", per(best, children));
    Ok(())
}

fn members(
    cluster: &mut Cluster,
    children: usize,
    results: &mut Results,
) -> Result<(), BenchError> {
    let name = cluster.last_name().map(ToString::to_string).ok_or("no members")?;
    let lost = cluster.runs_of_last();
    let failover = cluster.measure(Cluster::crash_last);
    running(cluster, children)?;
    results.add(children, "failover", "ns/moved", per(failover.busy, lost));

    let mut joined = Ok(());
    let join = cluster.measure(|it| {
        joined = it.join(&name, 1);
        it.advance(Duration::from_secs(1));
    });
    joined?;
    running(cluster, children)?;
    results.add(children, "join and moves", "ns/child", per(join.busy, children));
    Ok(())
}

/// Returns the median CPU time in nanoseconds. The median is robust against scheduling noise.
fn median(work: &mut [Work]) -> f64 {
    work.sort_unstable_by_key(|it| it.busy);
    work.get(work.len() / 2).map_or(0.0, |it| per(it.busy, 1))
}

fn running(cluster: &Cluster, children: usize) -> Result<(), BenchError> {
    if cluster.runs() == children {
        return Ok(());
    }
    Err(format!("{} of {children} children run", cluster.runs()).into())
}

pub(crate) fn per(time: Duration, changes: usize) -> f64 {
    time.as_secs_f64() * 1e9 / count(changes)
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
pub(crate) fn count(changes: usize) -> f64 {
    changes as f64
}

/// Returns the resident memory of this process in bytes, or 0 if unavailable.
pub(crate) fn resident() -> f64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: Option<f64> = pages.split_whitespace().nth(1).and_then(|it| it.parse().ok());
    pages.unwrap_or_default() * 4096.0
}

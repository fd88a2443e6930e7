//! Placement benchmarks: finding one child's owner, and rescanning a million children when a member
//! joins.

use std::{hint::black_box, time::Duration};

use criterion::{BenchmarkId, Criterion, Throughput};

use pogo_core::{
    id::{IdError, MemberName},
    placement::{Candidate, ChildKey, Keys, Lanes, MemberKey, RoughScore, owner, precedes, score},
};

const JOIN_CHILDREN: u64 = 1_000_000;

fn names(count: usize) -> Result<Vec<MemberName>, IdError> {
    (0..count).map(|i| MemberName::new(format!("node-{i}"))).collect()
}

fn children(count: u64) -> Vec<ChildKey> {
    (0..count).map(|i| ChildKey::new(&format!("worker:{i}"))).collect()
}

/// Creates candidates whose weights cycle through `1..=classes`.
fn candidates(names: &[MemberName], classes: u16) -> Vec<Candidate<'_>> {
    names
        .iter()
        .zip((1..=classes).cycle())
        .map(|(name, weight)| Candidate::new(name, weight))
        .collect()
}

/// Measures the time to find the owner of one child.
fn owner_of_one_child(criterion: &mut Criterion) -> Result<(), IdError> {
    let mut group = criterion.benchmark_group("owner");
    let keys = children(10_000);
    for (label, classes) in [("equal", 1), ("weighted", 4)] {
        for members in [3, 10, 100] {
            let names = names(members)?;
            let all = candidates(&names, classes);
            let mut keys = keys.iter().copied().cycle();
            group.bench_function(BenchmarkId::new(label, members), |bencher| {
                bencher.iter(|| keys.next().map(|key| owner(key, black_box(&all))));
            });
        }
    }
    group.finish();
    Ok(())
}

/// Measures a full scan for the children that move to a new member.
fn join_of_one_member(criterion: &mut Criterion) -> Result<(), IdError> {
    let mut group = criterion.benchmark_group("join");
    group.sample_size(20).throughput(Throughput::Elements(JOIN_CHILDREN));
    let keys = children(JOIN_CHILDREN);
    let names = names(11)?;
    for (label, classes) in [("equal", 1), ("weighted", 4)] {
        let all = candidates(&names, classes);
        let Some((newcomer, others)) = all.split_last() else { continue };
        let owned: Vec<_> =
            keys.iter().filter_map(|key| owner(*key, others).map(|owner| (*key, owner))).collect();
        group.bench_function(label, |bencher| {
            bencher.iter(|| {
                let newcomer = black_box(newcomer);
                owned.iter().filter(|(key, owner)| precedes(*key, newcomer, owner)).count()
            });
        });
    }

    group.finish();
    Ok(())
}

/// Measures the vectorized owner lookup and join scan with 1,000 members, for each supported
/// instruction set.
fn in_bulk(criterion: &mut Criterion) -> Result<(), IdError> {
    let mut group = criterion.benchmark_group("bulk");
    let listed: Vec<_> = candidates(&names(1_000)?, 1).iter().map(Candidate::key).collect();
    let members: Keys<_> = listed.iter().copied().collect();
    let keys = children(JOIN_CHILDREN);
    let best =
        |key: &ChildKey| Some(score(*key, *listed.get(Lanes::default().highest(*key, &members)?)?));
    let scores: Vec<_> = keys.iter().filter_map(best).map(RoughScore::of).collect();
    let all: Keys<_> = keys.iter().copied().collect();
    for lanes in Lanes::all() {
        let mut each = keys.iter().copied().cycle();
        group.bench_function(BenchmarkId::new("owner", lanes.name()), |bencher| {
            bencher.iter(|| lanes.highest(each.next()?, black_box(&members)));
        });
        group.bench_function(BenchmarkId::new("join", lanes.name()), |bencher| {
            bencher
                .iter(|| lanes.contested(MemberKey::new("newcomer"), black_box(1), &all, &scores));
        });
    }
    group.finish();
    Ok(())
}

fn main() -> Result<(), IdError> {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .configure_from_args();
    owner_of_one_child(&mut criterion)?;
    join_of_one_member(&mut criterion)?;
    in_bulk(&mut criterion)?;
    criterion.final_summary();
    Ok(())
}

//! Fixtures that the tests of all crates share, and settings from `scripts/test.sh`.

#![expect(clippy::missing_panics_doc, reason = "a fixture fails its test by panicking")]

#[cfg(all(feature = "network", target_os = "linux"))]
pub mod lan;
#[cfg(feature = "ledger")]
pub mod ledger;
#[cfg(all(feature = "network", target_os = "linux"))]
pub mod namespace;
pub mod postgres;
pub mod proxy;
pub mod runtime;
pub mod wait;

use std::{env, path::PathBuf, time::Duration};

/// Returns the path of a program that Cargo has built with this test, such as `pogo` or `examples/hello`.
pub fn built(program: &str) -> PathBuf {
    // A test program is in `PROFILE/build/PACKAGE/HASH/out`.
    let test = env::current_exe().expect("the path of this test");
    let profile = test.ancestors().nth(5).expect("a test in Cargo's target directory");

    let path = profile.join(format!("{program}{}", env::consts::EXE_SUFFIX));
    assert!(path.exists(), "{}: `scripts/test.sh` builds it first", path.display());
    path
}

/// Chooses a repetition count or a size for the current test tier.
///
/// Returns `soak` if `POGO_SOAK` is `1`, as under `scripts/test.sh --soak`, and `default` otherwise.
pub fn by_tier<T>(default: T, soak: T) -> T {
    if is_enabled("POGO_SOAK") { soak } else { default }
}

/// Chooses how far a search goes, such as the depth of a model or the size of a cluster.
///
/// Returns `deep` if `POGO_DEEP` or `POGO_SOAK` is `1`. `scripts/test.sh` always sets the first. A
/// plain `cargo test` is not optimized, and gets `shallow`.
pub fn by_depth<T>(shallow: T, deep: T) -> T {
    if is_enabled("POGO_DEEP") || is_enabled("POGO_SOAK") { deep } else { shallow }
}

/// Returns how many states an exhaustive search may visit to show that a model is safe.
///
/// Only a plain `cargo test` has a limit; see [`by_depth`]. A search that must find a violation
/// does not use it.
pub fn max_states() -> usize {
    by_depth(2_000, usize::MAX)
}

/// Returns the first seed of a random test, which is `POGO_FIRST_SEED` or else 0.
///
/// `scripts/test.sh search` passes a new one in each run. Add each test that uses it to the
/// `search` profile in `.config/nextest.toml`.
pub fn first_seed() -> u64 {
    env::var("POGO_FIRST_SEED")
        .map_or(0, |it| it.parse().expect("POGO_FIRST_SEED must be a number"))
}

/// Returns `count` seeds for a random test, or those of `POGO_SEEDS`, such as `7,100..200`.
pub fn seeds(count: u64) -> Vec<u64> {
    // Half of the seeds are fixed, so that an assertion about the whole sample holds in every search.
    seeds_or((0..count / 2).chain((count / 2..count).map(|it| first_seed() + it)))
}

/// Returns the seeds of `POGO_SEEDS`, or else `default`.
pub fn seeds_or(default: impl Iterator<Item = u64>) -> Vec<u64> {
    let Ok(text) = env::var("POGO_SEEDS") else { return default.collect() };

    let number = |text: &str| text.parse::<u64>().expect("POGO_SEEDS has the form 7,100..200");
    let range = |part: &str| match part.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(part)..number(part) + 1,
    };
    text.split(',').flat_map(range).collect()
}

/// Prints a measurement of real time for the latency benchmark, `scripts/test.sh latency`.
///
/// The benchmark runs one test at a time and sets `POGO_LATENCY` to `1`. Other runs do not enforce
/// the limit, because there the time depends on what else the machine is doing. Add each test that
/// calls this function to the `latency` profile in `.config/nextest.toml`.
///
/// # Panics
/// Panics in the benchmark if `measured` reaches `limit`.
#[track_caller]
pub fn record_latency(what: &str, measured: Duration, limit: Duration) {
    println!("latency: {what}: {measured:.1?} (limit {limit:?})");
    if is_enabled("POGO_LATENCY") {
        assert!(measured < limit, "{what} took {measured:?}; the limit is {limit:?}");
    }
}

fn is_enabled(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| value == "1")
}

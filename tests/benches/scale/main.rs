//! Measures the cost per change with 1,000, 10,000 and 100,000 children.
//!
//! Run `cargo bench -p pogo-tests --bench scale -- [OPTIONS] [CHILD_COUNTS]`:
//!
//! * `--pure`: measure only node state machines in virtual time.
//! * `--real`: measure only supervisors with real tasks on `memory://`.
//! * `--wide`: measure one node among 1,000 members instead.
//! * `--json`: print one JSON object per line.

mod large_cluster;
mod results;
mod state_machine;
mod tokio_runtime;

use self::results::Results;

/// An error that ends the benchmark.
type BenchError = Box<dyn std::error::Error>;

const SIZES: [usize; 3] = [1_000, 10_000, 100_000];

fn main() -> Result<(), BenchError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has = |flag: &str| arguments.iter().any(|it| it == flag);
    let json = has("--json");
    let only: Vec<usize> = arguments.iter().filter_map(|it| it.parse().ok()).collect();
    let sizes: Vec<usize> = if only.is_empty() { SIZES.to_vec() } else { only };

    if has("--wide") {
        let mut wide = Results::new("wide", json);
        for &children in &sizes {
            large_cluster::run(children, &mut wide)?;
        }
        wide.show();
        return Ok(());
    }

    let mut pure = Results::new("pure", json);
    for &children in sizes.iter().filter(|_| !has("--real")) {
        state_machine::run(children, &mut pure)?;
    }
    pure.show();

    let mut real = Results::new("real", json);
    let runtime = tokio::runtime::Runtime::new()?;
    for &children in sizes.iter().filter(|_| !has("--pure")) {
        runtime.block_on(tokio_runtime::run(children, &mut real))?;
    }
    real.show();
    Ok(())
}

//! Prints the trace hash of each saved plan and of a range of random plans.
//!
//! A change that preserves the node's behaviour leaves the output unchanged:
//!
//! ```sh
//! cargo run -p pogo-sim --example trace_hashes -- 0..500 pogo-sim/corpus/*.plan
//! ```

use std::{
    env,
    error::Error,
    fs,
    io::{self, Write as _},
};

use pogo_sim::{
    runner::{Cases, Source},
    world::run_plan,
};

const USAGE: &str = "usage: trace_hashes FIRST..END [PLAN_FILE...]";

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let seeds = arguments.next().ok_or(USAGE)?;
    let (first, end) = seeds.split_once("..").ok_or(USAGE)?;
    let (Ok(first), Ok(end)) = (first.parse::<u64>(), end.parse()) else {
        return Err(USAGE.into());
    };

    let mut stdout = io::stdout().lock();
    for file in arguments {
        let text = fs::read_to_string(&file).map_err(|error| format!("{file}: {error}"))?;
        let plan = text.parse().map_err(|error| format!("{file}: {error}"))?;
        writeln!(stdout, "{:016x} {file}", run_plan(&plan).trace_hash)?;
    }
    let kinds = Cases::kinds(None, None);
    let cases =
        Cases { source: Source::Cluster, kinds, nodes: 5..=5, children: 20..=20, seconds: 60 };
    for seed in first..end {
        writeln!(stdout, "{:016x} seed {seed}", cases.case(seed).run().trace_hash)?;
    }
    Ok(())
}

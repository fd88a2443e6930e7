//! Three nodes do the same in every run, so that `scripts/counts.sh` can count what it takes.
//!
//! `counted CHILDREN [start] [failover] [join]` prints how many requests the nodes made of their backend.

#![expect(clippy::print_stdout, reason = "the count is what it is for")]

use std::{error::Error, time::Duration};

use pogo_tests::cluster::{Cluster, spec};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let children: usize = arguments.next().ok_or("how many children?")?.parse()?;
    let mut specs = (0..children).map(spec).collect::<Result<_, _>>()?;
    // Without a clock: valgrind takes away the page of the kernel through which that is read.
    let mut cluster = Cluster::timed_by(3, || Duration::ZERO)?;
    for step in arguments {
        match step.as_str() {
            "start" => drop(cluster.start(std::mem::take(&mut specs))),
            "failover" => cluster.crash_last(),
            "join" => cluster.join("newcomer", 1)?,
            _ => return Err(format!("{step:?} is none of start, failover, join").into()),
        }
        // A death right after a start would count against the children.
        cluster.advance(Duration::from_millis(1_100));
        if cluster.runs() != children {
            return Err(format!("{} of {children} run after {step}", cluster.runs()).into());
        }
    }
    println!("{}", cluster.work().requests);
    Ok(())
}

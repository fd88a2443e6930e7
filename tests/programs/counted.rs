//! A deterministic three-node workload whose cost `scripts/counts.sh` measures.
//!
//! `counted CHILDREN [start] [failover] [join]` prints the number of backend requests.

use std::{error::Error, time::Duration};

use pogo_tests::cluster::{Cluster, spec};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let children: usize = arguments.next().ok_or("how many children?")?.parse()?;
    let mut specs = (0..children).map(spec).collect::<Result<_, _>>()?;
    // Use a dummy clock, because Valgrind unmaps the vDSO that the real one needs.
    let mut cluster = Cluster::timed_by(3, || Duration::ZERO)?;
    for step in arguments {
        match step.as_str() {
            "start" => drop(cluster.start(std::mem::take(&mut specs))),
            "failover" => cluster.crash_last(),
            "join" => cluster.join("newcomer", 1)?,
            _ => return Err(format!("{step:?} is none of start, failover, join").into()),
        }
        // A crash right after a start would count toward quarantining the children.
        cluster.advance(Duration::from_millis(1_100));
        if cluster.runs() != children {
            return Err(format!("{} of {children} run after {step}", cluster.runs()).into());
        }
    }
    println!("{}", cluster.work().requests);
    Ok(())
}

//! A deterministic workload whose growth `scripts/growth.py` measures.
//!
//! `growth CHILDREN MODE PLACEMENT` prints each step with its backend requests and the bytes that they write.

use std::{error::Error, hint::black_box, num::NonZeroU32, time::Duration};

use pogo_core::{
    node::{Config, Request, StartMode},
    placement::MaxLoad,
    spec::{Args, ChildSpec, Exclusivity},
};
use pogo_tests::cluster::{Cluster, Work, child, spec};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SECOND: Duration = Duration::from_secs(1);
/// All timers of a step expire in this time, including the delay before a rebalance.
const SETTLE: Duration = Duration::from_mins(2);

fn mode(name: &str) -> Result<Exclusivity> {
    Ok(match name {
        "available" => Exclusivity::Available,
        "strict" => Exclusivity::Strict,
        "quorum" => Exclusivity::Quorum { size: NonZeroU32::MIN.saturating_add(2) },
        _ => return Err(format!("unknown mode {name:?}").into()),
    })
}

fn placed(number: usize, placement: &str) -> Result<ChildSpec> {
    let spec = spec(number)?;
    Ok(match placement {
        "none" | "max-load" => spec,
        "costs" => spec.cost(1 + u16::try_from(number % 20)?),
        "require" => spec.require("zone", "0"),
        "prefer" => spec.prefer("zone", "0"),
        "spread" => spec.spread("all"),
        "spread-by" => spec.spread_by("all", "zone"),
        "replicas" => spec.spread(format!("group-{}", number / 3)),
        "colocate" => spec.colocate(format!("group-{}", number / 3)),
        _ => return Err(format!("unknown placement {placement:?}").into()),
    })
}

/// Callgrind writes its counts whenever this function returns.
#[inline(never)]
fn end_of_step(step: &str, work: Work) {
    println!("{step} {} {}", black_box(work).requests, work.bytes);
}

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [children, mode_name, placement] = &arguments[..] else {
        return Err("usage: growth CHILDREN MODE PLACEMENT".into());
    };
    let children: usize = children.parse()?;
    let mode = mode(mode_name)?;

    let configure: fn(&mut Config) = match placement.as_str() {
        "max-load" | "costs" => |config| config.max_load = MaxLoad::new(1.1).ok(),
        _ => |_| {},
    };
    // Use a dummy clock, because Valgrind unmaps the vDSO that the real one needs.
    let mut cluster = Cluster::configured(4, || Duration::ZERO, configure)?;
    let specs = (0..children).map(|number| Ok(placed(number, placement)?.exclusivity(mode)));
    let specs = specs.collect::<Result<Vec<_>>>()?;
    let mut changed: Vec<_> = specs.iter().take(10).cloned().collect();
    end_of_step("setup", cluster.work());

    let mut step = |name: &str, wait: Duration, act: &mut dyn FnMut(&mut Cluster) -> Result<()>| {
        let before = cluster.work();
        act(&mut cluster)?;
        cluster.advance(wait);

        if cluster.runs() != children {
            let first = child(0)?;
            let first = cluster.nodes().next().and_then(|node| node.inspect().explain(&first));
            return Err(
                format!("{} of {children} run after {name}: {first:?}", cluster.runs()).into()
            );
        }
        end_of_step(name, cluster.work().since(before));
        Result::Ok(())
    };

    step("start", SETTLE, &mut |cluster| {
        cluster.start(specs.clone()).map(drop).ok_or_else(|| "no reply".into())
    })?;
    step("idle", SETTLE, &mut |_| Ok(()))?;
    step("change", SECOND, &mut |cluster| {
        for spec in &mut changed {
            spec.args = Args::new("changed")?;
            let specs = vec![spec.clone()];
            cluster.ask(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
            cluster.advance(SECOND);
        }
        Ok(())
    })?;
    step("failover", SETTLE, &mut |cluster| {
        cluster.crash_last();
        Ok(())
    })?;
    step("join", SETTLE, &mut |cluster| {
        // The second newcomer is in the zone that the children require or prefer.
        cluster.join("first", 1)?;
        Ok(cluster.join("second", 1)?)
    })?;
    step("drain", SETTLE, &mut |cluster| {
        let member = cluster.last_name().ok_or("no member")?.clone();
        cluster.ask(Request::Drain { member, deadline: SETTLE * 10 });
        cluster.advance(SETTLE);
        if cluster.runs_of_last() == 0 { Ok(()) } else { Err("the drain has not ended".into()) }
    })
}

//! Adapts scenario plans to the gossip backend.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    keyed_random::Draws,
    plan::{BackendKind, Op, Plan},
};

/// Members that boot later than this are unsuitable as seed nodes.
const EARLY: Duration = Duration::from_secs(2);

/// The number of detection windows that an isolated member needs to declare its peers failed. It
/// first assumes that it is slow itself (Lifeguard).
const ISOLATED_WINDOWS: u32 = 2;

/// Converts a plan to use gossip.
///
/// Caps latency to suit the timing preset and picks packet loss and duplication rates. Removes
/// strict mode, because gossip has no locks.
pub(super) fn over_gossip(mut plan: Plan) -> Plan {
    let draws = Draws::new(plan.seed);
    let pick = |what: &str, choices: [u32; 4]| {
        let at = usize::try_from(draws.below("gossip option", what, 0, 4)).unwrap_or(0);
        choices.get(at).copied().unwrap_or(0)
    };
    let few_seeds = boots_early(&plan) && pick("seeds", [0, 1, 1, 1]) == 1;
    let options = &mut plan.options;
    let timing = options.timing();
    options.backend = BackendKind::Gossip;
    options.detection = timing.detection;
    options.view_settle = timing.view_settle;
    // Limit a round trip to about a quarter of the probe timeout.
    options.latency = options.latency.min(timing.probe_timeout / 10);
    options.delay = options.delay.min(timing.probe_timeout / 20);
    options.lost_replies = 0;
    options.loss = pick("loss", [0, 0, 10, 50]);
    options.copies = pick("copies", [0, 0, 10, 50]);
    options.encoded = draws.chance("gossip option", "encoded", 0, 10);
    options.seeds = if few_seeds { 3 } else { 0 };
    let isolated_detection = options.detection * ISOLATED_WINDOWS;
    let mut later = Duration::ZERO;
    for (at, op) in &mut plan.ops {
        *at += later;
        if matches!(op, Op::Cut(_)) {
            later += isolated_detection;
        }
        if let Op::Start { plan, .. } | Op::Replace { plan, .. } = op {
            plan.exclusivity = None;
        }
    }
    plan
}

/// Returns whether all members boot early enough to serve as seed nodes.
fn boots_early(plan: &Plan) -> bool {
    let mut booted = BTreeSet::new();
    plan.ops.iter().all(|(at, op)| match op {
        Op::Boot(member) => !booted.insert(member) || *at <= EARLY,
        _ => true,
    })
}

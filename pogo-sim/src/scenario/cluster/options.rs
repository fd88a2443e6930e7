//! Settings of a random cluster.

use std::{num::NonZeroU32, time::Duration};

use pogo_core::spec::Exclusivity;
use pogo_gossip::timing::Timing;

use super::Shape;
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, Options},
    store::Strength,
};

/// Picks a random valid value for every setting.
pub(super) fn draw(draws: Draws, shape: Shape) -> Options {
    let pick = |what: &str, choices: &[u64]| {
        let at = draws.below("cluster option", what, 0, choices.len() as u64);
        choices.get(usize::try_from(at).unwrap_or(0)).copied().unwrap_or(0)
    };
    let millis = |what: &str, choices: &[u64]| Duration::from_millis(pick(what, choices));
    let small = |what: &str, choices: &[u64]| u32::try_from(pick(what, choices)).unwrap_or(0);
    let max_load = small("load", &[0, 0, 0, 0, 1_000, 1_250]).try_into().ok();

    let mut options = Options {
        backend: shape.backend,
        mode: shape.mode,
        clock_skew: millis("skew", &[0, 500, 20_000]),
        drift: small("drift", &[0, 0, 100, 1_000]),
        min_members: count(pick("members", &[1, 1, majority(shape).get().into()])),
        start_timeout: millis("start", &[1_000, 5_000, 30_000]),
        handover_timeout: millis("handover", &[500, 10_000, 30_000]),
        request_timeout: millis("request", &[1_000, 5_000, 20_000]),
        sync_interval: millis("sync", &[500, 5_000, 30_000]),
        max_moves: count(pick("moves", &[1, 4, 256])),
        max_load,
        rebalance_delay: millis("rebalance", &[0, 5_000]),
        costs: max_load.is_some() && draws.chance("cluster option", "costs", 0, 500),
        max_starts: NonZeroU32::new(small("starts", &[0, 0, 0, 0, 0, 0, 1, 4])),
        groups: draws.chance("cluster option", "groups", 0, 300),
        singletons: draws.chance("cluster option", "singletons", 0, 500),
        failover_delay: millis("failover", &[0, 0, 0, 3_000]),
        patience: millis("patience", &[0, 60_000]),
        retry_unapplied: draws.chance("cluster option", "retry", 0, 500),
        calls: small("calls", &[0, 300]),
        ..Options::default()
    };
    if shape.backend == BackendKind::Gossip {
        let timing = set_gossip_timing(&mut options, pick("timing", &[0, 1, 2, 3]), draws);
        // Limit a round trip to about a quarter of the probe timeout.
        options.latency = millis("latency", &[0, 2, 10, 40]).min(whole(timing.probe_timeout / 10));
        options.delay = millis("delay", &[0, 1, 5, 20]).min(whole(timing.probe_timeout / 20));
        options.loss = small("loss", &[0, 0, 10, 50]);
        options.copies = small("copies", &[0, 0, 10, 50]);
        options.tail = small("tail", &[0, 0, 0, 10]);
        options.in_flight = small("in flight", &[0, 0, 3, 20]);
        options.encoded = draws.chance("cluster option", "encoded", 0, 50);
        options.join_within = millis("join", &[500, 2_000, 5_000]);
        if options.mode == Exclusivity::Strict {
            options.mode = Exclusivity::Quorum { size: majority(shape) };
        }
    } else {
        options.lease_ttl = millis("lease", &[2_000, 3_000, 5_000, 10_000, 30_000]);
        options.detection = millis("detection", &[1_000, 2_000, 5_000, 15_000]);
        options.view_settle = millis("settle", &[0, 100, 500, 2_000]);
        options.latency = millis("latency", &[0, 2, 10, 40, 100]);
        options.delay = millis("delay", &[0, 1, 5, 20, 100]);
        options.lost_replies = small("lost replies", &[0, 0, 20, 100]);
        if shape.backend == BackendKind::Store {
            set_store_options(&mut options, draws);
        }
    }
    Options { settle: settle(&options, shape), check_moves: true, ..options }
}

/// Fits the times to the store's latency, and picks its strength.
fn set_store_options(options: &mut Options, draws: Draws) {
    // A confirmed renewal takes two round trips. A shorter TTL would stop strict children even without faults.
    options.lease_ttl = options.lease_ttl.max(30 * options.latency);
    options.detection = options.lease_ttl + Duration::from_secs(1);

    // As the manual advises, `failover` covers 25 round trips.
    options.failover = draw_failover(draws);
    options.failover.retain(|time| time.is_zero() || *time >= 25 * options.latency);

    if draws.chance("cluster option", "best effort", 0, 250) {
        options.strength = Strength::BestEffort;
    }
}

/// Sets the preset with the number `choice`, and picks the values of `failover`. Returns the fastest timing of any process.
fn set_gossip_timing(options: &mut Options, choice: u64, draws: Draws) -> Timing {
    let presets = [Timing::LOCAL, Timing::LAN, Timing::LAN, Timing::WAN];
    let preset = presets.get(usize::try_from(choice).unwrap_or(0)).unwrap_or(&Timing::LAN);

    options.detection = preset.detection;
    options.view_settle = preset.view_settle;
    options.failover = draw_failover(draws);

    let shortest = options.failover.iter().copied().filter(|time| !time.is_zero()).min();
    preset.shortened(&Timing::LOCAL, shortest)
}

/// Picks up to three values of `failover` for some plans. With 0, a process does not have the parameter.
fn draw_failover(draws: Draws) -> Vec<Duration> {
    const SECONDS: [u64; 5] = [0, 2, 2, 4, 8];

    if !draws.chance("cluster option", "has failover", 0, 350) {
        return Vec::new();
    }

    let count = 1 + draws.below("cluster option", "failover values", 0, 3);
    let choices = (0..count).map(|turn| draws.below("cluster option", "failover value", turn, 5));
    let seconds = choices.filter_map(|choice| SECONDS.get(usize::try_from(choice).ok()?));
    seconds.copied().map(Duration::from_secs).collect()
}

/// Returns a convergence deadline that allows for several rounds of every timeout.
fn settle(options: &Options, shape: Shape) -> Duration {
    let round = options.sync_interval
        + options.detection
        + options.lease_ttl
        + options.start_timeout
        + options.handover_timeout
        + options.failover_delay;

    // Each child may hang during its start, and so hold a place until its timeout.
    let children = u32::try_from(shape.children).unwrap_or(u32::MAX);
    let turns = options.max_starts.map_or(0, |limit| children.div_ceil(limit.get()));

    Duration::from_secs(60) + 4 * round + options.start_timeout * turns
}

/// Returns the size of the smallest majority.
pub(super) fn majority(shape: Shape) -> NonZeroU32 {
    count(shape.nodes.max(2) as u64 / 2 + 1)
}

/// Rounds down to whole milliseconds, the resolution of the plan format.
fn whole(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(0))
}

fn count(count: u64) -> NonZeroU32 {
    u32::try_from(count).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN)
}

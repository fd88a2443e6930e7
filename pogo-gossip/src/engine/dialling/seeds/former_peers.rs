//! Looks for the peers of a restarted member before it forms a cluster alone (R12).
//!
//! A member that serves alone while its cluster is still running starts that cluster's children a
//! second time, without their newest state. Seeds do not prevent this if the member has none, or if
//! DNS returns outdated addresses. Two mechanisms cover these cases:
//!
//! * The addresses saved in the data directory are dialled like seeds. Their indexes follow those
//!   of the configured seeds.
//! * Without saved addresses, a restart looks like a first start, which must stay fast. The member
//!   therefore waits only briefly, and peers that lost their only seed redial it more often than
//!   that.

use std::{ops::Range, time::Duration};

use pogo_core::time::Timestamp;

use super::Seeds;
use crate::{
    engine::{DialError, JOIN_LOG as LOG, env::Env, timers::Timer},
    peer::Address,
    swim::Swim,
};

/// Minimum wait if addresses were saved, even if all of them refuse connections. Members that
/// restart together then merge their records before any of them starts a child.
#[cfg(any(test, feature = "runtime"))]
const RESTART_WAIT: Duration = Duration::from_secs(1);
/// How long a member on a fixed port waits to be dialled if no addresses were saved. It covers
/// [`PROMPT_REDIAL_INTERVAL`] and a handshake on a local network.
#[cfg(any(test, feature = "runtime"))]
const INBOUND_WAIT: Duration = Duration::from_millis(150);

/// Maximum interval between dials of the only seed, shortly after it left or failed.
const PROMPT_REDIAL_INTERVAL: Duration = Duration::from_millis(50);
/// How long that interval applies.
const PROMPT_REDIAL_PERIOD: Duration = Duration::from_secs(60);
/// Number of peers that use that interval. One connection is enough to find the whole cluster.
const PROMPT_REDIAL_PEERS: usize = 3;

/// Maximum number of addresses to save.
#[cfg(any(test, feature = "runtime"))]
const MAX_SAVED: usize = 16;

/// State of the search for former peers. The default disables both mechanisms.
#[derive(Debug, Default)]
pub(super) struct FormerPeers {
    /// The saved addresses, in the network's notation.
    addresses: Vec<String>,
    /// Minimum time between the start of the join and forming a cluster alone.
    min_wait: Duration,
    redials_promptly: bool,
    /// When the only seed last left or failed.
    seed_lost_at: Option<Timestamp>,
}

#[cfg(any(test, feature = "runtime"))]
impl Seeds {
    /// Enables both mechanisms, with the `addresses` that the previous process saved.
    pub(in crate::engine::dialling) fn add_former_peers(
        &mut self,
        addresses: Vec<String>,
        has_fixed_port: bool,
    ) {
        let min_wait = match (addresses.is_empty(), has_fixed_port) {
            (false, _) => RESTART_WAIT,
            (true, true) => INBOUND_WAIT,
            // No peer can know a port that was just assigned.
            (true, false) => Duration::ZERO,
        };
        self.former =
            FormerPeers { addresses, min_wait, redials_promptly: true, seed_lost_at: None };
    }

    /// Returns the saved address that the index `seed` refers to, unless it is a configured seed.
    pub(in crate::engine) fn former_peer(&self, seed: usize) -> Option<&str> {
        self.former.addresses.get(seed.checked_sub(self.count)?).map(String::as_str)
    }
}

impl Seeds {
    /// Returns the seed indexes of the saved addresses.
    pub(in crate::engine::dialling) const fn former(&self) -> Range<usize> {
        self.count..self.count + self.former.addresses.len()
    }

    /// Starts the minimum wait of a join that may take `within`.
    pub(in crate::engine::dialling) fn begin_wait_for_former_peers<A: Address>(
        &self,
        within: Duration,
        env: &mut Env<A>,
    ) {
        if !self.former.min_wait.is_zero() {
            env.arm_after(Timer::FormerPeers, self.former.min_wait);
        }
        if !self.former.addresses.is_empty() {
            tracing::info!(
                target: LOG,
                peers = %self.former.addresses.join(","),
                timeout = ?within,
                "looking for the former peers that the data directory lists"
            );
        }
    }

    /// Returns whether a member of this cluster may be running at a saved address without having
    /// responded. A refusal or a rejected handshake shows that none is.
    pub(in crate::engine) fn has_silent_former_peer(&self) -> bool {
        self.former().any(|seed| {
            !self.has_seen(seed)
                && !matches!(
                    self.errors.get(&seed),
                    Some(DialError::Refused | DialError::Rejected(_))
                )
        })
    }

    /// Returns whether a join that began `elapsed` ago should keep waiting for former peers.
    pub(in crate::engine) fn awaits_former_peers(
        &self,
        elapsed: Duration,
        has_links: bool,
    ) -> bool {
        let min_wait = self.former.min_wait;
        // A peer that has connected is unknown until its `Hello` arrives.
        let is_connecting = !min_wait.is_zero() && has_links;
        elapsed < min_wait || is_connecting || self.has_silent_former_peer()
    }

    /// Logs why none of the saved addresses led to the cluster.
    pub(in crate::engine) fn log_missing_former_peers(&self) {
        if self.former.addresses.is_empty() {
            return;
        }

        let errors = self.former().filter_map(|seed| self.errors.get(&seed));
        let errors = errors.filter(|error| **error != DialError::Refused).map(ToString::to_string);
        let errors = errors.collect::<Vec<_>>().join("; ");

        if errors.is_empty() && !self.has_silent_former_peer() {
            tracing::info!(target: LOG, "no former peer is running; forming a single-member cluster");
        } else {
            tracing::warn!(
                target: LOG,
                errors,
                "cannot join any former peer; forming a single-member cluster"
            );
        }
    }

    /// Records that the peer at `seed` left or failed. If it was the only seed, it probably has no
    /// other seed itself.
    pub(in crate::engine::dialling) const fn on_lost(&mut self, seed: usize, now: Timestamp) {
        if self.former.redials_promptly && self.count == 1 && seed == 0 {
            self.former.seed_lost_at = Some(now);
        }
    }

    /// Shortens the `pause` before the next dial of a seed that may be restarting.
    pub(in crate::engine::dialling) fn hasten_redial<A: Address>(
        &self,
        seed: usize,
        pause: Duration,
        swim: &Swim<A>,
        now: Timestamp,
    ) -> Duration {
        let is_recent = |at| seed == 0 && now.since(at) < PROMPT_REDIAL_PERIOD;
        let is_prompt = self.former.seed_lost_at.is_some_and(is_recent)
            && swim.live_peers().filter(|peer| *peer < swim.me().peer).count()
                < PROMPT_REDIAL_PEERS;
        if is_prompt { pause.min(PROMPT_REDIAL_INTERVAL) } else { pause }
    }
}

/// Returns the peers to dial after a restart. Departed peers fill any remaining places, because
/// they may be back by then. Returns none while this peer is alone, so that the addresses of its
/// last cluster stay saved.
#[cfg(any(test, feature = "runtime"))]
pub(in crate::engine) fn peers_to_save<A: Address>(swim: &Swim<A>) -> Vec<&A> {
    use crate::engine::topology::distance;

    if swim.is_alone() {
        return Vec::new();
    }

    let me = swim.me();
    let mut peers: Vec<_> = swim.peers().filter(|state| state.addr != me.addr).collect();
    peers.sort_by_cached_key(|state| (!swim.is_live(state.peer), distance(me.peer, state.peer)));

    let mut seen = std::collections::BTreeSet::new();
    let addrs = peers.into_iter().map(|state| &state.addr);
    addrs.filter(|addr| seen.insert(*addr)).take(MAX_SAVED).collect()
}

//! Suspicion timeouts (Lifeguard, section IV-B).
//!
//! The timeout shrinks with the number of witnesses. A witness is a helper that answered an
//! indirect probe with `Nack`, showing that it is healthy but cannot reach the suspect. Peers that
//! only learned of the suspicion by gossip wait longest, so that peers with evidence decide first.

use std::time::Duration;

use pogo_core::time::Timestamp;

use crate::timing::Timing;

/// A local suspicion that a peer has failed.
#[derive(Debug, Clone)]
pub(super) struct Suspicion {
    /// When the suspicion started, shifted by any pauses of this process.
    pub(super) since: Timestamp,
    /// The suspect's incarnation number. The suspicion is void if it changes.
    pub(super) refutation: u64,
    /// The basis of the suspicion.
    pub(super) evidence: Evidence,
    /// Whether this peer has probed the suspect itself.
    pub(super) checked: bool,
}

impl Suspicion {
    pub(super) fn new(now: Timestamp, refutation: u64, evidence: Evidence) -> Self {
        Self { since: now, refutation, evidence, checked: evidence != Evidence::Reported }
    }

    /// Returns the time until the next step. A second-hand suspicion triggers a probe shortly
    /// before it expires, in case the refutation was lost.
    pub(super) fn duration(&self, timing: &Timing) -> Duration {
        if pogo_core::mutant::is_mutated("suspicion is death") {
            return Duration::ZERO;
        }
        let whole = self.evidence.duration(timing);
        if self.checked { whole } else { whole.saturating_sub(timing.probe_timeout * 3 / 2) }
    }
}

/// The basis of a suspicion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// Another peer reported the suspicion.
    Reported,
    /// A probe from this peer failed.
    Probe {
        /// Number of peers asked to probe indirectly.
        asked: usize,
        /// Number of those peers that replied with `Nack`.
        witnesses: usize,
    },
}

impl Evidence {
    /// Returns the stronger evidence.
    pub(super) fn or(self, other: Self) -> Self {
        let missing = |evidence| match evidence {
            Self::Reported => usize::MAX,
            Self::Probe { asked, witnesses } => asked.saturating_sub(witnesses),
        };
        if missing(other) < missing(self) { other } else { self }
    }

    /// Returns the suspicion timeout for this evidence.
    fn duration(self, timing: &Timing) -> Duration {
        let shortest = timing.suspicion;
        let longest = timing.longest_suspicion();
        let Self::Probe { asked, witnesses } = self else { return longest };
        if witnesses >= asked {
            return shortest;
        }
        let log = |count: usize| f64::from(u32::try_from(count + 1).unwrap_or(u32::MAX)).ln();
        let saved = longest.saturating_sub(shortest).mul_f64(log(witnesses) / log(asked));
        longest.saturating_sub(saved)
    }
}

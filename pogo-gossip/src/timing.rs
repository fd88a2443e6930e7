//! Failure detection and gossip timing, with three presets.

use std::time::Duration;

use pogo_core::membership::Capabilities;

/// Intervals and timeouts of the gossip protocol.
///
/// # Examples
///
/// Start from a preset and override individual settings:
///
/// ```
/// use std::time::Duration;
///
/// use pogo_gossip::timing::Timing;
///
/// // Rely on probe timeouts only, even if a peer refuses connections.
/// let timing = Timing { refusal_is_death: false, ..Timing::LAN };
/// assert_eq!(timing.detection, Duration::from_secs(5));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Interval between probes. A peer that appears to be slow itself lengthens it (Lifeguard).
    pub probe_interval: Duration,
    /// Timeout of a direct probe, after which other peers are asked to probe indirectly.
    pub probe_timeout: Duration,
    /// Number of peers asked to probe indirectly.
    pub indirect_probes: usize,
    /// Minimum time that a peer is suspected before it is declared failed.
    pub suspicion: Duration,
    /// Interval between gossip rounds while updates are pending.
    pub gossip_interval: Duration,
    /// Number of peers contacted in each gossip round.
    pub gossip_fanout: usize,
    /// The detection window: the maximum time for a connected cluster to declare a silent peer
    /// failed.
    pub detection: Duration,
    /// Maximum time to wait for members to agree on a membership change (R6).
    pub view_settle: Duration,
    /// Maximum interval between dials of a recently failed peer. Keep it within half the detection
    /// window, because these dials discover that a partition has healed (R8).
    pub redial: Duration,
    /// Interval between anti-entropy rounds, which compare all records with a random peer.
    pub compare_interval: Duration,
    /// Whether a closed connection followed by a refused redial can prove that a peer failed.
    pub refusal_is_death: bool,
}

impl Timing {
    /// Returns the maximum suspicion timeout of a healthy peer. It leaves enough of `detection` for
    /// probing and for spreading the result.
    pub fn longest_suspicion(&self) -> Duration {
        let noticing = self.probe_interval * 2 + self.detection / 20;
        self.detection.saturating_sub(noticing).max(self.suspicion)
    }

    /// Returns the timing for `failover=F`: that of `fastest`, stretched to a detection window of half of `failover`.
    ///
    /// The result is never slower than `self`, and keeps the settings that do not affect detection.
    #[doc(hidden)]
    #[must_use]
    pub fn shortened(&self, fastest: &Self, failover: Option<Duration>) -> Self {
        let window = failover.map(|failover| failover / 2);
        let Some(detection) = window.filter(|window| *window < self.detection) else {
            return self.clone();
        };

        let factor = detection.div_duration_f64(fastest.detection);
        Self {
            probe_interval: fastest.probe_interval.mul_f64(factor),
            probe_timeout: fastest.probe_timeout.mul_f64(factor),
            suspicion: fastest.suspicion.mul_f64(factor),
            gossip_interval: fastest.gossip_interval.mul_f64(factor).min(self.gossip_interval),
            redial: fastest.redial.mul_f64(factor).min(self.redial),
            detection,
            ..self.clone()
        }
    }

    /// Applies `failover` to the `capabilities` of a preset. `self` is the [shortened](Self::shortened) preset.
    #[doc(hidden)]
    pub const fn apply_failover(
        &self,
        failover: Option<Duration>,
        capabilities: &mut Capabilities,
    ) {
        if failover.is_some() {
            capabilities.failover = failover;
            capabilities.detection_without_failover = Some(capabilities.detection);
            capabilities.detection = self.detection;
        }
    }

    /// One machine, or a quiet local network: a silent peer is noticed within 1 s.
    pub const LOCAL: Self = Self {
        probe_interval: Duration::from_millis(250),
        probe_timeout: Duration::from_millis(80),
        indirect_probes: 3,
        suspicion: Duration::from_millis(350),
        gossip_interval: Duration::from_millis(50),
        gossip_fanout: 3,
        detection: Duration::from_secs(1),
        view_settle: Duration::from_secs(1),
        redial: Duration::from_millis(500),
        compare_interval: Duration::from_secs(1),
        refusal_is_death: true,
    };

    /// A local network or one region: a silent peer is noticed within 5 s.
    pub const LAN: Self = Self {
        probe_interval: Duration::from_millis(500),
        probe_timeout: Duration::from_millis(150),
        indirect_probes: 3,
        suspicion: Duration::from_secs(3),
        gossip_interval: Duration::from_millis(200),
        gossip_fanout: 3,
        detection: Duration::from_secs(5),
        view_settle: Duration::from_secs(1),
        redial: Duration::from_secs(1),
        compare_interval: Duration::from_secs(1),
        refusal_is_death: true,
    };

    /// Between regions: a silent peer is noticed within 15 s.
    pub const WAN: Self = Self {
        probe_interval: Duration::from_millis(1500),
        probe_timeout: Duration::from_millis(500),
        indirect_probes: 3,
        suspicion: Duration::from_secs(9),
        gossip_interval: Duration::from_millis(500),
        gossip_fanout: 4,
        detection: Duration::from_secs(15),
        view_settle: Duration::from_secs(2),
        redial: Duration::from_secs(5),
        compare_interval: Duration::from_secs(2),
        refusal_is_death: false,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_only_shortens_a_preset() {
        let shortened = |preset: Timing, seconds| {
            preset.shortened(&Timing::LOCAL, Some(Duration::from_secs(seconds)))
        };

        assert_eq!(shortened(Timing::LAN, 2), Timing::LOCAL);
        assert_eq!(shortened(Timing::LAN, 10), Timing::LAN);
        assert_eq!(shortened(Timing::LOCAL, 4), Timing::LOCAL);

        let far = shortened(Timing::WAN, 6);
        assert_eq!(far.detection, Duration::from_secs(3));
        assert_eq!(far.probe_timeout, Duration::from_millis(240));
        assert!(!far.refusal_is_death);
    }
}

//! Lifeguard's local health multiplier.
//!
//! A peer is probably slow itself if its indirect probes get no replies, its event loop lags, or
//! others suspect it. It then probes less often and waits longer before declaring peers failed.

use std::time::Duration;

/// A score from 0, healthy, to [`LocalHealth::WORST`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LocalHealth(u32);

impl LocalHealth {
    const WORST: u32 = 8;

    pub(super) fn worsen(&mut self, by: usize) {
        let by = u32::try_from(by).unwrap_or(Self::WORST);
        self.0 = self.0.saturating_add(by).min(Self::WORST);
    }

    pub(super) const fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    pub(super) const fn is_best(self) -> bool {
        self.0 == 0
    }

    /// Scales a timeout by the health score.
    pub(super) fn scale(self, duration: Duration) -> Duration {
        duration.saturating_mul(self.0 + 1)
    }
}

//! Delays failover if most members disappear during a backend outage, because they are probably
//! still running (R22).

use crate::{
    membership::Health,
    mutant::is_mutated,
    node::{Event, Node, timers::Timer},
};

impl Node {
    /// Delays failover if more than half of the members have disappeared during or just after an
    /// outage.
    pub(in crate::node) fn note_loss(&mut self) {
        let Some(capabilities) = &self.session.capabilities else { return };
        let window = capabilities.detection;
        if is_mutated("mass loss is not waited for") {
            return;
        }

        if self.is_degraded_lately() && self.members.len() * 2 < self.session.members_when_degraded
        {
            self.session.mass_loss = true;
            self.timers.arm(Timer::MassLoss, self.now.mono + window);
        }
    }

    pub(in crate::node) fn end_mass_loss(&mut self) {
        self.session.mass_loss = false;
        self.children.unblock();
    }

    /// Returns whether the backend is degraded, or was within the last detection window.
    fn is_degraded_lately(&self) -> bool {
        let window = self.session.capabilities.as_ref().map(|capabilities| capabilities.detection);
        let ended = self.session.degraded_at.zip(window);
        matches!(self.session.health, Health::Degraded { .. })
            || ended.is_some_and(|(at, window)| self.now.mono.since(at) <= window)
    }

    /// Records the member count at the start of an outage. Outages less than one detection window
    /// apart count as one.
    fn begin_outage(&mut self) {
        let before = self.is_degraded_lately().then_some(self.session.members_when_degraded);
        self.session.members_when_degraded = self.members.len().max(before.unwrap_or(0));
    }

    /// Treats an eviction by a store as an outage that lasts until the next session. The store may
    /// have evicted every member, and the first to rejoin would see an empty cluster.
    pub(in crate::node) fn begin_eviction(&mut self) {
        let capabilities = self.session.capabilities.as_ref();
        let has_lease = capabilities.is_some_and(|backend| backend.lease_ttl.is_some());
        if has_lease && self.session.health == Health::Healthy {
            self.begin_outage();
        }
        self.session.is_evicted_by_store = has_lease;
    }

    /// Marks the backend as healthy when a session begins. The previous session may have ended
    /// before it could report recovery.
    pub(in crate::node) fn end_eviction(&mut self) {
        if std::mem::take(&mut self.session.is_evicted_by_store) {
            self.session.degraded_at = Some(self.now.mono);
        }
        self.on_health(Health::Healthy);
    }

    pub(in crate::node) fn on_health(&mut self, health: Health) {
        if self.session.health == health {
            return;
        }

        let was_healthy = self.session.health == Health::Healthy;
        if was_healthy {
            self.begin_outage();
        } else {
            self.session.degraded_at = Some(self.now.mono);
        }

        self.session.health = health.clone();
        self.emit_event(Event::Health { health });
    }
}

//! Handles status updates from a run: readiness, application status, health and being stuck.

use super::local::Phase;
use crate::{
    id::{ChildId, RunId},
    node::{Event, Node, child::Child, wire::OwnedKey},
    spec::{AppStatus, limits::ENDPOINT_BYTES},
};

impl Node {
    pub(in crate::node) fn on_ready(&mut self, id: &ChildId, run: RunId, endpoint: Option<String>) {
        let since = self.now.mono;
        let endpoint = self.short_enough(id, endpoint);
        let Some(child) = self.children.edit(id) else { return };
        let Some(local) = child.local_mut() else { return };
        if local.run != Some(run) {
            return;
        }
        if matches!(local.phase, Phase::Running { .. }) && endpoint.is_some() {
            // The run is already ready and is only setting or changing its endpoint.
            local.set_endpoint(endpoint);
            self.publisher.report_changed(id);
            return;
        }
        if !matches!(local.phase, Phase::Starting { .. }) {
            return;
        }
        local.set_endpoint(endpoint);
        child.has_run = true;
        self.set_phase(id, Phase::Running { since }, "ready");
        self.consume_state(id);
    }

    /// Drops an oversized endpoint. The backend would reject it and block all of this member's
    /// reports.
    fn short_enough(&mut self, id: &ChildId, endpoint: Option<String>) -> Option<String> {
        let len = endpoint.as_ref().map_or(0, String::len);
        if len <= ENDPOINT_BYTES {
            return endpoint;
        }
        let key = OwnedKey::Report(id.clone()).to_key().as_str().to_owned();
        let reason =
            format!("the endpoint has {len} bytes; shorten it to at most {ENDPOINT_BYTES}");
        self.emit_event(Event::GarbageDropped { key, reason });
        None
    }

    pub(in crate::node) fn on_finding(&mut self, id: &ChildId, run: RunId, finding: AppStatus) {
        let Some(child) = self.children.get(id) else { return };
        let is_news = child.local().is_some_and(|it| {
            it.run == Some(run) && it.extras().finding.as_ref() != Some(&finding)
        });
        if !is_news {
            return;
        }
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut) {
            local.extras_mut().finding = Some(finding);
        }
        self.publisher.report_changed(id);
    }

    pub(in crate::node) fn on_child_health(
        &mut self,
        id: &ChildId,
        run: RunId,
        unhealthy: Option<String>,
    ) {
        let Some(local) = self.children.get(id).and_then(Child::local) else { return };
        if local.run != Some(run) || local.extras().unhealthy == unhealthy {
            return;
        }
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut) {
            local.extras_mut().unhealthy = unhealthy;
        }
        self.publisher.report_changed(id);
    }

    /// Counts served requests as health, so that a rare bad request does not delay the others (R11).
    pub(in crate::node) fn on_served(&mut self, id: &ChildId, run: RunId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if let Some(local) = local.filter(|it| it.run == Some(run)) {
            local.failures.end_series();
        }
    }

    pub(in crate::node) fn on_stuck(&mut self, id: &ChildId, run: RunId) {
        let Some(local) = self.children.get(id).and_then(Child::local) else {
            return;
        };
        if local.run != Some(run) {
            return;
        }
        let cause = match &local.phase {
            Phase::Stopping { cause } => Some(cause.clone()),
            Phase::Starting { .. } | Phase::Running { .. } => None,
            Phase::Preparing(_)
            | Phase::Exporting { .. }
            | Phase::Unclaiming { .. }
            | Phase::Backoff { .. }
            | Phase::Quarantined { .. }
            | Phase::Ended { .. }
            | Phase::Released { .. }
            | Phase::Done { .. }
            | Phase::Stuck { .. } => return,
        };
        self.set_phase(id, Phase::Stuck { cause }, "stuck: it blocks its thread");
        self.rejoin_when_clear();
    }
}

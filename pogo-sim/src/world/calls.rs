//! Calls to simulated children while they move or restart.
//!
//! This models the part of a call that depends on the node: finding the child. Connections and
//! mailboxes need tokio, so the test kit covers them with the real call router.

use std::time::Duration;

use pogo_core::{id::ChildId, node::StopReason};

use super::{
    World,
    events::{Process, SimEvent},
};
use crate::{
    observation::{Observation, Route},
    promise::UserEvent,
};

/// The first pause between two attempts. It doubles after each attempt.
const MIN_BACKOFF: Duration = Duration::from_millis(1);
/// A caller gives up once the pause exceeds this.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

impl World {
    /// Makes a random member call `child`, for the share of planned stops that the plan sets.
    pub(super) fn call_during_stop(&mut self, child: &ChildId, reason: &StopReason) {
        let is_planned = !matches!(
            reason,
            StopReason::Terminated | StopReason::OwnershipLost | StopReason::Superseded
        );
        let counter = self.now.as_nanos();
        if !is_planned || !self.draws.chance("call", child.as_str(), counter, self.options.calls) {
            return;
        }
        if let Some(caller) = self.random_caller(child) {
            self.queue.add(self.now, SimEvent::Call(caller, child.clone(), MIN_BACKOFF));
        }
    }

    /// Picks an available process to call `child`.
    pub(super) fn random_caller(&self, child: &ChildId) -> Option<Process> {
        let counter = self.now.as_nanos();
        let index = self.draws.below("caller", child.as_str(), counter, self.hosts.len() as u64);
        let via = self.hosts.keys().nth(usize::try_from(index).ok()?)?;
        Some(self.process(&self.live_from(via)?)?.0)
    }

    /// Makes one attempt to reach `child`, and retries after `backoff` unless it succeeds.
    pub(super) fn route_call(&mut self, process: Process, child: ChildId, backoff: Duration) {
        let host = self.picture.hosts.get(&process.host);
        let Some(caller) = host.filter(|it| it.synced && !it.leaving).map(|it| it.boot) else {
            return;
        };
        let Some(up) = self.current(&process) else { return };
        let route = up.node.inspect().child(&child).map_or(Route::NotFound, |listed| {
            let is_listed =
                |host| self.hosts.get(host).map(|it| &it.name) == listed.member.as_ref();
            let mut running = self.picture.of(&child).iter().filter(|it| it.is_running());
            if running.any(|it| it.boot == caller || is_listed(&it.host)) {
                Route::Delivered
            } else {
                Route::Retry
            }
        });
        self.observe(&Observation::CallRouted(child.clone(), route));
        if route == Route::NotFound {
            self.show(&child, UserEvent::NotFound);
        }

        if route == Route::Retry && backoff <= MAX_BACKOFF {
            self.queue.add(self.now + backoff, SimEvent::Call(process, child, backoff * 2));
        }
    }
}

//! The deadline that the runtime checks before each step of a singleton (R16, R17).

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{
    id::{MemberName, RunId},
    node::Inspect,
    spec::Exclusivity,
    time::Timestamp,
};

use super::{World, backend::Session, host::RunningProcess};

/// The time until which a scripted run may take steps.
#[derive(Debug)]
pub(super) struct Fence {
    source: Source,
    /// The deadline on the clock of the process.
    until: Timestamp,
    /// Whether the run has been found past its deadline. No renewal revives it.
    is_closed: bool,
}

/// What extends a deadline.
#[derive(Debug, Clone, Copy)]
enum Source {
    /// The lease of the session in which the run has started.
    Lease(Option<Session>),
    /// A quorum, after whose expiry the run has a grace period.
    Quorum(NonZeroU32, Duration),
}

impl Fence {
    fn renew_quorum(&mut self, node: Inspect<'_>) {
        let Source::Quorum(size, grace) = self.source else { return };
        let grace = grace.min(node.grace_limit().unwrap_or(Duration::MAX));

        if let Some((_, until)) = node.quorum_deadlines().find(|(other, _)| *other == size) {
            self.until = self.until.max(until + grace);
        }
    }
}

impl RunningProcess {
    /// Extends the deadlines of the quorum runs that have not passed.
    pub(super) fn renew_fences(&mut self, now: Timestamp) {
        for fence in self.fences.values_mut() {
            if self.clock.local_time(now) < fence.until {
                fence.renew_quorum(self.node.inspect());
            }
        }
    }
}

impl World {
    /// Gives a new run its fence, if its mode has one.
    pub(super) fn add_fence(
        &mut self,
        host: &MemberName,
        run: RunId,
        mode: Exclusivity,
        grace: Duration,
    ) {
        let has_fences = self.promises.is_some();
        let Some(up) = self.up(host).filter(|_| has_fences) else { return };
        let source = match mode {
            Exclusivity::Strict => Source::Lease(up.session),
            Exclusivity::Quorum { size } => Source::Quorum(size, grace),
            _ => return,
        };

        let mut fence = Fence { source, until: Timestamp::ZERO, is_closed: false };
        fence.renew_quorum(up.node.inspect());
        up.fences.insert(run, fence);
    }

    /// Gives the runs of a process the latest deadline of their lease, which they keep if the session ends.
    pub(super) fn renew_leases(&mut self, host: &MemberName) {
        let runs = self.up(host).into_iter().flat_map(|up| up.fences.keys().copied());
        for run in runs.collect::<Vec<_>>() {
            self.may_poll(host, run);
        }
    }

    /// Returns whether the runtime would poll this run now.
    pub(super) fn may_poll(&mut self, host: &MemberName, run: RunId) -> bool {
        let Some((process, up)) = self.process(host) else { return false };
        let Some(fence) = up.fences.get(&run) else { return true };
        let now = up.clock.local_time(self.now);

        let is_leased = matches!(fence.source, Source::Lease(session) if session == up.session);
        let renewed = if is_leased { self.lease_deadline(&process) } else { None };
        let Some(fence) = self.up(host).and_then(|up| up.fences.get_mut(&run)) else {
            return false;
        };

        fence.until = fence.until.max(renewed.unwrap_or_default());
        fence.is_closed |= now >= fence.until;
        !fence.is_closed
    }
}

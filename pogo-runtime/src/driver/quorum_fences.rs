//! Gives each quorum run a fence, and renews the fences from the node's probe results (R17).

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc, time::Duration};

use pogo_core::{
    node::{Inspect, grace},
    spec::{ChildSpec, Exclusivity},
    time::{Clock, Timestamp},
};

use crate::child::fence::{Fence, Lease, ManualLease};

/// The time until which this member has each quorum. All runs with one quorum size share it.
pub(crate) struct QuorumFences {
    clock: Arc<dyn Clock>,
    default_mode: Exclusivity,
    /// The longest grace period after a loss of quorum.
    grace_limit: Duration,
    quorums: BTreeMap<NonZeroU32, Arc<ManualLease>>,
}

impl QuorumFences {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            default_mode: Exclusivity::Available,
            grace_limit: Duration::MAX,
            quorums: BTreeMap::new(),
        }
    }

    /// Takes over the node's deadlines, which `convert` translates to the clock of the fences. Calls `on_regain` before it
    /// renews a quorum that has expired.
    pub(crate) fn renew(
        &mut self,
        node: Inspect<'_>,
        convert: impl Fn(Timestamp) -> Timestamp,
        on_regain: impl Fn(),
    ) {
        self.default_mode = node.default_exclusivity();
        self.grace_limit = node.grace_limit().unwrap_or(Duration::MAX);

        for (size, until) in node.quorum_deadlines() {
            let quorum = self.quorums.entry(size).or_default();
            let until = convert(until);
            if quorum.deadline() < Some(until) {
                if quorum.deadline() <= Some(self.clock.now().mono) {
                    on_regain();
                }
                quorum.renew(until);
            }
        }
    }

    /// Returns the fence for a run of `spec`, if it needs a quorum.
    pub(crate) fn fence(&self, spec: &ChildSpec) -> Option<Fence> {
        let Exclusivity::Quorum { size } = spec.resolved_exclusivity().unwrap_or(self.default_mode)
        else {
            return None;
        };

        let quorum = Arc::clone(self.quorums.get(&size)?);
        let grace = grace(spec.shutdown).min(self.grace_limit);
        Some(Fence::of_quorum(quorum, Arc::clone(&self.clock), grace))
    }
}

impl fmt::Debug for QuorumFences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.quorums.fmt(f)
    }
}

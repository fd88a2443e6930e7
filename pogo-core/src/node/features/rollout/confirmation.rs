//! Delays a change of the verdict until a witness has shown that its reports are current.
//!
//! Reports have no age. If the backend fails, the other members seem to run their children well for as long as it is down.
//! A witness's echo of a barrier round follows every report that it has published, and needs a working backend.

use std::time::Duration;

use crate::{
    id::BootId,
    node::{Feature, Node},
    time::Timestamp,
};

/// The time that the children of other members get to notice a common outage.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// The most witnesses that are asked at once. One echo suffices, but a witness may have just failed.
pub(super) const MOST_WITNESSES: usize = 3;

/// A finding that would change the verdict, and has held in every review since it was made.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingChange {
    asks_at: Timestamp,
    round: Option<u64>,
}

impl PendingChange {
    /// Returns when the witnesses are to be asked, unless they have been.
    pub(super) fn deadline(self) -> Option<Timestamp> {
        self.round.is_none().then_some(self.asks_at)
    }
}

/// Returns whether the latest finding may take effect. It needs the echo of one of `witnesses`, if there are any.
pub(super) fn confirm(node: &mut Node, witnesses: &[BootId]) -> bool {
    let pending = node.rollout.pending_change.take();
    if witnesses.is_empty() {
        return true;
    }

    let now = node.now.mono;
    let mut change = pending.unwrap_or(PendingChange { asks_at: now + NOTICE_TIME, round: None });
    if change.asks_at <= now {
        let round = *change.round.get_or_insert_with(|| node.generators.next_stop_number());
        if witnesses.iter().any(|witness| has_answered(node, *witness, round)) {
            return true;
        }

        for witness in witnesses {
            if node.disruptions.barrier.ask(*witness, round) {
                node.publisher.barrier_changed();
            }
        }
    }

    node.rollout.pending_change = Some(change);
    false
}

/// An older release cannot echo, so its reports count as current.
fn has_answered(node: &Node, witness: BootId, round: u64) -> bool {
    let can_echo =
        node.members.get(witness).is_some_and(|member| member.supports(Feature::SafeStops));

    !can_echo || node.disruptions.barrier.has_echoed(witness, round)
}

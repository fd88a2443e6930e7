//! Delays a change of the verdict until a witness has shown that its reports are current.
//!
//! Reports have no age. If the backend fails, the other members seem to run their children well for as long as it is down.
//! A witness's echo of a barrier round follows every report that it has published, and needs a working backend.

use std::{collections::BTreeMap, time::Duration};

use crate::{id::BootId, node::Node, time::Timestamp};

/// The time that the children of other members get to notice a common outage.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// A witness that has not echoed for this long may have failed, so its reports may be outdated.
const ECHO_TIME: Duration = Duration::from_secs(1);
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

/// The witnesses that owe an echo, each with the first such round and the time from which it counts as silent.
#[derive(Debug, Clone, Default)]
pub(super) struct AwaitedEchoes(BTreeMap<BootId, (u64, Timestamp)>);

impl AwaitedEchoes {
    /// Returns when the next witness becomes silent.
    pub(super) fn deadline(&self, now: Timestamp) -> Option<Timestamp> {
        self.0.values().map(|(_, silent_at)| *silent_at).filter(|at| *at > now).min()
    }
}

/// Returns whether a member's echo is overdue.
pub(super) fn is_silent(node: &Node, member: BootId) -> bool {
    node.rollout.awaited_echoes.0.get(&member).is_some_and(|(round, silent_at)| {
        *silent_at <= node.now.mono && !has_answered(node, member, *round)
    })
}

/// Returns whether the latest finding may take effect. It needs the echo of one of `witnesses`, if there are any.
pub(super) fn confirm(node: &mut Node, witnesses: &[BootId]) -> bool {
    forget_received_echoes(node);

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
            node.rollout.awaited_echoes.0.entry(*witness).or_insert((round, now + ECHO_TIME));
            if node.disruptions.barrier.ask(*witness, round) {
                node.publisher.barrier_changed();
            }
        }
    }

    node.rollout.pending_change = Some(change);
    false
}

fn forget_received_echoes(node: &mut Node) {
    let mut awaited = std::mem::take(&mut node.rollout.awaited_echoes);
    awaited.0.retain(|witness, (round, _)| !has_answered(node, *witness, *round));
    node.rollout.awaited_echoes = awaited;
}

/// A member that is gone has no reports that could be outdated.
fn has_answered(node: &Node, witness: BootId, round: u64) -> bool {
    !node.members.is_live(witness) || node.disruptions.barrier.has_echoed(witness, round)
}

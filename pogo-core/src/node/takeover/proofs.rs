//! Ends the wait for a lost voter whose process is proved to have ended (R53).
//!
//! Such a voter runs nothing. But it may have released a child just before its death, and only the recipient may have read
//! that release. The wait therefore ends only when *every* live voter has published a view without the dead one, and has
//! answered a later probe. This member has then read the recipient's report, and the recipient has read this member's view.

use std::time::Duration;

use super::{Effect, Facts, Takeover};
use crate::{id::BootId, membership::PROOF_SETTLING_TIME, mutant::is_mutated, time::Timestamp};

/// The interval between two readings of the answers to the probe.
const READING_INTERVAL: Duration = Duration::from_millis(10);

/// The proof of a lost voter's death.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Proof {
    /// The earliest time at which a successor may start.
    settles_at: Timestamp,
    /// Whether this member has probed the voters since that time.
    is_probed: bool,
}

impl Takeover {
    pub(super) fn on_death_proved(&mut self, boot: BootId, facts: Facts<'_>) {
        let settles_at = facts.now + PROOF_SETTLING_TIME;
        self.lost.add_proof(boot, Proof { settles_at, is_probed: false });
        self.update_waits(facts);
    }

    /// Takes the next step for each dead voter that is still awaited.
    pub(super) fn apply_proofs(&mut self, facts: Facts<'_>) {
        let now = facts.now;

        for (boot, proof) in self.lost.unused_proofs() {
            if now < proof.settles_at {
                self.schedule_reading(proof.settles_at, now);
            } else if !proof.is_probed {
                self.lost.set_proof(boot, Proof { is_probed: true, ..proof });
                self.effects.push(Effect::ProbeAll);
                self.schedule_reading(now + READING_INTERVAL, now);
            } else if self.have_all_voters_dropped(boot, proof.settles_at, facts) {
                self.lost.end_wait(boot);
                self.effects.extend([Effect::RetryStarts, Effect::ReasonsChanged]);
            } else if now < proof.settles_at + self.poll_interval() {
                // After that time, the ordinary readings are frequent enough.
                self.schedule_reading(now + READING_INTERVAL, now);
            }
        }
    }

    /// Returns whether every live voter's view lacks `dead`, and this member has read each view that was published by `since`.
    fn have_all_voters_dropped(&self, dead: BootId, since: Timestamp, facts: Facts<'_>) -> bool {
        let members = facts.members;
        if members.is_live(dead) || members.are_many_voters() {
            return false;
        }

        let peers = members.voters().filter(|voter| voter.info.id.boot != facts.me);
        let mut verdicts = peers.map(|peer| {
            peer.view.as_ref().is_some_and(|view| !view.names(dead))
                && self.liveness.has_heard_from(peer.info.id.boot, since)
        });

        if is_mutated("proof needs only a majority of views") {
            return 2 * (verdicts.filter(|has_dropped| *has_dropped).count() + 1)
                > members.voters().count();
        }
        verdicts.all(|has_dropped| has_dropped)
    }
}

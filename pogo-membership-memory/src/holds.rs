//! Hold counters, and the expulsion of a member whose hold has lapsed (R50).

use pogo_core::{
    id::MemberId,
    membership::{DownReason, ExpelOutcome, MembershipError},
    time::Timestamp,
};

use super::{Hub, SessionId};

impl Hub {
    /// Executes [`Holds::raise`](pogo_core::membership::holds::Holds::raise) for a session, atomically and immediately.
    ///
    /// # Errors
    /// Returns `Unavailable` if the claims are unreachable, `Unsupported` without claims, or `SessionEnded`.
    pub fn raise_hold(
        &mut self,
        now: Timestamp,
        session: SessionId,
        counter: u64,
    ) -> Result<(), MembershipError> {
        self.advance(now);
        self.check_open(session)?;
        self.check_claims(session)?;

        let state = self.sessions.get_mut(&session).ok_or(MembershipError::SessionEnded)?;
        state.hold_counter = state.hold_counter.max(counter);
        Ok(())
    }

    /// Executes [`Holds::expel`](pogo_core::membership::holds::Holds::expel) for a session, atomically and immediately.
    ///
    /// # Errors
    /// Returns the same errors as [`raise_hold`](Self::raise_hold).
    pub fn expel_unless_renewed(
        &mut self,
        now: Timestamp,
        session: SessionId,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        self.advance(now);
        self.check_open(session)?;
        self.check_claims(session)?;

        let found = self.names.get(&member.name).and_then(|id| self.sessions.get_key_value(id));
        let Some((&expelled, state)) = found.filter(|(_, state)| state.id == *member) else {
            return Ok(ExpelOutcome::Absent);
        };
        if state.hold_counter > counter {
            return Ok(ExpelOutcome::Renewed);
        }

        self.detect_at_once(now, expelled);
        self.end_session(now, expelled, DownReason::Failed);
        self.free_claims(now, expelled);
        Ok(ExpelOutcome::Expelled)
    }

    /// Ends the detection window of a partitioned session on the side with the claims, which learns of an expulsion from
    /// the store.
    fn detect_at_once(&mut self, at: Timestamp, expelled: SessionId) {
        for reader in self.sessions.values_mut() {
            let peer = reader.partitioned.get(&expelled);
            let is_undetected = peer.is_some_and(|peer| peer.fails_at.is_some());

            if is_undetected && !reader.dead && reader.side == self.sides.authority {
                reader.declare_failed(at, &self.network, expelled);
            }
        }
    }
}

//! A session's hold counter (R50).
//!
//! The counter has no log entry, so the usual check for data loss does not cover it.

use std::{sync::atomic::Ordering, time::Duration};

use async_trait::async_trait;
use pogo_core::{
    id::MemberId,
    membership::{
        ExpelOutcome, MembershipError,
        holds::{HoldDeadline, Holds},
    },
    mutant::is_mutated,
};

use super::{Intent, LogStore, SessionRequests, Shared, StoreError, generation::confirmed};

#[async_trait]
impl<S: SessionRequests> Holds for Shared<S> {
    fn deadline(&self) -> &HoldDeadline {
        &self.hold_deadline
    }

    fn since_reconnect(&self) -> Option<Duration> {
        self.link.since_reconnect()
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        let write = async {
            let (connection, link) = self.link.connection()?;
            let stored = self.store.raise_hold(&connection, &self.caller(link), counter).await;
            stored.map_err(|failure| self.failed(link, failure, Intent::Write))?;

            // This precedes the check for a reconnection, so that either the reconnection looks for this counter or the
            // request fails.
            self.hold_counter.fetch_max(counter, Ordering::SeqCst);
            Ok(())
        };
        confirmed(self, Box::pin(write)).await
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        confirmed(self, S::expel_unless_renewed(self, member, counter)).await
    }
}

/// Returns whether the session's hold is still valid on the server of a new connection, which may have lost writes.
pub(super) async fn is_hold_intact<S: LogStore>(
    shared: &Shared<S>,
    connection: &S::Connection,
) -> Result<bool, StoreError> {
    if shared.store.is_same_server(connection) {
        return Ok(true);
    }

    // A lower counter would let a former guardian expel the member.
    let written = shared.hold_counter.load(Ordering::SeqCst);
    if written > 0 && !is_mutated("lost hold counter is not noticed") {
        let caller = shared.caller(shared.fallback_link());
        match shared.store.raise_hold(connection, &caller, 0).await {
            Ok(stored) if stored >= written => {}
            // The server may even have lost the migration that added the counters.
            Ok(_) | Err(StoreError { error: MembershipError::Unsupported { .. }, .. }) => {
                return Ok(false);
            }
            Err(failure) => return Err(failure),
        }
    }

    // After a lapse, the former server may have expelled the member and given its claims to a successor.
    Ok(!shared.has_hold_lapsed() || is_mutated("lapsed hold resumes on another server"))
}

//! Injects bugs into a session's hold counters.

use std::sync::Arc;

use async_trait::async_trait;
use pogo_core::{
    id::MemberId,
    membership::{
        ExpelOutcome, MembershipError, Presence,
        holds::{HoldDeadline, Holds},
    },
};

use super::{Flaw, session::Part};

#[derive(Debug)]
struct FlawedHolds {
    flaw: Option<Flaw>,
    sound: Arc<dyn Holds>,
    _session: Option<Arc<dyn Presence>>,
}

pub(super) fn of(part: &Part) -> Option<Arc<dyn Holds>> {
    let session = part.has(Flaw::LivesOnInItsHolds).then(|| Arc::clone(&part.presence));
    Some(Arc::new(FlawedHolds {
        flaw: part.flaw,
        sound: part.presence.holds()?,
        _session: session,
    }))
}

#[async_trait]
impl Holds for FlawedHolds {
    fn deadline(&self) -> &HoldDeadline {
        self.sound.deadline()
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        let response = self.sound.raise(counter).await;
        if self.flaw == Some(Flaw::AcknowledgesFailedRaises) { Ok(()) } else { response }
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        let counter = match self.flaw {
            Some(Flaw::IgnoresHoldCounters) => u64::MAX,
            Some(Flaw::SparesAnEqualHoldCounter) => counter.saturating_sub(1),
            _ => counter,
        };
        self.sound.expel(member, counter).await
    }
}

//! Injects bugs into a session's claims.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use pogo_core::{
    id::FencingToken,
    membership::{ClaimOutcome, Claims, MembershipError, TokenEpoch},
    record::Key,
    time::Timestamp,
};

use super::{Flaw, session::Part};

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Claims for Part {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        let claims = self.claims.as_ref().unwrap();
        let mut outcomes = self.reply(claims.acquire(keys).await).await?;
        for outcome in &mut outcomes {
            self.spoil(outcome);
        }
        Ok(outcomes)
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        let at_least = if self.has(Flaw::IgnoresEpochs) { 0 } else { at_least };
        self.claims.as_ref().unwrap().epoch(at_least).await
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        self.claims.as_ref().unwrap().release(keys).await
    }
}

impl Part {
    fn spoil(&self, outcome: &mut ClaimOutcome) {
        static ASKED: AtomicU64 = AtomicU64::new(0);
        let is_forgotten = match self.flaw {
            Some(Flaw::LosesClaimsWithTheData) => self.server.state().has_lost_data,
            Some(Flaw::NeverRenewsClaims) => {
                self.clock.now().mono > Timestamp::from_start(self.ttl)
            }
            _ => false,
        };

        match (self.flaw, &mut *outcome) {
            (_, ClaimOutcome::HeldBy { token, .. }) if is_forgotten => {
                *outcome = ClaimOutcome::Held { token: FencingToken::new(token.get() + 1) };
            }
            (Some(Flaw::RepeatsTokens), ClaimOutcome::Held { token }) => {
                *token = FencingToken::new(7);
            }
            (Some(Flaw::ChangesTokens), ClaimOutcome::Held { token }) => {
                let more = ASKED.fetch_add(1, Ordering::Relaxed);
                *token = FencingToken::new(token.get() + more);
            }
            (Some(Flaw::LetsAllHold), ClaimOutcome::HeldBy { token, .. }) => {
                *outcome = ClaimOutcome::Held { token: *token };
            }
            (Some(Flaw::NamesTheWrongHolder), ClaimOutcome::HeldBy { owner, .. }) => {
                *owner = self.me.clone();
            }
            _ => {}
        }
    }
}

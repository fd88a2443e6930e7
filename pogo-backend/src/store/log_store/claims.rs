//! Claims: locks that end with their holder's session.

use async_trait::async_trait;
use pogo_core::{
    id::MemberId,
    membership::{ClaimOutcome, Claims, MembershipError, TokenEpoch},
    record::Key,
};

use super::{
    SessionRequests,
    error::unavailable,
    generation::{confirmed, raise_epoch},
    session::Handle,
};
use crate::store::BatchSize;

/// A claim that is held.
#[derive(Debug)]
pub struct StoredClaim {
    pub owner: MemberId,
    /// The fencing token without its epoch.
    pub number: i64,
}

#[async_trait]
impl<S: SessionRequests> Claims for Handle<S> {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        self.shared.entered.require_epoch(S::NAME)?;
        let corrupt =
            || unavailable(S::NAME, "a stored claim is corrupt or was not written by pogo");

        let mut outcomes = Vec::with_capacity(keys.len());
        let limit = &self.shared.limits.claims;
        for keys in keys.chunks(limit.get().items) {
            S::check_failover(&self.shared)?;
            let acquire = confirmed(&self.shared, S::acquire(&self.shared, keys));

            for claim in limit.measure(BatchSize::items(keys.len()), acquire).await? {
                let StoredClaim { owner, number } = claim.ok_or_else(corrupt)?;
                let token = self.shared.entered.token(number).ok_or_else(corrupt)?;
                outcomes.push(if owner == self.shared.me {
                    ClaimOutcome::Held { token }
                } else {
                    ClaimOutcome::HeldBy { owner, token }
                });
            }
        }

        Ok(outcomes)
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        raise_epoch(&self.shared, at_least).await?;
        Ok(self.shared.entered.token_epoch())
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        let limit = &self.shared.limits.claims;
        for keys in keys.chunks(limit.get().items) {
            let release = confirmed(&self.shared, S::release(&self.shared, keys));
            limit.measure(BatchSize::items(keys.len()), release).await?;
        }
        Ok(())
    }
}

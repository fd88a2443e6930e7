//! Claims (locks) as hash fields. Each value starts with the holder's session id and token number.
//!
//! Claims are best-effort, because a promoted replica may lack the most recent ones.

use std::sync::Arc;

use async_trait::async_trait;
use pogo_core::{
    membership::{ClaimOutcome, Claims, MembershipError, TokenEpoch},
    record::Key,
    store::{decode, encode},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    NAME,
    error::{Intent, unavailable},
    generation::raise_epoch,
    keys::{SESSION_BYTES, session},
    records::parts,
    replication::replicated,
    scripts::{ACQUIRE, RELEASE},
    session::Shared,
};

/// Maximum number of claims per request.
const MAX_BATCH: usize = 500;

/// The Redis implementation of [`Claims`].
#[derive(Debug)]
pub(crate) struct RedisClaims {
    pub(crate) shared: Arc<Shared>,
    pub(crate) _task: Arc<AbortOnDropHandle<()>>,
}

#[async_trait]
impl Claims for RedisClaims {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        self.shared.entered.require_epoch(NAME)?;
        let mut outcomes = Vec::with_capacity(keys.len());
        let owner = encode(&self.shared.me);
        for keys in keys.chunks(MAX_BATCH) {
            let arguments = std::iter::once(owner.clone()).chain(texts(keys));
            let mut reply =
                replicated(&self.shared, self.shared.change(&ACQUIRE, arguments, 0)).await?;
            for _ in keys {
                let stored = reply.bytes().map_err(|it| it.into_error(Intent::Write))?;
                outcomes.push(self.outcome(&stored.unwrap_or_default())?);
            }
        }
        Ok(outcomes)
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        raise_epoch(&self.shared, at_least).await?;
        Ok(self.shared.entered.token_epoch())
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        for keys in keys.chunks(MAX_BATCH) {
            replicated(&self.shared, self.shared.change(&RELEASE, texts(keys), 0)).await?;
        }
        Ok(())
    }
}

fn texts(keys: &[Key]) -> impl Iterator<Item = Vec<u8>> {
    keys.iter().map(|key| key.as_str().as_bytes().to_vec())
}

impl RedisClaims {
    fn outcome(&self, stored: &[u8]) -> Result<ClaimOutcome, MembershipError> {
        let unexpected = || unavailable("a stored claim is corrupt or was not written by pogo");
        let (holder, rest) = stored.split_at_checked(SESSION_BYTES).ok_or_else(unexpected)?;
        let (number, owner) = parts(rest).ok_or_else(unexpected)?;
        let token = self.shared.entered.token(number).ok_or_else(unexpected)?;
        if holder == session(&self.shared.me).as_bytes() {
            return Ok(ClaimOutcome::Held { token });
        }
        Ok(ClaimOutcome::HeldBy { owner: decode(b"claims", owner).ok_or_else(unexpected)?, token })
    }
}

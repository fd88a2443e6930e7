//! Claims (locks) as keys attached to a lease of the session. A key's create revision gives the
//! fencing token.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use async_trait::async_trait;
use etcd_client::{Compare, CompareOp, KeyValue, PutOptions, Txn, TxnOp, TxnOpResponse};
use pogo_backend::store::{decode, encode};
use pogo_core::{
    id::MemberId,
    membership::{ClaimOutcome, Claims, MembershipError, TokenEpoch},
    record::Key,
};
use tokio::{sync::Mutex, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    NAME,
    claim_batches::next_size,
    claim_leases::{Rotation, has_user},
    error::unavailable,
    generation::raise_epoch,
    records::MAX_BATCH,
    session::{Changed, Shared},
};

/// The etcd implementation of [`Claims`].
#[derive(Debug)]
pub(crate) struct EtcdClaims {
    shared: Arc<Shared>,
    /// The size and the lease of the next transaction. It is locked during one, because the server's delays would add up.
    next: Mutex<(usize, Rotation)>,
    /// The approximate number of claims.
    held: AtomicUsize,
    _task: Arc<AbortOnDropHandle<()>>,
}

#[async_trait]
impl Claims for EtcdClaims {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        if has_user(&self.shared.config) {
            return self.acquire_paced(keys).await;
        }

        let mut outcomes = Vec::with_capacity(keys.len());
        for keys in keys.chunks(MAX_BATCH) {
            outcomes.extend(self.acquire_some(keys, self.shared.lease).await?);
        }
        Ok(outcomes)
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        raise_epoch(&self.shared, at_least).await?;
        Ok(self.shared.entered.token_epoch())
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        let leases = self.shared.leases.ids();
        for keys in keys.chunks(MAX_BATCH) {
            let release = |key: &Key| {
                let key = self.shared.keys.claim(key);
                let is_mine = [
                    Compare::lease(key.clone(), CompareOp::Greater, leases.start() - 1),
                    Compare::lease(key.clone(), CompareOp::Less, leases.end().saturating_add(1)),
                ];
                let delete = TxnOp::delete(key, None);
                TxnOp::txn(Txn::new().when(is_mine).and_then([delete]))
            };

            let releases = keys.iter().map(release).collect();
            self.shared.free(releases).await?;

            let fewer = |held: usize| Some(held.saturating_sub(keys.len()));
            let _before = self.held.try_update(Ordering::Relaxed, Ordering::Relaxed, fewer);
        }
        Ok(())
    }
}

impl EtcdClaims {
    pub(crate) fn new(shared: Arc<Shared>, task: Arc<AbortOnDropHandle<()>>) -> Self {
        Self {
            shared,
            next: Mutex::new((MAX_BATCH, Rotation::default())),
            held: AtomicUsize::new(0),
            _task: task,
        }
    }

    /// Acquires claims on a server that may check permissions, one short transaction at a time.
    async fn acquire_paced(&self, mut keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        let mut outcomes = Vec::with_capacity(keys.len());
        while !keys.is_empty() {
            let mut guard = self.next.lock().await;
            let (size, rotation) = &mut *guard;
            let lease = rotation.next(&self.shared, self.held.load(Ordering::Relaxed)).await?;
            let (batch, rest) = keys.split_at(keys.len().min(*size));

            let sent = Instant::now();
            let result = self.acquire_some(batch, lease).await;

            let is_held = |outcome: &&ClaimOutcome| matches!(outcome, ClaimOutcome::Held { .. });
            let acquired = result.iter().flatten().filter(is_held).count();
            let held = self.held.fetch_add(acquired, Ordering::Relaxed) + acquired;
            let next =
                next_size(batch.len(), sent.elapsed(), held, self.shared.config.request_timeout());
            // A quick failure does not show that the server is fast.
            *size = if result.is_ok() { next } else { next.min(*size) };
            drop(guard);

            outcomes.extend(result?);
            keys = rest;
        }
        Ok(outcomes)
    }

    async fn acquire_some(
        &self,
        keys: &[Key],
        lease: i64,
    ) -> Result<Vec<ClaimOutcome>, MembershipError> {
        let shared = &self.shared;
        shared.entered.require_epoch(NAME)?;

        if shared.early_expiry.delays_claims(shared.clock.now().mono) {
            return Err(unavailable(
                "claims are delayed for one lease period because a member's lease may have expired early",
            ));
        }

        let owner = encode(&shared.me);
        let acquire = |key: &Key| {
            let key = shared.keys.claim(key);
            let is_free = Compare::create_revision(key.clone(), CompareOp::Equal, 0);
            let leased = PutOptions::new().with_lease(lease);
            let txn = Txn::new()
                .when([is_free])
                .and_then([TxnOp::put(key.clone(), owner.clone(), Some(leased))])
                .or_else([TxnOp::get(key, None)]);
            TxnOp::txn(txn)
        };

        let same_generation =
            Compare::value(shared.keys.epoch(), CompareOp::Equal, shared.entered.life.value());
        let has_settled = Compare::create_revision(shared.keys.settling(), CompareOp::Equal, 0);
        let changed = shared
            .change(vec![same_generation, has_settled], keys.iter().map(acquire).collect(), 0)
            .await?;

        let Changed::Done { revision, responses } = changed else {
            return Err(unavailable(
                "claims are delayed for one lease period because the store has lost data",
            ));
        };

        keys.iter()
            .zip(responses)
            .map(|(key, response)| self.outcome(key, revision, response))
            .collect()
    }

    fn outcome(
        &self,
        key: &Key,
        revision: i64,
        response: TxnOpResponse,
    ) -> Result<ClaimOutcome, MembershipError> {
        let unexpected = || unavailable("unexpected response from etcd");
        let token = |revision: i64| self.shared.entered.token(revision).ok_or_else(unexpected);
        let TxnOpResponse::Txn(response) = response else { return Err(unexpected()) };

        if response.succeeded() {
            return Ok(ClaimOutcome::Held { token: token(revision)? });
        }

        let responses = response.op_responses();
        let Some(TxnOpResponse::Get(stored)) = responses.first() else { return Err(unexpected()) };
        let kv = stored.kvs().first().ok_or_else(unexpected)?;
        let token = token(kv.create_revision())?;

        if self.shared.leases.ids().contains(&kv.lease()) {
            return Ok(ClaimOutcome::Held { token });
        }
        Ok(ClaimOutcome::HeldBy { owner: self.owner(key, kv)?, token })
    }

    fn owner(&self, key: &Key, kv: &KeyValue) -> Result<MemberId, MembershipError> {
        decode(kv.key(), kv.value()).ok_or_else(|| {
            let claim_key = self.shared.keys.claim(key);
            unavailable(format!(
                "the value at {claim_key} was not written by pogo: delete that key"
            ))
        })
    }
}

//! Hold counters, and the expulsion of a member whose hold has lapsed (R50).
//!
//! A revocation cannot be conditional. A transaction therefore compares the counter and deletes the member's keys, after
//! which its writes and renewals fail. Only then is its lease revoked, which frees its claims.
//!
//! These requests do not wait for admission, so they use the connection that is current when they are made.

use std::time::Duration;

use async_trait::async_trait;
use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp, TxnOpResponse};
use pogo_core::{
    id::MemberId,
    membership::{
        ExpelOutcome, MembershipError,
        holds::{HoldDeadline, Holds},
    },
};

use crate::{
    LOG, claim_leases,
    error::Intent,
    expulsion::{delete_session, registered_lease},
    session::{Changed, Shared},
};

#[async_trait]
impl Holds for Shared {
    fn deadline(&self) -> &HoldDeadline {
        &self.hold_deadline
    }

    fn since_reconnect(&self) -> Option<Duration> {
        self.link.since_reconnect()
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        let (connection, mark) = self.link.connection()?;
        let key = self.keys.hold_counter(&self.me);

        let leased = PutOptions::new().with_lease(self.lease);
        let write = TxnOp::put(key.clone(), encode_counter(counter), Some(leased));
        let raise = unless_above(key, counter, vec![write]);

        self.change_on(&connection, mark, Vec::new(), vec![raise], 0).await.map(drop)
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        let (connection, mark) = self.link.connection()?;
        let registration_key = self.keys.member(&member.name);

        let registration = connection.get(registration_key.clone(), None).await;
        let registration = registration.map_err(|failure| {
            self.fail(mark, &failure);
            failure.into_error(Intent::Read, 0)
        })?;
        let Some(lease) = registered_lease(&registration, member) else {
            return Ok(ExpelOutcome::Absent);
        };

        let is_same_session = Compare::lease(registration_key, CompareOp::Equal, lease);
        let deletes = delete_session(&self.keys, member);
        let expulsion = unless_above(self.keys.hold_counter(member), counter, deletes);
        let changed =
            self.change_on(&connection, mark, vec![is_same_session], vec![expulsion], 0).await?;

        let Changed::Done { responses, .. } = changed else { return Ok(ExpelOutcome::Absent) };
        let is_deleted = matches!(responses.first(), Some(TxnOpResponse::Txn(is_above)) if !is_above.succeeded());
        if !is_deleted {
            return Ok(ExpelOutcome::Renewed);
        }

        if let Err(why) = claim_leases::revoke(&self.config, &connection, lease).await {
            tracing::debug!(target: LOG, %member, ?why, "cannot revoke the lease of an expelled member; it will expire");
        }
        Ok(ExpelOutcome::Expelled)
    }
}

/// Returns a transaction that applies `operations` unless the counter at `key` is above `counter`.
///
/// The operations are in its failure branch, because every comparison with the value of a missing key fails.
fn unless_above(key: String, counter: u64, operations: Vec<TxnOp>) -> TxnOp {
    let is_above = Compare::value(key, CompareOp::Greater, encode_counter(counter));
    TxnOp::txn(Txn::new().when([is_above]).or_else(operations))
}

/// Uses a fixed width, because etcd compares values as bytes.
fn encode_counter(counter: u64) -> String {
    format!("{counter:016x}")
}

//! Ends another member's session (R43).
//!
//! A revocation cannot be conditional, so it could free a claim that the member has just acquired. A transaction deletes
//! the member's keys instead. Its writes and renewals then fail, and the empty lease expires.

use etcd_client::{Compare, CompareOp, DeleteOptions, GetResponse, TxnOp};
use pogo_backend::store::{Presence, decode};
use pogo_core::{
    id::MemberId,
    membership::{ExpelOutcome, MembershipError},
};

use crate::{
    keys::Keys,
    session::{Changed, Shared},
};

pub(crate) async fn expel(
    shared: &Shared,
    member: &MemberId,
) -> Result<ExpelOutcome, MembershipError> {
    let Some(lease) = lease_of(shared, member).await? else { return Ok(ExpelOutcome::Absent) };
    let keys = &shared.keys;
    let name = &member.name;

    let is_same_session = Compare::lease(keys.member(name), CompareOp::Equal, lease);
    // A comparison of a range must hold for each of its keys.
    let has_no_claim = Compare::lease(keys.claims(), CompareOp::NotEqual, lease).with_prefix();

    let deletes = delete_session(keys, member);
    Ok(match shared.change(vec![is_same_session, has_no_claim], deletes, 0).await? {
        Changed::Done { .. } => ExpelOutcome::Expelled,
        Changed::Refused if lease_of(shared, member).await?.is_some() => ExpelOutcome::HoldsClaim,
        Changed::Refused => ExpelOutcome::Absent,
    })
}

/// Returns the operations that delete all keys of a session but its claims.
pub(crate) fn delete_session(keys: &Keys, member: &MemberId) -> Vec<TxnOp> {
    let name = &member.name;
    let segments = keys.segments(name, member.incarnation);

    vec![
        TxnOp::delete(keys.member(name), None),
        TxnOp::delete(keys.link(name), None),
        TxnOp::delete(keys.mirroring(name), None),
        TxnOp::delete(keys.hold_counter(member), None),
        TxnOp::delete(segments, Some(DeleteOptions::new().with_prefix())),
    ]
}

/// Returns the lease of a session, or `None` if the session has ended.
async fn lease_of(shared: &Shared, member: &MemberId) -> Result<Option<i64>, MembershipError> {
    let response = shared.get(shared.keys.member(&member.name), None).await?;
    Ok(registered_lease(&response, member))
}

/// Returns the lease of the registration in `response`, if it is that of `member`.
pub(crate) fn registered_lease(response: &GetResponse, member: &MemberId) -> Option<i64> {
    let stored = response.kvs().first()?;

    let registration = decode(stored.key(), stored.value());
    let is_current = matches!(registration, Some(Presence::Here(info)) if info.id == *member);
    is_current.then(|| stored.lease())
}

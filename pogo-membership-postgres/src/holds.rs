//! Hold counters, which are a column of the leases (R50).

use pogo_backend::store::log_store::{Caller, Intent, StoreError, session_id};
use pogo_core::{
    id::MemberId,
    membership::{ExpelOutcome, MembershipError},
};

use crate::{connection::Connection, requests::Shared, values::bigint};

/// Raises the caller's counter on the lane of its lease renewals, and returns the stored one.
pub(crate) async fn raise(
    connection: &Connection,
    caller: &Caller<'_>,
    counter: u64,
) -> Result<u64, StoreError> {
    let reply = connection
        .call_as(&connection.control, caller, "raise_hold_v3", &[&bigint(counter)])
        .await?;
    Ok(reply.get::<i64>("out_counter")?.unsigned_abs())
}

/// Uses the lane of the writes, because a renewal must not wait for the scope's lock.
pub(crate) async fn expel(
    shared: &Shared,
    member: &MemberId,
    counter: u64,
) -> Result<ExpelOutcome, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let reply = connection
        .call_as(
            &connection.writes,
            &shared.caller(link),
            "expel_unless_renewed_v3",
            &[&session_id(member), &bigint(counter)],
        )
        .await;
    let is_renewed = reply.and_then(|reply| reply.get::<Option<bool>>("is_renewed"));

    Ok(match is_renewed.map_err(|failure| shared.failed(link, failure, Intent::Write))? {
        Some(false) => {
            shared.store.changed.notify_one();
            ExpelOutcome::Expelled
        }
        Some(true) => ExpelOutcome::Renewed,
        None => ExpelOutcome::Absent,
    })
}

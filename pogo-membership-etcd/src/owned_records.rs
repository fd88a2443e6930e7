//! Writes this member's [`Log`] of owned records as leased keys.

use etcd_client::{DeleteOptions, PutOptions, TxnOp};
use pogo_backend::store::Log;
use pogo_core::membership::{MembershipError, OwnedUpdate};

use crate::{
    error::unavailable,
    records::fitting,
    session::{Changed, Shared},
};

/// Appends a batch. After an error it may be appended again.
pub(crate) async fn append(
    log: &mut Log,
    shared: &Shared,
    batch: Vec<OwnedUpdate>,
) -> Result<(), MembershipError> {
    let parts = log.append(batch);
    write(log, shared, parts, None).await?;
    if let Some((first, all)) = log.repeat() {
        write(log, shared, all, Some(first)).await?;
        log.repeated(first);
    }
    Ok(())
}

/// Appends segments. The last transaction also deletes the segments before `keep_from`.
async fn write(
    log: &mut Log,
    shared: &Shared,
    mut parts: Vec<Vec<u8>>,
    keep_from: Option<u64>,
) -> Result<(), MembershipError> {
    let me = &shared.me;
    while !parts.is_empty() {
        let (count, size) = fitting(parts.iter().map(Vec::len));
        let rest = parts.split_off(count);

        let mut operations = Vec::with_capacity(count + 1);
        for part in std::mem::replace(&mut parts, rest) {
            let key = shared.keys.segment(&me.name, me.incarnation, log.number());
            let leased = PutOptions::new().with_lease(shared.lease);
            operations.push(TxnOp::put(key, part, Some(leased)));
        }
        if let Some(keep_from) = keep_from.filter(|_| parts.is_empty()) {
            let from = shared.keys.segments(&me.name, me.incarnation);
            let until = shared.keys.segment(&me.name, me.incarnation, keep_from);
            operations.push(TxnOp::delete(from, Some(DeleteOptions::new().with_range(until))));
        }

        match shared.change(Vec::new(), operations, size).await? {
            Changed::Done { .. } => {}
            Changed::Refused => {
                return Err(unavailable("the store rejected this member's status update"));
            }
        }
    }
    Ok(())
}

//! Sends scripts and commands on a session's current connection.

use std::{sync::Arc, time::Duration};

use pogo_backend::store::{
    Admitted,
    log_store::{self, Intent},
};
use pogo_core::membership::MembershipError;
use redis::{Cmd, Script, Value};

use crate::{
    connect::Connection,
    error::write_error,
    replication::open_beside,
    reply::Reply,
    store::{Store, session_args},
};

pub(crate) type Shared = log_store::Shared<Store>;

/// Waits until a request that transfers `bytes` of record values may be sent.
async fn admit(shared: &Shared, bytes: usize) -> Result<Admitted<'_, Connection>, MembershipError> {
    let open = |main: Arc<Connection>| async move { open_beside(shared, &main).await.ok() };
    shared.store.lanes.admit(&shared.link, bytes, open).await
}

/// Runs a script, which fails unless this session and connection are still current.
/// Returns the reply after its status code. The request transfers `value_bytes` of shared records.
pub(crate) async fn run(
    shared: &Shared,
    script: &Script,
    arguments: Vec<Vec<u8>>,
    value_bytes: usize,
    intent: Intent,
) -> Result<Reply, MembershipError> {
    let admitted = admit(shared, value_bytes).await?;
    admitted.main.failover.check_writable()?;
    let arguments = session_args(&shared.caller(admitted.id)).into_iter().chain(arguments);
    let reply = admitted.connection.run(script, &shared.store.keys, arguments).await;
    reply.map_err(|failure| shared.failed(admitted.id, failure.into(), intent))
}

/// Like [`run`], for a write that returns a log entry number. Records that number as the session's latest write.
pub(crate) async fn change(
    shared: &Shared,
    script: &Script,
    arguments: Vec<Vec<u8>>,
    value_bytes: usize,
) -> Result<Reply, MembershipError> {
    let mut reply = run(shared, script, arguments, value_bytes, Intent::Write).await?;
    shared.note_written(reply.number().map_err(write_error)?);
    Ok(reply)
}

/// Sends a read command whose reply is expected to have `value_bytes` of shared records.
pub(crate) async fn query(
    shared: &Shared,
    command: &Cmd,
    value_bytes: usize,
) -> Result<Value, MembershipError> {
    let admitted = admit(shared, value_bytes).await?;
    let reply = admitted.connection.query(command, Duration::ZERO).await;
    reply.map_err(|failure| shared.failed(admitted.id, failure.into(), Intent::Read))
}

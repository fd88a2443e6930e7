//! Waits for the [`Confirmation`] of writes, by replicas and by a sync of the append-only file.
//!
//! `WAIT` and `WAITAOF` block their connection, and cover the writes only up to that connection's last one. A session
//! therefore sends a *barrier* on a separate connection: a small write, followed by those commands. A barrier covers every earlier
//! write on the server, including one that a repeated request has found already stored. Concurrent requests share it.

use std::{
    mem,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use pogo_backend::store::log_store::StoreError;
use pogo_core::membership::MembershipError;
use redis::{Pipeline, pipe};
use tokio::sync::Mutex;

use crate::{
    NAME,
    connect::Connection,
    durability::Confirmation,
    error::{Failure, ambiguous, unavailable},
    reply::Reply,
    scripts::PROBE,
    session::Shared,
    store::Store,
};

/// Waits until all earlier writes on the server are confirmed. This blocks `connection`.
pub(crate) async fn barrier(connection: &Connection, store: &Store) -> Result<(), Failure> {
    let Some(Confirmation { replicas, awaits_sync }) = store.confirmation() else { return Ok(()) };

    let within = store.config.request_timeout();
    let keys = store.keys.script_keys.as_slice();
    let mut commands = pipe();
    commands.cmd("EVAL").arg(include_str!("scripts/barrier.lua")).arg(keys.len()).arg(keys);

    // Only the first wait sends the write, which then also counts for the second.
    if awaits_sync {
        wait_for_sync(connection, mem::take(&mut commands), within).await?;
    }
    if replicas > 0 {
        wait_for_replicas(connection, commands, replicas, within).await?;
    }
    Ok(())
}

async fn wait_for_sync(
    connection: &Connection,
    mut commands: Pipeline,
    within: Duration,
) -> Result<(), Failure> {
    commands.cmd("WAITAOF").arg(1).arg(0).arg(within.as_millis().to_string());

    let mut replies = connection.pipeline(&commands, within).await?;
    let _barriers = replies.number()?;
    if Reply::of(replies.next().unwrap_or_default())?.number()? == 0 {
        return Err(Failure::Refused(format!(
            "the server did not sync its append-only file within {within:?}: check its disk, and set \
             `appendfsync always` in redis.conf"
        )));
    }
    Ok(())
}

async fn wait_for_replicas(
    connection: &Connection,
    mut commands: Pipeline,
    required: u16,
    within: Duration,
) -> Result<(), Failure> {
    commands.cmd("WAIT").arg(required).arg(within.as_millis().to_string());

    let mut replies = connection.pipeline(&commands, within).await.map_err(|failure| {
        if let Failure::Denied(reason) = failure {
            return Failure::Denied(format!("`replicas={required}` needs `+wait`, but {reason}"));
        }
        if let Failure::Misconfigured(reason) = failure {
            return Failure::Misconfigured(format!(
                "`replicas={required}` needs `WAIT`, which some managed services lack: set `replicas=0`, or use \
                 another server; {reason}"
            ));
        }
        if let Failure::Refused(reason) = failure {
            return Failure::Refused(format!("cannot wait for `replicas={required}`: {reason}"));
        }
        failure
    })?;

    if commands.len() > 1 {
        let _barriers = replies.number()?;
    }
    let count = replies.number()?;
    if count < i64::from(required) {
        return Err(Failure::Refused(format!(
            "too few replicas acknowledged within {within:?} ({count} of `replicas={required}`): check \
             `INFO replication` on the primary, or set a lower `replicas` in the URL"
        )));
    }
    Ok(())
}

/// The barriers for the requests on a session's connection. They run one at a time.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    /// The number of barriers that have started.
    started: AtomicU64,
    state: Mutex<State>,
    /// Held while the member's nonce is in use.
    probing: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Box<Connection>>,
    /// The number and result of the last barrier that finished.
    last: Option<(u64, Result<(), Failure>)>,
}

/// Like [`barrier`], but does not block the session's connection `main`.
pub(crate) async fn shared_barrier(shared: &Shared, main: &Connection) -> Result<(), Failure> {
    if shared.store.confirmation().is_none() {
        return Ok(());
    }

    // A barrier that has already started may precede the caller's write.
    let needed = main.barriers.started.load(Ordering::SeqCst);
    let mut state = main.barriers.state.lock().await;
    if let Some((_, result)) = state.last.as_ref().filter(|(number, _)| *number >= needed) {
        return result.clone();
    }

    let number = main.barriers.started.fetch_add(1, Ordering::SeqCst);
    let result = state.send(shared, main).await;
    state.last = Some((number, result.clone()));
    result
}

impl State {
    async fn send(&mut self, shared: &Shared, main: &Connection) -> Result<(), Failure> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            empty @ None => empty.insert(Box::new(Box::pin(open_beside(shared, main)).await?)),
        };
        barrier(connection, &shared.store).await
    }
}

/// Opens another connection to the server of `main`.
///
/// After a failover, the same address can lead to the new primary, whose barriers do not cover writes on the old one.
pub(crate) async fn open_beside(shared: &Shared, main: &Connection) -> Result<Connection, Failure> {
    let other = main.another(&shared.store.config, &shared.store.keys).await?;
    if shared.store.confirmation().is_none() {
        return Ok(other);
    }

    let _probing = main.barriers.probing.lock().await;
    let name = shared.me.name.as_str().as_bytes();
    let nonce = shared.store.next_label();
    main.run(&PROBE, &shared.store.keys, [name, nonce.as_slice()]).await?;
    let stored = other.run(&PROBE, &shared.store.keys, [name, b"".as_slice()]).await?.bytes()?;

    if stored != Some(nonce) {
        return Err(Failure::Broken(format!("{} now leads to another primary", main.address)));
    }
    Ok(other)
}

/// Runs `write`, and returns its result once enough replicas have everything that it wrote or read.
pub(crate) async fn replicated<T>(
    shared: &Shared,
    write: impl Future<Output = Result<T, MembershipError>>,
) -> Result<T, MembershipError> {
    let (main, id) = shared.link.connection()?;
    let outcome = write.await?;

    if !shared.link.connection().is_ok_and(|(_, current)| current == id) {
        return Err(ambiguous("the connection failed before the replicas acknowledged the write"));
    }

    if let Err(failure) = Box::pin(shared_barrier(shared, &main)).await {
        let failure = StoreError::from(failure);
        shared.note_failure(id, &failure);
        return Err(failure.after_write(NAME));
    }
    Ok(outcome)
}

/// Checks, after a read, that the server has reached its replicas within the lease period.
pub(crate) fn check_lease(shared: &Shared) -> Result<(), MembershipError> {
    if shared.store.awaits_replicas() && shared.clock.now().mono >= shared.lease_deadline() {
        return Err(unavailable(
            "this member's lease has expired, so the server may no longer be the primary",
        ));
    }
    Ok(())
}

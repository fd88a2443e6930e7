//! Lease renewal, four times per TTL (R16).
//!
//! A keep-alive response alone is not enough. A leader with a stalled disk keeps sending them after
//! it has been replaced, while its successor expires the lease (etcd issue 15247). A renewal
//! therefore counts only after a linearizable read finds a leased key in the same Raft term.

use std::sync::atomic::Ordering;

use etcd_client::{LeaseKeepAliveStream, LeaseKeeper};
use futures_util::future::try_join_all;
use pogo_backend::store::{fallback_delay, lock, renewal_interval};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    LOG,
    connect::{Connection, revision, term},
    error::Failure,
    session::Shared,
};

/// Maximum number of consecutive renewal attempts that a leader change may invalidate.
const TRIES: u32 = 5;

type Stream = (LeaseKeeper, LeaseKeepAliveStream);

/// Renewals over one connection.
struct Renewals<'a> {
    shared: &'a Shared,
    connection: &'a Connection,
    /// The stream for each lease of the session, once it is open.
    streams: Vec<Option<Stream>>,
    /// The most recently observed Raft term.
    term: u64,
}

impl<'a> Renewals<'a> {
    const fn new(shared: &'a Shared, connection: &'a Connection) -> Self {
        Self { shared, connection, streams: Vec::new(), term: connection.term }
    }

    /// Renews the lease and confirms the renewal with a linearizable read.
    async fn renew(&mut self) -> Result<(), Failure> {
        let shared = self.shared;
        for _ in 0..TRIES {
            let sent = shared.clock.now().mono;
            let is_acknowledged = match self.send_keep_alives().await {
                Ok(()) if pogo_core::mutant::is_mutated("etcd's word proves a renewal") => {
                    shared.renewed.acknowledge(sent);
                    return Ok(());
                }
                Ok(()) => true,
                // The stream keeps its expired auth token, so drop it. The read below obtains a new
                // token.
                Err(Failure::AuthExpired(_)) => {
                    self.streams.clear();
                    false
                }
                Err(failure) => return Err(failure),
            };

            let response = self.connection.get(shared.keys.link(&shared.me.name), None).await?;
            if response.kvs().first().is_none_or(|kv| kv.lease() != shared.lease) {
                return Err(Failure::LeaseGone);
            }

            let before = std::mem::replace(&mut self.term, term(response.header()));
            if is_acknowledged && self.term == before {
                shared.renewed.acknowledge(sent);
                shared.store_revision.store(revision(response.header()), Ordering::Release);
                *lock(&shared.last_contact) = Some(shared.clock.now().wall);
                return Ok(());
            }
        }

        Err(Failure::Broken(
            "cannot confirm the lease renewal: the etcd leader keeps changing".to_owned(),
        ))
    }

    async fn send_keep_alives(&mut self) -> Result<(), Failure> {
        let leases: Vec<_> = self.shared.leases.all().collect();
        self.streams.resize_with(leases.len(), || None);

        let connection = self.connection;
        let streams = leases.into_iter().zip(&mut self.streams);
        try_join_all(streams.map(|(lease, stream)| send_keep_alive(connection, lease, stream)))
            .await
            .map(drop)
    }
}

async fn send_keep_alive(
    connection: &Connection,
    lease: i64,
    stream: &mut Option<Stream>,
) -> Result<(), Failure> {
    let Some((keeper, responses)) = stream else {
        let mut client = connection.client.lease_client();
        *stream = Some(connection.with_timeout(client.keep_alive(lease)).await?);
        return Ok(());
    };

    let renewal = async {
        keeper.keep_alive().await?;
        responses.message().await
    };
    match connection.with_timeout(renewal).await? {
        Some(response) if response.ttl() > 0 => Ok(()),
        Some(_) => Err(Failure::LeaseGone),
        None => Err(Failure::Broken("the server closed the connection".to_owned())),
    }
}

/// Renews the lease periodically until a renewal fails, and returns that error.
pub(crate) async fn keep_alive(shared: &Shared, connection: &Connection) -> Failure {
    let mut renewals = Renewals::new(shared, connection);
    let mut due = Instant::now();
    loop {
        if let Err(failure) = renewals.renew().await {
            return failure;
        }

        due += renewal_interval(shared.config.ttl);
        // Skip renewals that were missed while the process was paused.
        due = due.max(Instant::now());
        sleep_until(due).await;
    }
}

/// Renews the lease on a separate connection whenever the regular renewal is overdue, so that one
/// lost response does not stop strict children.
pub(crate) async fn renew_as_fallback(shared: &Shared) -> ! {
    let config = &shared.config;
    let mut from = 0_usize;
    loop {
        shared.renewed.overdue(&*shared.clock, config.ttl).await;

        // Start with a different server than the slow one.
        from = shared.server().unwrap_or(from).wrapping_add(1);
        let renewed = match Connection::open(config, from, &shared.keys.epoch()).await {
            Ok((connection, _)) => Renewals::new(shared, &connection).renew().await.is_ok(),
            Err(_) => false,
        };

        tracing::debug!(target: LOG, member = %shared.me, renewed, "lease renewal is overdue; tried a fallback connection");
        if !renewed {
            sleep(fallback_delay(config.ttl)).await;
        }
    }
}

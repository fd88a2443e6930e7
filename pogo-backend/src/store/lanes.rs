//! Limits a session's concurrent requests, and moves large ones to a connection of their own.
//!
//! Lease renewals share the session's connection only with a bounded number of small requests. A
//! request's timeout starts after it is admitted, so a burst makes requests wait instead of fail.

use std::{sync::Arc, time::Duration};

use pogo_core::membership::MembershipError;
use tokio::{
    sync::{Mutex, Semaphore, SemaphorePermit},
    time::Instant,
};

use super::{codec::ConnectionId, connection::Link};

/// A request that transfers more bytes of record values than this is a bulk request.
const SMALL_BYTES: usize = 128 * 1024;
const SMALL_REQUESTS: usize = 16;
/// Two, so that one request is transferred while the server commits the other.
const BULK_REQUESTS: usize = 2;
/// The bulk connection is not reused after this idle time, because nothing checks its health. Lease
/// renewals leave the session's connection idle for no longer.
const BULK_IDLE: Duration = Duration::from_secs(15);

/// The requests in flight of one session, whose connections have the type `C`.
#[derive(Debug)]
pub struct Lanes<C> {
    small: Semaphore,
    bulk: Semaphore,
    bulk_connection: Mutex<Option<BulkConnection<C>>>,
}

#[derive(Debug)]
struct BulkConnection<C> {
    connection: Arc<C>,
    /// The session's connection when this one was opened. They are replaced together.
    beside: ConnectionId,
    used: Instant,
}

/// The permission to send one request. Drop it when the response has arrived.
#[derive(Debug)]
#[non_exhaustive]
pub struct Admitted<'a, C> {
    /// The connection on which to send the request.
    pub connection: Arc<C>,
    /// The session's connection, which is the same for a small request.
    pub main: Arc<C>,
    /// The id of the session's connection, which fences writes on both.
    pub id: ConnectionId,
    _permit: SemaphorePermit<'a>,
}

impl<C> Default for Lanes<C> {
    fn default() -> Self {
        Self {
            small: Semaphore::new(SMALL_REQUESTS),
            bulk: Semaphore::new(BULK_REQUESTS),
            bulk_connection: Mutex::new(None),
        }
    }
}

impl<C: Send + Sync> Lanes<C> {
    /// Waits until a request that transfers `bytes` of record values may be sent.
    ///
    /// `open` connects to the same server as its argument. If it fails, for example at the server's
    /// connection limit, the request uses the session's connection.
    ///
    /// # Errors
    /// Returns the error of [`Link::connection`]. Nothing has been sent.
    pub async fn admit<F: Future<Output = Option<C>> + Send>(
        &self,
        link: &Link<C>,
        bytes: usize,
        open: impl FnOnce(Arc<C>) -> F + Send,
    ) -> Result<Admitted<'_, C>, MembershipError> {
        let is_bulk = bytes > SMALL_BYTES;
        let lane = if is_bulk { &self.bulk } else { &self.small };
        let permit = lane.acquire().await.map_err(|_closed| MembershipError::SessionEnded)?;

        let (main, id) = link.connection()?;
        let mut connection = Arc::clone(&main);

        if is_bulk {
            let mut bulk = self.bulk_connection.lock().await;
            let is_usable =
                |kept: &BulkConnection<C>| kept.beside == id && kept.used.elapsed() < BULK_IDLE;
            let usable = bulk.take().filter(is_usable);
            let opened = match usable {
                Some(usable) => Some(usable.connection),
                None => Box::pin(open(Arc::clone(&main))).await.map(Arc::new),
            };

            if let Some(opened) = opened {
                connection = Arc::clone(&opened);
                *bulk =
                    Some(BulkConnection { connection: opened, beside: id, used: Instant::now() });
            }
        }

        Ok(Admitted { connection, main, id, _permit: permit })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use pogo_core::id::{BootId, Incarnation};

    use super::*;

    const LARGE: usize = SMALL_BYTES + 1;

    fn id(number: u64) -> ConnectionId {
        ConnectionId { boot: BootId::from_random(1), incarnation: Incarnation::default(), number }
    }

    #[tokio::test(start_paused = true)]
    async fn full_bulk_lane_admits_small_requests_up_to_their_own_limit() {
        let lanes = Lanes::default();
        let link = Link::new("test", Arc::new("main"), id(1));
        let admit = |bytes| lanes.admit(&link, bytes, |_| async { Some("bulk") }).now_or_never();
        let all = |bytes| -> Vec<_> { std::iter::from_fn(|| admit(bytes)?.ok()).collect() };
        let bulk = all(LARGE);
        let small = all(SMALL_BYTES);
        assert!(bulk.iter().map(|it| *it.connection).eq(["bulk"; BULK_REQUESTS]));
        assert!(small.iter().map(|it| *it.connection).eq(["main"; SMALL_REQUESTS]));
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_connection_is_replaced_after_a_reconnect_or_idle_time() {
        let lanes = Lanes::default();
        let link = Link::new("test", Arc::new("main"), id(1));
        let used = async |opened: Option<&'static str>| {
            *lanes.admit(&link, LARGE, |_| async move { opened }).await.unwrap().connection
        };
        assert_eq!(used(None).await, "main");
        assert_eq!(used(Some("first")).await, "first");
        assert_eq!(used(Some("unused")).await, "first");
        link.set_up(Arc::new("main"), id(2));
        assert_eq!(used(Some("second")).await, "second");
        tokio::time::advance(BULK_IDLE).await;
        assert_eq!(used(Some("third")).await, "third");
    }
}

//! Spreads the claims of a session over several leases.
//!
//! Since 3.4.44, 3.5.30 and 3.6.11, each leased put of a non-root user checks the permissions for all keys of that lease.
//! The time to acquire claims on a single lease is therefore quadratic.
//!
//! A *further lease* has the id of the session's lease, with its index in the lowest bits flipped. Other members can thus
//! revoke it without a list. Every renewal covers all leases of the session.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicU8, Ordering},
};

use etcd_client::LeaseGrantOptions;
use pogo_core::membership::MembershipError;

use crate::{
    config::EtcdConfig,
    connect::Connection,
    error::{Failure, Intent, unavailable},
    session::Shared,
};

/// A session gets a further lease for each of this many claims.
const CLAIMS_PER_LEASE: usize = 1_000;

/// Returns whether the server may check permissions. A client certificate can identify a user too.
pub(crate) const fn has_user(config: &EtcdConfig) -> bool {
    config.credentials.is_some() || config.tls.is_some()
}

/// The leases of one session.
#[derive(Debug)]
pub(crate) struct Leases {
    session: i64,
    /// The number of further leases that renewals must cover.
    further: AtomicU8,
}

impl Leases {
    pub(crate) const fn new(session: i64) -> Self {
        Self { session, further: AtomicU8::new(0) }
    }

    /// Returns the leases to renew, beginning with the session's own. The list only grows.
    pub(crate) fn all(&self) -> impl Iterator<Item = i64> {
        (0..=self.further.load(Ordering::SeqCst)).map(|index| self.session ^ i64::from(index))
    }

    /// Returns the ids that the leases of this session can have.
    pub(crate) fn ids(&self) -> RangeInclusive<i64> {
        let index_bits = i64::from(u8::MAX);
        self.session & !index_bits..=self.session | index_bits
    }
}

/// Chooses the lease for each batch of claims.
#[derive(Debug, Default)]
pub(crate) struct Rotation {
    /// The number of further leases that may hold claims.
    usable: u8,
    /// The index of the lease that was chosen last.
    last: u8,
}

impl Rotation {
    /// Returns the lease for the next claims of a session that has `held` of them.
    pub(crate) async fn next(
        &mut self,
        shared: &Shared,
        held: usize,
    ) -> Result<i64, MembershipError> {
        let wanted = u8::try_from(held / CLAIMS_PER_LEASE).unwrap_or(u8::MAX);
        if wanted == 0 {
            return Ok(shared.lease);
        }

        if self.usable < wanted {
            let (connection, _) = shared.link.connection()?;
            match add(shared, &connection, self.usable + 1).await {
                Ok(()) => self.usable += 1,
                // The session's own lease may be intact.
                Err(Failure::LeaseGone) => {
                    return Err(unavailable("cannot create a lease for more claims"));
                }
                Err(failure) => return Err(failure.into_error(Intent::Read, 0)),
            }
        }

        // The session's own lease gets no more claims, because each of its reports would pay for them.
        self.last = self.last % self.usable + 1;
        Ok(shared.lease ^ i64::from(self.last))
    }
}

/// Creates a further lease, which then lasts at least until the session's deadline (R16).
async fn add(shared: &Shared, connection: &Connection, index: u8) -> Result<(), Failure> {
    let id = shared.lease ^ i64::from(index);
    let seconds = i64::try_from(shared.config.ttl.as_secs()).unwrap_or(i64::MAX);
    let mut client = connection.client.lease_client();

    // An earlier attempt may have created it. The keep-alive shows whether it exists.
    let options = LeaseGrantOptions::new().with_id(id);
    drop(connection.with_timeout(client.grant(seconds, Some(options))).await);
    connection.with_timeout(client.keep_alive(id)).await?;

    // A renewal that omits the lease has begun before this point, so it cannot outlast the second keep-alive.
    shared.leases.further.fetch_max(index, Ordering::SeqCst);
    connection.with_timeout(client.keep_alive(id)).await.map(drop)
}

/// Revokes the lease of an ended session, and then its further leases. A lease that is left expires by itself.
pub(crate) async fn revoke(
    config: &EtcdConfig,
    connection: &Connection,
    session: i64,
) -> Result<(), Failure> {
    let mut client = connection.client.lease_client();
    let result = connection.with_timeout(client.revoke(session)).await.map(drop);

    let may_have_more = has_user(config) && matches!(result, Ok(()) | Err(Failure::LeaseGone));
    for index in (1..=u8::MAX).filter(|_| may_have_more) {
        if connection.with_timeout(client.revoke(session ^ i64::from(index))).await.is_err() {
            break;
        }
    }
    result
}

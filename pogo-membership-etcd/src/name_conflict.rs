//! Checks whether the current holder of a member name is still alive (R13).

use std::time::Duration;

use etcd_client::LeaseTimeToLiveResponse;
use pogo_backend::store::{Presence, decode};
use pogo_core::{
    id::MemberName,
    membership::{MemberInfo, MembershipError},
};
use tokio::time::{Instant, sleep};

use crate::{
    connect::{Connection, term},
    error::{Failure, Intent},
    keys::Keys,
};

/// The interval for polling the holder's lease.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The registration stored under a member name.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    pub(crate) info: Option<MemberInfo>,
    pub(crate) lease: i64,
    pub(crate) mod_revision: i64,
}

/// Returns the current holder of a name, if any.
pub(crate) async fn holder(
    connection: &Connection,
    keys: &Keys,
    name: &MemberName,
) -> Result<Option<Holder>, MembershipError> {
    let response = connection.get(keys.member(name), None).await.map_err(read_error)?;
    Ok(response.kvs().first().map(|kv| {
        let info = match decode(kv.key(), kv.value()) {
            Some(Presence::Here(info)) => Some(info),
            Some(Presence::Left(_)) | None => None,
        };
        Holder { info, lease: kv.lease(), mod_revision: kv.mod_revision() }
    }))
}

/// One observation of a lease's remaining TTL.
#[derive(Debug, Clone, Copy)]
struct TtlSample {
    /// The server read the TTL at some point between these two times.
    asked: Instant,
    answered: Instant,
    /// The remaining TTL in seconds, rounded down.
    left: i64,
    /// The Raft term. A leader election resets every lease to its full TTL.
    term: u64,
}

impl TtlSample {
    fn of(response: &LeaseTimeToLiveResponse, asked: Instant) -> Self {
        let term = term(response.header());
        Self { asked, answered: Instant::now(), left: response.ttl(), term }
    }

    /// Returns whether the remaining TTL proves a renewal since `first`.
    fn is_renewed_since(&self, first: &Self) -> bool {
        // Use a lower bound on the elapsed time, because responses may be delayed.
        let passed = self.asked.saturating_duration_since(first.answered).as_secs_f64();
        let most = Duration::from_secs(u64::try_from(first.left + 1).unwrap_or_default());
        let left = Duration::from_secs(u64::try_from(self.left).unwrap_or_default());
        left.as_secs_f64() > most.as_secs_f64() - passed
    }
}

/// The number of renewals in one term that prove the holder alive. One is not enough, because a
/// server restart or election also resets the TTL.
const RENEWALS_TO_PROVE_ALIVE: u32 = 2;

/// Waits for a lease to expire. Returns `false` if its holder keeps renewing it.
pub(crate) async fn wait_for_expiry(
    connection: &Connection,
    lease: i64,
) -> Result<bool, MembershipError> {
    let mut client = connection.client.lease_client();
    let mut first: Option<TtlSample> = None;
    let mut renewals = 0;

    loop {
        let asked = Instant::now();
        let response = match connection.with_timeout(client.time_to_live(lease, None)).await {
            Ok(response) if response.ttl() < 0 => return Ok(true),
            Ok(response) => response,
            Err(Failure::LeaseGone) => return Ok(true),
            Err(failure) => return Err(read_error(failure)),
        };

        let sample = TtlSample::of(&response, asked);
        match &first {
            Some(known) if known.term == sample.term => {
                if sample.is_renewed_since(known) {
                    renewals += 1;
                    if renewals == RENEWALS_TO_PROVE_ALIVE {
                        return Ok(false);
                    }
                    first = Some(sample);
                }
            }
            _ => {
                first = Some(sample);
                renewals = 0;
            }
        }

        sleep(POLL_INTERVAL).await;
    }
}

fn read_error(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Read, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_inferred_only_if_certain() {
        let start = Instant::now();
        let sample = |asked: u64, answered: u64, left: i64| TtlSample {
            asked: start + Duration::from_millis(asked),
            answered: start + Duration::from_millis(answered),
            left,
            term: 1,
        };
        let at = |millis: u64, left: i64| sample(millis, millis, left);
        let first = at(0, 4);
        assert!(
            !at(900, 4).is_renewed_since(&first),
            "4.9 s may have been left, so 4 s proves no renewal"
        );
        assert!(
            at(1_100, 4).is_renewed_since(&first),
            "without a renewal, at most 3.9 s would be left"
        );
        assert!(!at(3_000, 1).is_renewed_since(&first));
        assert!(!at(5_000, 0).is_renewed_since(&first));
        assert!(
            !sample(500, 1_900, 4).is_renewed_since(&first),
            "the server may have read the TTL at the start of the request"
        );
    }
}

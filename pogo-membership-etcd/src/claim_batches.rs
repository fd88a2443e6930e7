//! Sizes the transactions that acquire claims, so that they stay within the request timeout.
//!
//! Since 3.4.44, 3.5.30 and 3.6.11, etcd checks a non-root user's permission for every key of the
//! lease, for each leased put in a transaction. It applies no other write meanwhile. The cost depends
//! on the version, the user and the load, so the size follows the previous response time.

use std::time::Duration;

use crate::records::MAX_BATCH;

/// A transaction should take this fraction of the request timeout, because renewals wait behind it.
const TIMEOUT_DIVISOR: u32 = 16;
/// This many permission checks take a few tens of milliseconds. A slower response has another cause,
/// such as a distant server, which smaller transactions would make worse.
const CHEAP_CHECKS: usize = 20_000;

/// Returns the size of the next transaction, after one with `sent` claims took `elapsed`. The session has `held` claims.
pub(crate) fn next_size(sent: usize, elapsed: Duration, held: usize, timeout: Duration) -> usize {
    let fitting =
        sent as u128 * (timeout / TIMEOUT_DIVISOR).as_micros() / elapsed.as_micros().max(1);
    let fitting = usize::try_from(fitting).unwrap_or(MAX_BATCH);
    fitting.max(CHEAP_CHECKS / held.max(1)).clamp(1, MAX_BATCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Returns the duration of each transaction that is needed to acquire `claims`.
    fn durations(claims: usize, round_trip: Duration, per_check: Duration) -> Vec<Duration> {
        let mut size = MAX_BATCH;
        let mut held = 0;
        let mut all = Vec::new();
        while held < claims {
            let elapsed = round_trip + per_check * u32::try_from(size * held).unwrap();
            held += size;
            size = next_size(size, elapsed, held, TIMEOUT);
            all.push(elapsed);
        }
        all
    }

    #[test]
    fn transactions_stay_short_while_the_lease_grows() {
        let all = durations(20_000, Duration::from_millis(5), Duration::from_micros(5));
        assert!(all.iter().all(|it| *it < TIMEOUT / 8));
    }

    #[test]
    fn transactions_stay_full_without_the_checks_or_with_few_claims() {
        assert_eq!(durations(20_000, Duration::from_millis(50), Duration::ZERO).len(), 200);
        assert_eq!(durations(300, Duration::from_secs(1), Duration::ZERO).len(), 3);
    }
}

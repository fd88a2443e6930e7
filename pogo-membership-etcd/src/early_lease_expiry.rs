//! A workaround for etcd versions that can expire leases early.
//!
//! Before etcd 3.4.31 and 3.5.13, a former leader that recovers from a disk stall revokes leases
//! that its successor has renewed. Their holders may keep running until the original deadline, so
//! this member acquires no claims for one lease period after such an expiry.
//!
//! Only leases granted under an earlier leader are affected. Each lease id embeds its Raft term to
//! identify them.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use pogo_core::time::Timestamp;

/// The number of random low bits in a lease id. The bits above hold the low bits of the Raft term.
const RANDOM_BITS: u32 = 48;
const TERMS: u64 = 0x7fff;

/// Creates a lease id that embeds `term`. The lease may be granted in that term or a later one.
pub(crate) fn lease_id(term: u64, random: u64) -> i64 {
    let random = random & ((1 << RANDOM_BITS) - 1);
    // etcd treats id 0 as "no lease".
    (((term & TERMS) << RANDOM_BITS) | random.max(1)).cast_signed()
}

/// Returns whether the lease was granted in a different term, and so may expire early.
fn may_end_early(lease: i64, term: u64) -> bool {
    lease.cast_unsigned() >> RANDOM_BITS != term & TERMS
}

/// The time until which this process must not acquire claims.
#[derive(Debug, Default)]
pub(crate) struct EarlyExpiry(AtomicU64);

impl EarlyExpiry {
    /// Records that a lease ended. Returns `true`, and delays claims by `ttl`, if it may have
    /// expired early.
    pub(crate) fn note(&self, lease: i64, term: u64, now: Timestamp, ttl: Duration) -> bool {
        let is_early = may_end_early(lease, term);
        if is_early {
            self.0.fetch_max((now + ttl).as_nanos(), Ordering::AcqRel);
        }
        is_early
    }

    /// Returns whether claims are still delayed.
    pub(crate) fn delays_claims(&self, now: Timestamp) -> bool {
        now < Timestamp::from_nanos(self.0.load(Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_TTL: Duration = Duration::from_secs(3);

    #[test]
    fn claims_are_delayed_by_one_ttl_after_a_lease_from_an_earlier_term_ends() {
        let ends = EarlyExpiry::default();
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        assert!(!ends.note(lease_id(7, u64::MAX), 7, at(10), DEFAULT_TTL));
        assert!(!ends.delays_claims(at(10)));
        assert!(ends.note(lease_id(7, 0), 8, at(20), DEFAULT_TTL));
        assert!(ends.delays_claims(at(22)) && !ends.delays_claims(at(23)));
    }

    #[test]
    fn server_assigned_lease_id_counts_as_from_another_term() {
        assert!(may_end_early(0x694d_8c2e_0a5b_f10a, 2));
        assert!(lease_id(u64::MAX, u64::MAX) > 0 && lease_id(0, 0) > 0);
    }
}

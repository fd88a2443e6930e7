//! Sizes the pages of a long read, and tracks its progress.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::{BootId, MemberId, MemberName},
    invisible::Escaped,
    membership::{MembershipError, NameChoice, PROOF_SETTLING_TIME},
};
use tokio::time::{Instant, sleep_until, timeout};

use super::connection::lock;
use crate::JOIN_LOG;

/// The size in bytes that a page should not exceed.
const PAGE_BYTES: usize = 1024 * 1024;
const FIRST_PAGE: usize = 64;
const GROWTH: usize = 4;
const SHRINK: usize = 8;
/// A join counts as progressing for this long after a page. It exceeds the timeout of a request.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A wait for a lease counts as progress for this many seconds. It exceeds the longest `ttl` of a store.
const MAX_LEASE_WAIT_SECONDS: u32 = 660;

/// The number of items to request next. A store cannot limit a response by bytes, so this follows the earlier responses.
#[derive(Debug, Clone, Copy)]
pub struct PageSize {
    items: usize,
    max: usize,
}

impl PageSize {
    /// Starts with a small page, which grows up to `max` items.
    pub fn up_to(max: usize) -> Self {
        Self { items: FIRST_PAGE.min(max), max }
    }

    /// Returns the number of items, which is at least 1.
    pub const fn get(self) -> usize {
        self.items
    }

    /// Adapts to a page of `items` items that had `bytes` bytes.
    pub fn adapt(&mut self, items: usize, bytes: usize) {
        if items > 0 {
            let limit = self.items.max(items.saturating_mul(GROWTH)).min(self.max);
            self.items = (items.saturating_mul(PAGE_BYTES) / bytes.max(1)).clamp(1, limit);
        }
    }

    /// Lowers the maximum after a timeout. Returns `false` if a page already has only one item.
    pub fn shrink(&mut self) -> bool {
        let could_shrink = self.items > 1;
        self.items = (self.items / SHRINK).max(1);
        self.max = self.items;
        could_shrink
    }
}

/// Lets a join exceed its timeout while data is arriving, or while it waits for a previous lease.
#[derive(Debug, Default)]
pub struct JoinProgress {
    last: Mutex<Option<Instant>>,
    lease_waits: AtomicUsize,
    /// The processes whose death is proved, so that their leases need no wait, and the time of each proof.
    dead: Mutex<BTreeMap<BootId, Instant>>,
    is_running: Option<fn(BootId) -> bool>,
}

/// Counts a wait for a lease until it is dropped.
struct LeaseWait<'a>(&'a AtomicUsize);

impl Drop for LeaseWait<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl JoinProgress {
    /// Creates a tracker that has seen no progress.
    pub const fn new() -> Self {
        Self {
            last: Mutex::new(None),
            lease_waits: AtomicUsize::new(0),
            dead: Mutex::new(BTreeMap::new()),
            is_running: None,
        }
    }

    /// Sets the function that returns whether a process is known to be running.
    #[must_use]
    pub const fn with_process_check(mut self, is_running: fn(BootId) -> bool) -> Self {
        self.is_running = Some(is_running);
        self
    }

    /// Records that a page has arrived.
    pub fn note(&self) {
        *lock(&self.last) = Some(Instant::now());
    }

    /// Replaces the processes whose death is proved (R53).
    pub fn set_dead(&self, dead: Vec<BootId>) {
        let now = Instant::now();
        *lock(&self.dead) = dead.into_iter().map(|boot| (boot, now)).collect();
    }

    /// Returns whether the join may end the session `holder` before its lease, because the death of its process is proved.
    /// If so, it first waits for that process's short requests. The time since the proof counts towards that wait.
    pub async fn may_replace(&self, holder: &MemberId) -> bool {
        let Some(proved_at) = lock(&self.dead).get(&holder.boot).copied() else { return false };

        tracing::info!(target: JOIN_LOG, member = %holder, "replacing a process that its kernel has proved to be dead");
        sleep_until(proved_at + PROOF_SETTLING_TIME).await;
        true
    }

    /// Checks whether the join should wait for the lease of `holder`, another process that has the name.
    ///
    /// A member that needs this exact name always waits, because a running process may be about to end.
    ///
    /// # Errors
    /// Returns `NameTaken` if the member can take another name, and the holder is known to be running.
    pub fn check_holder(
        &self,
        choice: &NameChoice,
        holder: &MemberId,
    ) -> Result<(), MembershipError> {
        if matches!(choice, NameChoice::Preferred(_))
            && self.is_running.is_some_and(|is_running| is_running(holder.boot))
        {
            return Err(MembershipError::NameTaken { name: holder.name.clone() });
        }
        Ok(())
    }

    /// Awaits `expiry`, the end of the lease that holds `name`, and counts that as progress. Logs the wait after a second.
    pub async fn wait_for_lease<T>(&self, name: &MemberName, expiry: impl Future<Output = T>) -> T {
        let mut expiry = pin!(expiry);
        self.lease_waits.fetch_add(1, Ordering::Relaxed);
        let _wait = LeaseWait(&self.lease_waits);

        for second in 0..MAX_LEASE_WAIT_SECONDS {
            self.note();
            if let Ok(outcome) = timeout(Duration::from_secs(1), &mut expiry).await {
                return outcome;
            }

            if second == 0 {
                tracing::info!(
                    target: JOIN_LOG,
                    name = %Escaped(name),
                    "another process is registered with this name; waiting until it renews its lease or the lease expires, which can take its whole `ttl`"
                );
            }
        }

        expiry.await
    }

    /// Returns whether a join is in [`wait_for_lease`](Self::wait_for_lease).
    pub fn is_waiting_for_lease(&self) -> bool {
        self.lease_waits.load(Ordering::Relaxed) > 0
    }

    /// Returns whether the join has made progress recently.
    pub fn is_progressing(&self) -> bool {
        lock(&self.last).is_some_and(|at| at.elapsed() < STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::Incarnation;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn proof_settles_while_the_join_connects() {
        let holder = |boot| MemberId {
            name: MemberName::new("a").unwrap(),
            incarnation: Incarnation::new(1),
            boot: BootId::from_random(boot),
        };
        let progress = JoinProgress::new();
        let proved_at = Instant::now();
        progress.set_dead(vec![holder(1).boot]);
        tokio::time::advance(Duration::from_millis(100)).await;

        assert!(!progress.may_replace(&holder(2)).await);
        assert!(progress.may_replace(&holder(1)).await);
        assert_eq!(proved_at.elapsed(), PROOF_SETTLING_TIME);
    }

    #[test]
    fn only_a_preferred_name_is_given_up_to_a_running_process() {
        let name = MemberName::new("a").unwrap();
        let holder = |boot| MemberId {
            name: name.clone(),
            incarnation: Incarnation::new(1),
            boot: BootId::from_random(boot),
        };
        let progress =
            JoinProgress::new().with_process_check(|boot| boot == BootId::from_random(1));

        let preferred = NameChoice::Preferred(name.clone());
        progress.check_holder(&preferred, &holder(1)).unwrap_err();
        progress.check_holder(&preferred, &holder(2)).unwrap();
        progress.check_holder(&NameChoice::Exactly(name.clone()), &holder(1)).unwrap();
    }

    #[test]
    fn page_follows_the_size_of_the_items_and_stays_small_after_a_timeout() {
        let mut page = PageSize::up_to(2_000);
        let mut read = |item_bytes: usize| {
            page.adapt(page.get(), page.get() * item_bytes);
            page.get()
        };
        assert_eq!(
            [100, 100, 100, 100_000, 2_000_000, 100].map(&mut read),
            [256, 1_024, 2_000, 10, 1, 4]
        );
        assert!(page.shrink());
        page.adapt(1, 100);
        assert_eq!((page.get(), page.shrink()), (1, false));
    }
}

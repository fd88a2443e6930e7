//! The members with which one member may exchange calls, according to its own feed.
//!
//! A member stays on the roster until a working feed has lacked it for one lease period. Calls
//! therefore survive an outage of the store, and the expiry of all leases that may follow it.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::{BootId, MemberId};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::revocable::Grant;
use crate::wire::noise::key_pair::PublicKey;

/// How long a callee waits for its feed to list a caller, which may have just joined.
pub(super) const FEED_LAG: Duration = Duration::from_secs(1);

/// The roster of one member. It outlives that member's sessions, and never queries the store.
#[derive(Debug)]
pub(super) struct Roster {
    ttl: Duration,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<BootId, Entry>,
    /// The entries that the feed no longer lists, and since when.
    absent: BTreeMap<BootId, Instant>,
    /// `None` while the feed may be outdated or incomplete.
    working_since: Option<Instant>,
}

#[derive(Debug)]
struct Entry {
    id: MemberId,
    key: Option<PublicKey>,
    /// Ends the streams that `key` has authenticated.
    revocation: CancellationToken,
}

impl Roster {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, state: watch::Sender::default() }
    }

    /// Returns the published key of `member`, and the grant for streams that rely on it.
    pub(super) fn key_of(&self, member: BootId) -> Option<(PublicKey, Grant)> {
        self.state.borrow().key_of(member)
    }

    /// Decides whether `caller` may open a stream, within [`FEED_LAG`]. `proved` is `None` if the
    /// caller has used the pre-shared key, or plaintext.
    pub(super) async fn admit(&self, caller: BootId, proved: Option<PublicKey>) -> Option<Grant> {
        let mut changes = self.state.subscribe();
        let admitted = changes.wait_for(|state| state.grant(caller, proved).is_some());

        let state = timeout(FEED_LAG, admitted).await.ok()?.ok()?;
        state.grant(caller, proved)
    }

    pub(super) fn member_up(&self, id: &MemberId, key: Option<PublicKey>) {
        self.state.send_modify(|state| {
            let mut entry = Entry { id: id.clone(), key, revocation: CancellationToken::new() };
            match state.entries.remove(&id.boot) {
                Some(previous) if previous.key == key => entry.revocation = previous.revocation,
                Some(previous) => previous.revocation.cancel(),
                None => {}
            }

            state.entries.insert(id.boot, entry);
            state.absent.remove(&id.boot);
        });
    }

    pub(super) fn member_down(&self, id: &MemberId) {
        self.state.send_modify(|state| {
            let is_current_session = state.entries.get(&id.boot).is_some_and(|it| it.id == *id);
            if is_current_session {
                state.absent.entry(id.boot).or_insert_with(Instant::now);
            }
        });
    }

    /// Marks every member as absent until the snapshot lists it.
    pub(super) fn begin_snapshot(&self) {
        let now = Instant::now();
        self.state.send_modify(|state| {
            state.absent = state.entries.keys().map(|boot| (*boot, now)).collect();
        });
    }

    pub(super) fn set_feed_working(&self, is_working: bool) {
        self.state.send_modify(|state| {
            let since = state.working_since.unwrap_or_else(Instant::now);
            state.working_since = is_working.then_some(since);
        });
    }

    /// Returns the time at which [`expire`](Self::expire) will remove a member.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let state = self.state.borrow();
        let working_since = state.working_since?;
        let absent_since = *state.absent.values().min()?;

        Some(absent_since.max(working_since) + self.ttl)
    }

    /// Removes the members that have been absent for too long, and revokes their keys.
    pub(super) fn expire(&self) {
        self.state.send_modify(|State { entries, absent, working_since }| {
            let Some(working_since) = *working_since else { return };

            absent.retain(|boot, absent_since| {
                let has_expired = working_since.max(*absent_since).elapsed() >= self.ttl;
                if has_expired && let Some(entry) = entries.remove(boot) {
                    entry.revocation.cancel();
                }
                !has_expired
            });
        });
    }
}

impl State {
    fn key_of(&self, member: BootId) -> Option<(PublicKey, Grant)> {
        let entry = self.entries.get(&member)?;
        Some((entry.key?, Grant::Until(entry.revocation.clone())))
    }

    fn grant(&self, caller: BootId, proved: Option<PublicKey>) -> Option<Grant> {
        if let Some(proved) = proved {
            let (listed, grant) = self.key_of(caller)?;
            return (listed == proved).then_some(grant);
        }

        // This caller needs no key from the store, so only a working feed can rule it out.
        let may_be_listed = self.entries.contains_key(&caller) || self.working_since.is_none();
        may_be_listed.then_some(Grant::Permanent)
    }
}

//! Remembers why connections to other members fail, for the errors of calls and for the cluster's status.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use pogo_core::id::MemberName;
use tokio::{sync::Notify, time::Instant};

use super::lock;

/// Shorter failures are normal while a member joins or leaves.
const LASTING_AFTER: Duration = Duration::from_secs(2);
/// A failure is forgotten if no call has needed the member for this long.
const FORGET_AFTER: Duration = Duration::from_secs(300);

/// The members that calls have needed, and to which no connection has been opened since.
#[derive(Debug, Default)]
pub(crate) struct DialFailures {
    members: Mutex<BTreeMap<MemberName, Attempts>>,
    changed: Notify,
}

#[derive(Debug)]
struct Attempts {
    began: Instant,
    last_call: Instant,
    /// `None` during the first attempt.
    failure: Option<DialFailure>,
}

/// The result of the latest attempt to connect to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DialFailure {
    pub(crate) reason: String,
    /// Whether the attempts have failed for [`LASTING_AFTER`].
    pub(crate) is_lasting: bool,
}

impl DialFailures {
    /// Records the start of an attempt.
    pub(super) fn begin(&self, member: &MemberName) {
        let now = Instant::now();
        let first = Attempts { began: now, last_call: now, failure: None };
        lock(&self.members).entry(member.clone()).or_insert(first);
    }

    /// Records that a call needs `member`. Returns why the previous attempt has failed.
    pub(super) fn note_call(&self, member: &MemberName) -> Option<String> {
        lock(&self.members).get_mut(member).and_then(|attempts| {
            attempts.last_call = Instant::now();
            Some(attempts.failure.as_ref()?.reason.clone())
        })
    }

    /// Records a failed attempt.
    pub(super) fn fail(&self, member: &MemberName, reason: String) {
        if let Some(attempts) = lock(&self.members).get_mut(member) {
            let is_lasting = attempts.began.elapsed() >= LASTING_AFTER;
            attempts.failure = Some(DialFailure { reason, is_lasting });
            self.changed.notify_one();
        }
    }

    /// Forgets a member that has accepted a connection, or has gone.
    pub(super) fn clear(&self, member: &MemberName) {
        let removed = lock(&self.members).remove(member);
        if removed.is_some_and(|attempts| attempts.failure.is_some()) {
            self.changed.notify_one();
        }
    }

    /// Returns the failures of the members that calls have needed recently.
    pub(crate) fn current(&self) -> BTreeMap<MemberName, DialFailure> {
        let mut members = lock(&self.members);
        members.retain(|_, attempts| attempts.last_call.elapsed() < FORGET_AFTER);
        members
            .iter()
            .filter_map(|(name, attempts)| Some((name.clone(), attempts.failure.clone()?)))
            .collect()
    }

    /// Waits until an attempt has failed or a failure has ended, since the previous wait. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

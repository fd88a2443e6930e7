//! Store faults that `memory://` lacks, simulated on the paused clock: late replies, lost replies and a full store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use pogo_core::{
    id::MemberName,
    membership::{MembershipError, Presence},
};
use tokio::time::sleep;

/// The state that the wrappers of one cluster share.
#[derive(Debug, Clone, Default)]
pub(super) struct Server(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) reply_delays: BTreeMap<MemberName, Duration>,
    pub(super) without_replies: BTreeSet<MemberName>,
    pub(super) is_full: bool,
    pub(super) has_lost_data: bool,
    pub(super) joins: u64,
    pub(super) leaked: Vec<Arc<dyn Presence>>,
}

impl Server {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn reply_delay(&self, member: &MemberName) -> Duration {
        self.state().reply_delays.get(member).copied().unwrap_or_default()
    }

    /// Waits while a reply is in transit, and returns whether it arrives.
    pub(super) async fn delivers_reply(&self, member: &MemberName) -> bool {
        let delay = self.reply_delay(member);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        !self.state().without_replies.contains(member)
    }
}

/// Lets other members act between two steps of a request.
pub(super) async fn round_trip() {
    sleep(Duration::from_millis(5)).await;
}

pub(super) fn unavailable(reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend: "flawed", reason: reason.to_owned() }
}

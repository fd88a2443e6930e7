//! Tracks the processes of the members, so that an entity or its caller can tell whether one has failed.

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, MemberId, MemberName},
    membership::Role,
};
use tokio::time::Instant;

/// The members that can run children.
#[derive(Debug, Default)]
pub(crate) struct Processes {
    live: BTreeMap<MemberName, BootId>,
    last_failure: Option<Instant>,
}

impl Processes {
    pub(super) fn add(&mut self, member: &MemberId, role: Role) {
        if role != Role::Client {
            self.live.insert(member.name.clone(), member.boot);
        }
    }

    pub(super) fn remove(&mut self, member: &MemberId, has_failed: bool) {
        if self.live.get(&member.name) == Some(&member.boot) {
            self.live.remove(&member.name);
            self.last_failure = has_failed.then(Instant::now).or(self.last_failure);
        }
    }

    pub(crate) fn contains(&self, process: BootId) -> bool {
        self.live.values().any(|live| *live == process)
    }

    pub(crate) const fn last_failure(&self) -> Option<Instant> {
        self.last_failure
    }
}

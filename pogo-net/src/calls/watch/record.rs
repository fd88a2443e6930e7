//! The owned record in which a member publishes its challenges and answers.

use std::collections::BTreeMap;

use pogo_backend::store::{decode, encode};
use pogo_core::{
    id::MemberId,
    membership::{CHALLENGE_RECORD, OwnedUpdate},
    record::Key,
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The open challenge to each suspected member.
    pub(super) challenges: BTreeMap<MemberId, Challenge>,
    /// The nonce of each watcher that is challenging this member.
    pub(super) answers: BTreeMap<MemberId, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Challenge {
    /// Unique within the watcher's session.
    pub(super) nonce: u64,
    /// Whether the watcher has found no answer in time, and so votes for an expulsion.
    pub(super) is_overdue: bool,
}

impl Record {
    /// Decodes a record. An invalid one counts as empty.
    pub(super) fn decode(value: &[u8]) -> Self {
        decode(CHALLENGE_RECORD.as_bytes(), value).unwrap_or_default()
    }

    /// Returns the update that publishes this record, or removes it if it is empty.
    pub(super) fn to_update(&self) -> OwnedUpdate {
        let value = (*self != Self::default()).then(|| encode(self).into());
        OwnedUpdate { key: Key::new(CHALLENGE_RECORD), value }
    }

    pub(super) fn has_answer(&self, watcher: &MemberId, nonce: u64) -> bool {
        self.answers.get(watcher) == Some(&nonce)
    }
}

//! Takes challenge records out of the feed, so that a backlog of events cannot delay an answer (R43).

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{CHALLENGE_RECORD, Event},
};
use tokio::sync::watch;

pub(super) type Records = watch::Sender<BTreeMap<MemberId, Bytes>>;

/// Moves the challenge records of `event` to `records`. Returns whether that has left the event empty.
pub(super) fn divert(event: &mut Event, records: &Records) -> bool {
    if let Event::Reset { .. } = event {
        records.send_modify(BTreeMap::clear);
    }
    if let Event::MemberDown(member, _) = event {
        records.send_if_modified(|all| all.remove(member).is_some());
    }

    let Event::Owned(member, updates) = event else { return false };
    let challenges = updates.extract_if(.., |update| update.key.as_str() == CHALLENGE_RECORD);
    let Some(latest) = challenges.last() else { return false };

    records.send_modify(|all| match latest.value {
        Some(value) => drop(all.insert(member.clone(), value)),
        None => drop(all.remove(member)),
    });
    updates.is_empty()
}

//! Exchanges the state of a superseded instance with a member of 0.2.0 or earlier, which knows no fork records.
//!
//! Such a member sends and expects that state in the state record, addressed to the survivor.

use bytes::Bytes;

use super::super::{
    forks::send_fork,
    machines::{Write, WriteKind},
};
use crate::{
    history::{Content, Delivery, Entry, Step},
    id::BootId,
    node::{Feature, child::ChildView},
    record::Record,
    time::Timestamp,
};

pub(in crate::node::child) fn reads_no_forks(view: &ChildView<'_>, member: BootId) -> bool {
    view.member.members.get(member).is_some_and(|member| !member.supports(Feature::StateHistory))
}

/// Returns the write that passes `state` to the member `to`. It is retried until it is stored.
pub(in crate::node::child) fn address_state(
    view: &mut ChildView<'_>,
    state: Bytes,
    content: Content,
    to: BootId,
) -> Write {
    // The recipient rewrites its own checkpoint, and this member's copy must not compete with that.
    view.child.stored_mut().replica_mut().discard_copy();
    let kind = WriteKind::Final { undo_at: Timestamp::MAX };
    Write { legacy_recipient: Some(to), ..Write::new(kind, state, Step::Final(content)) }
}

/// Turns a state record that is addressed to this member into a fork.
pub(in crate::node::child) fn receive_state(view: &mut ChildView<'_>, record: &Record) {
    if let Some(entry) = Entry::read_addressed(record) {
        send_fork(view, &entry, view.member.boot, Delivery::ADDRESSED);
    }
}

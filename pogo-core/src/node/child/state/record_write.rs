//! The effect that writes one of a child's shared records. Only `state` can create it.

use crate::{
    id::ChildId,
    membership::{Expect, Put},
    node::{
        child::{ChildView, Effect},
        send_queue::{ChildWrite, Purpose},
    },
    record::{Key, Record},
};

/// A write of one of the child's shared records.
#[derive(Debug, Clone)]
pub(in crate::node) struct RecordWrite(Put, ChildWrite);

impl RecordWrite {
    pub(in crate::node) fn into_parts(self, id: &ChildId) -> (Put, Purpose) {
        let Self(put, write) = self;
        let is_awaited = write != ChildWrite::Background;
        (put, if is_awaited { Purpose::Child(id.clone(), write) } else { Purpose::Fact })
    }
}

pub(super) fn put(view: &mut ChildView<'_>, put: Put, purpose: ChildWrite) {
    view.push(Effect::Write(RecordWrite(put, purpose)));
}

/// Writes a record unless a newer one is stored.
pub(super) fn put_if_newer(
    view: &mut ChildView<'_>,
    key: Key,
    record: Record,
    purpose: ChildWrite,
) {
    put(view, Put { key, record, expect: Expect::Newer }, purpose);
}

/// Like [`put_if_newer`], but the record takes effect on this member without waiting for the backend.
pub(super) fn merge_and_put(
    view: &mut ChildView<'_>,
    key: Key,
    record: Record,
    purpose: ChildWrite,
) {
    view.push(Effect::Merge(key.clone(), record.clone()));
    put_if_newer(view, key, record, purpose);
}

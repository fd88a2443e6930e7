//! Support for records that were stored before 0.3.0, which introduced mirrors.
//!
//! Such a record has no mirror. It has an outdated one if it has replaced a mirrored record during an upgrade. It stays
//! that way until its next write, and readers fetch the record itself, as they do for an empty mirror.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};

/// Returns whether a mirror describes its record. One transaction writes both, so their revisions are equal then.
pub(crate) const fn is_current_mirror(mirror_revision: i64, record_revision: i64) -> bool {
    mirror_revision == record_revision
}

/// Returns the operation that creates an empty `mirror` if there is none, and if its record `is_unchanged`.
///
/// It must precede the deletion of the record, because a watch reports only the deletion of the mirror.
pub(crate) fn add_missing_mirror(mirror: &str, is_unchanged: Compare) -> TxnOp {
    let is_absent = Compare::create_revision(mirror, CompareOp::Equal, 0);
    let put = TxnOp::put(mirror, "", None);
    TxnOp::txn(Txn::new().when([is_unchanged, is_absent]).and_then([put]))
}

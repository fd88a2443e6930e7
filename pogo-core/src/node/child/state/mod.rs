//! The *state* machine: every read and write of a child's shared records on behalf of its runs (R9).
//!
//! Only this module can create a [`RecordWrite`]. The pure module `history` orders the entries of `state/<id>`, and
//! `fence` decides whether an instance may still write.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `stored`, `instance` | What every member knows about the state record, and what only the local instance knows |
//! | `fence` | Which writes are refused, and which are acknowledged |
//! | `merge`, `summaries` | Apply received records, and repair the backend |
//! | `import` | Reads the state before a start |
//! | `commit`, `export`, `completion` | Append entries during a run, after a stop and at the child's end, all through `write` |
//! | `confirm` | Proves that a run's state is the latest |
//! | `undo` | Retains a final state that cannot be stored |
//! | `forks` | Retains losing state, and delivers it to an instance that merges it |
//! | `alarm` | Delivers a due alarm, retries it, and reports it when it is overdue |
//! | `alarm_copy` | The record `alarm/<id>`, for members and data of 0.3.0 |
//! | `marks` | The marks in the spec and crash records |

mod alarm;
mod alarm_copy;
mod commit;
mod completion;
mod confirm;
mod export;
mod fence;
mod forks;
mod import;
mod instance;
mod marks;
mod merge;
mod stored;
mod summaries;
mod undo;
mod write;

pub use self::alarm::AlarmChange;
#[cfg(feature = "runtime")]
pub(crate) use self::{alarm::ALARM_OVERDUE, stored::STATE_WAS_LOST};
pub(super) use self::{
    alarm::{AlarmTracker, delay_alarm},
    alarm_copy::{on_copy_conflict, on_copy_written},
    commit::refuse_queued_commit,
    completion::{inherit_completion, store_completion},
    export::{Export, abandon, check_at_exit, store_final},
    fence::{Fenced, limit_checkpoints},
    import::{consume, inherit, on_read, read},
    instance::InstanceState,
    marks::{copy_mark, mark_complete, mark_idle, reserve_single_start},
    merge::{delete_if_ended, merge, on_repair_conflict, on_repaired},
    stored::StoredState,
    summaries::{AfterSummary, merge_summary},
    undo::{carry_over, stays_after_exit},
    write::{Retry, on_conflict, on_failed, on_refused, on_written, was_inherited},
};
pub(in crate::node) use self::{
    alarm_copy::{AlarmCopy, replace_alarm_copy, sweep_alarm_copy},
    commit::{on_alarm_change, on_alarm_handled, on_checkpoint, on_unranked_checkpoint},
    completion::delete_completed,
    confirm::{confirm_by_commit, on_confirm, on_stamp_read},
    forks::{FORKED, Forks, on_new_fork},
    import::{STATE_IS_MISSING, await_operator, on_usage},
    marks::store_crashes,
    merge::{Received, end_life, on_absent, on_repair_refused},
    undo::allow_store_attempt,
};

use super::{Child, ChildView, Effect};
use crate::{
    id::ChildId,
    membership::{Expect, Put},
    node::{
        history::Entry,
        outbox::{ChildWrite, Purpose},
        wire::Suspension,
    },
    record::{Key, Record},
};

/// A write of one of the child's shared records.
#[derive(Debug, Clone)]
pub(in crate::node) struct RecordWrite(Put, ChildWrite);

impl RecordWrite {
    pub(in crate::node) fn into_parts(self, id: &ChildId) -> (Put, Purpose) {
        let is_awaited = self.1 != ChildWrite::Background;
        (self.0, if is_awaited { Purpose::Child(id.clone(), self.1) } else { Purpose::Fact })
    }
}

impl Child {
    /// Returns whether [`reconcile`] may have something to do.
    pub(in crate::node) fn has_alarm_or_completion(&self) -> bool {
        self.rare().alarm.is_some()
            || self.state_head().is_some_and(Entry::has_alarm_change)
            || self.desired().is_some_and(|it| it.completion().is_some())
    }
}

/// Acts on the alarm or completion in the child's history. `may_start` is whether this member can take over children now.
pub(in crate::node) fn reconcile(view: &mut ChildView<'_>, may_start: bool) {
    completion::revive_if_survived(view);
    if view.is_owner() && view.member.session.is_live() {
        alarm_copy::update_copy(view);
    }
    let needs_instance = alarm::serve_alarm(view) || view.child.is_completion_unpublished();
    if needs_instance && view.is_owner() && view.child.suspension() == Some(Suspension::Idle) {
        if may_start { marks::wake(view) } else { view.push(Effect::Blocked) }
    }
}

fn put(view: &mut ChildView<'_>, put: Put, purpose: ChildWrite) {
    view.push(Effect::Write(RecordWrite(put, purpose)));
}

/// Writes a record unless a newer one is stored.
fn put_if_newer(view: &mut ChildView<'_>, key: Key, record: Record, purpose: ChildWrite) {
    put(view, Put { key, record, expect: Expect::Newer }, purpose);
}

/// Like [`put_if_newer`], but the record takes effect on this member without waiting for the backend.
fn merge_and_put(view: &mut ChildView<'_>, key: Key, record: Record, purpose: ChildWrite) {
    view.push(Effect::Merge(key.clone(), record.clone()));
    put_if_newer(view, key, record, purpose);
}

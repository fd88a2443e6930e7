//! The *state* machine: every read and write of a child's shared records on behalf of its runs (R9).
//!
//! The rules are in `design/algorithm/state.md`.
//!
//! `machines` holds what changes: one type each for loading, writing, merging forks and undoing a stop. The other
//! modules gather facts from the view, call those types and record the resulting effects. The pure module `history`
//! orders the entries of `state/<id>`.
//!
//! No modules call each other in a cycle. In this table, each uses only those before it.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `machines`, `instance` | What only the local instance knows |
//! | `stored` | What every member knows about the state record |
//! | `record_write` | The effect that writes a record |
//! | `fence` | Which writes are refused, and which may be acknowledged |
//! | `marks` | The marks in the spec and crash records |
//! | `alarm` | Delivers a due alarm, retries it, and reports it when it is overdue |
//! | `forks` | Retains losing state, and delivers it to an instance that merges it |
//! | `undo` | Decides whether a child stays with a final state that cannot be stored |
//! | `merge` | Applies received records, and repairs the backend |
//! | `write` | Appends an entry and sends it |
//! | `import`, `summaries` | Read the state before a start, and when a summary is not enough |
//! | `commit`, `export`, `completion` | Begin a write during a run, after a stop and at the child's end |
//! | `confirm` | Proves that a run's state is the latest |
//! | `acknowledge` | Handles the backend's response to a write |
//! | `reconcile` | Acts on an alarm or completion |
//!
//! `older_data` reads the alarms and states that are stored outside the history.

mod acknowledge;
mod alarm;
mod commit;
mod completion;
mod confirm;
mod export;
mod fence;
mod forks;
mod import;
mod instance;
mod machines;
mod marks;
mod merge;
mod older_data;
mod reconcile;
mod record_write;
mod stored;
mod summaries;
mod undo;
mod write;

pub use self::alarm::AlarmChange;
pub(super) use self::{
    acknowledge::{Retry, on_conflict, on_failed, on_refused, on_written, was_inherited},
    alarm::{AlarmTracker, delay_alarm},
    commit::refuse_queued_commit,
    completion::{inherit_completion, store_completion},
    export::{Export, abandon, check_at_exit, store_final},
    fence::{Fenced, limit_checkpoints},
    import::{inherit, on_read, read, take_over},
    instance::InstanceState,
    marks::{copy_mark, mark_complete, mark_idle, reserve_single_start},
    merge::{delete_if_ended, merge, on_repair_conflict, on_repaired},
    record_write::RecordWrite,
    stored::StoredState,
    summaries::{AfterSummary, merge_summary},
    undo::{carry_over, stays_after_exit},
};
pub use self::{alarm::ALARM_OVERDUE, stored::STATE_WAS_LOST};
pub(in crate::node) use self::{
    commit::{on_alarm_change, on_alarm_handled, on_checkpoint, on_unranked_checkpoint},
    completion::delete_completed,
    confirm::{confirm_by_commit, on_confirm, on_stamp_read},
    forks::{FORKED, Forks, on_new_fork},
    import::{STATE_IS_MISSING, await_operator, on_usage},
    marks::{announce_loss, end_hold, store_crashes},
    merge::{Received, end_life, on_absent},
    older_data::{AlarmCopy, replace_alarm_copy, sweep_alarm_copy},
    reconcile::reconcile,
    undo::allow_store_attempt,
};

//! Warns when a command interrupts a scheduled run.

use pogo::{ChildInfo, Status};

use super::{
    printing::{names, note},
    readiness::reports,
};

pub(super) fn is_in_progress(child: &ChildInfo) -> bool {
    child.status == Status::Running && reports(child, "running_since")
}

/// Warns about the runs in progress among `children`, as they were listed before the command stopped them.
pub(super) fn warn<'a>(children: impl IntoIterator<Item = &'a ChildInfo>, dry_run: bool) {
    let busy = children.into_iter().filter(|child| is_in_progress(child));
    let ids: Vec<_> = busy.map(|child| child.id.clone()).collect();
    if !ids.is_empty() {
        let interrupts = if dry_run { "would interrupt" } else { "interrupts" };
        note(format_args!("warning: this {interrupts} the scheduled run of {}", names(&ids)));
    }
}

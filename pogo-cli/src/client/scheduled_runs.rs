//! Warns when a command interrupts a scheduled run.

use pogo::{ChildInfo, ChildSpec, Status};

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

/// Warns about the run in progress of each child whose spec changes from the first to the second in more than labels.
pub(super) fn warn_of_changes<'a>(
    changes: impl IntoIterator<Item = (&'a ChildInfo, &'a ChildSpec, &'a ChildSpec)>,
    dry_run: bool,
) {
    let (with_new_grace, replaced): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|(_, old, new)| changes_only_grace(old, new));
    warn(replaced.into_iter().map(|(child, ..)| child), dry_run);

    // The client knows neither the scope's mode nor the grace period that the run started with.
    let busy = with_new_grace.into_iter().filter(|(child, ..)| is_in_progress(child));
    let ids: Vec<_> = busy.map(|(child, ..)| child.id.clone()).collect();
    if !ids.is_empty() {
        note(format_args!(
            "the scheduled run of {} continues, unless the job needs a quorum",
            names(&ids)
        ));
    }
}

fn changes_only_grace(old: &ChildSpec, new: &ChildSpec) -> bool {
    let mut adjusted = old.clone().shutdown(new.shutdown);
    adjusted.labels.clone_from(&new.labels);
    old.shutdown != new.shutdown && adjusted == *new
}

//! Aborts the process if a strict run outlives its lease deadline and the application has opted in
//! (R16).
//!
//! Nothing less than a process abort can stop a run that blocks its thread.

use std::{sync::Arc, thread};

use crate::{
    LOG,
    invisible::Escaped,
    runtime::child::{
        fence::{Fence, KILL},
        run::Run,
    },
    time::Timestamp,
};

/// Aborts the process if `run` is past its deadline, and otherwise returns the deadline. Returns
/// `None` if the run is not strict or has exited.
pub(super) fn enforce(run: &Run) -> Option<Timestamp> {
    let fence = run.lease_fence().filter(|_| !run.is_over())?;
    if fence.is_past() {
        let child = Escaped(&run.start.child);
        tracing::error!(
            target: LOG,
            %child,
            "aborting the process: a strict child is blocking its thread past its lease deadline"
        );
        std::process::abort();
    }

    Some(fence.deadline())
}

/// Keeps enforcing the deadlines of these runs on a separate thread, because the process may
/// outlive the driver.
pub(super) fn outlive_driver(runs: Vec<Arc<Run>>) {
    let watch = thread::Builder::new().name("pogo-deadline".to_owned());
    if let Err(error) = watch.spawn(move || watch_until_over(runs)) {
        // Without the thread, aborting now is the only way to guarantee the deadline.
        tracing::error!(
            target: LOG,
            %error,
            "aborting the process: cannot start the thread that enforces lease deadlines"
        );
        std::process::abort();
    }
}

fn watch_until_over(mut runs: Vec<Arc<Run>>) {
    let least_left = |runs: &[Arc<Run>]| {
        let fences = runs.iter().filter_map(|run| run.fence.as_ref());
        fences.map(Fence::valid_for).min()
    };

    let mut left = least_left(&runs).map(|left| left.max(KILL));
    while let Some(wait) = left {
        thread::park_timeout(wait);
        runs.retain(|run| enforce(run).is_some());
        left = least_left(&runs);
    }
}

//! Keeps a revived schedule from repeating the runs between the save and its stop.
//!
//! A stop deletes the checkpoint that lists those runs. With the saved checkpoint, the schedule would take them for
//! missed or interrupted. Without a checkpoint, it begins at the next due time.

use pogo_core::node::features::snapshot::{SavedChild, Stored, state_json};
use serde::Deserialize;

/// The fields that every release writes in the checkpoint of a schedule.
#[derive(Deserialize)]
struct ScheduleCheckpoint {
    #[serde(rename = "schedule")]
    _schedule: String,
    #[serde(rename = "until")]
    _until: u64,
}

/// Returns `child` without its state, if it is a schedule that has been stopped since the save.
pub(super) fn without_outdated_schedule(child: &SavedChild, stored: &Stored) -> Option<SavedChild> {
    // Only a stop or a start raises this clock value.
    let was_stopped = stored.spec.as_ref()?.stamp.version.hlc > child.spec.stamp.version.hlc;
    let state = state_json(child.state.as_ref().filter(|_| was_stopped)?)?;
    let is_schedule =
        state.starts_with(b"{") && serde_json::from_slice::<ScheduleCheckpoint>(&state).is_ok();
    is_schedule.then(|| SavedChild { state: None, ..child.clone() })
}

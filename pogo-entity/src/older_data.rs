//! Completes the checkpoints that earlier releases have stored.
//!
//! Every other field that such a checkpoint lacks has a default value in its type.

use crate::{outbox::Outbox, time::Time};

/// Returns a copy in which every effect has a start time, or `None` if none lacks that. Missing times become `now`.
///
/// 0.5.0 stores effects without their start time.
pub(crate) fn with_start_times(outbox: &Outbox, now: Time) -> Option<Outbox> {
    let mut copy = outbox.clone();
    let mut has_changed = false;
    for effect in copy.effects_mut().filter(|effect| effect.since.is_none()) {
        effect.since = Some(now);
        has_changed = true;
    }
    has_changed.then_some(copy)
}

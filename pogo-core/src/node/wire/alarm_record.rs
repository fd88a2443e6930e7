//! The value of `alarm/<id>` (R35). A tombstone means that the child has no alarm.

use serde::{Deserialize, Serialize};

use crate::{history::SpecPosition, id::Kind, time::WallTime};

/// The time at which a child wants to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct AlarmRecord {
    /// The due time, in milliseconds since the Unix epoch.
    pub(in crate::node) at: WallTime,
    /// The kind that set the alarm. A child of another kind does not inherit it.
    pub(in crate::node) kind: Kind,
    /// The spec version that set the alarm. The alarm ends with the life of that version.
    pub(in crate::node) spec: SpecPosition,
}

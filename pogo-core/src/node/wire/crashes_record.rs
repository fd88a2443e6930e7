//! The record of the member crashes that are attributed to a child (R11).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    id::{BootId, MemberName},
    record::Version,
};

/// The value of `strikes/<id>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct CrashesRecord {
    /// The spec version to which the crashes are attributed.
    pub(in crate::node) version: Version,
    /// The member processes that crashed while starting the child.
    pub(in crate::node) boots: BTreeSet<BootId>,
    /// The member names of those processes. A stored record may omit them.
    #[serde(default)]
    pub(in crate::node) names: Vec<(BootId, MemberName)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) suspicion: Option<Suspicion>,
}

/// The successive member crashes at which a child was running on the crashed member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct Suspicion {
    /// The number of those crashes.
    pub(in crate::node) count: u32,
    /// The processes of the latest crashes, oldest first.
    pub(in crate::node) latest: Vec<(BootId, MemberName)>,
    /// The longest time from a start of the child to the detection of a crash.
    pub(in crate::node) longest_run_ms: u64,
    /// Whether no other child was a suspect of the last crash.
    pub(in crate::node) is_alone: bool,
    pub(in crate::node) measure: Measure,
    /// How many successive crashes some child of this cluster may have in common by chance. A stored record may omit this.
    #[serde(default)]
    pub(in crate::node) by_chance: u32,
}

/// What happens to a suspect before it starts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) enum Measure {
    /// It starts at once.
    Watch,
    /// It starts after `turn` trials of other children.
    Separate { turn: u32 },
    /// It is quarantined. `retries` attempts since the first quarantine have ended in a crash.
    Quarantine { retries: u32 },
}

//! The verdict that a process publishes about itself in its metadata (R31).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{ChildId, SetName};

/// The stage of a process's trial.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TrialStage {
    /// The process waits for its share of the children.
    #[default]
    Waiting,
    /// It has finished waiting, and has no fault.
    Passing,
    /// It has a fault with a witness.
    Failing,
    /// The trial is over. Children never make this process unready again.
    Proven,
    /// It has a fault without a witness, so the cause may affect every member.
    #[serde(other)]
    Inconclusive,
}

/// A fault with a witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct Fault {
    pub(in crate::node) description: String,
    /// If all witnesses have joined later, the rolling update may be the repair.
    pub(in crate::node) has_earlier_witness: bool,
}

/// The field `trial` of the metadata record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(in crate::node) struct TrialRecord {
    pub(in crate::node) stage: TrialStage,
    /// Present if the process is failing, or if it is proven and incompatible with a child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) fault: Option<Fault>,
    /// The sets whose changed children all fail since this process applied an agreed list, each with one such child.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::node) failing_lists: BTreeMap<SetName, ChildId>,
}

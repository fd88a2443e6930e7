//! The record in which a member describes itself (R28).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
};

use serde::{Deserialize, Serialize};

use super::{RecordError, TimingRecord, TrialRecord, from_json};
use crate::{
    id::{Kind, MemberName, SetName},
    placement::MaxLoad,
    spec::Exclusivity,
};

/// The value of the owned record `m`. It changes rarely during the life of a process.
///
/// Readers ignore unknown fields and features, so additions do not need a new format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct MetadataRecord {
    pub(in crate::node) format: u8,
    /// The names of the features that the member supports.
    #[serde(default)]
    pub(in crate::node) features: BTreeSet<String>,
    /// The URL of the member's HTTP API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) http: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::node) allow: Vec<AllowListRecord>,
    /// The member's load bound, in thousandths (R21).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) max_load: Option<MaxLoad>,
    /// The digest of the list that the member declares for each set (R36).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::node) lists: BTreeMap<SetName, u64>,
    /// The quorum size with which the member's backend is configured (R38).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) quorum: Option<NonZeroU32>,
    /// The kinds of entities that can fork on this member, although their code does not ask for that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::node) may_fork: BTreeSet<Kind>,
    /// The mode of each kind of entity, if the member's code or URL names one (R39).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::node) modes: BTreeMap<Kind, Exclusivity>,
    /// The member's kinds of entities.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::node) entities: BTreeSet<Kind>,
    /// The member's version of Pogo, for display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) pogo: Option<String>,
    /// The member's `min_members`, if that exceeds 1 and has been met (R12).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) met_minimum: Option<NonZeroU32>,
    /// Hashes of the sets to which the member has applied a list with a revision (R33).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::node) applies: BTreeSet<u16>,
    /// The member's lists that differ from the stored list of their revision (R33).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::node) proposals: BTreeMap<SetName, ListId>,
    /// A hybrid clock time that is later than the children and members in this process's first snapshot (R31).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) joined_at: Option<u64>,
    /// Hashes of the reasons for which departed members rejected children without that being a problem (R31).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::node) former_rejections: Vec<(MemberName, BTreeSet<u64>)>,
    /// The verdict of the process's trial (R31).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) trial: Option<TrialRecord>,
    /// The durations for which other voters must wait (R17).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) timing: Option<TimingRecord>,
}

/// Identifies a list of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListId {
    pub(crate) revision: u64,
    /// The digest of the list's manifest.
    pub digest: u64,
}

/// The values that a member allows for one argument of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct AllowListRecord {
    pub(in crate::node) kind: Kind,
    pub(in crate::node) field: String,
    pub(in crate::node) hashes: BTreeSet<String>,
}

impl MetadataRecord {
    /// The format that this release reads and writes.
    pub(in crate::node) const FORMAT: u8 = 1;

    pub(in crate::node) fn read(bytes: &[u8]) -> Result<Self, RecordError> {
        #[derive(Deserialize)]
        struct Header {
            format: u8,
        }
        match from_json::<Header>(bytes)?.format {
            Self::FORMAT => from_json(bytes),
            other => Err(RecordError::Format(other)),
        }
    }
}

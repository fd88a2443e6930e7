//! The snapshot file: the line `pogo snapshot 1`, the content in postcard, and a checksum.
//!
//! The manifests of declared sets, the alarms, the [`Origin`], the [`Coverage`] and the number of forks follow the other content. Older files end before any of them.
//! A file with sharded entities has the line `pogo snapshot 2`. Its [`SavedHome`]s and the chunks of its rows precede that content.
//! The checksum is the little-endian XXH3-64 of all preceding bytes.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use super::{SavedChild, SavedHome, SavedRow, is_runnable};
use crate::{
    history::StateRecord,
    id::{ChildId, MemberName, SetName},
    membership::TokenEpoch,
    node::wire::SpecRecord,
    record::Record,
    stored::encode,
};

/// The first bytes of a snapshot file.
pub const MAGIC: &[u8] = b"pogo snapshot ";
/// The version of a file without rows. It follows [`MAGIC`].
pub const VERSION: &[u8] = b"1\n";
/// A file with rows has its own version, because a reader of version 1 would skip them silently.
pub const VERSION_WITH_ROWS: &[u8] = b"2\n";
/// The reason of a file that does not record whether it is exact. A selection of such a file stores this text, so it must not change.
const UNRECORDED: &str = "a member of 0.5.0 or earlier has saved it";

/// A backend-independent copy of one scope: specs, child state, alarms, marks of stopped and finished
/// children, sharded entities, declared sets, cordons and the fencing epoch.
///
/// It contains the children's arguments and state, which may include secrets.
#[derive(Clone, PartialEq, Eq)]
#[doc(alias = "backup")]
pub struct ClusterSnapshot {
    /// The epoch of the fencing tokens, if there is one.
    #[doc(hidden)]
    pub epoch: Option<TokenEpoch>,
    /// The number of children that had an instance.
    #[doc(hidden)]
    pub running: usize,
    /// The record of each cordoned member name.
    #[doc(hidden)]
    pub cordons: Vec<(MemberName, Record)>,
    /// Sorted by id.
    #[doc(hidden)]
    pub children: Vec<SavedChild>,
    /// The manifest of each set that has a revision.
    #[doc(hidden)]
    pub sets: Vec<(SetName, Record)>,
    /// The alarms that are not part of their child's state.
    #[doc(hidden)]
    pub alarms: BTreeMap<ChildId, Record>,
    /// `None` in a file of 0.5.0 or earlier.
    #[doc(hidden)]
    pub origin: Option<Origin>,
    /// Only a snapshot with an origin can store it.
    #[doc(hidden)]
    pub coverage: Coverage,
    /// The number of children that had an unresolved fork, which the snapshot lacks. Only a snapshot with an origin can store it.
    #[doc(hidden)]
    pub forked: usize,
    /// The sharded kinds that have rows.
    #[doc(hidden)]
    pub homes: Vec<SavedHome>,
    /// Each chunk has consecutive [`SavedRow`]s, sorted by id.
    #[doc(hidden)]
    pub rows: Vec<Bytes>,
}

/// Whether a snapshot has all children of its scope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Coverage {
    /// A file omits this value.
    #[default]
    Whole,
    /// A caller has selected some children.
    Selection,
    /// A restore was unfinished at the save.
    DuringRestore,
}

/// Where and how a snapshot was saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// `None` in a simulated cluster.
    pub scope: Option<String>,
    /// Why the records are not those of one instant, if there is a reason.
    pub why_inexact: Option<String>,
}

/// The number of items in a [`ClusterSnapshot`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SnapshotSummary {
    /// Children that exist after a restore, including paused and idle ones, and sharded entities.
    pub children: usize,
    /// Those of them that are sharded entities.
    #[serde(skip_serializing_if = "is_zero")]
    pub sharded: usize,
    /// Children with a checkpoint or handed-over state.
    pub with_state: usize,
    /// Children that have had a checkpoint which could not be found. It is still missing after a restore.
    pub missing_state: usize,
    /// Children that were stopped, have finished or have used their single start.
    pub ended: usize,
    /// Children that had an instance when the snapshot was saved. The snapshot has their
    /// checkpoints, but not the state that they hand over when they stop.
    pub running: usize,
    /// Cordoned member names.
    pub cordons: usize,
    /// The epoch of the fencing tokens issued so far, if there is one.
    pub epoch: Option<u64>,
    /// Whether all records are those of one instant. If not, a restore can lose or repeat messages between entities;
    /// [`ClusterSnapshot::why_inexact`] has the reason.
    pub exact: bool,
    /// Whether a restore was unfinished at the save. The snapshot may then lack children, and must not replace a backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub during_restore: bool,
}

/// Returns whether a report can omit this count.
pub const fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The reason why bytes cannot be read as a [`ClusterSnapshot`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotFormatError {
    /// The header is missing.
    #[error("not a Pogo snapshot: create one with `pogo snapshot save`")]
    NotASnapshot,
    /// The format version is unknown.
    #[error("the snapshot has an unknown format version: use the release of Pogo that saved it")]
    UnknownVersion,
    /// The checksum or the structure is wrong.
    #[error("the snapshot is damaged or incomplete")]
    Damaged,
    /// A child's records cannot be decoded.
    #[error("cannot decode the records of {id:?}: use the release of Pogo that started this child")]
    Unreadable {
        /// The child's id.
        id: ChildId,
    },
}

impl ClusterSnapshot {
    /// Checks the first bytes of a file, however few, so that a wrong file is refused before it is transferred.
    ///
    /// # Errors
    /// Returns [`SnapshotFormatError`] if no snapshot that this release can read begins with `start`.
    pub fn check_header(start: &[u8]) -> Result<(), SnapshotFormatError> {
        let agrees =
            |expected: &[u8], found: &[u8]| expected.iter().zip(found).all(|(a, b)| a == b);
        if !agrees(MAGIC, start) {
            return Err(SnapshotFormatError::NotASnapshot);
        }

        let version = start.get(MAGIC.len()..).unwrap_or_default();
        let is_known = agrees(VERSION, version) || agrees(VERSION_WITH_ROWS, version);
        if is_known { Ok(()) } else { Err(SnapshotFormatError::UnknownVersion) }
    }

    /// Encodes the snapshot in a versioned format with a checksum. It is not encrypted.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { epoch, running, cordons, children, .. } = self;
        let mut bytes = self.header(self.rows.len());
        bytes.extend(self.rows.iter().flat_map(encode));
        bytes.extend(encode(&(epoch, running, cordons, children)));
        bytes.extend(self.appendix());
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// Encodes what precedes the first of these `chunks` of rows.
    #[doc(hidden)]
    pub fn header(&self, chunks: usize) -> Vec<u8> {
        if chunks == 0 {
            return [MAGIC, VERSION].concat();
        }
        [MAGIC, VERSION_WITH_ROWS, &encode(&(&self.homes, chunks))].concat()
    }

    /// Encodes the parts that follow the children. A reader skips those that it does not know.
    #[doc(hidden)]
    pub fn appendix(&self) -> Vec<u8> {
        if let Some(origin) = &self.origin {
            let mut bytes = encode(&(&self.sets, &self.alarms, origin));
            if self.coverage != Coverage::Whole || self.forked > 0 {
                bytes.extend(encode(&self.coverage));
            }
            if self.forked > 0 {
                bytes.extend(encode(&self.forked));
            }
            return bytes;
        }
        match (self.sets.is_empty(), self.alarms.is_empty()) {
            (true, true) => Vec::new(),
            (false, true) => encode(&self.sets),
            (_, false) => encode(&(&self.sets, &self.alarms)),
        }
    }

    /// Decodes and verifies the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// Returns [`SnapshotFormatError`] if the bytes are damaged or have another format.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SnapshotFormatError> {
        use SnapshotFormatError::{Damaged, NotASnapshot, UnknownVersion, Unreadable};
        if !bytes.starts_with(MAGIC) {
            return Err(NotASnapshot);
        }
        let (checked, checksum) = bytes.split_last_chunk().ok_or(Damaged)?;
        if xxh3_64(checked) != u64::from_le_bytes(*checksum) {
            return Err(Damaged);
        }
        let versioned = checked.strip_prefix(MAGIC).ok_or(Damaged)?;
        let ((homes, rows), content) = match versioned.strip_prefix(VERSION_WITH_ROWS) {
            Some(content) => postcard::take_from_bytes(content).or(Err(Damaged))?,
            None => {
                ((Vec::new(), Vec::new()), versioned.strip_prefix(VERSION).ok_or(UnknownVersion)?)
            }
        };
        let mut decoder = postcard::Deserializer::from_bytes(content);
        let (epoch, running, cordons, children) =
            Deserialize::deserialize(&mut decoder).or(Err(Damaged))?;
        let mut rest = decoder.finalize().or(Err(Damaged))?;
        let sets = take_optional(&mut rest)?.unwrap_or_default();
        let alarms = take_optional(&mut rest)?.unwrap_or_default();
        let origin = take_optional(&mut rest)?;
        let coverage = take_optional(&mut rest)?.unwrap_or_default();
        let forked = take_optional(&mut rest)?.unwrap_or_default();
        let snapshot = Self {
            epoch,
            running,
            cordons,
            children,
            sets,
            alarms,
            origin,
            coverage,
            forked,
            homes,
            rows,
        };
        snapshot.rows.iter().try_for_each(|chunk| SavedRow::split(chunk).map(drop))?;
        if let Some(child) = snapshot.children.iter().find(|it| !is_readable(it)) {
            return Err(Unreadable { id: child.id.clone() });
        }
        Ok(snapshot)
    }

    /// Counts the snapshot's content.
    pub fn summary(&self) -> SnapshotSummary {
        let children = self.children.iter().filter(|it| is_runnable(&it.spec)).count();
        let missing_state = self.children.iter().filter(|it| it.is_state_missing()).count();
        let with_record = self.children.iter().filter(|it| it.state.is_some()).count();
        let sharded = self.homes.iter().map(|it| it.rows).sum();
        SnapshotSummary {
            children: children + sharded,
            sharded,
            with_state: with_record - missing_state + sharded,
            missing_state,
            ended: self.children.len() - children,
            running: self.running,
            cordons: self.cordons.len(),
            epoch: self.epoch.map(|it| it.number),
            exact: self.why_inexact().is_none(),
            during_restore: self.coverage == Coverage::DuringRestore,
        }
    }

    /// Returns the scope that was saved. A file of 0.5.0 or earlier does not name it.
    pub fn scope(&self) -> Option<&str> {
        self.origin.as_ref()?.scope.as_deref()
    }

    /// Returns why the records are not those of one instant, or `None` if the snapshot is exact.
    pub fn why_inexact(&self) -> Option<&str> {
        self.origin.as_ref().map_or(Some(UNRECORDED), |origin| origin.why_inexact.as_deref())
    }

    /// Like [`why_inexact`](Self::why_inexact), but `None` if the file does not record whether it is exact.
    #[doc(hidden)]
    pub fn known_inexactness(&self) -> Option<&str> {
        self.why_inexact().filter(|reason| *reason != UNRECORDED)
    }
}

/// Decodes the next part of the appendix, unless the file ends before it.
fn take_optional<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<Option<T>, SnapshotFormatError> {
    if rest.is_empty() {
        return Ok(None);
    }
    let (part, after) = postcard::take_from_bytes(rest).or(Err(SnapshotFormatError::Damaged))?;
    *rest = after;
    Ok(Some(part))
}

/// Returns whether this release can decode the child's records.
pub fn is_readable(child: &SavedChild) -> bool {
    let spec = child.spec.value.as_ref();
    let state = child.state.as_ref().and_then(|it| it.value.as_ref());
    spec.is_none_or(|it| SpecRecord::read(it).is_ok_and(|it| it.spec.id == child.id))
        && state.is_none_or(|it| StateRecord::unpack(it).is_ok())
}

/// Prints only the summary, because the records may contain secrets.
impl fmt::Debug for ClusterSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterSnapshot").field(&self.summary()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a file with epoch 7 and one stopped child.
    fn file(version: &[u8]) -> Vec<u8> {
        let content = b"\x01\x07\0\0\0\x01\x01a\x05\x01\x02\0\0\0";
        let mut bytes = [MAGIC, version, content].concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    #[test]
    fn format_1_is_frozen_and_later_ones_are_rejected() {
        let snapshot = ClusterSnapshot::from_bytes(&file(VERSION)).unwrap();
        assert_eq!((snapshot.summary().epoch, snapshot.summary().ended), (Some(7), 1));
        assert_eq!(snapshot.to_bytes(), file(VERSION));
        assert_eq!(
            ClusterSnapshot::from_bytes(&file(b"3\n")),
            Err(SnapshotFormatError::UnknownVersion)
        );
    }

    #[test]
    fn origin_follows_what_earlier_releases_read() {
        let older = ClusterSnapshot::from_bytes(&file(VERSION)).unwrap();
        assert_eq!((older.scope(), older.summary().exact), (None, false));
        assert_eq!(older.known_inexactness(), None);
        let origin = Origin { scope: Some("s".to_owned()), why_inexact: None };
        let bytes = ClusterSnapshot { origin: Some(origin), ..older }.to_bytes();
        let without_checksum = |bytes: &[u8]| bytes.split_last_chunk::<8>().unwrap().0.to_vec();
        let expected = [without_checksum(&file(VERSION)), b"\0\0\x01\x01s\0".to_vec()].concat();
        assert_eq!(without_checksum(&bytes), expected);
        let newer = ClusterSnapshot::from_bytes(&bytes).unwrap();
        assert_eq!((newer.scope(), newer.summary().exact), (Some("s"), true));
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        for at in 0..file(VERSION).len() {
            let mut bytes = file(VERSION);
            assert!(ClusterSnapshot::from_bytes(&bytes[..at]).is_err());
            bytes[at] ^= 1;
            assert!(ClusterSnapshot::from_bytes(&bytes).is_err());
        }
    }
}

//! Records that a restore has begun and not finished, so that a part of a snapshot does not pass for the whole, and is not
//! mixed with another snapshot.

use std::fmt;

use bytes::Bytes;
use pogo_core::{
    membership::{Expect, Put},
    mutant::is_mutated,
    node::features::snapshot::Coverage,
    record::{Key, Record, Stage, Stamp, Version},
};
use serde::{Deserialize, Serialize};

use super::{
    SnapshotError, codec::Checksum, restore::RestoreOptions, row_targets::open_kinds,
    seal::store_generations, target::Target,
};
use crate::handle::{
    access::{Access, AccessError, unavailable},
    supervisor::Supervisor,
};

/// The key of the marker. The node ignores the keys under `deploy/`, and reports other unknown keys as garbage.
pub(super) const KEY: &str = "deploy/restore";

/// A restore of a whole snapshot that is still running, or was interrupted. Its `Display` names the commands that end it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnfinishedRestore {
    /// The number of children in the snapshot.
    children: usize,
    /// The options that a repetition needs, as flags of `pogo snapshot restore`.
    flags: Vec<String>,
    /// The last 8 bytes of the file, in hexadecimal. A marker that release 0.7.0 has stored lacks them.
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
    /// Whether all rows are written, so that their kinds may have been opened.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_all_rows: bool,
}

impl UnfinishedRestore {
    pub(super) fn new(children: usize, checksum: Checksum, options: RestoreOptions) -> Self {
        let flags = [
            ("revive", options.revive),
            ("allow-pending", options.allow_pending),
            ("overwrite", options.overwrite),
            ("paused", options.paused),
            ("other-scope", options.other_scope),
            ("allow-inexact", options.allow_inexact),
        ];
        let set = flags.into_iter().filter(|(_, is_set)| *is_set);

        Self {
            children,
            flags: set.map(|(name, _)| name.to_owned()).collect(),
            checksum: Some(format!("{:016x}", u64::from_be_bytes(checksum))),
            has_all_rows: false,
        }
    }

    /// Returns the restore that a stored marker describes. A marker that cannot be decoded still counts.
    fn read(marker: &Record) -> Option<Self> {
        Some(serde_json::from_slice(marker.value.as_ref()?).unwrap_or_default())
    }

    /// Checks that the restore `next`, whose snapshot has the given coverage, can finish this one.
    fn check_continued_by(&self, next: &Self, coverage: Coverage) -> Result<(), SnapshotError> {
        let is_same_file = if self.checksum.is_some() {
            self.checksum == next.checksum || is_mutated("marker names no file")
        } else {
            // A scheduled save may have replaced the operator's file with one that lacks the same children.
            coverage == Coverage::Whole && [0, next.children].contains(&self.children)
        };

        if is_same_file {
            return Ok(());
        }
        Err(SnapshotError::OtherSnapshot { unfinished: self.clone() })
    }
}

impl fmt::Display for UnfinishedRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.children;
        let noun = if count == 1 { "child" } else { "children" };
        write!(f, "a restore of {count} {noun} has not finished, so data may be missing; ")?;

        if let Some(checksum) = &self.checksum {
            write!(f, "its file ends with the bytes {checksum}; ")?;
        }
        f.write_str("if it is no longer running, continue it with `pogo snapshot restore FILE")?;
        self.flags.iter().try_for_each(|flag| write!(f, " --{flag}"))?;
        f.write_str("`, or give up with `pogo snapshot restore --abandon`")
    }
}

/// # Unfinished restores
impl<B> Supervisor<B> {
    /// Returns the [restore](Self::restore_snapshot) that any member has begun and not finished, if there is one.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if the read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn unfinished_restore(&self) -> Result<Option<UnfinishedRestore>, SnapshotError> {
        let member = &self.access();
        Ok(read_marker(member).await?.as_ref().and_then(UnfinishedRestore::read))
    }

    /// Accepts the result of an interrupted restore, so that the status and saves no longer report it. Returns `false` if
    /// no restore was unfinished.
    ///
    /// This changes no child, and does not stop a restore of children that is still running. Sharded entities run again, with
    /// the rows that have been restored so far.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if a request keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// If the future is dropped, the restore may or may not be abandoned.
    pub async fn abandon_restore(&self) -> Result<bool, SnapshotError> {
        let member = &self.access();
        let marker = read_marker(member).await?.filter(|record| record.value.is_some());
        let was_closed = open_kinds(member).await?;
        let Some(marker) = marker else { return Ok(was_closed) };

        let puts = [removal(marker.stamp.version)];
        member.retrying(|| member.put_records(&puts)).await?;
        Ok(true)
    }
}

/// Returns the unfinished restore that `restore` continues, if there is one. Fails if it is that of another snapshot.
pub(super) async fn continued_restore(
    member: &Access,
    restore: &UnfinishedRestore,
    coverage: Coverage,
) -> Result<Option<UnfinishedRestore>, SnapshotError> {
    let Some(earlier) = member.handle().unfinished_restore().await? else { return Ok(None) };

    earlier.check_continued_by(restore, coverage)?;
    Ok(Some(earlier))
}

/// Returns the marker or its tombstone.
pub(super) async fn read_marker(member: &Access) -> Result<Option<Record>, AccessError> {
    Ok(member.retrying(|| member.get_records(vec![Key::new(KEY)])).await?.pop().flatten())
}

impl Target {
    /// Stores the marker in place of an earlier one of the same snapshot, and returns its version.
    pub(super) async fn mark(
        &self,
        restore: &UnfinishedRestore,
        coverage: Coverage,
    ) -> Result<Version, SnapshotError> {
        // The inner error refuses the restore, and is not retried.
        let attempt = || async {
            let stored = read_marker(&self.member).await?;
            if let Some(earlier) = stored.as_ref().and_then(UnfinishedRestore::read)
                && let Err(refusal) = earlier.check_continued_by(restore, coverage)
            {
                return Ok(Err(refusal));
            }

            self.replace_marker(stored.map(|marker| marker.stamp), restore).await.map(Ok)
        };
        self.member.retrying(attempt).await?
    }

    /// Opens the sharded kinds and removes the marker with this version, unless a later restore has replaced it.
    ///
    /// `generations` are the store generations from before the first child or row was written.
    pub(super) async fn finish(
        &self,
        restore: &UnfinishedRestore,
        mut version: Version,
        generations: &[u64],
    ) -> Result<(), SnapshotError> {
        let member = &self.member;
        let lost_data =
            || unavailable("it has lost data or changed its epoch during the restore").into();

        // A store that has lost the marker has also lost the children that followed it.
        let stored = read_marker(member).await?.map(|marker| marker.stamp);
        let Some(stamp) = stored.filter(|stamp| stamp.version >= version) else {
            self.replace_marker(
                stored,
                &UnfinishedRestore { has_all_rows: false, ..restore.clone() },
            )
            .await?;
            return Err(lost_data());
        };

        // A store can also lose only later writes.
        if member.retrying(|| store_generations(member)).await?.last() != generations.last() {
            return Err(lost_data());
        }
        if stamp.version != version {
            return Ok(());
        }

        // The marker outlasts the closed kinds, so that no other snapshot is added to their rows. Rows change once their kind
        // is open, so a repetition must know that it has to skip them.
        if restore.has_all_rows {
            version = self.replace_marker(Some(stamp), restore).await?;
        }
        open_kinds(member).await?;

        self.put(&[removal(version)]).await?;
        Ok(())
    }

    /// Replaces the marker that has the stamp `stored`, and returns the new version.
    async fn replace_marker(
        &self,
        stored: Option<Stamp>,
        restore: &UnfinishedRestore,
    ) -> Result<Version, AccessError> {
        let member = &self.member;
        let boot = member.handle().me().await?.id.boot;
        let value = Bytes::from(serde_json::to_vec(restore).unwrap_or_default());

        // The next clock value belongs to the removal of the stored marker.
        let above = stored.map_or(0, |stamp| stamp.version.hlc.saturating_add(2));
        let hlc = member.clock().now().wall.as_millis().max(above);
        let version = Version::of(hlc, boot, Some(&value));

        let expect = stored.map_or(Expect::Absent, Expect::Exactly);
        if self.put(&[write(version, Some(value), expect)]).await?.is_empty() {
            return Ok(version);
        }
        Err(unavailable("another command has begun or abandoned a restore").into())
    }
}

fn removal(marker: Version) -> Put {
    write(Version::of(marker.hlc.saturating_add(1), marker.author, None), None, Expect::Newer)
}

fn write(version: Version, value: Option<Bytes>, expect: Expect) -> Put {
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value };
    Put { key: Key::new(KEY), record, expect }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restore(children: usize, last_byte: u8) -> UnfinishedRestore {
        UnfinishedRestore::new(
            children,
            [1, 0, 0, 0, 0, 0, 0, last_byte],
            RestoreOptions::default(),
        )
    }

    #[test]
    fn marker_names_the_last_bytes_of_its_file() {
        let json = serde_json::to_string(&restore(3, 0xab)).unwrap();
        assert_eq!(json, r#"{"children":3,"flags":[],"checksum":"01000000000000ab"}"#);
    }

    #[test]
    fn marker_of_0_7_0_is_continued_by_a_whole_file_of_the_same_size() {
        let older: UnfinishedRestore =
            serde_json::from_str(r#"{"children":3,"flags":[]}"#).unwrap();

        assert!(older.check_continued_by(&restore(3, 1), Coverage::Whole).is_ok());
        assert!(older.check_continued_by(&restore(4, 1), Coverage::Whole).is_err());
        assert!(older.check_continued_by(&restore(3, 1), Coverage::DuringRestore).is_err());
    }
}

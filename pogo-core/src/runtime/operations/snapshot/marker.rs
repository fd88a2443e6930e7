//! Records that a restore has begun and not finished, so that a part of a snapshot does not pass for the whole.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{SnapshotError, restore::RestoreOptions, target::Target, unavailable};
use crate::{
    membership::{Expect, Put},
    record::{Key, Record, Stage, Stamp, Version},
    runtime::handle::supervisor::Supervisor,
};

/// The key of the marker. Release 0.6.0 ignores the keys under `deploy/`, and reports other unknown keys as garbage.
pub(super) const KEY: &str = "deploy/restore";

/// A restore of a whole snapshot that is still running, or was interrupted. Its `Display` names the commands that end it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnfinishedRestore {
    /// The number of children in the snapshot.
    children: usize,
    /// The options that a repetition needs, as flags of `pogo snapshot restore`.
    flags: Vec<String>,
}

impl UnfinishedRestore {
    pub(super) fn new(children: usize, options: RestoreOptions) -> Self {
        let flags = [
            ("revive", options.revive),
            ("allow-pending", options.allow_pending),
            ("overwrite", options.overwrite),
            ("paused", options.paused),
            ("other-scope", options.other_scope),
        ];
        let set = flags.into_iter().filter(|(_, is_set)| *is_set);
        Self { children, flags: set.map(|(name, _)| name.to_owned()).collect() }
    }
}

impl fmt::Display for UnfinishedRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.children;
        let noun = if count == 1 { "child" } else { "children" };
        write!(f, "a restore of {count} {noun} has not finished, so data may be missing; ")?;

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
        let value = self.read_marker().await?.and_then(|it| it.value);
        // A marker that cannot be decoded still counts.
        Ok(value.map(|it| serde_json::from_slice(&it).unwrap_or_default()))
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
        let marker = self.read_marker().await?.filter(|it| it.value.is_some());
        let was_closed = self.open_kinds().await?;
        let Some(marker) = marker else { return Ok(was_closed) };

        let puts = [removal(marker.stamp.version)];
        self.retrying(|| self.put_records(&puts)).await?;
        Ok(true)
    }

    /// Returns the marker or its tombstone.
    pub(super) async fn read_marker(&self) -> Result<Option<Record>, SnapshotError> {
        Ok(self.retrying(|| self.get_records(vec![Key::new(KEY)])).await?.pop().flatten())
    }
}

impl Target {
    /// Stores the marker in place of any earlier one, and returns its version.
    pub(super) async fn mark(&self, restore: &UnfinishedRestore) -> Result<Version, SnapshotError> {
        let member = &self.member;
        let boot = member.me().await?.id.boot;
        let value = Bytes::from(serde_json::to_vec(restore).unwrap_or_default());

        // The next clock value belongs to the removal of the stored marker.
        let stored = member.read_marker().await?;
        let above = stored.map_or(0, |it| it.stamp.version.hlc.saturating_add(2));
        let hlc = member.clock().now().wall.as_millis().max(above);

        // If this write loses, a concurrent restore has stored its own marker.
        let version = Version::of(hlc, boot, Some(&value));
        self.put(&[write(version, Some(value))]).await?;
        Ok(version)
    }

    /// Removes the marker with this version. The marker of a later restore stays.
    pub(super) async fn unmark(
        &self,
        restore: &UnfinishedRestore,
        version: Version,
    ) -> Result<(), SnapshotError> {
        // A store that has lost the marker has also lost the children that followed it.
        if self.member.read_marker().await?.is_none_or(|it| it.stamp.version < version) {
            self.mark(restore).await?;
            return Err(unavailable("it has lost data during the restore").into());
        }

        self.put(&[removal(version)]).await.map(drop)
    }
}

fn removal(marker: Version) -> Put {
    write(Version::of(marker.hlc.saturating_add(1), marker.author, None), None)
}

fn write(version: Version, value: Option<Bytes>) -> Put {
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value };
    Put { key: Key::new(KEY), record, expect: Expect::Newer }
}

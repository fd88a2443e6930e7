//! Client-side detection of store data loss.
//!
//! Data loss usually shows as a new cluster ID or a lower revision. A restore under the old ID with
//! etcd's `--bump-revision` shows neither. Only clients that miss a change they wrote or saw can
//! detect it.

use pogo_core::{mutant::is_mutated, time::Timestamp};

use super::server::{Backup, Server};

/// The amount that a restore with a revision bump adds to the revision.
const BUMP: u64 = 1_000_000_000;

/// Identifies a commit by its store generation and revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommitId {
    pub(super) generation: u64,
    pub(super) revision: u64,
}

/// The latest commits that a process has observed in the store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SeenCommits {
    /// The process's own latest write.
    pub(super) wrote: Option<CommitId>,
    /// The latest change to a shared record that the process saw.
    pub(super) saw: Option<CommitId>,
}

impl SeenCommits {
    /// Returns whether either commit is missing from the store.
    pub(super) fn is_lost(&self, server: &Server) -> bool {
        [self.wrote, self.saw].into_iter().flatten().any(|commit_id| !server.has(commit_id))
    }

    /// Merges in any newer commits from `other`.
    pub(super) fn learn(&mut self, other: Self) {
        self.wrote = self.wrote.max(other.wrote);
        self.saw = self.saw.max(other.saw);
    }
}

impl Server {
    /// Returns whether a commit is in this store, as far as a client can tell.
    pub(super) fn has(&self, commit_id: CommitId) -> bool {
        let is_kept = |end: &CommitId| {
            let is_there = commit_id.revision <= end.revision;
            commit_id.generation == end.generation
                && (is_there || is_mutated("restored store above is not noticed"))
        };
        commit_id.generation == self.generation || self.past.iter().any(is_kept)
    }

    /// Returns whether the given generation had the same cluster ID as the current one.
    pub(super) fn is_same(&self, generation: u64) -> bool {
        generation == self.generation || self.past.iter().any(|end| end.generation == generation)
    }

    /// Restores a backup under its original cluster ID, with a revision above all earlier ones.
    pub(super) fn restore_above(&mut self, at: Timestamp, backup: &Backup) {
        let revision = self.revision.max(backup.at.revision) + BUMP;
        let fence = self.fence;
        self.restore(at, backup);
        self.revision = revision;
        self.fence = fence;
        self.shared = backup.shared;
        self.past.clone_from(&backup.past);
        self.past.push(backup.at);
    }
}

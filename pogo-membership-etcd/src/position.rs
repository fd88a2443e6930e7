//! Recognizes the changes that a new watch repeats.
//!
//! A response can end within a revision, so a watch resumes at the last revision instead of after it.

use std::collections::BTreeSet;

/// How far a feed has delivered the changes of its scope.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// All earlier revisions are complete.
    revision: i64,
    /// The delivered changes of `revision`. A revision changes each key at most once.
    keys: BTreeSet<Vec<u8>>,
}

impl Position {
    /// Returns the position after a snapshot of `revision`.
    pub(crate) const fn after(revision: i64) -> Self {
        Self { revision: revision + 1, keys: BTreeSet::new() }
    }

    /// Records the delivery of a change. Returns `false` if it has been delivered before.
    pub(crate) fn advance(&mut self, revision: i64, key: Vec<u8>) -> bool {
        if revision > self.revision {
            self.revision = revision;
            self.keys.clear();
        }
        revision == self.revision && self.keys.insert(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_after_the_snapshot_is_delivered_once() {
        let mut position = Position::after(7);
        assert!(!position.advance(7, "a".into()));
        assert!(position.advance(9, "a".into()));

        // A watch resumes within revision 9.
        assert!(!position.advance(9, "a".into()));
        assert!(position.advance(9, "b".into()));
        assert!(position.advance(10, "a".into()));
        assert!(!position.advance(9, "b".into()));
    }
}

//! A table of absolute deadlines that can be driven by a single timer.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
};

use super::Timestamp;

/// A set of timers, each identified by a key (its subject).
#[derive(Debug, Clone)]
pub struct Deadlines<T> {
    by_time: BTreeSet<(Timestamp, T)>,
    /// An index by subject. It excludes deadlines set with [`Deadlines::shift`].
    by_subject: BTreeMap<T, Timestamp>,
}

impl<T> Default for Deadlines<T> {
    fn default() -> Self {
        Self { by_time: BTreeSet::new(), by_subject: BTreeMap::new() }
    }
}

impl<T: Ord + Clone> Deadlines<T> {
    /// Sets the deadline of a subject, replacing the one that it had.
    pub fn arm(&mut self, subject: T, at: Timestamp) {
        if let Some(old) = self.by_subject.insert(subject.clone(), at) {
            if old == at {
                return;
            }
            self.by_time.remove(&(old, subject.clone()));
        }
        self.by_time.insert((at, subject));
    }

    /// Sets the deadline of a subject unless it has an earlier one.
    pub fn arm_by(&mut self, subject: T, at: Timestamp) {
        if self.by_subject.get(&subject).is_none_or(|armed| *armed > at) {
            self.arm(subject, at);
        }
    }

    /// Moves, adds or removes a deadline without indexing it by subject. The caller tracks the
    /// current value, `from`, and must not also arm this subject.
    pub fn shift(&mut self, subject: T, from: Option<Timestamp>, to: Option<Timestamp>) {
        if from == to {
            return;
        }
        let mut entry = (from.unwrap_or_default(), subject);
        if from.is_some() {
            self.by_time.remove(&entry);
        }
        if let Some(to) = to {
            entry.0 = to;
            self.by_time.insert(entry);
        }
    }

    /// Drops the deadline of a subject.
    pub fn disarm(&mut self, subject: impl Borrow<T>) {
        let subject = subject.borrow();
        if let Some(at) = self.by_subject.remove(subject) {
            self.by_time.remove(&(at, subject.clone()));
        }
    }

    /// Returns whether a subject has a deadline.
    pub fn is_armed(&self, subject: impl Borrow<T>) -> bool {
        self.by_subject.contains_key(subject.borrow())
    }

    /// Removes the earliest expired deadline and returns its subject.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<T> {
        if self.next()? > now {
            return None;
        }
        let (_, subject) = self.by_time.pop_first()?;
        self.by_subject.remove(&subject);
        Some(subject)
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Returns whether `subject` has a deadline at exactly `at`.
    pub fn has(&self, subject: &T, at: Timestamp) -> bool {
        self.by_time.contains(&(at, subject.clone()))
    }

    /// Iterates over the subjects, earliest deadline first.
    pub fn subjects(&self) -> impl Iterator<Item = &T> {
        self.by_time.iter().map(|(_, subject)| subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rearming_replaces_the_deadline() {
        let at = Timestamp::from_nanos;
        let mut deadlines = Deadlines::default();
        deadlines.arm("sync", at(5));
        deadlines.arm("sync", at(9));
        deadlines.arm_by("sync", at(12));
        assert_eq!((deadlines.next(), deadlines.subjects().count()), (Some(at(9)), 1));
        assert_eq!(deadlines.pop_due(at(8)), None);
        assert_eq!(deadlines.pop_due(at(9)), Some("sync"));
        assert_eq!((deadlines.next(), deadlines.is_armed("sync")), (None, false));
    }

    #[test]
    fn shift_moves_and_removes_a_deadline() {
        let at = Timestamp::from_nanos;
        let mut deadlines = Deadlines::default();
        deadlines.shift("child", None, Some(at(5)));
        deadlines.shift("child", Some(at(5)), Some(at(3)));
        assert!(deadlines.has(&"child", at(3)) && !deadlines.has(&"child", at(5)));
        deadlines.shift("child", Some(at(3)), None);
        assert_eq!(deadlines.next(), None);
    }
}

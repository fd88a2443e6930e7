//! Merges the state in a snapshot into the stored state.

use super::{Entry, Life, Target, decide, entry::deletion_of, replica::is_fork};
use crate::{id::BootId, record::Record};

/// What a restore does with a child's saved state.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Restore {
    /// The cluster has this state or a descendant.
    Unchanged,
    /// The saved state wins. The cluster's own state is retained if it has diverged.
    Replace { record: Record, loser: Option<Entry> },
    /// The cluster's state has diverged and wins. The saved state is retained.
    Retain(Entry),
}

/// Merges the record `saved` into `stored`, the state of a child that exists in `life`.
pub(crate) fn restore(saved: &Record, stored: Option<&Record>, life: Life) -> Restore {
    let Some(mut entry) = Entry::read(saved).filter(|entry| !life.excludes(entry.history.life))
    else {
        return Restore::Unchanged;
    };

    let mut barrier = stored.map(|record| record.stamp.version);
    let mut loser = None;
    match stored.and_then(Entry::read) {
        Some(current) if life.excludes(current.history.life) => {
            barrier = Some(deletion_of(current.version.hlc, life));
        }
        Some(current) if entry.history.replaces(&current.history) => {
            loser = Some(current).filter(|current| is_fork(current, &entry));
        }
        Some(current) if is_fork(&entry, &current) => return Restore::Retain(entry),
        Some(_) => return Restore::Unchanged,
        // An older release has deleted the handover with a tombstone, or a later release has written a record that this one cannot read.
        None if barrier > Some(entry.version) => return Restore::Unchanged,
        None => {}
    }

    entry.raise_above(barrier);
    entry.to_record().map_or(Restore::Unchanged, |record| Restore::Replace { record, loser })
}

/// Returns the record with which a restore creates a child in `life`. Whatever is `stored` under its id is left over.
pub(crate) fn restore_new(saved: &Record, stored: Option<&Record>, life: Life) -> Option<Record> {
    let mut entry =
        Entry::read(saved).filter(|_| stored.is_none_or(|record| record.value != saved.value))?;
    let stamp = stored.map(|record| record.stamp);

    let leftover = stored.and_then(Entry::read);
    if let Some(leftover) = leftover.filter(|leftover| leftover.history.replaces(&entry.history)) {
        // A replica that has the left-over state would otherwise write it back.
        let kind = entry.kind.clone();
        let target = Target { kind, life, stored: stamp, current: Some(&leftover), announced: 0 };
        return decide(Some(&entry), target, BootId::from_random(0));
    }

    entry.raise_above(stamp.map(|stamp| stamp.version));
    entry.to_record()
}

/// Returns the record that begins a history with this checkpoint, for an entity that had none because it was a row.
pub(crate) fn first_checkpoint(
    kind: crate::id::Kind,
    life: Life,
    state: bytes::Bytes,
    alarm: super::Alarm,
) -> Option<Record> {
    use super::{Branch, Content, History, order::Position};

    let position = Position { decisions: 0, checkpoints: 1, term: 1, sequence: 1 };
    let branch = Branch::new(BootId::from_random(0), &[alarm.changed]);
    let history = History::root(life, position, branch);

    let clock = life.first_clock() + position.checkpoints;
    Entry::new(kind, Content::Checkpoint, history, state, Some(alarm), clock).ok()?.to_record()
}

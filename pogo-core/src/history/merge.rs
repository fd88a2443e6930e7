//! Applies the order of histories to a backend that merges replicas by stamp.

use super::{
    Delivery, Entry, SpecPosition, entry::deleted_until, fork_key, keys::child_of_state,
    replica::is_fork,
};
use crate::{
    record::{Key, Record},
    time::WallTime,
};

/// Returns the record that a replica must merge next, after `stored` has replaced the state record `replaced`.
///
/// If `replaced` has the winning history, that is `replaced` with a higher stamp. If it has lost to a fork, it is the
/// record that retains it. The replica may be the only one that has the state, so it cannot leave this to a member.
///
/// An entry that outlasts the tombstone of an earlier life takes over the end of that life. Nothing else would keep an old
/// disk from bringing back a longer history.
pub fn after_state_merge(
    key: &Key,
    replaced: &Record,
    stored: &Record,
    now: WallTime,
) -> Option<(Key, Record)> {
    // Records without a history, and their tombstones, do not say whether a stop preceded them.
    let new = Entry::read(stored).filter(|entry| !entry.history.is_derived());
    let old = Entry::read(replaced);
    let write_back = |mut entry: Entry| {
        entry.raise_above(Some(stored.stamp.version));
        Some((key.clone(), entry.to_record()?))
    };

    let is_winner = |old: &Entry| {
        if let Some(new) = &new {
            return old.history.replaces(&new.history);
        }
        let end = deleted_until(stored.stamp.version);
        !old.history.is_derived() && end.is_some_and(|end| old.history.life.at > end)
    };
    if old.as_ref().is_some_and(is_winner) {
        let mut old = old?;
        old.learn_end(end_in(stored, new.as_ref()));
        return write_back(old);
    }

    let mut new = new?;
    let end = end_in(replaced, old.as_ref());
    let Some(old) = old.filter(|old| is_fork(old, &new)) else {
        return if new.learn_end(end) { write_back(new) } else { None };
    };

    let id = child_of_state(key)?;
    let fork = Delivery::UNREPORTED.record(&old, None, now)?;
    Some((fork_key(&id, old.history.branch), fork))
}

/// Returns the latest end of a life that a record names. `entry` is its decoded value.
fn end_in(record: &Record, entry: Option<&Entry>) -> Option<SpecPosition> {
    entry.map_or_else(|| deleted_until(record.stamp.version), |entry| entry.history.life.after)
}

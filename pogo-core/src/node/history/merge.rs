//! Applies the order of histories to a backend that merges replicas by stamp.

use super::{Delivery, Entry, entry::deleted_until, replica::is_fork};
use crate::{
    node::wire::{SharedKey, fork_key},
    record::{Key, Record},
    time::WallTime,
};

/// Returns the record that a replica must merge next, after `stored` has replaced the state record `replaced`.
///
/// If `replaced` has the winning history, that is `replaced` with a higher stamp. If it has lost to a fork, it is the
/// record that retains it. The replica may be the only one that has the state, so it cannot leave this to a member.
pub fn after_state_merge(
    key: &Key,
    replaced: &Record,
    stored: &Record,
    now: WallTime,
) -> Option<(Key, Record)> {
    let mut old = Entry::read(replaced)?;
    // The records and tombstones of an older release do not say whether a stop preceded them.
    let new = Entry::read(stored).filter(|it| !it.history.is_legacy());
    let is_winner = match &new {
        Some(new) => old.history.replaces(&new.history),
        None => {
            !old.history.is_legacy() && old.history.life.at > deleted_until(stored.stamp.version)?
        }
    };
    if is_winner {
        old.raise_above(Some(stored.stamp.version));
        return Some((key.clone(), old.to_record()?));
    }
    new.filter(|it| is_fork(&old, it))?;
    let SharedKey::State(id) = SharedKey::parse(key).ok()? else { return None };
    Some((fork_key(&id, old.history.branch), Delivery::UNREPORTED.record(&old, None, now)?))
}

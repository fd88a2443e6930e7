//! Decides where a deploy is stored, and which earlier changes are deleted.
//!
//! A change is kept while it can be rolled back: it is the child's latest, and no other command has replaced or stopped
//! the child since. Beyond [`SLOTS`] deploys or [`TOTAL_BYTES`], the oldest deploys are deleted.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use pogo_core::{id::ChildId, spec::ChildSpec};

use super::format::{Change, Deploy};

/// The maximum number of deploys. It is part of the format, because a reader looks at no other slots.
pub(super) const SLOTS: usize = 64;
/// The maximum size of the JSON of all deploys but the latest.
const TOTAL_BYTES: usize = 16 * 1024 * 1024;

/// The content of one shared record.
#[derive(Debug, Clone)]
pub(super) enum Slot {
    Free,
    /// A later release has written the record.
    Unreadable,
    Used {
        deploy: Deploy,
        bytes: usize,
    },
}

impl Slot {
    pub(super) fn decode(value: Option<&[u8]>) -> Self {
        let Some(value) = value else { return Self::Free };
        Deploy::decode(value)
            .map_or(Self::Unreadable, |(deploy, bytes)| Self::Used { deploy, bytes })
    }

    pub(super) fn into_deploy(self) -> Option<Deploy> {
        if let Self::Used { deploy, .. } = self { Some(deploy) } else { None }
    }

    const fn id(&self) -> Option<u64> {
        if let Self::Used { deploy, .. } = self { Some(deploy.id) } else { None }
    }
}

/// Issues ids that are close to the time. Each member has its own residue class, so concurrent deploys differ in their id.
#[derive(Debug, Clone, Copy)]
pub(super) struct IdSource {
    /// The time in Unix milliseconds.
    pub(super) now: u64,
    /// This member's position among the `members`.
    pub(super) rank: u64,
    pub(super) members: u64,
}

impl IdSource {
    fn next(self, slots: &[Slot]) -> u64 {
        let least = slots
            .iter()
            .filter_map(Slot::id)
            .map(|id| id.saturating_add(1))
            .fold(self.now, u64::max);
        least.saturating_add((self.rank + self.members - least % self.members) % self.members)
    }
}

/// Returns whether a stored deploy is missing or outdated, and was not deleted for being the oldest.
pub(super) fn is_lost(slots: &[Slot], written: &Deploy) -> bool {
    match slots.get(slot_for(slots, written.id)) {
        Some(Slot::Used { deploy, .. }) => {
            (deploy.id, deploy.finished) < (written.id, written.finished)
        }
        Some(Slot::Free | Slot::Unreadable) | None => true,
    }
}

/// Returns the id of `new`, and the new content of each slot that changes, beginning with its own. `specs` are the
/// cluster's current specs.
pub(super) fn plan(
    slots: Vec<Slot>,
    mut new: Deploy,
    specs: &BTreeMap<&ChildId, &ChildSpec>,
    ids: IdSource,
) -> (u64, Vec<(usize, Option<Deploy>)>) {
    let next = ids.next(&slots);
    // An id that was never issued would stay ahead of all later deploys.
    if new.id == 0 || new.id > next {
        new.id = next;
    }
    let id = new.id;
    let own = slot_for(&slots, new.id);
    let mut all = vec![(own, new.to_json().len(), new)];
    for (index, slot) in slots.into_iter().enumerate().filter(|(index, _)| *index != own) {
        if let Slot::Used { deploy, bytes } = slot {
            all.push((index, bytes, deploy));
        }
    }
    all.sort_by_key(|(_, _, deploy)| Reverse(deploy.id));
    let mut writes = Vec::new();
    let mut seen = BTreeSet::new();
    let mut total = 0;
    for (age, (index, bytes, mut deploy)) in all.into_iter().enumerate() {
        let count = deploy.changes.len();
        let is_older = age > 0;
        let is_settled = is_older && deploy.finished;
        deploy.changes.retain(|id, change| {
            seen.insert(id.clone()) && (!is_settled || is_in_effect(change, specs.get(id).copied()))
        });
        total += if is_older && !deploy.changes.is_empty() { bytes } else { 0 };
        if is_older && (deploy.changes.is_empty() || total > TOTAL_BYTES) {
            writes.push((index, None));
        } else if index == own || deploy.changes.len() < count {
            writes.push((index, Some(deploy)));
        }
    }
    writes.sort_by_key(|(index, _)| *index != own);
    (id, writes)
}

/// Returns whether a child is as the deploy or its rollback has left it.
fn is_in_effect(change: &Change, current: Option<&ChildSpec>) -> bool {
    change.applied.as_ref() == current || (current.is_some() && change.previous.as_ref() == current)
}

/// Returns the deploy's own slot, a free one, or that of the oldest deploy.
fn slot_for(slots: &[Slot], id: u64) -> usize {
    // Without compare-and-set, concurrent deploys must not all choose the first free slot.
    let first = usize::try_from(id % SLOTS as u64).unwrap_or_default();
    let rank = |(index, slot): &(usize, &Slot)| {
        (
            slot.id() != Some(id),
            !matches!(slot, Slot::Free),
            slot.id(),
            (index + SLOTS - first) % SLOTS,
        )
    };
    slots.iter().enumerate().min_by_key(rank).map_or(first, |(index, _)| index)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    struct Store {
        slots: Vec<Slot>,
        specs: BTreeMap<ChildId, ChildSpec>,
    }

    impl Store {
        fn new() -> Self {
            Self { slots: vec![Slot::Free; SLOTS], specs: BTreeMap::new() }
        }

        /// Creates the children, and records that under `id`, with a clock that does not advance.
        fn deploy(&mut self, id: u64, children: &[&str]) -> u64 {
            let mut deploy = Deploy::default();
            deploy.id = id;
            deploy.finished = true;
            for child in children {
                let spec = crate::text::spec(json!({"id": child, "kind": "idle"})).unwrap();
                self.specs.insert(spec.id.clone(), spec.clone());
                deploy.changes.insert(
                    spec.id.clone(),
                    Change { previous: None, applied: Some(spec), member: None, set: None },
                );
            }
            let (id, writes) = plan(
                self.slots.clone(),
                deploy,
                &self.specs.iter().collect(),
                IdSource { now: 100, rank: 0, members: 1 },
            );
            for (index, deploy) in writes {
                self.slots[index] = Slot::decode(deploy.as_ref().map(Deploy::encode).as_deref());
            }
            id
        }

        /// Returns the children of each deploy, the oldest first.
        fn content(&self) -> Vec<String> {
            let mut all: Vec<_> =
                self.slots.iter().cloned().filter_map(Slot::into_deploy).collect();
            all.sort_by_key(|it| it.id);
            all.iter().map(|it| it.changes.keys().map(ChildId::as_str).collect()).collect()
        }
    }

    #[test]
    fn only_the_latest_change_of_an_existing_child_is_kept() {
        let mut store = Store::new();
        let first = store.deploy(0, &["a", "b", "c"]);
        store.deploy(0, &["b"]);
        assert_eq!(store.content(), ["ac", "b"]);
        assert_eq!(store.deploy(first, &["a", "b", "c"]), first);
        assert_eq!(store.content(), ["ac", "b"]);
        store.specs.remove(&ChildId::new("c").unwrap());
        store.deploy(0, &["a"]);
        assert_eq!(store.content(), ["b", "a"]);
        assert_eq!(store.deploy(u64::MAX, &[]), first + 3);
        store.deploy(0, &["d"]);
        assert_eq!(store.content(), ["b", "a", "d"]);
    }

    #[test]
    fn oldest_deploys_are_deleted_at_the_limits() {
        let mut store = Store::new();
        for number in 0..=SLOTS {
            store.deploy(0, &[&number.to_string()]);
        }
        assert_eq!((store.content().len(), store.content()[0].as_str()), (SLOTS, "1"));
        for slot in &mut store.slots {
            if let Slot::Used { bytes, .. } = slot {
                *bytes = TOTAL_BYTES / 2;
            }
        }
        store.deploy(0, &["new"]);
        assert_eq!(store.content(), ["63", "64", "new"]);
    }

    #[test]
    fn members_issue_different_ids_in_the_same_millisecond() {
        let ids = [0, 1, 2].map(|rank| IdSource { now: 100, rank, members: 3 }.next(&[]));
        assert_eq!(ids, [102, 100, 101]);
    }

    #[test]
    fn deploy_that_was_deleted_for_its_age_is_not_lost() {
        let mut store = Store::new();
        let mut deploy = Deploy::default();
        for number in 0..=SLOTS {
            store.deploy(0, &[&number.to_string()]);
        }
        for (id, expected) in [(100, false), (101, false), (200, true)] {
            deploy.id = id;
            assert_eq!(is_lost(&store.slots, &deploy), expected, "{id}");
        }
    }
}

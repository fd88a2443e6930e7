//! Orders a replica's slots by the version of their last change, so that building a delta needs no
//! full scan.
//!
//! Live records and removals form two circular doubly linked lists. Their nodes share one vector,
//! indexed like the slots.

/// Whether a slot holds a record or a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotKind {
    Present = 0,
    Removed = 1,
}

/// Number of sentinel nodes. Each list has one, between its newest and oldest node.
const HEADS: usize = 2;

#[derive(Debug, Clone, Copy)]
struct Link {
    number: u64,
    older: usize,
    newer: usize,
    kind: SlotKind,
}

#[derive(Debug)]
pub(super) struct Log {
    /// The sentinels, then one node per slot. All stored indices are in bounds.
    links: Vec<Link>,
    removals: usize,
}

impl Default for Log {
    fn default() -> Self {
        let head = |kind| Link { number: 0, older: kind as usize, newer: kind as usize, kind };
        Self { links: vec![head(SlotKind::Present), head(SlotKind::Removed)], removals: 0 }
    }
}

impl Log {
    /// Records a change to the slot at `index`, which may be one past the end. The cost is linear
    /// in the number of newer changes.
    pub(super) fn set(&mut self, index: usize, kind: SlotKind, number: u64) {
        let at = index + HEADS;
        self.unlink(at);
        let newer = self.newest_first(kind).take_while(|(_, it)| it.number > number).last();
        let newer = newer.map_or(kind as usize, |(at, _)| at);
        let Some(&Link { older, .. }) = self.links.get(newer) else { return };
        let link = Link { number, older, newer, kind };
        match self.links.get_mut(at) {
            Some(old) => *old = link,
            None => self.links.push(link),
        }
        self.join(older, at);
        self.join(at, newer);
        self.removals += usize::from(kind == SlotKind::Removed);
    }

    /// Removes the slot at `index` and moves the last slot into its position.
    pub(super) fn swap_remove(&mut self, index: usize) {
        let at = index + HEADS;
        self.unlink(at);
        self.links.swap_remove(at);
        if let Some(&Link { older, newer, .. }) = self.links.get(at) {
            self.join(older, at);
            self.join(at, newer);
        }
    }

    /// Returns the indices of the slots changed after version `number`.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = usize> {
        let later =
            move |kind| self.newest_first(kind).take_while(move |(_, it)| it.number > number);
        later(SlotKind::Present).chain(later(SlotKind::Removed)).map(|(at, _)| at - HEADS)
    }

    /// Returns the version and slot index of the oldest removal.
    pub(super) fn oldest_removal(&self) -> Option<(u64, usize)> {
        let at = self.links.get(SlotKind::Removed as usize)?.newer;
        Some((self.links.get(at)?.number, at.checked_sub(HEADS)?))
    }

    pub(super) const fn count(&self, kind: SlotKind) -> usize {
        match kind {
            SlotKind::Present => self.links.len() - HEADS - self.removals,
            SlotKind::Removed => self.removals,
        }
    }

    fn newest_first(&self, kind: SlotKind) -> impl Iterator<Item = (usize, &Link)> {
        let before = |link: &Link| Some((link.older, self.links.get(link.older)?));
        let newest = self.links.get(kind as usize).and_then(before);
        std::iter::successors(newest, move |(_, link)| before(link))
            .take_while(|(at, _)| *at >= HEADS)
    }

    /// Unlinks the node at `at`, if it exists.
    fn unlink(&mut self, at: usize) {
        if let Some(&Link { older, newer, kind, .. }) = self.links.get(at) {
            self.join(older, newer);
            self.removals -= usize::from(kind == SlotKind::Removed);
        }
    }

    fn join(&mut self, older: usize, newer: usize) {
        if let Some(link) = self.links.get_mut(older) {
            link.newer = newer;
        }
        if let Some(link) = self.links.get_mut(newer) {
            link.older = older;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::any};

    use super::*;

    proptest::proptest! {
        #[test]
        fn log_matches_a_full_scan(
            steps in vec((0..12_usize, option::weighted(0.7, (any::<bool>(), 1..9_u64))), 0..80),
        ) {
            let mut log = Log::default();
            let mut slots = Vec::new();
            for (index, change) in steps {
                let index = index.min(slots.len());
                if let Some((is_present, number)) = change {
                    let kind = if is_present { SlotKind::Present } else { SlotKind::Removed };
                    log.set(index, kind, number);
                    slots.resize(slots.len().max(index + 1), (kind, number));
                    slots[index] = (kind, number);
                } else if index < slots.len() {
                    log.swap_remove(index);
                    slots.swap_remove(index);
                }
                for number in 0..9 {
                    let mut found: Vec<_> = log.after(number).collect();
                    found.sort_unstable();
                    assert!(found.into_iter().eq((0..slots.len()).filter(|at| slots[*at].1 > number)));
                }
                let removals = slots.iter().filter(|(kind, _)| *kind == SlotKind::Removed);
                assert_eq!(log.count(SlotKind::Removed), removals.clone().count());
                assert_eq!(log.count(SlotKind::Present), slots.len() - removals.clone().count());
                let oldest = log.oldest_removal().map(|(number, index)| (number, slots[index]));
                assert_eq!(oldest, removals.min_by_key(|it| it.1).map(|it| (it.1, *it)));
            }
        }
    }
}

//! Orders a replica's slots by the version of their last change, so that building a delta needs no
//! full scan.
//!
//! Live records and removals form two circular doubly linked lists. Their nodes share one vector,
//! indexed like the slots.

/// Whether a slot holds a record or a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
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
    sort: Sort,
}

#[derive(Debug)]
pub(super) struct Log {
    /// The sentinels, then one node per slot. All stored indices are in bounds.
    links: Vec<Link>,
    removals: usize,
}

impl Default for Log {
    fn default() -> Self {
        let head = |sort| Link { number: 0, older: sort as usize, newer: sort as usize, sort };
        Self { links: vec![head(Sort::Present), head(Sort::Removed)], removals: 0 }
    }
}

impl Log {
    /// Records a change to the slot at `place`, which may be one past the end. The cost is linear
    /// in the number of newer changes.
    pub(super) fn set(&mut self, place: usize, sort: Sort, number: u64) {
        let at = place + HEADS;
        self.unlink(at);
        let newer = self.newest_first(sort).take_while(|(_, it)| it.number > number).last();
        let newer = newer.map_or(sort as usize, |(at, _)| at);
        let Some(&Link { older, .. }) = self.links.get(newer) else { return };
        let link = Link { number, older, newer, sort };
        match self.links.get_mut(at) {
            Some(old) => *old = link,
            None => self.links.push(link),
        }
        self.join(older, at);
        self.join(at, newer);
        self.removals += usize::from(sort == Sort::Removed);
    }

    /// Removes the slot at `place` and moves the last slot into its position.
    pub(super) fn swap_remove(&mut self, place: usize) {
        let at = place + HEADS;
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
            move |sort| self.newest_first(sort).take_while(move |(_, it)| it.number > number);
        later(Sort::Present).chain(later(Sort::Removed)).map(|(at, _)| at - HEADS)
    }

    /// Returns the version and slot index of the oldest removal.
    pub(super) fn oldest_removal(&self) -> Option<(u64, usize)> {
        let at = self.links.get(Sort::Removed as usize)?.newer;
        Some((self.links.get(at)?.number, at.checked_sub(HEADS)?))
    }

    pub(super) const fn count(&self, sort: Sort) -> usize {
        match sort {
            Sort::Present => self.links.len() - HEADS - self.removals,
            Sort::Removed => self.removals,
        }
    }

    fn newest_first(&self, sort: Sort) -> impl Iterator<Item = (usize, &Link)> {
        let before = |link: &Link| Some((link.older, self.links.get(link.older)?));
        let newest = self.links.get(sort as usize).and_then(before);
        std::iter::successors(newest, move |(_, link)| before(link))
            .take_while(|(at, _)| *at >= HEADS)
    }

    /// Unlinks the node at `at`, if it exists.
    fn unlink(&mut self, at: usize) {
        if let Some(&Link { older, newer, sort, .. }) = self.links.get(at) {
            self.join(older, newer);
            self.removals -= usize::from(sort == Sort::Removed);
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
        fn log_answers_as_a_search_of_all_slots_does(
            steps in vec((0..12_usize, option::weighted(0.7, (any::<bool>(), 1..9_u64))), 0..80),
        ) {
            let (mut log, mut slots) = (Log::default(), Vec::new());
            for (place, change) in steps {
                let place = place.min(slots.len());
                if let Some((is_present, number)) = change {
                    let sort = if is_present { Sort::Present } else { Sort::Removed };
                    log.set(place, sort, number);
                    slots.resize(slots.len().max(place + 1), (sort, number));
                    slots[place] = (sort, number);
                } else if place < slots.len() {
                    log.swap_remove(place);
                    slots.swap_remove(place);
                }
                for number in 0..9 {
                    let mut found: Vec<_> = log.after(number).collect();
                    found.sort_unstable();
                    assert!(found.into_iter().eq((0..slots.len()).filter(|at| slots[*at].1 > number)));
                }
                let removals = slots.iter().filter(|(sort, _)| *sort == Sort::Removed);
                assert_eq!(log.count(Sort::Removed), removals.clone().count());
                assert_eq!(log.count(Sort::Present), slots.len() - removals.clone().count());
                let oldest = log.oldest_removal().map(|(number, place)| (number, slots[place]));
                assert_eq!(oldest, removals.min_by_key(|it| it.1).map(|it| (it.1, *it)));
            }
        }
    }
}

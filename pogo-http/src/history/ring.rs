//! The last changes of all children together. None names its child: each leads to the one before it of the same child,
//! so they are small, and those of one child are found without a look at the rest.

use std::{
    collections::VecDeque,
    num::{NonZeroU32, NonZeroU64},
    sync::Arc,
    time::{Instant, SystemTime},
};

use super::{KEPT, Seen};

/// Counts all changes that there were.
pub(super) type Number = NonZeroU64;

#[derive(Debug)]
pub(super) struct Moment {
    pub(super) wall: SystemTime,
    pub(super) instant: Instant,
}

#[derive(Debug)]
pub(super) struct Change {
    pub(super) at: Arc<Moment>,
    pub(super) to: Arc<Seen>,
    /// Whether it ran until then.
    pub(super) ran: bool,
    /// How far before it the former one of its child is.
    back: Option<NonZeroU32>,
}

#[derive(Debug)]
pub(super) struct Ring {
    changes: VecDeque<Change>,
    /// That of the oldest.
    first: Number,
    /// That of the changes that came together last, once there is one.
    moment: Option<Arc<Moment>>,
}

impl Default for Ring {
    fn default() -> Self {
        // Room takes no memory until it is used; to grow would leave used room behind.
        Self { changes: VecDeque::with_capacity(KEPT), first: Number::MIN, moment: None }
    }
}

impl Ring {
    /// Adds a change of the child whose last one was `former`.
    pub(super) fn add(&mut self, former: Option<Number>, to: Arc<Seen>, ran: bool) -> Number {
        if self.changes.len() == KEPT {
            self.changes.pop_front();
            self.first = self.first.saturating_add(1);
        }
        let number = self.first.saturating_add(self.changes.len() as u64);
        let back = former.and_then(|former| u32::try_from(number.get() - former.get()).ok());
        let now = || Arc::new(Moment { wall: SystemTime::now(), instant: Instant::now() });
        let at = Arc::clone(self.moment.get_or_insert_with(now));
        self.changes.push_back(Change { at, to, ran, back: back.and_then(NonZeroU32::new) });
        number
    }

    /// The changes that follow came together, and later than those before.
    pub(super) fn next_moment(&mut self) {
        self.moment = None;
    }

    pub(super) fn has(&self, number: Number) -> bool {
        number >= self.first
    }

    /// What is kept of the child whose last change is `last`, oldest first.
    pub(super) fn up_to(&self, last: Number) -> Vec<&Change> {
        let change = |place: u64| Some((place, self.changes.get(usize::try_from(place).ok()?)?));
        let last = last.get().checked_sub(self.first.get()).and_then(change);
        let chain = std::iter::successors(last, |(place, later)| {
            change(place.checked_sub(later.back?.get().into())?)
        });
        let mut changes: Vec<_> = chain.map(|(_, change)| change).collect();
        changes.reverse();
        changes
    }
}

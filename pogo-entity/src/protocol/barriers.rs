//! Fences off delayed requests for any number of subjects, in bounded space.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// For each subject `K`, the lowest value `V` that a request must carry.
///
/// Only recent barriers are listed. An older one applies to all subjects, which can cost a request another attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Barriers<K, V> {
    floor: V,
    /// In ascending order of their values.
    recent: VecDeque<(K, V)>,
}

impl<K: Copy + Eq, V: Copy> Barriers<K, V> {
    pub(crate) const fn new(floor: V) -> Self {
        Self { floor, recent: VecDeque::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.recent.len()
    }

    /// Returns the lowest value that passes the barrier of `subject`.
    pub(crate) fn required(&self, subject: K) -> V {
        let barrier = self.recent.iter().find(|(listed, _)| *listed == subject);
        barrier.map_or(self.floor, |(_, value)| *value)
    }

    /// Returns the lowest value that passes every barrier.
    pub(crate) fn latest(&self) -> V {
        self.recent.back().map_or(self.floor, |(_, value)| *value)
    }

    /// Raises the barrier of `subject` to `value`, which must exceed [`latest`](Self::latest).
    pub(crate) fn raise(&mut self, subject: K, value: V, capacity: usize) {
        self.recent.retain(|(listed, _)| *listed != subject);
        self.recent.push_back((subject, value));

        if self.recent.len() > capacity
            && let Some((_, oldest)) = self.recent.pop_front()
        {
            self.floor = oldest;
        }
    }
}

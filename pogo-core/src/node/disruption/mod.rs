//! The rule for voluntary stops, and the limits that the children of a member share (R30). `child::stop` applies them.
//!
//! The rules are in `design/algorithm/ownership.md`.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `rule` | The pure function that decides whether a healthy child may be stopped |
//! | `groups` | Which children of each `spread` group are ready |
//! | `barrier` | Makes two holders see each other's announced stops |
//! | `reservations` | The state that stopping runs are expected to hand over |

mod barrier;
mod groups;
mod reservations;
mod rule;

use std::collections::BTreeSet;

pub use self::rule::StopDelay;
use self::{barrier::Barrier, groups::Groups, reservations::Reservations};
pub(super) use self::{
    barrier::BarrierRecord,
    groups::{Condition, OnDrain},
    rule::{Announcement, Facts, Requests, Stage, Storage, Verdict, decide},
};
use crate::id::{BootId, ChildId};

/// The shared limits, and the children whose stop waits for them.
#[derive(Debug, Clone, Default)]
pub(super) struct Disruptions {
    pub(super) groups: Groups,
    pub(super) barrier: Barrier,
    pub(super) reservations: Reservations,
    /// The children whose stop is announced, and waits for an echo or for a rival to withdraw.
    pub(super) await_echo: BTreeSet<ChildId>,
    /// The children that wait for the backend to accept state again.
    pub(super) await_storage: BTreeSet<ChildId>,
    /// The children that wait for earlier state to be stored.
    pub(super) await_capacity: BTreeSet<ChildId>,
}

/// A step of one child's stop that affects the shared limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopProgress {
    Decided(Verdict),
    /// The run is about to stop, and will hand over state.
    WillStore {
        stored_bytes: usize,
    },
    /// The run does not stop after all.
    Resumed,
    Exited {
        state_bytes: usize,
    },
}

impl Disruptions {
    pub(super) fn apply(&mut self, id: &ChildId, progress: StopProgress) {
        match progress {
            StopProgress::Decided(verdict) => self.enqueue(id, verdict),
            StopProgress::WillStore { stored_bytes } => self.reservations.reserve(id, stored_bytes),
            StopProgress::Resumed => self.reservations.release(id, None),
            StopProgress::Exited { state_bytes } => {
                self.await_echo.remove(id);
                self.reservations.release(id, Some(state_bytes));
            }
        }
    }

    fn enqueue(&mut self, id: &ChildId, verdict: Verdict) {
        if verdict.stage == Stage::Announced && verdict.delay.is_none() {
            self.await_echo.insert(id.clone());
        } else {
            self.await_echo.remove(id);
        }
        match verdict.delay {
            Some(StopDelay::Storage) => drop(self.await_storage.insert(id.clone())),
            Some(StopDelay::Backlog) => drop(self.await_capacity.insert(id.clone())),
            Some(StopDelay::Group) => self.groups.enqueue(id),
            Some(_) | None => {}
        }
    }

    /// Iterates over the other holders in a child's group that have not echoed `round`.
    pub(super) fn silent_holders(
        &self,
        id: &ChildId,
        round: u64,
        me: BootId,
    ) -> impl Iterator<Item = BootId> {
        let is_silent =
            move |holder: &BootId| *holder != me && !self.barrier.has_echoed(*holder, round);
        self.groups.holders(id).filter(is_silent)
    }
}

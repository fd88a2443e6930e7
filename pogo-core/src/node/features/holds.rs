//! Confirms that the peers have seen the pause of a replacement, and ends a pause that its owner has not ended (R41).
//!
//! Each member measures the time from when it first saw the hold. The owner measures it from before its request, so its
//! time ends first, however the wall clocks differ.

use std::{num::NonZeroU32, time::Duration};

use crate::{
    id::{ChildId, Kind},
    node::{Node, child::state, timers::Timer},
};

/// How long a replacement can keep its child paused. It exceeds the time for which it waits for the child to stop.
pub(in crate::node) const HOLD_TIME: Duration = Duration::from_secs(45);
/// How often a member without a session checks whether it can end an expired hold.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The reason that a held child reports. Calls wait for a paused child that has a reason.
pub(in crate::node) const STATE_IS_BEING_REPLACED: &str = "its state is being replaced; if that was \
    interrupted, the child continues within 45 s, or after `pogo resume ID`";

impl Node {
    fn hold_of(&self, id: &ChildId) -> Option<NonZeroU32> {
        self.children.get(id)?.activation().held_by
    }

    /// Asks each peer that could start a child of this kind to echo a new barrier round.
    pub(in crate::node) fn ask_for_echoes(&mut self, kind: &Kind) {
        let round = self.generators.next_stop_number();
        for member in self.members.iter() {
            let peer = member.info.id.boot;
            let must_echo = peer != self.boot && member.offers(kind);
            if must_echo && self.disruptions.barrier.ask(peer, round) {
                self.publisher.barrier_changed();
            }
        }
    }

    /// Starts or cancels the expiry, after the owner of the child's hold has changed to `owner`.
    pub(in crate::node) fn on_hold_changed(&mut self, id: &ChildId, owner: Option<NonZeroU32>) {
        let timer = Timer::Hold(id.clone());
        match owner {
            Some(_) => self.timers.arm(timer, self.now.mono + HOLD_TIME),
            None => self.timers.disarm(timer),
        }
    }

    /// Every member does this, so that the expiry does not depend on the child's owner. All write the same record.
    pub(in crate::node) fn on_hold_expired(&mut self, id: ChildId) {
        if self.hold_of(&id).is_none() {
            return;
        }
        if self.session.is_live() {
            self.with_child(&id, state::end_hold);
        } else {
            self.timers.arm(Timer::Hold(id), self.now.mono + RETRY_INTERVAL);
        }
    }
}

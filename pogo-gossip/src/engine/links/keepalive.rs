//! Detects half-open links, caused for example by dropped firewall state or an address change. TCP
//! alone would take about 15 minutes to notice.
//!
//! Idle time is counted in ticks rather than elapsed time, so that a pause of this process is not
//! blamed on its peers. An idle link gets a keepalive request. If there is no reply by the end of
//! the detection window, the link is closed and redialled.

use super::Links;
use crate::{engine::LinkId, message::Message, peer::Address};

/// Ticks per detection window. A link that is silent for this many ticks may be closed.
pub(in crate::engine) const TICKS_PER_WINDOW: u32 = 4;
/// Ticks allowed for a reply to a keepalive.
const REPLY_TICKS: u32 = 2;
/// Approximate number of idle links probed per tick in a large cluster.
const KEEPALIVES_PER_TICK: usize = 8;

/// Idle time of a link, in ticks.
#[derive(Debug, Default)]
pub(super) struct IdleState {
    /// Ticks since the last received message.
    theirs: u32,
    /// Ticks since the last sent message.
    mine: u32,
    /// Ticks since sending a request that always gets a reply.
    asked: Option<u32>,
    /// Whether something was sent that usually gets an answer.
    awaits: bool,
}

impl IdleState {
    pub(super) const fn on_sent<A>(&mut self, message: &Message<A>) {
        self.mine = 0;
        match message {
            Message::Hello(_) | Message::Progress { .. } if self.asked.is_none() => {
                self.asked = Some(0);
            }
            Message::Put { .. }
            | Message::Owned(_)
            | Message::Sync(_)
            | Message::Get { .. }
            | Message::Ask(_) => self.awaits = true,
            Message::Hello(_)
            | Message::Progress { .. }
            | Message::Swim(_)
            | Message::InStep
            | Message::OwnedAck(_)
            | Message::PutAck(_)
            | Message::Answered(_)
            | Message::Counted(_) => {}
        }
    }

    /// Records that a message was received.
    pub(super) const fn end(&mut self) {
        self.theirs = 0;
        self.asked = None;
        self.awaits = false;
    }

    fn tick(&mut self) {
        self.theirs += 1;
        self.mine += 1;
        self.asked = self.asked.map(|ticks| ticks + 1);
    }

    fn is_timed_out(&self) -> bool {
        self.theirs >= TICKS_PER_WINDOW && self.asked.is_some_and(|ticks| ticks >= REPLY_TICKS)
    }

    /// Returns whether to send a keepalive. A peer that only receives also sends them, because the
    /// remote peer's own keepalive requests may be queued behind bulk data.
    fn needs_keepalive(&self, timeout: u32) -> bool {
        self.asked.is_none() && (self.awaits || self.theirs.max(self.mine) >= timeout)
    }
}

/// The links that need attention after a tick.
#[derive(Debug, Default)]
pub(in crate::engine) struct IdleLinks {
    /// Links that did not reply in time.
    pub(in crate::engine) unresponsive: Vec<LinkId>,
    /// Links that need a keepalive.
    pub(in crate::engine) silent: Vec<LinkId>,
}

impl<A: Address> Links<A> {
    /// Advances the idle time of every link by one tick.
    pub(in crate::engine) fn tick(&mut self) -> IdleLinks {
        let share = u32::try_from(self.by_id.len() / KEEPALIVES_PER_TICK).unwrap_or(u32::MAX);
        let timeout = share.max(TICKS_PER_WINDOW - REPLY_TICKS);

        let mut found = IdleLinks::default();
        for (id, link) in &mut self.by_id {
            link.idle.tick();
            if link.idle.is_timed_out() && !pogo_core::mutant::is_mutated("silent link is kept") {
                found.unresponsive.push(*id);
            } else if link.idle.needs_keepalive(timeout) {
                found.silent.push(*id);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{Peers, env, link};

    #[test]
    fn link_is_unresponsive_only_if_its_keepalive_gets_no_reply() {
        let mut links = Peers::linked(&[2, 3]).links;
        assert!(links.tick().silent.is_empty());
        assert_eq!(links.tick().silent, [link(2), link(3)]);
        let keepalive = Message::Progress { of: Vec::new(), others: false };
        links.send_to_all(vec![link(2), link(3)], keepalive, &mut env());
        links.heard(link(2));
        assert!(links.tick().unresponsive.is_empty());
        assert_eq!(links.tick().unresponsive, [link(3)]);
    }
}

//! Detects half-open links, caused for example by dropped firewall state or an address change. TCP
//! alone would take about 15 minutes to notice.
//!
//! Idle time is counted in ticks rather than elapsed time, so that a pause of this process is not
//! blamed on its peers. An idle link gets a keepalive request. If there is no reply by the end of
//! the detection window, the link is closed and redialled.

use super::{Engine, LinkId, Output, timers::Timer};
use crate::{LOG, message::Message, peer::Address};

/// Ticks per detection window. A link that is silent for this many ticks may be closed.
pub(super) const TICKS_PER_WINDOW: u32 = 4;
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
        (self.theirs, self.asked, self.awaits) = (0, None, false);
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

impl<A: Address> Engine<A> {
    /// Sends keepalives on idle links and closes unresponsive ones.
    pub(super) fn check_idle_links(&mut self) {
        self.timers
            .arm(Timer::Keepalive, self.now.mono + self.config.timing.detection / TICKS_PER_WINDOW);
        let share = u32::try_from(self.links.len() / KEEPALIVES_PER_TICK).unwrap_or(u32::MAX);
        let timeout = share.max(TICKS_PER_WINDOW - REPLY_TICKS);
        let (mut dead, mut silent) = (Vec::new(), Vec::new());
        for (link, idle) in self.links.idle_states() {
            idle.tick();
            if idle.is_timed_out() && !pogo_core::mutant::is_mutated("silent link is kept") {
                dead.push(link);
            } else if idle.needs_keepalive(timeout) {
                silent.push(link);
            }
        }
        for link in dead {
            self.give_up(link);
        }
        for link in silent {
            // An empty `Progress` serves as a ping: the peer always replies with `InStep`.
            self.send(link, Message::Progress { of: Vec::new(), others: false });
        }
    }

    fn give_up(&mut self, link: LinkId) {
        tracing::debug!(
            target: LOG,
            link = link.0,
            peer = ?self.links.peer(link),
            "closing an unresponsive peer connection"
        );
        self.emit(Output::Close(link));
        self.on_link_down(link);
    }
}

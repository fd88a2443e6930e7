//! Links that stand and carry nothing: a firewall has forgotten them, or the other side is not where
//! it was. TCP itself notices that after a quarter of an hour.
//!
//! Silence is counted in looks, of which there are a few in each detection window, so that a process
//! that stood still judges nobody by that time. Where a link is silent its other side is asked; who
//! does not answer until the window is over loses the link, and is dialled anew.

use super::{Engine, LinkId, Output, agenda::Timer};
use crate::{LOG, message::Message, peer::Address};

/// Looks in a detection window: so many without a word, and a link is given up.
pub(super) const WINDOW: u32 = 4;
/// How many of these are left for the answer to a question.
const ANSWER: u32 = 2;
/// Among many links, of which few carry anything, one in so many is asked at each look.
const SHARE: usize = 8;

/// What has not been said over a link, in looks.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// Since anything came.
    theirs: u32,
    /// Since anything went out.
    mine: u32,
    /// Since the other side was asked something that it always answers.
    asked: Option<u32>,
    /// Whether something was sent that usually gets an answer.
    awaits: bool,
}

impl Silence {
    pub(super) const fn speak<A>(&mut self, message: &Message<A>) {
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

    /// Something came.
    pub(super) const fn end(&mut self) {
        (self.theirs, self.asked, self.awaits) = (0, None, false);
    }

    fn look(&mut self) {
        self.theirs += 1;
        self.mine += 1;
        self.asked = self.asked.map(|looks| looks + 1);
    }

    fn is_final(&self) -> bool {
        self.theirs >= WINDOW && self.asked.is_some_and(|looks| looks >= ANSWER)
    }

    /// Whoever only listens says something as well: its answers may wait behind what it is sent.
    fn is_to_be_broken(&self, patience: u32) -> bool {
        self.asked.is_none() && (self.awaits || self.theirs.max(self.mine) >= patience)
    }
}

impl<A: Address> Engine<A> {
    /// Looks for links that carry nothing any more.
    pub(super) fn on_quiet(&mut self) {
        self.agenda.arm(Timer::Quiet, self.now.mono + self.config.timing.detection / WINDOW);
        let share = u32::try_from(self.links.len() / SHARE).unwrap_or(u32::MAX);
        let patience = share.max(WINDOW - ANSWER);
        let (mut dead, mut silent) = (Vec::new(), Vec::new());
        for (link, silence) in self.links.silences() {
            silence.look();
            if silence.is_final() && !pogo_core::mutant::planted("silent link is kept") {
                dead.push(link);
            } else if silence.is_to_be_broken(patience) {
                silent.push(link);
            }
        }
        for link in dead {
            self.give_up(link);
        }
        for link in silent {
            // Asks for nothing: only the answer matters.
            self.send(link, Message::Progress { of: Vec::new(), others: false });
        }
    }

    fn give_up(&mut self, link: LinkId) {
        tracing::debug!(
            target: LOG,
            link = link.0,
            peer = ?self.links.peer(link),
            "a link carries nothing"
        );
        self.emit(Output::Close(link));
        self.on_link_down(link);
    }
}

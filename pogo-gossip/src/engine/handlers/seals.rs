//! Refuses the peers whose list of voters would replace a sealed one, because their records would undo a restore (R42).
//!
//! A peer sends its lists right after its `Hello`, and again before any record that it has received after a new list. The
//! first message after a `Hello` therefore decides whether to accept its sender, and a later list can revoke that.

use pogo_core::mutant::is_mutated;

use crate::{
    LOG,
    engine::{Engine, LinkId, Target},
    message::{Message, Signal},
    peer::{Address, PeerId},
};

impl<A: Address> Engine<A> {
    /// Returns the message if the engine may process it now.
    pub(super) fn screen_message(
        &mut self,
        link: LinkId,
        message: Message<A>,
    ) -> Option<Message<A>> {
        if self.screening.is_muted(link) {
            return None;
        }
        if self.screening.is_held(link) && is_from_transport(&message) {
            return None;
        }

        let mut records = message.shared_records().iter();
        let breaks_seal = records.any(|(key, record)| self.shared.would_break_seal(key, record));
        if breaks_seal && self.enforces_seal() {
            self.refuse_sender(link);
            return None;
        }
        if let Some(hello) = self.screening.release(link) {
            self.on_hello(link, &hello);
        }

        if message.is_signal(Signal::Refused) {
            self.on_refused(link);
            return None;
        }
        if let Message::Hello(hello) = &message
            && self.links.peer(link).is_none()
            && self.enforces_seal()
        {
            self.screening.hold(link, hello.clone(), |id| self.links.contains(id));
            return None;
        }
        Some(message)
    }

    /// Returns whether the engine may process a datagram. With a seal, an unknown peer must first show its lists on a link.
    pub(in crate::engine) fn screen_datagram(&mut self, sender: PeerId, addr: &A) -> bool {
        if self.screening.is_refused(sender) {
            return false;
        }
        if self.swim.peer(sender).is_some() || !self.enforces_seal() {
            return true;
        }

        // In a full mesh, the sender opens that link itself.
        if !self.swim.is_mesh() {
            self.dialler.force_dial(Target::Peer(addr.clone()), &mut self.env);
        }
        false
    }

    fn enforces_seal(&self) -> bool {
        self.shared.has_seal() && !is_mutated("seal is ignored")
    }

    /// A new link stays open until its keepalive fails, because the peer would otherwise reconnect at once.
    fn refuse_sender(&mut self, link: LinkId) {
        let held = self.screening.release(link).map(|hello| (hello.peer, hello.addr));
        let known =
            self.links.peer(link).and_then(|peer| Some((peer, self.swim.addr_of(peer)?.clone())));
        let Some((peer, address)) = held.or(known).filter(|_| self.links.contains(link)) else {
            return self.close(link);
        };

        if self.screening.refuse(link, peer) {
            tracing::warn!(
                target: LOG,
                %address,
                "refused a peer whose records are from before a restore; stop it, and empty its data directory"
            );
        }

        self.links.send(link, Signal::Refused.message(), &mut self.env);
        self.close_links(peer);
        self.swim.proof_of_death(self.env.now.mono, peer);
    }

    /// Removes a peer that has refused this one from the view, so that no further call is routed to its members.
    fn on_refused(&mut self, link: LinkId) {
        let Some(peer) = self.links.peer(link).filter(|peer| self.swim.is_live(*peer)) else {
            return;
        };

        tracing::error!(
            target: LOG,
            "a peer refuses this member, whose records are from before a restore; stop it, and empty its data directory"
        );
        self.swim.proof_of_death(self.env.now.mono, peer);
    }
}

/// Returns whether a transport may insert `message` between a `Hello` and the lists.
const fn is_from_transport<A>(message: &Message<A>) -> bool {
    message.is_signal(Signal::AcceptsCompression)
        || message.is_signal(Signal::Heartbeat)
        || message.is_partial_frame()
}

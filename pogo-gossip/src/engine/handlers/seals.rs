//! Refuses the peers of another cluster if a merge would undo a restore, or lose acknowledged writes (R42).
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

/// Why a peer is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    /// Its list of voters would replace one that a restore has sealed.
    Seal,
    /// One of the two lists would be replaced, and has a state.
    State,
}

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

        if let Some(conflict) = self.find_conflict(&message) {
            self.refuse_sender(link, conflict);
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
            && self.screens_peers()
        {
            self.screening.hold(link, hello.clone(), |id| self.links.contains(id));
            return None;
        }
        Some(message)
    }

    /// Returns whether the engine may process a datagram. With a seal or a mark, an unknown peer must first show its lists on a link.
    pub(in crate::engine) fn screen_datagram(&mut self, sender: PeerId, addr: &A) -> bool {
        if self.screening.is_refused(sender) {
            return false;
        }
        if self.swim.peer(sender).is_some() || !self.screens_peers() {
            return true;
        }

        // In a full mesh, the sender opens that link itself.
        if !self.swim.is_mesh() {
            self.dialler.force_dial(Target::Peer(addr.clone()), &mut self.env);
        }
        false
    }

    fn find_conflict(&self, message: &Message<A>) -> Option<Conflict> {
        let records = message.shared_records();

        let breaks_seal =
            records.iter().any(|(key, record)| self.shared.would_break_seal(key, record));
        if breaks_seal && !is_mutated("seal is ignored") {
            return Some(Conflict::Seal);
        }
        (!self.accepts_loss && self.shared.would_merge_states(records)).then_some(Conflict::State)
    }

    fn screens_peers(&self) -> bool {
        (self.shared.has_seal() && !is_mutated("seal is ignored"))
            || (!self.accepts_loss && self.shared.has_state_mark())
    }

    /// A new link stays open until its keepalive fails, because the peer would otherwise reconnect at once.
    fn refuse_sender(&mut self, link: LinkId, conflict: Conflict) {
        let held = self.screening.release(link).map(|hello| (hello.peer, hello.addr));
        let known =
            self.links.peer(link).and_then(|peer| Some((peer, self.swim.addr_of(peer)?.clone())));
        let Some((peer, address)) = held.or(known).filter(|_| self.links.contains(link)) else {
            return self.close(link);
        };

        if self.screening.refuse(link, peer) {
            conflict.log(&address);
        }

        // The signal tells the peer to empty its data directory. Of two clusters with state, it may be the one to keep.
        if conflict == Conflict::Seal {
            self.links.send(link, Signal::Refused.message(), &mut self.env);
        }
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

impl Conflict {
    fn log(self, address: &impl Address) {
        match self {
            Self::Seal => tracing::warn!(
                target: LOG,
                %address,
                "refused a peer whose records are from before a restore; stop it, and empty its data directory"
            ),
            Self::State => tracing::error!(
                target: LOG,
                %address,
                "refused a peer of another cluster with the same name and key, because a merge would lose acknowledged writes; \
                 save a snapshot of each cluster, then stop the members of one and empty their data directories"
            ),
        }
    }
}

/// Returns whether a transport may insert `message` between a `Hello` and the lists.
const fn is_from_transport<A>(message: &Message<A>) -> bool {
    message.is_signal(Signal::AcceptsCompression)
        || message.is_signal(Signal::Heartbeat)
        || message.is_partial_frame()
}

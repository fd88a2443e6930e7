//! Dispatches the messages of peers, and sends records within a link's window.

use pogo_core::record::Record;

use crate::{
    engine::{Engine, LinkId, holds::Acknowledgement, links::Purpose, reads, voters::Reply},
    message::{Message, Signal},
    peer::{Address, PeerId},
    request_id::RequestId,
    shared_records::{LEAF_HASHES, ScopedKey, SyncMessage},
    swim::Via,
};

impl<A: Address> Engine<A> {
    pub(in crate::engine) fn on_received(&mut self, link: LinkId, message: Message<A>) {
        let Some(message) = self.screen_message(link, message) else { return };
        let now = self.env.now.mono;

        self.links.heard(link);
        let has_joining = self.sessions.has_joining();
        if self.bootstrap.is_progress(link, &message, &self.links, has_joining, now) {
            self.bootstrap.extend(self.shared.len(), &mut self.env);
        }
        self.links.note_bulk_data(link, &message, now);

        if message.is_signal(Signal::Heartbeat) {
            if let Some(peer) = self.links.peer(link) {
                self.swim.heartbeat(now, peer);
            }
        } else if !message.is_partial_frame() && !self.on_witness_packet(link, &message) {
            self.on_message(link, message);
        }
    }

    pub(super) fn on_message(&mut self, link: LinkId, message: Message<A>) {
        match (message, self.links.peer(link)) {
            (Message::Hello(hello), _) => self.on_hello(link, &hello),
            // The protocol requires `Hello` first.
            (_, None) => self.close(link),
            (message, Some(peer)) => self.on_message_of(peer, link, message),
        }
    }

    fn on_message_of(&mut self, peer: PeerId, link: LinkId, message: Message<A>) {
        match message {
            Message::Hello(_) => self.close(link),
            Message::Swim(packet) => self.swim.packet(self.env.now.mono, Via::Link, packet),
            Message::Progress { of, others } => self.on_progress(peer, link, &of, others),
            Message::Owned(delta) => self.on_delta(peer, link, delta),
            Message::InStep => self.on_in_step(peer, link),
            Message::OwnedAck(at) => self.on_owned_ack(peer, at),
            Message::Put { batch, records, more } => {
                self.merge_and_forward(link, records);
                if !more {
                    if self.writes.is_in_memory() {
                        self.links.send(link, Message::in_memory(batch), &mut self.env);
                    }
                    let acknowledgement = Acknowledgement::Remote(link, batch);
                    self.holds.send(acknowledgement, &mut self.links, &mut self.env);
                }
            }
            Message::PutAck(batch) => {
                self.voters.on_reply(Reply::ListStored, |transfer| transfer.write == Some(batch));
                self.on_ack(peer, batch);
            }
            Message::Sync(SyncMessage::Children { depth: LEAF_HASHES, nodes }) => {
                self.on_leaf_hashes(peer, link, &nodes);
            }
            Message::Sync(message) => self.on_sync(peer, link, message),
            Message::Get { question, keys } => {
                if let RequestId::Dump { request, .. } = RequestId::parse(question) {
                    return self.on_dump_request(peer, link, request);
                }
                let found = reads::serve(keys, &self.shared);
                self.send_paced(vec![link], Purpose::Reply(question), found);
            }
            Message::Answered(id) => self.on_response(peer, link, RequestId::parse(id)),
            Message::Ask(round) => self.on_quorum_probe(peer, link, round),
            Message::Counted(round) => {
                self.quorum_probes.on_reply(peer, round, &self.sessions, &self.view, &mut self.env);
            }
        }
    }

    fn on_response(&mut self, peer: PeerId, link: LinkId, id: RequestId) {
        match id {
            RequestId::Read(id) => {
                self.reads.on_response(id, peer, &self.view, &self.shared, &mut self.env);
            }
            RequestId::Dump { request, is_success } => {
                if is_success {
                    self.voters.on_reply(Reply::RecordsSent, |transfer| {
                        transfer.dump == Some(request.dump)
                    });
                }
                self.on_dump_response(peer, request, is_success);
            }
            RequestId::InMemory { batch } => self.writes.note_in_memory(batch, peer),
            RequestId::EndOfRound => self.request_shared_records(link),
            RequestId::Credit => self.on_credit(peer, link),
            // The transport or `on_received` has already handled it.
            RequestId::Signal(_) => {}
        }
    }

    /// Answers a quorum probe if its sender is in the local view.
    fn on_quorum_probe(&mut self, peer: PeerId, link: LinkId, round: u64) {
        if self.view.has_peer(peer) {
            self.links.send(link, Message::Counted(round), &mut self.env);
            if let Some(last) = self.quorum_probes.add_to_last_round(peer) {
                self.links.send(link, Message::Ask(last), &mut self.env);
            }
        }
    }

    /// Sends stored records on each link, as soon as its window allows.
    pub(super) fn send_paced(
        &mut self,
        links: Vec<LinkId>,
        purpose: Purpose,
        records: Vec<(ScopedKey, Record)>,
    ) {
        for link in self.links.send_or_queue(links, purpose, records, &mut self.env) {
            self.fill_window(link);
        }
    }

    fn on_credit(&mut self, peer: PeerId, link: LinkId) {
        let Some(credit) = self.links.on_credit(link, self.env.now.mono) else { return };
        if let Some(delivered) = credit.delivered {
            self.writes.note_delivery(delivered, peer, self.env.now.mono);
        }
        self.fill_window(link);
    }

    fn fill_window(&mut self, link: LinkId) {
        let is_awaited = |id, peer| self.writes.is_awaited(id, peer);
        self.links.fill_window(link, &self.shared, is_awaited, &mut self.env);
    }
}

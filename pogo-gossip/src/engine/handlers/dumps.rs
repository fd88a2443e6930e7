//! Takes this peer's [dumps](crate::engine::dumps) through their steps, and serves those of other peers.

use std::{collections::BTreeSet, num::NonZeroU32};

use pogo_core::{
    id::Scope,
    membership::{Answer, DumpPage, MembershipError},
};

use crate::{
    engine::{
        CallId, Engine, LinkId, Output, dumps::Dump, links::Purpose, quorum::Quorum, timers::Timer,
    },
    message::Message,
    peer::{Address, PeerId},
    request_id::{DumpRequest, DumpStep, RequestId},
    shared_records::Hashes,
};

impl<A: Address> Engine<A> {
    pub(super) fn begin_dump(&mut self, scope: Scope, size: Option<NonZeroU32>, call: CallId) {
        let topology = self.topology();
        if !self.swim.is_mesh() && (size.is_none() || topology.chosen_voters().is_none()) {
            let what = "an exact snapshot of so many members, unless they have a quorum and most have `voter=no`";
            let backend = self.config.backend;
            return self.env.refuse(call, MembershipError::Unsupported { backend, what });
        }

        let quorum = size.map(|size| Quorum::new(&scope, size, &topology));
        let mut missing = topology.expected_responders();
        missing.retain(|peer| self.view.is_awaited(*peer, quorum.is_some()));

        let number = self.dumps.add(Dump {
            call,
            scope,
            quorum,
            step: DumpStep::Sync,
            missing,
            holders: BTreeSet::new(),
            copy: None,
        });
        self.begin_step(number);
    }

    /// Sends the request of a dump's current step.
    fn begin_step(&mut self, number: u64) {
        let Some(dump) = self.dumps.open.get(&number) else { return };
        let links: Vec<_> =
            dump.missing.iter().filter_map(|peer| self.links.subscribed(*peer)).collect();

        if !links.is_empty() {
            let request = Message::empty_read(RequestId::dump(number, dump.step));
            self.links.send_to_all(links.clone(), request, &mut self.env);
            if dump.step != DumpStep::Release {
                let hashes = Message::Sync(self.shared.leaf_hashes());
                self.links.send_to_all(links, hashes, &mut self.env);
            }
        }

        self.env.arm_after(Timer::Dump(number), self.preset_window);
        self.advance_dump(number);
    }

    pub(super) fn on_dump_response(
        &mut self,
        peer: PeerId,
        request: DumpRequest,
        is_success: bool,
    ) {
        let Some(dump) = self.dumps.open.get_mut(&request.dump) else { return };
        if dump.step != request.step || !dump.missing.remove(&peer) {
            return;
        }

        if !is_success {
            return self.fail_dump(request.dump);
        }
        if request.step == DumpStep::Sync {
            dump.holders.insert(peer);
        }
        self.advance_dump(request.dump);
    }

    fn advance_dump(&mut self, number: u64) {
        let own = (self.config.me, number);
        let Some(dump) = self.dumps.open.get_mut(&number) else { return };

        match dump.step {
            DumpStep::Sync if dump.blocks_writes(&self.view) => {
                self.holds.begin(own, &mut self.env);
                dump.step = DumpStep::Hold;
            }
            DumpStep::Sync | DumpStep::Hold | DumpStep::Release if !dump.missing.is_empty() => {
                return;
            }
            DumpStep::Sync => return self.fail_dump(number),
            DumpStep::Hold => {
                let was_held = self.holds.end(own, &mut self.links, &mut self.env);
                if !was_held || !dump.blocks_writes(&self.view) {
                    return self.fail_dump(number);
                }
                dump.copy = Some(DumpPage::whole(self.shared.copy_of(&dump.scope)));
                dump.step = DumpStep::Release;
            }
            DumpStep::Release => {
                if let Some(copy) = dump.copy.take() {
                    self.env.emit(Output::Answer { call: dump.call, answer: Answer::Dump(copy) });
                }
                self.dumps.open.remove(&number);
                return self.env.timers.disarm(Timer::Dump(number));
            }
        }

        // Only the peers that have completed the first step take part in the later ones.
        dump.missing.clone_from(&dump.holders);
        self.begin_step(number);
    }

    pub(in crate::engine) fn fail_dump(&mut self, number: u64) {
        let Some(dump) = self.dumps.open.remove(&number) else { return };
        self.env.timers.disarm(Timer::Dump(number));

        if dump.step == DumpStep::Hold {
            self.holds.end((self.config.me, number), &mut self.links, &mut self.env);
            let links =
                dump.holders.iter().filter_map(|peer| self.links.subscribed(*peer)).collect();
            let release = Message::empty_read(RequestId::dump(number, DumpStep::Release));
            self.links.send_to_all(links, release, &mut self.env);
        }

        let backend = self.config.backend;
        let reason = dump.failure().to_owned();
        self.env.refuse(dump.call, MembershipError::Unavailable { backend, reason });
    }

    pub(super) fn on_dump_request(&mut self, peer: PeerId, link: LinkId, request: DumpRequest) {
        if request.step != DumpStep::Release {
            return self.holds.announce(link, request, &self.links);
        }
        let was_held = self.holds.end((peer, request.dump), &mut self.links, &mut self.env);
        let response = RequestId::Dump { request, is_success: was_held };
        self.links.send(link, Message::Answered(response.encode()), &mut self.env);
    }

    /// Responds to the request that preceded a peer's hashes.
    pub(super) fn on_leaf_hashes(&mut self, peer: PeerId, link: LinkId, nodes: &[(u16, Hashes)]) {
        let Some(request) = self.holds.take_announced(link) else { return };
        if request.step == DumpStep::Hold {
            self.holds.begin((peer, request.dump), &mut self.env);
        }
        let records = self.shared.in_differing_leaves(nodes);
        let response = RequestId::Dump { request, is_success: true };
        self.send_paced(vec![link], Purpose::Reply(response.encode()), records);
    }
}

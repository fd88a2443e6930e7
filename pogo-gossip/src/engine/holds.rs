//! Delays this peer's acknowledgements of shared writes while a peer takes a [dump](super::dumps).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use pogo_core::node::Answer;

use super::{CallId, LinkId, Output, env::Env, links::Links, timers::Timer};
use crate::{
    message::Message,
    peer::{Address, PeerId},
    request_id::DumpRequest,
};

/// An acknowledgement of a shared write.
#[derive(Debug)]
pub(super) enum Acknowledgement {
    /// Acknowledges a peer's batch.
    Remote(LinkId, u64),
    /// Completes a write of a local session, which counts this peer towards its quorum.
    Local(CallId, Answer),
}

/// The dumps for which acknowledgements are delayed.
#[derive(Debug)]
pub(super) struct Holds {
    /// The longest delay.
    limit: Duration,
    /// Each dump's peer and number.
    open: BTreeSet<(PeerId, u64)>,
    delayed: Vec<Acknowledgement>,
    /// The requests whose hashes are the next message on their link.
    announced: BTreeMap<LinkId, DumpRequest>,
}

impl Holds {
    pub(super) fn new(detection: Duration) -> Self {
        let limit = detection / 4;
        Self { limit, open: BTreeSet::new(), delayed: Vec::new(), announced: BTreeMap::new() }
    }

    pub(super) fn announce<A: Address>(
        &mut self,
        link: LinkId,
        request: DumpRequest,
        links: &Links<A>,
    ) {
        self.announced.retain(|id, _| links.peer(*id).is_some());
        self.announced.insert(link, request);
    }

    pub(super) fn take_announced(&mut self, link: LinkId) -> Option<DumpRequest> {
        self.announced.remove(&link)
    }

    /// Begins a hold. Overlapping holds expire with the first, so that they cannot add up.
    pub(super) fn begin<A: Address>(&mut self, dump: (PeerId, u64), env: &mut Env<A>) {
        if self.open.is_empty() {
            env.arm_after(Timer::Hold, self.limit);
        }
        self.open.insert(dump);
    }

    /// Ends a hold. Returns `false` if it has expired.
    pub(super) fn end<A: Address>(
        &mut self,
        dump: (PeerId, u64),
        links: &mut Links<A>,
        env: &mut Env<A>,
    ) -> bool {
        let was_open = self.open.remove(&dump);
        if self.open.is_empty() {
            self.end_all(links, env);
        }
        was_open
    }

    pub(super) fn end_all<A: Address>(&mut self, links: &mut Links<A>, env: &mut Env<A>) {
        self.open.clear();
        env.timers.disarm(Timer::Hold);
        for acknowledgement in mem::take(&mut self.delayed) {
            self.send(acknowledgement, links, env);
        }
    }

    /// Sends an acknowledgement as soon as no hold is open.
    pub(super) fn send<A: Address>(
        &mut self,
        acknowledgement: Acknowledgement,
        links: &mut Links<A>,
        env: &mut Env<A>,
    ) {
        if !self.open.is_empty() {
            return self.delayed.push(acknowledgement);
        }
        match acknowledgement {
            Acknowledgement::Remote(link, batch) => links.send(link, Message::PutAck(batch), env),
            Acknowledgement::Local(call, answer) => env.emit(Output::Answer { call, answer }),
        }
    }
}

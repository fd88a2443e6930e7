//! A common interface to the three simulated backends.
//!
//! The simulation passes requests and faults to the backend and receives [`Delivery`] values from it.
//! The in-memory backend also has event streams, which members read when an event is due.

mod hub;
mod store;

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::{BootId, ChildId, MemberId, MemberName, RequestId},
    membership::{Capabilities, Event, MemberMetadata, MembershipError},
    node::{Answer, Contact, MembershipRequest},
    record::{Stamp, Version},
    time::{Now, Timestamp},
};
use pogo_gossip::engine::Engine;

pub(super) use self::{
    hub::HubBackend,
    store::{StoreBackend, spec_child, spec_key},
};
use super::{events::Process, gossip::Net, host::HostClock};
use crate::{
    coverage,
    plan::{BackendKind, Plan},
    store::StoreModel,
};

/// A unique ID for one backend session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Session(pub(super) u64);

/// A backend output addressed to a process.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) process: Process,
    pub(super) what: BackendOutput,
}

/// A join result, response or event produced by a backend.
#[derive(Debug, Clone)]
pub(super) enum BackendOutput {
    /// A session began.
    Joined(Session, MemberId, Capabilities),
    /// A join failed.
    Refused(MembershipError),
    /// The answer to a request.
    Answer(RequestId, Answer),
    /// A membership event for a session.
    Event(Session, Event),
    /// The backend violated its contract.
    Bug(String),
}

/// The backend that connects the simulated members.
#[derive(Debug)]
pub(super) enum Backend {
    /// The in-memory backend.
    Hub(Box<HubBackend>),
    /// Real engines of the gossip backend and the network between them.
    Gossip(Box<Net<Engine>>),
    /// The model of a store server and its clients.
    Store(Box<StoreBackend>),
}

/// The parameters of a join attempt.
#[derive(Debug, Clone)]
pub(super) struct Joiner {
    pub(super) process: Process,
    pub(super) name: MemberName,
    pub(super) session: Session,
    pub(super) boot: BootId,
}

/// A set of directed links, as (senders, receivers).
pub(super) type Links<'a> = (&'a BTreeSet<MemberName>, &'a BTreeSet<MemberName>);

impl Backend {
    pub(super) fn new(plan: &Plan) -> Self {
        match plan.options.backend {
            BackendKind::Hub => Self::Hub(Box::new(HubBackend::new(plan))),
            BackendKind::Gossip => Self::Gossip(Box::new(Net::new(plan))),
            BackendKind::Store => Self::Store(Box::new(StoreBackend::new(plan))),
        }
    }

    /// Sets `quorum=N` for the gossip processes that start from now on.
    pub(super) const fn configure_quorum(&mut self, size: Option<std::num::NonZeroU32>) {
        if let Self::Gossip(net) = self {
            net.quorum = size;
        }
    }

    /// Registers a process that has started but not yet joined.
    pub(super) fn boot(&mut self, now: Timestamp, process: &Process, clock: HostClock) {
        if let Self::Gossip(net) = self {
            net.boot(now, process, clock);
        }
    }

    /// Starts a join. The result arrives through `poll_delivery`.
    pub(super) fn join(&mut self, now: Now, joiner: Joiner, metadata: MemberMetadata) {
        match self {
            Self::Hub(hub) => hub.join(now, joiner, metadata),
            Self::Gossip(net) => net.join(now.mono, joiner, metadata),
            Self::Store(store) => store.join(now, joiner, metadata),
        }
    }

    /// Submits a request. If this returns `None`, the response arrives through `poll_delivery`.
    pub(super) fn request(
        &mut self,
        now: Now,
        process: &Process,
        session: Session,
        id: RequestId,
        request: &MembershipRequest,
    ) -> Option<Answer> {
        match self {
            Self::Hub(hub) => Some(hub.request(now, session, request)),
            Self::Gossip(net) => {
                net.request(now.mono, process, session, id, request);
                None
            }
            Self::Store(store) => {
                store.request(now.mono, session, id, request);
                None
            }
        }
    }

    /// Returns a session's lease deadline and peer probe results, on its process's clock.
    pub(super) fn contact(&self, now: Timestamp, session: Session, clock: HostClock) -> Contact {
        match self {
            Self::Hub(hub) => {
                Contact { lease: hub.lease(now, session, clock), answered: Vec::new() }
            }
            Self::Gossip(net) => Contact { lease: None, answered: net.contacts(session) },
            Self::Store(store) => {
                Contact { lease: store.lease(now, session, clock), answered: Vec::new() }
            }
        }
    }

    /// Returns the members that `host` has legitimately not discovered yet.
    pub(super) fn unknown_to(&self, host: &MemberName, were_apart: bool) -> BTreeSet<MemberName> {
        match self {
            Self::Gossip(net) => net.unknown_to(host, were_apart),
            Self::Hub(_) | Self::Store(_) => BTreeSet::new(),
        }
    }

    /// Turns probing of all peers on or off for a session.
    pub(super) fn probe_all(
        &mut self,
        now: Timestamp,
        process: &Process,
        session: Session,
        on: bool,
    ) {
        if let Self::Gossip(net) = self {
            net.probe_all(now, process, session, on);
        }
    }

    /// Crashes a process. If `silent` is set, its machine also goes down, so peers are not
    /// notified.
    pub(super) fn crash(&mut self, now: Now, process: &Process, silent: bool) {
        match self {
            Self::Hub(hub) => {
                hub.hold(now, &process.host, false);
                hub.crash(now, process, silent);
            }
            Self::Gossip(net) => net.crash(now.mono, process, silent),
            // A store detects both kinds of crash only by lease expiry.
            Self::Store(store) => store.crash(process),
        }
    }

    /// Handles a process's normal exit and drops any remaining session.
    pub(super) fn stop(&mut self, now: Now, process: &Process, session: Option<Session>) {
        match self {
            Self::Hub(hub) => hub.crash(now, process, false),
            Self::Gossip(net) => net.stop(now.mono, process, session),
            Self::Store(store) => store.crash(process),
        }
    }

    /// Forcibly ends a member's session. Has no effect with gossip.
    pub(super) fn evict(&mut self, now: Now, member: &MemberName) {
        match self {
            Self::Hub(hub) => hub.evict(now, member),
            Self::Gossip(_) => {}
            Self::Store(store) => store.model.evict(now.mono, member),
        }
    }

    /// Partitions the members into `groups`. Unlisted members form one more group.
    pub(super) fn cut(&mut self, now: Now, groups: &[BTreeSet<MemberName>]) {
        match self {
            Self::Hub(hub) => hub.cut(now, groups),
            Self::Gossip(net) => net.cut(now.mono, groups),
            Self::Store(store) => store.model.divide(now.mono, groups),
        }
    }

    pub(super) fn replace_disk(&mut self, member: &MemberName, is_empty: bool) {
        if let Self::Gossip(net) = self {
            net.replace_disk(member, is_empty);
        }
    }

    pub(super) fn clone_disk(&mut self, from: &MemberName, to: &MemberName) {
        if let Self::Gossip(net) = self {
            net.clone_disk(from, to);
        }
    }

    /// Turns off tail latency and queue overflow in the gossip network.
    pub(super) const fn calm(&mut self) {
        if let Self::Gossip(net) = self {
            net.calm();
        }
    }

    /// Isolates members permanently, from the store or from their gossip peers.
    pub(super) fn cut_off(&mut self, now: Now, members: &BTreeSet<MemberName>) {
        match self {
            Self::Hub(hub) => members.iter().for_each(|member| hub.hold(now, member, true)),
            Self::Gossip(net) => net.cut(now.mono, std::slice::from_ref(members)),
            Self::Store(store) => {
                for member in members {
                    store.model.set_cut_off(now.mono, member, true);
                }
            }
        }
    }

    /// Heals all partitions and link faults.
    pub(super) fn heal(&mut self, now: Now) {
        self.cut(now, &[]);
        if let Self::Gossip(net) = self {
            net.heal_links(now.mono);
        }
    }

    /// Returns whether members communicate directly, so that link faults apply.
    pub(super) const fn has_links(&self) -> bool {
        matches!(self, Self::Gossip(_))
    }

    /// Returns whether two members of a store reach each other's call ports.
    pub(super) fn connects(&self, one: &MemberName, other: &MemberName) -> bool {
        matches!(self, Self::Store(store) if store.model.are_on_one_side(one, other))
    }

    /// Blocks or unblocks the given links.
    pub(super) fn set_cut(&mut self, now: Timestamp, (from, to): Links<'_>, cut: bool) {
        if let Self::Gossip(net) = self {
            net.set_cut(now, from, to, cut);
        }
    }

    /// Makes a firewall reject all traffic, or only streams, on the given links.
    pub(super) fn refuse(&mut self, now: Timestamp, (from, to): Links<'_>, streams: bool) {
        if let Self::Gossip(net) = self {
            net.refuse(now, from, to, streams);
        }
    }

    /// Makes a firewall silently drop the existing streams on the given links.
    pub(super) fn forget(&mut self, (from, to): Links<'_>) {
        if let Self::Gossip(net) = self {
            net.forget(from, to);
        }
    }

    /// Sets the extra latency on the given links.
    pub(super) fn clog(&mut self, (from, to): Links<'_>, by: Duration) {
        if let Self::Gossip(net) = self {
            net.clog(from, to, by);
        }
    }

    /// Pauses the backend client or gossip engine of a process.
    pub(super) fn pause(&mut self, now: Now, process: &Process) {
        match self {
            Self::Hub(hub) => hub.hold(now, &process.host, true),
            Self::Gossip(net) => net.pause(now.mono, process),
            Self::Store(store) => store.pause(now.mono, process, true),
        }
    }

    /// Resumes the backend client or gossip engine of a process.
    pub(super) fn resume(&mut self, now: Now, process: &Process) {
        match self {
            Self::Hub(hub) => hub.hold(now, &process.host, false),
            Self::Gossip(net) => net.resume(now.mono, process),
            Self::Store(store) => store.pause(now.mono, process, false),
        }
    }

    /// Sets the delay with which a process's gossip engine handles each input.
    pub(super) fn slow(&mut self, process: &Process, by: Duration) {
        if let Self::Gossip(net) = self {
            net.slow(process, by);
        }
    }

    /// Updates the clock of a process's gossip engine.
    pub(super) fn set_clock(&mut self, now: Timestamp, process: &Process, clock: HostClock) {
        if let Self::Gossip(net) = self {
            net.set_clock(now, process, clock);
        }
    }

    /// Sets the mean message delay. Individual messages take up to twice as long.
    pub(super) fn delay(&mut self, now: Timestamp, delay: Duration) {
        match self {
            Self::Hub(hub) => hub.delay(delay),
            Self::Gossip(net) => net.delay(delay),
            Self::Store(store) => store.model.set_delay(now, delay),
        }
    }

    /// Returns the time of the backend's next internal event.
    pub(super) fn next_step_at(&self) -> Option<Timestamp> {
        match self {
            // The in-memory backend advances when it is read, which the main event queue schedules.
            Self::Hub(_) => None,
            Self::Gossip(net) => net.next_step_at(),
            Self::Store(store) => store.model.next_step_at(),
        }
    }

    /// Runs the backend's next internal event.
    pub(super) fn step(&mut self, now: Timestamp) {
        match self {
            Self::Hub(_) => {}
            Self::Gossip(net) => net.step(now),
            Self::Store(store) => store.model.step(),
        }
    }

    /// Returns the store model, if this backend is one.
    pub(super) fn store(&mut self) -> Option<&mut StoreModel> {
        match self {
            Self::Store(store) => Some(&mut store.model),
            Self::Hub(_) | Self::Gossip(_) => None,
        }
    }

    /// Returns whether central storage has this version of a child's spec, or a newer one.
    pub(super) fn keeps(&self, child: &ChildId, stamp: Stamp) -> bool {
        match self {
            Self::Hub(_) => true,
            Self::Gossip(_) => false,
            Self::Store(store) => store.keeps(child, stamp),
        }
    }

    /// Returns whether a member's gossip engine has this version of a child's spec, or a newer one.
    /// The engine can hold an unacknowledged local write that the node does not know yet.
    pub(super) fn keeps_at(&self, host: &MemberName, child: &ChildId, stamp: Stamp) -> bool {
        self.version_at(host, child).is_some_and(|it| it >= stamp.version)
    }

    /// Returns the version of a child's spec in a member's gossip engine, even before it has
    /// joined.
    pub(super) fn version_at(&self, host: &MemberName, child: &ChildId) -> Option<Version> {
        match self {
            Self::Gossip(net) => net.version(host, &spec_key(child)),
            Self::Hub(_) | Self::Store(_) => None,
        }
    }

    /// Returns the backend-specific coverage states that the run reached.
    pub(super) fn reached(&self) -> Vec<&'static str> {
        let states = match self {
            Self::Gossip(net) => vec![(coverage::REFUTED, net.has_refuted())],
            Self::Store(store) => {
                let reached = store.model.reached();
                vec![
                    (coverage::RENEWED_LATE, store.model.has_renewed_late()),
                    (coverage::UNCONFIRMED, reached.unconfirmed),
                    (coverage::KEPT_IN_FULL, reached.kept_in_full),
                ]
            }
            Self::Hub(_) => Vec::new(),
        };
        states.into_iter().filter(|(_, is_reached)| *is_reached).map(|(name, _)| name).collect()
    }

    pub(super) fn poll_delivery(&mut self) -> Option<Delivery> {
        match self {
            Self::Hub(hub) => hub.poll_delivery(),
            Self::Gossip(net) => net.poll_delivery(),
            Self::Store(store) => store.poll_delivery(),
        }
    }
}

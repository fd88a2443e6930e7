//! Facts and an [`Env`] for testing the parts without an engine. The local peer has number 1.

use std::{net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName, Scope},
    membership::{MemberInfo, MemberMetadata, MemberStatus, NameChoice},
    record::{Key, Record, Stage, Stamp, Version},
    time::{Now, Timestamp, WallTime},
};

use super::{
    LinkId, Output, SessionId,
    env::Env,
    links::Links,
    quorum::Quorum,
    sessions::Sessions,
    topology::Topology,
    view::{Announced, View},
    voters::Standing,
};
use crate::{
    message::Hello,
    peer::{Life, PeerId, Update},
    shared_records::ScopedKey,
    swim::Swim,
    timing::Timing,
};

pub(super) const DETECTION: Duration = Timing::LOCAL.detection;

/// The owner of what a [`Topology`] borrows.
pub(super) struct Peers {
    pub(super) swim: Swim,
    pub(super) links: Links<SocketAddr>,
    pub(super) view: View,
}

impl Peers {
    /// Creates the local peer and `others`. Each has one active voter, and each of the others is
    /// alive, visible and in sync over one link.
    pub(super) fn linked(others: &[u8]) -> Self {
        let swim = Swim::new(Timing::LOCAL, peer(1), addr(1), 0, Timestamp::ZERO);
        let mut peers = Self { swim, links: Links::default(), view: View::new(peer(1)) };
        peers.view.insert(&scope(), member(1));
        for number in others {
            peers.add(*number);
        }
        peers
    }

    pub(super) fn add(&mut self, number: u8) {
        let wall = WallTime::from_millis(0);
        let hello =
            Hello { peer: peer(number), addr: addr(number), wall, peers: vec![alive(number)] };
        self.swim.learn(Timestamp::ZERO, &hello.peers);
        self.links.open(link(number), None, Timestamp::ZERO);
        self.links.identify(link(number), &hello);
        self.links.mark_subscribed(link(number));
        self.links.mark_in_step(link(number));
        self.view.add_peer(peer(number), 0);
        self.view.insert(&scope(), member(number));
    }

    pub(super) fn unlink(&mut self, number: u8) {
        self.links.remove(link(number));
    }

    pub(super) fn fail(&mut self, number: u8) {
        self.unlink(number);
        self.swim.proof_of_death(Timestamp::ZERO, peer(number));
        for (scope, boot) in self.view.remove_peer(peer(number)) {
            self.view.remove(&scope, boot);
        }
    }

    pub(super) const fn topology(&self) -> Topology<'_, SocketAddr> {
        Topology::new(&self.swim, &self.links, &self.view)
    }

    pub(super) fn quorum(&self, size: u32) -> Quorum {
        Quorum::new(&scope(), NonZeroU32::new(size).unwrap(), &self.topology())
    }
}

pub(super) fn env() -> Env<SocketAddr> {
    Env::new(Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(0) }, 0)
}

/// Advances the monotonic clock.
pub(super) fn advance(env: &mut Env<SocketAddr>, time: Duration) {
    env.now.mono = env.now.mono + time;
}

/// Drains the outputs.
pub(super) fn outputs(env: &mut Env<SocketAddr>) -> Vec<Output> {
    std::iter::from_fn(|| env.outputs.pop()).collect()
}

/// Opens a session for the member `number`, which asks for exactly its name.
pub(super) fn open(sessions: &mut Sessions, number: u8) -> SessionId {
    let id = SessionId(number.into());
    let name = NameChoice::Exactly(name(number));
    sessions.open(id, scope(), name, boot(number), MemberMetadata::default());
    id
}

pub(super) fn peer(number: u8) -> PeerId {
    PeerId::from_random(number.into())
}

pub(super) fn addr(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 7946))
}

pub(super) fn link(number: u8) -> LinkId {
    LinkId(number.into())
}

pub(super) fn boot(number: u8) -> BootId {
    BootId::from_random(number.into())
}

pub(super) fn name(number: u8) -> MemberName {
    MemberName::new(format!("m{number}")).unwrap()
}

pub(super) fn alive(number: u8) -> Update {
    Update { peer: peer(number), addr: addr(number), refutation: 0, owned: 0, life: Life::Alive }
}

pub(super) fn member(number: u8) -> Announced {
    let id =
        MemberId { name: name(number), incarnation: Incarnation::default(), boot: boot(number) };
    let info = MemberInfo { id, status: MemberStatus::Active, metadata: Arc::default() };
    Announced { peer: peer(number), info, standing: Standing::default() }
}

pub(super) fn scope() -> Scope {
    Scope::new("s").unwrap()
}

pub(super) fn key(key: &str) -> ScopedKey {
    ScopedKey { scope: scope(), key: Key::new(key) }
}

pub(super) fn record(hlc: u64, text: &str) -> Record {
    let value = Bytes::copy_from_slice(text.as_bytes());
    let version = Version::of(hlc, boot(1), Some(&value));
    Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) }
}

//! Tests of the takeover. None of them builds a node.

mod exploration;
mod guards;
mod mixed_timings;
mod model;
mod proofs;
mod waivers;

use std::{collections::BTreeSet, sync::Arc};

pub(in crate::node) use super::liveness::BackendTiming;
use super::*;
use crate::{
    id::{BootId, ChildId, Incarnation, Kind, MemberId, MemberName},
    membership::{DownReason, MemberInfo, MemberMetadata, MemberStatus, Role},
    node::{
        Config, Contact,
        cluster::{Members, ViewChange},
        wire::{FailuresRecord, MetadataRecord, TimingRecord},
    },
    record::Version,
    spec::Exclusivity,
};

/// The unit of time, and the grace period of the child.
pub(in crate::node) const TICK: Duration = Duration::from_secs(5);
pub(in crate::node) const WINDOW: Duration = TICK.saturating_mul(2);
/// The takeover wait in ticks: the window and the grace period, with the allowance for drift rounded up.
const WAIT: u32 = 4;
pub(in crate::node) const USUAL: BackendTiming =
    BackendTiming { ttl: None, window: WINDOW, preset_window: WINDOW, failover: None };
/// A preset with twice the usual window.
const SLOW: BackendTiming = BackendTiming {
    window: WINDOW.saturating_mul(2),
    preset_window: WINDOW.saturating_mul(2),
    ..USUAL
};
/// That preset with `failover`, which gives it the usual window and no grace period.
const FAST: BackendTiming =
    BackendTiming { window: WINDOW, failover: Some(Duration::ZERO), ..SLOW };
const START: Timestamp = Timestamp::from_nanos(1 << 50);
pub(in crate::node) const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();
const THREE: NonZeroU32 = NonZeroU32::new(3).unwrap();

pub(in crate::node) const fn boot(process: usize) -> BootId {
    BootId::from_random(process as u128 + 1)
}

/// Returns the identity of a process. Processes 0, 10 and 20 are successive starts of one member.
pub(in crate::node) fn member(process: usize) -> MemberId {
    let name = MemberName::new(["a", "b", "c", "d", "e"][process % 10]).unwrap();
    MemberId { name, incarnation: Incarnation::new(process as u64), boot: boot(process) }
}

/// Returns the record of a member with the shortest possible `handover_timeout`.
fn timing_record(backend: BackendTiming) -> TimingRecord {
    let mut liveness = Liveness::default();
    liveness.backend = backend;

    liveness.timing_record(&Config { handover_timeout: Duration::ZERO, ..Config::default() })
}

fn child() -> QuorumChild {
    let version = Version::of(1_000_000, boot(0), None);
    QuorumChild { id: ChildId::new("x").unwrap(), version, size: TWO, grace: TICK }
}

/// A takeover with its list of members. It gets the events that a node would send, in the same order.
#[derive(Clone)]
pub(in crate::node) struct Voter {
    me: usize,
    pub(in crate::node) now: Timestamp,
    pub(in crate::node) members: Members,
    pub(in crate::node) takeover: Takeover,
    child: QuorumChild,
    configured_quorum: Option<NonZeroU32>,
    cordons: u32,
    /// When the last probe that each peer has answered was sent.
    answered: BTreeMap<BootId, Timestamp>,
    must_share_failures: bool,
    must_stop: bool,
}

impl Voter {
    fn joining(me: usize, now: Timestamp) -> Self {
        Self::joining_with(USUAL, me, now)
    }

    fn joining_with(backend: BackendTiming, me: usize, now: Timestamp) -> Self {
        let mut voter = Self {
            me,
            now,
            members: Members::new(boot(me), Exclusivity::Available),
            takeover: Takeover::default(),
            child: child(),
            configured_quorum: None,
            cordons: 0,
            answered: BTreeMap::new(),
            must_share_failures: false,
            must_stop: false,
        };
        voter.notify(Event::SessionBegan(backend));
        voter.see(me, MemberStatus::Joining);
        voter.notify(Event::ChildDeclared { id: &child().id, size: TWO, grace: TICK });
        voter
    }

    fn finish_joining(&mut self) {
        self.see(self.me, MemberStatus::Active);
        self.notify(Event::SnapshotRead { is_first: true });
        self.settle();
    }

    /// Returns voter 0, which has just gained a quorum with these peers.
    pub(in crate::node) fn with_peers(peers: &[usize]) -> Self {
        Self::joining(0, START).meet(peers)
    }

    fn meet(mut self, peers: &[usize]) -> Self {
        self.finish_joining();
        for peer in peers {
            self.see(*peer, MemberStatus::Active);
        }
        self.agree();
        self.pass(1, peers);
        self
    }

    pub(in crate::node) const fn facts(&self) -> Facts<'_> {
        let Self { me, now, ref members, configured_quorum, cordons, .. } = *self;
        Facts { me: boot(me), now, members, configured_quorum, cordons }
    }

    pub(in crate::node) fn notify(&mut self, event: Event<'_>) {
        let Self { me, now, ref members, configured_quorum, cordons, .. } = *self;
        let facts = Facts { me: boot(me), now, members, configured_quorum, cordons };
        for effect in self.takeover.handle(event, facts) {
            self.must_share_failures |= matches!(effect, Effect::ShareFailures);
            self.must_stop |= matches!(effect, Effect::Expired(_));
        }
    }

    /// Does what the node does after each input.
    fn settle(&mut self) {
        self.members.try_settle(self.now);
        self.members.try_agree_voters();
        if !self.must_share_failures {
            return;
        }
        let lost = self.takeover.lost().voters(self.now);
        let missing = lost.filter(|it| self.members.by_name(it).is_none()).cloned().collect();
        self.failures_of(self.me).missing = missing;
        let forgotten = forgotten_names(&self.members);
        if forgotten != *self.members.forgotten() {
            self.members.set_forgotten(forgotten);
            let has_settled = self.members.is_active(boot(self.me));
            self.notify(Event::ForgottenChanged { has_settled });
        }
        self.notify(Event::FailuresRead { has_one_member_list: false });
        self.must_share_failures = false;
    }

    fn failures_of(&mut self, process: usize) -> &mut FailuresRecord {
        self.must_share_failures = true;
        &mut self.members.get_mut(boot(process)).unwrap().failures
    }

    /// Adds a member, or changes its status.
    pub(in crate::node) fn see(&mut self, process: usize, status: MemberStatus) {
        self.notify(Event::MemberChanging);
        let is_new = !self.members.is_live(boot(process));
        let kinds = BTreeSet::from([Kind::new("k").unwrap()]);
        let metadata = Arc::new(MemberMetadata { kinds, ..MemberMetadata::default() });
        if self.members.upsert(MemberInfo { id: member(process), status, metadata })
            == ViewChange::Addition
        {
            self.members.begin_settling(self.now, TICK, Role::Voter);
        }
        self.must_share_failures = true;
        self.notify(Event::MemberChanged { boot: boot(process), is_new });
        self.settle();
    }

    fn read_timing(&mut self, process: usize, timing: TimingRecord) {
        let record = MetadataRecord { timing: Some(timing), ..MetadataRecord::default() };
        self.members.set_record(boot(process), Arc::new(record));
    }

    fn read_view(&mut self, by: BootId, view: ViewRecord) {
        self.members.set_view(by, Some(view));
        self.notify(Event::ViewRead(by));
        self.settle();
    }

    /// Makes every peer publish the same view as this voter.
    pub(in crate::node) fn agree(&mut self) {
        for peer in self.members.boots() {
            self.read_view(peer, self.members.view(0));
        }
    }

    /// Makes a peer publish a view with these members.
    pub(in crate::node) fn peer_lists(&mut self, peer: usize, listed: &[usize]) {
        let members = listed.iter().copied().map(boot).collect();
        self.read_view(boot(peer), ViewRecord { members, ..self.members.view(0) });
    }

    pub(in crate::node) fn remove(&mut self, process: usize, reason: DownReason) {
        let timing = self.members.remove(boot(process)).and_then(|member| member.timing());
        self.answered.remove(&boot(process));
        self.notify(Event::MemberGone { id: &member(process), role: Role::Voter, timing, reason });
        self.settle();
    }

    /// Removes a failed voter, and makes the peers confirm that.
    pub(in crate::node) fn lose(&mut self, process: usize) {
        self.remove(process, DownReason::Failed);
        self.agree();
    }

    fn forget(&mut self, process: usize) {
        self.failures_of(self.me).forgotten.insert(member(process).name);
        self.settle();
    }

    fn probe(&mut self, answering: &[usize]) {
        self.answered.extend(answering.iter().map(|peer| (boot(*peer), self.now)));
        let answered = self.answered.iter().map(|(peer, sent)| (*peer, *sent)).collect();
        self.notify(Event::ContactRead(Some(Contact { lease: None, answered })));
        self.settle();
    }

    pub(in crate::node) fn pass(&mut self, ticks: u32, answering: &[usize]) {
        for _ in 0..ticks {
            self.now = self.now + TICK;
            self.probe(answering);
        }
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.takeover.start_obstacle(&self.child, self.facts())
    }

    /// Lets time pass until the child may start, while voter 1 answers. Returns the number of ticks.
    fn ticks_until_start(&mut self) -> u32 {
        let mut ticks = 0;
        while let Some(obstacle) = self.obstacle() {
            assert!(ticks < 100, "{obstacle:?}");
            self.pass(1, &[1]);
            ticks += 1;
        }
        ticks
    }
}

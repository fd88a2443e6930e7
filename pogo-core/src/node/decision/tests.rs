//! One test for each reason that blocks a start. None of them builds a node.

use std::{num::NonZeroU32, sync::Arc};

use super::{blocker::StartBlocker, context::PlanContext};
use crate::{
    id::{ChildId, Kind},
    membership::{DownReason, MemberStatus},
    node::{
        Config, PendingReason,
        child::{Child, StartHold},
        cluster::{Leaving, Session, SessionState},
        features::balance::planning::Balancer,
        register::Desired,
        takeover::{
            Event, Obstacle,
            tests::{BackendTiming, TICK, TWO, USUAL, Voter, WINDOW, boot, member},
        },
        wire::{Report, ReportPhase, SpecRecord, to_json},
    },
    record::{Record, Stage, Stamp, Version},
    spec::{Args, ChildSpec, Exclusivity, Restart, Shutdown},
    time::Timestamp,
};

/// Member 0 of three, and a child that it owns and may start.
struct Fixture {
    voter: Voter,
    config: Config,
    session: Session,
    leaving: Leaving,
    child: Child,
}

fn spec() -> ChildSpec {
    let args = Args::from_value(&1.into());
    ChildSpec::of_kind(ChildId::new("x").unwrap(), Kind::new("k").unwrap(), args)
        .shutdown(Shutdown::Grace(TICK))
}

impl Fixture {
    fn new(exclusivity: Exclusivity) -> Self {
        let mut it = Self {
            voter: Voter::with_peers(&[1, 2]),
            config: Config { exclusivity, handover_timeout: TICK, ..Config::default() },
            session: Session { state: SessionState::Live, ..Session::default() },
            leaving: Leaving::No,
            child: Child::default(),
        };
        it.declare(spec(), Stage::Live);
        it.child.set_owner(Some(Arc::new(boot(0))));
        assert_eq!(it.blocker(), None);
        it
    }

    fn declare(&mut self, spec: ChildSpec, stage: Stage) {
        let value = SpecRecord::of_a_new_child(Arc::new(spec));
        let bytes = to_json(&value).unwrap();
        let version = Version::of(1_000_000, boot(0), Some(&bytes));
        let record = Record { stamp: Stamp { version, stage }, value: Some(bytes) };
        self.child.set_desired(Some(Desired::new(record, Some(value), self.voter.now)));
    }

    /// Sets the report of member 1.
    fn report(&mut self, phase: ReportPhase) {
        let version = self.child.desired().unwrap().version;
        let report = Report {
            version,
            phase,
            restarts: 0,
            failures: 0,
            token: None,
            endpoint: None,
            more: None,
        };
        self.child.set_report(boot(1), Some(report), self.voter.now);
    }

    fn release_to(&mut self, recipient: usize) {
        self.report(ReportPhase::Released { to: boot(recipient), lineage: None });
    }

    fn blocker(&self) -> Option<StartBlocker> {
        let context = PlanContext {
            me: boot(0),
            now: self.voter.now,
            config: &self.config,
            members: &self.voter.members,
            session: &self.session,
            balancer: &Balancer::default(),
            takeover: &self.voter.takeover,
            facts: self.voter.facts(),
            view_settle: TICK,
            leaving: self.leaving,
            name_taken: false,
            cordoned: false,
            is_stalling: false,
            is_read_only: false,
            recovers_until: Timestamp::ZERO,
        };
        context.start_blocker(&self.child, self.child.live_spec().unwrap().0)
    }

    /// Checks that the start is blocked for exactly one tick, and returns the blocker.
    fn wait_one_tick(&mut self) -> StartBlocker {
        let blocker = self.blocker().unwrap();
        self.voter.pass(1, &[1, 2]);
        assert_eq!(blocker.deadline(), Some(self.voter.now));
        assert_eq!(self.blocker(), None);
        blocker
    }
}

#[test]
fn start_waits_for_the_snapshot() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.session.state = SessionState::Reading;
    assert_eq!(it.blocker(), Some(StartBlocker::Joining));
}

#[test]
fn start_waits_for_min_members() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.config.min_members = NonZeroU32::new(4).unwrap();
    assert_eq!(it.blocker(), Some(StartBlocker::TooFewMembers { have: 3, want: 4 }));
}

#[test]
fn orphan_waits_after_a_mass_loss() {
    for mode in [Exclusivity::Available, Exclusivity::Quorum { size: TWO }] {
        let mut it = Fixture::new(mode);
        it.session.mass_loss = true;
        assert_eq!(it.blocker(), Some(StartBlocker::MassLoss));
    }
}

#[test]
fn orphan_waits_for_views_to_settle() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.voter.see(3, MemberStatus::Active);
    assert_eq!(it.blocker(), Some(StartBlocker::ViewSettling));
    it.release_to(0);
    assert_eq!(it.blocker(), None);
}

#[test]
fn leaving_member_starts_nothing() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.leaving = Leaving::Drain;
    assert_eq!(it.blocker(), Some(StartBlocker::Leaving));
}

#[test]
fn only_the_owner_or_a_recipient_starts_a_child() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.child.set_owner(Some(Arc::new(boot(2))));
    assert_eq!(it.blocker(), Some(StartBlocker::NotOwner));
    it.release_to(0);
    assert_eq!(it.blocker(), None);
}

#[test]
fn temporary_child_starts_once() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.declare(spec().restart(Restart::Temporary), Stage::Spent(boot(1)));
    assert_eq!(it.blocker(), Some(StartBlocker::StartUsed { by: boot(1) }));
}

#[test]
fn instance_elsewhere_blocks_the_start() {
    let mut it = Fixture::new(Exclusivity::Available);
    for phase in [ReportPhase::Running, ReportPhase::Stopping, ReportPhase::Stuck] {
        it.report(phase);
        assert_eq!(it.blocker(), Some(StartBlocker::Held { by: boot(1) }));
    }
}

#[test]
fn reported_completion_blocks_only_its_version() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.report(ReportPhase::Done);
    assert_eq!(it.blocker(), Some(StartBlocker::Completing));
    it.declare(spec().restart(Restart::Temporary), Stage::Live);
    assert_eq!(it.blocker(), None);
}

#[test]
fn owner_waits_for_the_recipient_of_a_release() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.release_to(2);
    assert_eq!(it.wait_one_tick().expected_starter(), Some(boot(2)));
}

#[test]
fn owner_waits_for_the_recipient_of_a_withdrawn_release() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.release_to(2);
    it.child.set_report(boot(1), None, it.voter.now);
    assert_eq!(it.wait_one_tick().expected_starter(), Some(boot(2)));
}

#[test]
fn release_is_used_once() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.release_to(0);
    it.child.hold_start(StartHold::UsedRelease { author: boot(1), at: it.voter.now });
    assert_eq!(it.wait_one_tick().expected_starter(), Some(boot(1)));
}

#[test]
fn recipient_that_has_yielded_waits_for_the_owner() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.child.set_owner(Some(Arc::new(boot(2))));
    it.child.hold_start(StartHold::Yielded { at: it.voter.now });
    it.release_to(0);
    it.wait_one_tick();
}

#[test]
fn orphan_waits_for_the_failover_delay() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.child.hold_start(StartHold::FailoverDelay { until: it.voter.now + TICK });
    it.child.hold_start(StartHold::IdleMark { until: it.voter.now + TICK / 2 });
    assert_eq!(it.wait_one_tick().reason(), Some(PendingReason::FailoverDelay));
}

#[test]
fn orphan_waits_for_its_member_after_a_loss_of_data() {
    let mut it = Fixture::new(Exclusivity::Available);
    it.child.hold_start(StartHold::DataRecovery { until: it.voter.now + TICK });
    assert_eq!(it.wait_one_tick().reason(), Some(PendingReason::FailoverDelay));
}

#[test]
fn wait_for_an_idle_mark_is_not_shown_as_a_failover() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.child.hold_start(StartHold::IdleMark { until: it.voter.now + TICK });
    assert_eq!(it.wait_one_tick().reason(), None);
}

#[test]
fn denied_claim_blocks_the_start() {
    let mut it = Fixture::new(Exclusivity::Strict);
    it.child.record_claim_denial(member(1).name);
    assert_eq!(it.blocker(), Some(StartBlocker::ClaimHeld { by: member(1).name }));
}

#[test]
fn strict_child_needs_a_lease() {
    let mut it = Fixture::new(Exclusivity::Strict);
    it.voter.notify(Event::SessionBegan(BackendTiming { ttl: Some(WINDOW), ..USUAL }));
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::LeaseLapsed)));
}

#[test]
fn quorum_child_needs_a_quorum() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.pass(2, &[]);
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::NoQuorum { size: TWO })));
}

#[test]
fn quorum_must_be_a_majority() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.see(3, MemberStatus::Active);
    assert_eq!(
        it.blocker(),
        Some(StartBlocker::Takeover(Obstacle::QuorumTooSmall { voters: 4, size: TWO }))
    );
}

#[test]
fn takeover_wait_begins_when_a_peer_confirms_the_loss() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.remove(2, DownReason::Failed);
    assert_eq!(
        it.blocker(),
        Some(StartBlocker::Takeover(Obstacle::LossUnconfirmed { member: member(2).name }))
    );
    it.voter.agree();
    let until = it.voter.now + (WINDOW + TICK) * 101 / 100;
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::TakeoverWait { until })));
    assert_eq!(it.blocker().unwrap().deadline(), Some(until));
}

#[test]
fn voter_that_only_a_peer_sees_blocks_the_start() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.lose(2);
    it.voter.peer_lists(1, &[0, 1, 3]);
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::UnknownVoter { size: TWO })));
}

#[test]
fn quorum_child_waits_for_agreement_without_a_timeout() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.remove(2, DownReason::Left);
    it.voter.see(3, MemberStatus::Active);
    it.voter.pass(10, &[1, 3]);
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::VotersDisagree)));
}

#[test]
fn balanced_quorum_orphan_waits_for_equal_views() {
    let mut it = Fixture::new(Exclusivity::Quorum { size: TWO });
    it.voter.remove(2, DownReason::Left);
    assert_eq!(it.blocker(), None);
    it.declare(spec().spread("group"), Stage::Live);
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::ViewBarrier)));
    // An expired release does not open the barrier.
    it.release_to(0);
    it.voter.pass(2, &[1]);
    assert_eq!(it.blocker(), Some(StartBlocker::Takeover(Obstacle::ViewBarrier)));
    it.voter.agree();
    assert_eq!(it.blocker(), None);
}

//! Deadlines of strict and quorum runs, with simulated leases and probes (R16, R17).

use std::num::NonZeroU32;

use super::*;
use crate::{id::FencingToken, spec::Exclusivity};

const TTL: Duration = Duration::from_secs(10);
const WINDOW: Duration = Duration::from_secs(1);
const GRACE: Duration = Duration::from_millis(500);

/// Creates a node whose backend provides either leases or probe results.
pub(super) fn solo(leases: bool) -> TestNode {
    let mut solo = reading_snapshot(leases);
    solo.event(membership::Event::Synced);
    solo
}

pub(super) fn reading_snapshot(leases: bool) -> TestNode {
    let mut solo = TestNode::joining(&Config::default());
    let mut told = capabilities();
    told.lease_ttl = leases.then_some(TTL);
    told.contacts = !leases;
    solo.input(Input::Joined { me: member_id("a"), capabilities: told });
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(7) });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo
}

fn strict(child: &str) -> ChildSpec {
    spec(child).exclusivity(Exclusivity::Strict).shutdown(Shutdown::Grace(GRACE))
}

pub(super) fn quorum(child: &str, size: u32) -> ChildSpec {
    let size = NonZeroU32::new(size).unwrap();
    spec(child).exclusivity(Exclusivity::Quorum { size }).shutdown(Shutdown::Grace(GRACE))
}

impl TestNode {
    /// Renews the lease now.
    pub(super) fn renew(&mut self) {
        self.contact.lease = Some(self.now.mono + TTL);
    }

    /// Records that the named members answered a probe sent now.
    fn hear(&mut self, names: &[&str]) {
        let now = self.now.mono;
        for name in names {
            self.contact.answered.retain(|(by, _)| *by != boot(name));
            self.contact.answered.push((boot(name), now));
        }
    }

    /// Advances the clock while the named members keep answering probes.
    pub(super) fn hear_for(&mut self, time: Duration, names: &[&str]) {
        for _ in 0..(time.as_millis() / 100) {
            self.hear(names);
            self.advance(Duration::from_millis(100));
        }
    }

    /// Publishes a view of member `name` that contains `seen`.
    pub(super) fn sees(&mut self, name: &str, seen: &[&str]) {
        let mut members: Vec<_> = seen.iter().map(|name| boot(name)).collect();
        members.sort_unstable();
        let record = ViewRecord {
            members,
            digest: 0,
            cordons: 0,
            inactive: Vec::new(),
            quorum: wire::QuorumView::default(),
        };
        self.owned(name, &OwnedKey::View, Some(to_packed(&record).unwrap()));
    }

    pub(super) fn pending(&self, child: &str) -> Option<PendingReason> {
        match self.status(child) {
            Some(Status::Pending { why }) => Some(why),
            _ => None,
        }
    }

    /// Creates five connected members and starts `child` with a quorum of three.
    fn five(child: &str) -> Self {
        let mut solo = solo(false);
        for name in ["b", "c", "d", "e"] {
            solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
        }
        for name in ["b", "c", "d", "e"] {
            solo.agree(name);
        }
        solo.hear(&["a", "b", "c", "d", "e"]);
        solo.advance(Duration::from_millis(100));
        solo.start(quorum(child, 3)).unwrap();
        solo
    }

    /// Returns a child id that `first` owns among five members, and `a` owns without `e`.
    pub(super) fn child_of_then_a(first: &str) -> String {
        use crate::placement::{Candidate, ChildKey, owner};
        let owner_of = |id: &str, names: &[&str]| {
            let names: Vec<_> = names.iter().map(|name| MemberName::new(*name).unwrap()).collect();
            let candidates: Vec<_> = names.iter().map(|name| Candidate::new(name, 1)).collect();
            owner(ChildKey::new(id), &candidates).unwrap().name().as_str().to_owned()
        };
        (0..10_000)
            .map(|n| format!("c{n}"))
            .find(|id| {
                owner_of(id, &["a", "b", "c", "d", "e"]) == first
                    && owner_of(id, &["a", "b", "c", "d"]) == "a"
            })
            .unwrap()
    }
}

#[test]
fn strict_run_stops_before_its_lease_ends_and_not_while_it_is_renewed() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    let run = solo.started[0].run;
    solo.ready("x");
    for _ in 0..10 {
        solo.advance(TTL / 4);
        solo.renew();
    }
    assert!(solo.stopped.is_empty());
    // The margin is 1 s, and the stop budget is 600 ms.
    solo.advance(Duration::from_millis(8_399));
    assert!(solo.stopped.is_empty());
    solo.advance(Duration::from_millis(1));
    assert_eq!(solo.stopped, [(id("x"), run, StopReason::OwnershipLost)]);
}

#[test]
fn late_stop_of_a_strict_run_limits_its_grace_period_to_the_deadline() {
    for (paused, left) in [(8_400, 500), (8_700, 200), (9_500, 0)] {
        let mut solo = solo(true);
        solo.renew();
        solo.start(strict("x")).unwrap();
        solo.advance(Duration::ZERO);
        solo.ready("x");
        solo.now.mono = Timestamp::ZERO + Duration::from_millis(paused);
        solo.input(Input::Timeout);
        assert_eq!(solo.shutdown, Some(Shutdown::Grace(Duration::from_millis(left))));
    }
}

#[test]
fn strict_child_waits_for_a_lease_and_restarts_with_a_new_claim() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    solo.advance(TTL);
    solo.exit("x", ExitReason::Normal);
    solo.advance(TTL);
    assert_eq!(solo.started.len(), 1);
    assert_eq!(solo.pending("x"), Some(PendingReason::LeaseLapsed));
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(8) });
    solo.renew();
    solo.advance(WINDOW);
    assert_eq!(solo.started[1].token, Some(FencingToken::new(8)));
}

#[test]
fn lease_is_not_polled_on_every_renewal() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    let contact_reads = solo.contact_reads;
    for _ in 0..40 {
        solo.advance(TTL / 4);
        solo.renew();
    }
    assert!(
        solo.contact_reads - contact_reads <= 20,
        "{} lease reads",
        solo.contact_reads - contact_reads
    );
}

#[test]
fn quorum_run_stops_if_too_few_peers_respond_within_the_window() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = TestNode::five(&child);
    solo.hear_for(WINDOW * 3, &["b", "c"]);
    assert_eq!(solo.started.len(), 1);
    solo.hear_for(WINDOW, &["b"]);
    assert_eq!(solo.stopped.len(), 1, "c has not responded for a full window");
    assert_eq!(solo.stopped[0].2, StopReason::OwnershipLost);
    solo.exit(&child, ExitReason::Normal);
    let why = PendingReason::NoQuorum { size: NonZeroU32::new(3).unwrap() };
    assert_eq!(solo.pending(&child), Some(why));
}

#[test]
fn prepared_start_is_pending_with_no_quorum_after_quorum_loss() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = TestNode::five(&child);
    solo.hear_for(WINDOW * 3, &["b", "c"]);
    solo.exit(&child, ExitReason::Failed("oh".to_owned()));
    solo.down("b", DownReason::Left);
    solo.hear_for(WINDOW * 3, &["c"]);
    let why = PendingReason::NoQuorum { size: NonZeroU32::new(3).unwrap() };
    assert_eq!((solo.started.len(), solo.pending(&child)), (1, Some(why)));
}

/// A departure must trigger a new read of the probe results, or the run would never stop.
#[test]
fn quorum_run_stops_in_time_whenever_a_member_leaves() {
    let child = TestNode::child_of_then_a("a");
    for tenths in 0..20 {
        let mut solo = TestNode::five(&child);
        solo.hear_for(WINDOW * 2, &["b", "c", "d", "e"]);
        solo.hear_for(Duration::from_millis(100) * tenths, &["b", "d"]);
        assert!(solo.stopped.is_empty());
        solo.down("d", DownReason::Left);
        solo.advance(WINDOW);
        assert_eq!(solo.stopped.len(), 1, "after {tenths} tenths of a second");
    }
}

/// The run must stop immediately, not at the next lease check.
#[test]
fn quorum_run_stops_at_once_if_the_store_lists_too_few_members() {
    let child = TestNode::child_of("a");
    let mut solo = solo(true);
    solo.renew();
    solo.join("b");
    solo.agree("b");
    solo.start(quorum(&child, 2)).unwrap();
    for _ in 0..30 {
        solo.renew();
        solo.advance(WINDOW / 8);
    }
    assert_eq!(solo.started.len(), 1);
    assert!(solo.stopped.is_empty());
    solo.down("b", DownReason::Failed);
    assert_eq!(solo.stopped.len(), 1);
    assert_eq!(solo.stopped[0].2, StopReason::OwnershipLost);
}

#[test]
fn takeover_waits_until_the_failed_member_must_have_stopped_the_child() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    solo.report("e", &child, ReportPhase::Running);
    let left = ["a", "b", "c", "d"];
    solo.down("e", DownReason::Failed);
    solo.hear_for(WINDOW * 5, &left);
    assert!(solo.started.is_empty(), "peers still see the failed member");
    assert!(matches!(solo.pending(&child), Some(PendingReason::HolderMayRun { .. })));
    solo.sees("b", &left);
    solo.sees("c", &left);
    // The takeover wait starts now: detection window + grace period + 1 %.
    solo.hear_for(Duration::from_millis(1_500), &left);
    assert!(solo.started.is_empty());
    assert_eq!(solo.pending(&child), Some(PendingReason::HolderStops));
    solo.hear_for(Duration::from_millis(100), &left);
    assert_eq!(solo.started.len(), 1);
}

/// The returning member sees agreeing views immediately, so it may start children before others see
/// it as active.
#[test]
fn takeover_waits_while_the_failed_member_rejoins() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    let all = ["a", "b", "c", "d", "e"];
    solo.hear_for(WINDOW * 3, &all);
    solo.down("e", DownReason::Failed);
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Joining)));
    solo.sees("e", &all);
    solo.hear_for(WINDOW * 3, &all);
    assert!(matches!(solo.pending(&child), Some(PendingReason::HolderMayRun { .. })));
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Draining)));
    assert_eq!(solo.started.len(), 1, "a draining member owns and runs nothing");
}

/// Gossip may deliver a member's eviction and rejoin as one update.
#[test]
fn takeover_waits_for_a_rejoining_member_whose_eviction_was_not_observed() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    let all = ["a", "b", "c", "d", "e"];
    solo.hear_for(WINDOW * 3, &all);
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Joining)));
    solo.hear_for(WINDOW * 3, &all);
    assert!(matches!(solo.pending(&child), Some(PendingReason::HolderMayRun { .. })));
}

#[test]
fn takeover_wait_restarts_if_a_peer_sees_the_failed_member_again() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    let left = ["a", "b", "c", "d"];
    solo.down("e", DownReason::Failed);
    solo.sees("b", &left);
    solo.sees("c", &left);
    solo.hear_for(WINDOW, &left);
    solo.sees("c", &["a", "b", "c", "d", "e"]);
    solo.hear_for(WINDOW * 3, &left);
    assert!(solo.started.is_empty());
    solo.sees("c", &left);
    solo.hear_for(WINDOW, &left);
    assert!(solo.started.is_empty());
    solo.hear_for(WINDOW, &left);
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn child_of_a_member_that_left_is_started_at_once() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    solo.hear_for(WINDOW / 4, &["b", "c", "d", "e"]);
    solo.down("e", DownReason::Left);
    for name in ["b", "c", "d"] {
        solo.agree(name);
    }
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn quorum_child_does_not_start_if_its_quorum_is_not_a_majority() {
    let mut solo = solo(false);
    for name in ["b", "c", "d"] {
        solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
        solo.agree(name);
    }
    let size = NonZeroU32::new(2).unwrap();
    for n in 0..20 {
        solo.start(quorum(&format!("c{n}"), 2)).unwrap();
    }
    solo.hear_for(WINDOW * 5, &["b", "c", "d"]);
    assert!(solo.started.is_empty());
    let too_small = PendingReason::QuorumTooSmall { members: 4, size };
    assert!((0..20).any(|n| solo.pending(&format!("c{n}")) == Some(too_small.clone())));
    solo.down("d", DownReason::Failed);
    solo.hear_for(WINDOW * 5, &["b", "c"]);
    assert!(solo.started.is_empty(), "a failed member may return");
}

#[test]
fn new_member_waits_for_possible_unknown_members() {
    let mut solo = solo(false);
    for name in ["b", "c", "d"] {
        solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
    }
    for name in ["b", "c", "d"] {
        solo.agree(name);
    }
    for n in 0..20 {
        solo.start(quorum(&format!("c{n}"), 3)).unwrap();
    }
    solo.hear_for(Duration::from_millis(1_400), &["b", "c", "d"]);
    assert!(solo.started.is_empty(), "an unknown fifth member may exist");
    solo.hear_for(WINDOW, &["b", "c", "d"]);
    assert!(!solo.started.is_empty());
}

/// The cluster is at its maximum size, but the joining member has not published its reports yet.
#[test]
fn new_member_waits_for_a_joining_member_that_may_run_children() {
    let mut solo = solo(false);
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    solo.agree("b");
    solo.event(membership::Event::MemberUp(info("c", MemberStatus::Joining)));
    for n in 0..20 {
        solo.start(quorum(&format!("c{n}"), 2)).unwrap();
    }
    solo.hear_for(WINDOW / 2, &["b", "c"]);
    assert!(solo.started.is_empty(), "{} children started", solo.started.len());
}

#[test]
fn quorum_run_stops_one_window_after_an_eviction() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = TestNode::five(&child);
    solo.hear_for(WINDOW, &["b", "c", "d", "e"]);
    solo.event(membership::Event::Evicted);
    assert!(solo.stopped.is_empty());
    solo.advance(WINDOW);
    assert_eq!(solo.stopped.len(), 1);
}

#[test]
fn quorum_requires_a_bounded_shutdown_and_backend_support() {
    let mut solo = solo(false);
    let endless = quorum("x", 2).shutdown(Shutdown::Unbounded);
    assert!(matches!(solo.start(endless), Err(StartChildError::Spec(_))));
    let mut blind = TestNode::new();
    assert!(matches!(blind.start(quorum("x", 2)), Err(StartChildError::Unsupported { .. })));
}

#[test]
fn claim_is_reacquired_if_the_lease_may_have_expired() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    solo.exit("x", ExitReason::Failed("no".to_owned()));
    // The lease expires and is renewed during the backoff, while the node does not check it.
    solo.now.mono = solo.now.mono + TTL * 2;
    solo.renew();
    let owner = member_id("b");
    solo.claims = Some(ClaimOutcome::HeldBy { owner, token: FencingToken::new(9) });
    solo.advance(WINDOW);
    assert_eq!(solo.started.len(), 1, "another member holds the claim");
}

#[test]
fn returning_member_blocks_takeover_until_it_publishes_its_reports() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    solo.hear_for(WINDOW, &["b", "c", "d", "e"]);
    solo.down("e", DownReason::Failed);
    for name in ["b", "c", "d"] {
        solo.sees(name, &["a", "b", "c", "d"]);
    }
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Joining)));
    solo.hear_for(Duration::from_millis(300), &["b", "c", "d", "e"]);
    assert!(solo.started.is_empty());
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Active)));
    solo.report("e", &child, ReportPhase::Running);
    solo.sees("e", &["a", "b", "c", "d", "e"]);
    solo.hear_for(WINDOW * 5, &["b", "c", "d", "e"]);
    assert!(solo.started.is_empty());
}

#[test]
fn stale_lease_reading_stops_no_child() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    solo.now.mono = solo.now.mono + TTL / 2;
    solo.renew();
    // Another input arrives before the overdue timer fires.
    solo.now.mono = solo.now.mono + TTL / 2;
    solo.join("b");
    assert!(solo.stopped.is_empty());
}

#[test]
fn claim_is_reacquired_only_after_its_release_completes() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    solo.answers_claims = false;
    // The member resumes after its lease has expired, and stops its strict children.
    solo.now.mono = solo.now.mono + TTL * 2;
    solo.input(Input::Timeout);
    assert_eq!(solo.stopped.len(), 1);
    solo.exit("x", ExitReason::Normal);
    let released = solo.unanswered.take().unwrap();
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(8) });
    solo.answers_claims = true;
    solo.renew();
    solo.advance(WINDOW * 4);
    assert_eq!(solo.started.len(), 1, "the pending release would free the new claim");
    solo.input(Input::Answer(released, Answer::Done));
    solo.advance(WINDOW);
    assert_eq!(solo.started[1].token, Some(FencingToken::new(8)));
}

#[test]
fn token_of_a_run_that_outlived_its_lease_is_not_reused() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    let run = solo.started[0].run;
    solo.ready("x");
    solo.advance(TTL);
    assert_eq!(solo.stopped.len(), 1);
    solo.input(Input::ChildStuck { child: id("x"), run });
    // Meanwhile, another member acquired and released the claim.
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(9) });
    solo.renew();
    solo.advance(WINDOW);
    solo.exit("x", ExitReason::Aborted);
    solo.advance(WINDOW);
    assert_eq!(solo.started[1].token, Some(FencingToken::new(9)));
}

#[test]
fn child_stays_quarantined_when_its_member_regains_quorum() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = TestNode::five(&child);
    solo.node.config.restart = RestartPolicy::counting(5, Duration::from_secs(60));
    let others = ["b", "c", "d", "e"];
    for attempt in 1..=6 {
        solo.hear_for(WINDOW * 2, &others);
        assert_eq!(solo.started.len(), attempt);
        solo.exit(&child, ExitReason::Failed("no".to_owned()));
    }
    assert!(matches!(solo.status(&child), Some(Status::Quarantined { .. })));
    let restarts = |solo: &TestNode| {
        solo.node.children.get(&id(&child)).unwrap().local().map(|it| it.failures().restarts())
    };
    assert_eq!(restarts(&solo), Some(6));
    // The member loses and regains quorum. Others may have taken over the child meanwhile.
    solo.now.mono = solo.now.mono + WINDOW * 2;
    solo.hear_for(WINDOW * 10, &others);
    assert_eq!(solo.started.len(), 6);
    assert!(matches!(solo.status(&child), Some(Status::Quarantined { .. })));
    assert_eq!(restarts(&solo), Some(6));
}

/// The majority side may have started the child in the meantime.
#[test]
fn release_does_not_skip_the_takeover_wait_after_quorum_loss() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    solo.report("b", &child, ReportPhase::Running);
    for name in ["c", "d", "e"] {
        solo.down(name, DownReason::Failed);
    }
    solo.hear_for(WINDOW * 2, &["b"]);
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.hear_for(WINDOW * 2, &["b"]);
    for name in ["c", "d"] {
        solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
    }
    for name in ["b", "c", "d"] {
        solo.agree(name);
    }
    solo.hear_for(Duration::from_millis(1_400), &["b", "c", "d"]);
    assert!(solo.started.is_empty(), "a failed member may still run the child");
    solo.hear_for(WINDOW, &["b", "c", "d"]);
    assert_eq!(solo.started.len(), 1);
}

/// Returns a member that has just stalled for longer than its quorum lasts. A draining voter has released a child to it meanwhile.
fn stalled_recipient() -> TestNode {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    solo.report("e", &child, ReportPhase::Running);
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Draining)));

    solo.hear_for(WINDOW * 2, &[]);
    solo.report("e", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo
}

#[test]
fn release_of_a_draining_voter_is_taken_after_a_stall_if_all_voters_answer() {
    for (answering, starts) in [(&["b", "c", "d", "e"][..], 1), (&["b", "c", "d"], 0)] {
        let mut solo = stalled_recipient();
        solo.hear_for(WINDOW / 2, answering);
        assert_eq!(solo.started.len(), starts);
    }
}

/// The draining voter leaves soon, and the waiver needs its answer.
#[test]
fn release_is_taken_after_a_stall_as_soon_as_the_last_voter_answers() {
    let mut solo = stalled_recipient();
    solo.hear_for(WINDOW / 5, &["b", "c", "d"]);
    solo.hear_for(WINDOW / 10, &["b", "c", "d", "e"]);
    assert_eq!(solo.started.len(), 1);
}

/// Cancelling the prepared start must also invalidate its claim.
#[test]
fn eviction_invalidates_the_claim_of_a_prepared_start() {
    let mut solo = solo(true);
    solo.renew();
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(7) });
    solo.answers_publish = false;
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    assert!(
        solo.node.children.get(&id("x")).unwrap().detail().claim.token().is_some()
            && solo.started.is_empty()
    );
    solo.event(membership::Event::Evicted);
    assert_eq!(solo.node.children.get(&id("x")).unwrap().detail().claim.token(), None);
}

#[test]
fn release_is_accepted_only_in_the_first_half_of_its_timeout() {
    for (waited, report) in [(4, Some(ReportPhase::Starting)), (6, None)] {
        let child = TestNode::child_of_then_a("e");
        let mut solo = TestNode::five(&child);
        let others = ["b", "c", "d", "e"];
        solo.hear_for(WINDOW, &others);
        // Another member's report delays the start.
        solo.report("c", &child, ReportPhase::Stopping);
        solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
        solo.hear_for(Duration::from_secs(waited), &others);
        solo.owned("c", &OwnedKey::Report(id(&child)), None);
        assert_eq!(solo.published(&child), report, "after {waited} s");
    }
}

#[test]
fn quorum_child_moves_only_after_a_failed_member_must_have_lost_quorum() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::five(&child);
    let left = ["a", "b", "c", "d"];
    solo.report("b", &child, ReportPhase::Running);
    solo.down("e", DownReason::Failed);
    for name in ["b", "c", "d"] {
        solo.agree(name);
    }
    solo.hear_for(Duration::from_millis(1_400), &left);
    assert!(!solo.wants(&child));
    solo.hear_for(WINDOW, &left);
    assert!(solo.wants(&child));
}

#[test]
fn owner_waits_a_window_for_the_recipient_of_a_quorum_child_despite_zero_view_settle() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = TestNode::five("other");
    solo.node.config.view_settle = Some(Duration::ZERO);
    let all = ["a", "b", "c", "d", "e"];
    solo.hear_for(WINDOW * 3, &all);
    let released = ReportPhase::Released { to: boot("c"), lineage: None };
    solo.report_of("b", &child, Version::of(1, boot("b"), None), released);
    solo.start(quorum(&child, 3)).unwrap();
    solo.owned("b", &OwnedKey::Report(id(&child)), None);
    solo.hear_for(WINDOW / 2, &all);
    assert_eq!(solo.published(&child), None);
    solo.hear_for(WINDOW, &all);
    assert_eq!(solo.published(&child), Some(ReportPhase::Starting));
}

const LONG_GRACE: Shutdown = Shutdown::Grace(Duration::from_secs(9));

impl TestNode {
    fn start_or_replace(&mut self, spec: ChildSpec) {
        let mode = StartMode::StartOrReplace;
        self.request(Request::Start { specs: vec![spec], mode, all_or_nothing: false });
    }

    /// Returns a cluster of five in which `e` runs `child` with a long grace period.
    fn with_long_grace(child: &str) -> Self {
        let mut solo = Self::five(child);
        solo.start_or_replace(quorum(child, 3).shutdown(LONG_GRACE));
        solo.hear_for(WINDOW * 2, &["b", "c", "d", "e"]);
        solo.report("e", child, ReportPhase::Running);
        solo
    }

    /// Declares `e` failed and returns the number of seconds, rounded up, until `child` starts here.
    fn failover_seconds(&mut self, child: &str) -> Option<u32> {
        let remaining = ["a", "b", "c", "d"];
        self.down("e", DownReason::Failed);
        for name in ["b", "c", "d"] {
            self.agree(name);
        }
        (1..20).find(|_| {
            self.hear_for(WINDOW, &remaining);
            self.started.iter().any(|start| start.child == id(child))
        })
    }
}

#[test]
fn successor_waits_for_the_grace_period_of_the_replaced_version() {
    let child = TestNode::child_of_then_a("e");
    for stops_first in [false, true] {
        let mut solo = TestNode::with_long_grace(&child);
        if stops_first {
            solo.terminate(&child);
        }
        solo.start_or_replace(quorum(&child, 3));
        solo.start_or_replace(quorum(&child, 3).shutdown(Shutdown::Immediate));
        assert_eq!(solo.failover_seconds(&child), Some(11));
    }
}

#[test]
fn member_that_never_saw_the_replaced_version_waits_for_its_grace_period() {
    let child = TestNode::child_of_then_a("e");
    let mut writer = TestNode::with_long_grace(&child);
    writer.start_or_replace(quorum(&child, 3));
    let desired = writer.node.children.get(&id(&child)).unwrap().desired().unwrap();
    let mut newcomer = TestNode::five("other");
    newcomer.node.merge_shared(&wire::spec_key(&id(&child)), desired.to_record().unwrap());
    assert_eq!(newcomer.failover_seconds(&child), Some(11));
}

#[test]
fn shortened_grace_period_applies_once_the_new_version_has_run() {
    let child = TestNode::child_of_then_a("e");
    let mut solo = TestNode::with_long_grace(&child);
    solo.start_or_replace(quorum(&child, 3));
    solo.report("e", &child, ReportPhase::Running);
    assert_eq!(solo.failover_seconds(&child), Some(2));
}

#[test]
fn longer_grace_period_starts_only_after_a_quorum_has_answered_again() {
    let child = TestNode::child_of_then_a("a");
    for (reachable, starts) in [(&["b"][..], 1), (&["b", "c"][..], 2)] {
        let mut solo = TestNode::five(&child);
        solo.hear_for(WINDOW * 12, &["b", "c", "d", "e"]);
        solo.ready(&child);
        solo.start_or_replace(quorum(&child, 3).shutdown(LONG_GRACE));
        solo.exit(&child, ExitReason::Normal);
        solo.hear_for(WINDOW / 2, reachable);
        assert_eq!(solo.started.len(), starts, "{reachable:?}");
    }
}

const PEERS: [&str; 4] = ["b", "c", "d", "e"];

impl TestNode {
    /// Returns a cluster of five members, in which this one runs the returned child with a short grace period.
    fn holder() -> (Self, String) {
        let child = Self::child_of_then_a("a");
        let mut solo = Self::five(&child);
        for name in PEERS {
            solo.publish_metadata(name);
        }
        solo.hear_for(WINDOW * 12, &PEERS);
        solo.ready(&child);
        (solo, child)
    }
}

#[test]
fn strict_run_follows_a_changed_grace_period_and_its_stop_budget() {
    let mut solo = solo(true);
    solo.renew();
    solo.start(strict("x")).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");
    solo.start_or_replace(strict("x").shutdown(LONG_GRACE));

    // The margin is 1 s, and the stop budget is now 2.1 s.
    solo.advance(Duration::from_millis(6_899));
    assert!(solo.stopped.is_empty());
    solo.advance(Duration::from_millis(1));
    assert_eq!(solo.shutdown, Some(Shutdown::Grace(TTL / 5)));
    solo.exit("x", ExitReason::Normal);
}

#[test]
fn quorum_run_gets_a_longer_grace_period_only_once_a_quorum_has_confirmed_it() {
    for (reachable, expected) in [(&["b"][..], Shutdown::Grace(GRACE)), (&PEERS[..], LONG_GRACE)] {
        let (mut solo, child) = TestNode::holder();
        solo.start_or_replace(quorum(&child, 3).shutdown(LONG_GRACE));
        solo.hear_for(if reachable.len() > 1 { WINDOW * 6 } else { Duration::ZERO }, reachable);
        assert!(solo.stopped.is_empty());

        solo.request(Request::Restart(id(&child)));
        assert_eq!(solo.shutdown, Some(expected), "{reachable:?}");
    }
}

#[test]
fn quorum_run_keeps_its_first_grace_period_for_a_loss_of_quorum() {
    let (mut solo, child) = TestNode::holder();
    solo.start_or_replace(quorum(&child, 3).shutdown(LONG_GRACE));
    solo.hear_for(WINDOW * 6, &PEERS);

    solo.hear_for(WINDOW * 2, &["b"]);
    assert_eq!(solo.stopped[0].2, StopReason::OwnershipLost);
    assert_eq!(solo.shutdown, Some(Shutdown::Grace(GRACE)));
}

#[test]
fn grace_period_that_was_adopted_on_a_minority_starts_no_further_run() {
    let (mut solo, child) = TestNode::holder();
    solo.start_or_replace(quorum(&child, 3).shutdown(LONG_GRACE));

    solo.exit(&child, ExitReason::Failed("no luck".to_owned()));
    solo.hear_for(WINDOW * 2, &["b"]);
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn quorum_run_restarts_only_for_a_grace_period_below_its_first() {
    let (mut solo, child) = TestNode::holder();
    solo.start_or_replace(quorum(&child, 3).shutdown(LONG_GRACE));
    solo.start_or_replace(quorum(&child, 3));
    assert!(solo.stopped.is_empty());

    solo.start_or_replace(quorum(&child, 3).shutdown(Shutdown::Immediate));
    assert_eq!(solo.stopped[0].2, StopReason::Replaced);
}

/// The child moved from `b` to `c`, and the records of `c` are slow to reach its hash owner (R21).
#[test]
fn balanced_quorum_orphan_waits_for_the_views_of_all_members() {
    let child = TestNode::child_of_then_a("a");
    let mut solo = solo(false);
    for name in ["b", "c", "b"] {
        solo.join(name);
        solo.publish_metadata(name);
    }
    let view = solo.node.members.view(2);
    solo.owned("b", &OwnedKey::View, Some(to_packed(&view).unwrap()));
    solo.start(quorum(&child, 2).spread("g")).unwrap();
    for name in ["b", "c"] {
        assert!(solo.started.is_empty());
        let view = solo.node.members.view(if name == "b" { 2 } else { 0 });
        solo.owned(name, &OwnedKey::View, Some(to_packed(&view).unwrap()));
        solo.hear_for(WINDOW * 5, &["b", "c"]);
    }
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn quorum_run_survives_a_departure_soon_after_a_join() {
    for tenths in 0..10 {
        let mut solo = TestNode::five(&TestNode::child_of_then_a("a"));
        // A real backend does not probe its own member.
        solo.contact.answered.retain(|(by, _)| *by != boot("a"));
        solo.down("d", DownReason::Left);
        solo.down("e", DownReason::Left);
        solo.hear_for(WINDOW + Duration::from_millis(100) * tenths, &["b", "c"]);
        solo.join("f");
        solo.hear_for(WINDOW / 10, &["b", "c", "f"]);
        solo.down("b", DownReason::Left);
        assert!(solo.stopped.is_empty(), "after {tenths} tenths of a second");
    }
}

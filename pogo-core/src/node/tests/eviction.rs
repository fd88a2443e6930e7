//! Eviction by a store, of one member or of all (R15, R22).

use super::*;

/// The detection window of the test's backend.
const WINDOW: Duration = Duration::from_secs(1);

/// Creates a three-member cluster on a store, with one child running on `b`.
fn three_over_a_store() -> (TestNode, String) {
    let mut solo = TestNode::joining(&Config::default());
    solo.input(Input::Joined { me: member_id("a"), capabilities: store() });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo.event(membership::Event::Synced);
    for name in ["b", "c"] {
        solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
    }
    for name in ["b", "c"] {
        solo.agree(name);
    }
    let child = of_another(&mut solo);
    solo.report("b", &child, ReportPhase::Running);
    (solo, child)
}

fn store() -> Capabilities {
    let mut store = capabilities();
    store.lease_ttl = Some(Duration::from_secs(10));
    assert_eq!(store.detection, WINDOW);
    store
}

/// Starts a child that another member owns, and returns its id.
fn of_another(solo: &mut TestNode) -> String {
    (0..100)
        .map(|n| format!("p{n}"))
        .find(|child| {
            solo.start(spec(child)).unwrap();
            solo.node.inspect().owner(&id(child)).unwrap().name.as_str() != "a"
        })
        .unwrap()
}

fn degraded() -> membership::Health {
    membership::Health::Degraded { reason: "away".to_owned() }
}

impl TestNode {
    /// Rejoins with a snapshot that lists `others`.
    fn rejoin(&mut self, others: &[&str]) {
        let me = MemberId { incarnation: Incarnation::new(2), ..member_id("a") };
        self.input(Input::Joined { me: me.clone(), capabilities: store() });
        self.event(membership::Event::Reset { rolled_back: false });
        let mine = MemberInfo { id: me, ..info("a", MemberStatus::Joining) };
        self.event(membership::Event::MemberUp(mine));
        for name in others {
            self.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
        }
        let records: Vec<_> = self.store.clone().into_iter().collect();
        self.event(membership::Event::Shared(records));
        self.event(membership::Event::Synced);
    }

    fn has_started(&self, child: &str) -> bool {
        self.started.iter().any(|start| start.child == id(child))
    }

    fn waits_after_mass_loss(&self, child: &str) -> bool {
        self.status(child) == Some(Status::Pending { why: PendingReason::MassLoss })
    }
}

#[test]
fn member_that_rejoins_alone_waits_a_detection_window_before_takeover() {
    for is_degraded_before in [true, false] {
        let (mut solo, child) = three_over_a_store();
        if is_degraded_before {
            solo.event(membership::Event::Health(degraded()));
            solo.advance(WINDOW * 20);
        }
        solo.event(membership::Event::Evicted);
        // The wait counts from the rejoin, however long that takes.
        solo.advance(WINDOW * 20);
        solo.rejoin(&[]);
        solo.advance(WINDOW.mul_f64(0.99));
        assert!(!solo.has_started(&child));
        assert!(solo.waits_after_mass_loss(&child), "{:?}", solo.status(&child));
        solo.advance(WINDOW.mul_f64(0.01));
        assert!(solo.has_started(&child));
    }
}

#[test]
fn failures_before_an_eviction_count_towards_mass_loss() {
    let (mut solo, child) = three_over_a_store();
    solo.event(membership::Event::Health(degraded()));
    solo.down("b", DownReason::Failed);
    solo.down("c", DownReason::Failed);
    solo.event(membership::Event::Evicted);
    solo.advance(WINDOW * 20);
    solo.rejoin(&[]);
    solo.advance(WINDOW / 2);
    assert!(solo.waits_after_mass_loss(&child), "{:?}", solo.status(&child));
}

/// A prepared start must not bypass the wait that follows the loss of most members.
#[test]
fn prepared_start_waits_after_an_eviction() {
    start_waits_after_an_eviction(None);
}

#[test]
fn prepared_start_with_state_also_waits_after_an_eviction() {
    start_waits_after_an_eviction(Some(moving::state_of(1, "7")));
}

fn start_waits_after_an_eviction(state: Option<Record>) {
    let (mut solo, _) = three_over_a_store();
    solo.answers_publish = false;
    let is_mine = |solo: &TestNode, child: &str| {
        solo.node.inspect().owner(&id(child)).is_some_and(|owner| owner.name.as_str() == "a")
    };
    let child = (0..100).map(|n| format!("q{n}")).find(|child| {
        solo.start(spec(child)).unwrap();
        is_mine(&solo, child)
    });
    let child = child.unwrap();
    let states = state.map(|state| (wire::state_key(&id(&child)), state));
    solo.store.extend(states.clone());
    solo.event(membership::Event::Shared(states.into_iter().collect()));
    solo.answers_publish = true;
    solo.event(membership::Event::Evicted);
    solo.rejoin(&[]);
    solo.advance(WINDOW.mul_f64(0.99));
    assert!(!solo.has_started(&child));
    solo.advance(WINDOW.mul_f64(0.01));
    assert!(solo.has_started(&child));
}

#[test]
fn eviction_of_a_single_member_causes_no_mass_loss_wait() {
    let (mut solo, child) = three_over_a_store();
    solo.event(membership::Event::Evicted);
    solo.rejoin(&["b", "c"]);
    for name in ["b", "c"] {
        solo.agree(name);
    }
    assert!(!solo.waits_after_mass_loss(&child));
    assert!(!solo.node.session.mass_loss);
}

#[test]
fn consecutive_degradations_count_as_one() {
    let (mut solo, child) = three_over_a_store();
    solo.event(membership::Event::Health(degraded()));
    solo.event(membership::Event::Health(membership::Health::Healthy));
    solo.down("c", DownReason::Failed);
    assert!(!solo.node.session.mass_loss);
    solo.event(membership::Event::Health(degraded()));
    solo.down("b", DownReason::Failed);
    solo.advance(WINDOW / 2);
    assert!(solo.waits_after_mass_loss(&child), "{:?}", solo.status(&child));
}

#[test]
fn member_is_healthy_after_it_rejoins() {
    let (mut solo, _) = three_over_a_store();
    solo.event(membership::Event::Health(degraded()));
    solo.event(membership::Event::Evicted);
    assert_eq!(*solo.node.inspect().health(), degraded());
    solo.rejoin(&["b", "c"]);
    assert_eq!(*solo.node.inspect().health(), membership::Health::Healthy);
    let healthy = Event::Health { health: membership::Health::Healthy };
    assert!(solo.events.contains(&healthy));
}

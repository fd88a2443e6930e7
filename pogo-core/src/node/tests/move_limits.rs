//! The limit on concurrent handover requests (R7).

use super::*;

/// Creates a node that must take over `children` children from the draining member `b`.
fn heir_to(children: usize) -> TestNode {
    let config = Config { min_members: 2.try_into().unwrap(), ..Config::default() };
    let mut solo = TestNode::with(&config);
    let specs = (0..children).map(|n| spec(&format!("c{n}"))).collect();
    solo.request(Request::Start { specs, mode: StartMode::Start, all_or_nothing: false });
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    let running = |n| {
        let child = id(&format!("c{n}"));
        let version = solo.node.inspect().record(&child).unwrap().0.version;
        let value = Some(report(version, ReportPhase::Running));
        OwnedUpdate { key: OwnedKey::Report(child).to_key(), value }
    };
    let reports = (0..children).map(running).collect();
    solo.event(membership::Event::Owned(member_id("b"), reports));
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    solo.agree("b");
    solo
}

fn wanted(solo: &TestNode) -> Vec<String> {
    solo.node.moves.wanted().map(ToString::to_string).collect()
}

#[test]
fn fast_moves_run_in_a_small_window_until_all_complete() {
    let mut solo = heir_to(200);
    for done in 0..200 {
        let open = wanted(&solo);
        assert_eq!(open.len(), 32.min(200 - done));
        solo.report("b", &open[0], ReportPhase::Released { to: boot("a"), lineage: None });
    }
    assert_eq!(solo.started.len(), 200);
}

#[test]
fn slow_moves_widen_the_window_up_to_the_limit() {
    let mut solo = heir_to(400);
    solo.advance(Duration::from_millis(20));
    assert_eq!(wanted(&solo).len(), 64);
    solo.advance(Duration::from_secs(1));
    assert_eq!(wanted(&solo).len(), 256);
}

#[test]
fn large_backlog_raises_the_move_limit() {
    // These sizes straddle a point at which the limit increases.
    for children in 1_695..1_705 {
        assert!((99..=101).contains(&wanted(&heir_to(children)).len()));
    }
}

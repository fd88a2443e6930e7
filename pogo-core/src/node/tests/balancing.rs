//! One member's part in the load bound and groups. The simulator tests whole clusters.

use super::*;

/// How long a member waits for another member's report if `view_settle` is shorter, as it is here (R7).
const REPORT_WAIT: Duration = Duration::from_millis(250);

fn bounded() -> TestNode {
    TestNode::with(&Config { max_load: "1".parse().ok(), ..Config::default() })
}

impl TestNode {
    fn join_with_weight(&mut self, name: &str, weight: u16) {
        let metadata = Arc::new(MemberMetadata { weight, ..metadata() });
        let info = MemberInfo { metadata, ..info(name, MemberStatus::Active) };
        self.event(membership::Event::MemberUp(info));
        self.publish_metadata(name);
        self.agree(name);
    }

    /// Lets a rebalancing pass run, and returns the children that a member then owns.
    fn owned_after_pass(&mut self, name: &str) -> Vec<ChildId> {
        self.advance(Duration::from_secs(1));
        self.node.children.owned_by(boot(name)).collect()
    }

    fn placement_reasons(&self, child: &str) -> String {
        self.node.inspect().explain(&id(child)).unwrap().placement.join("\n")
    }
}

#[test]
fn holder_offers_the_children_above_its_weighted_share() {
    let mut solo = bounded();
    for number in 0..8 {
        solo.running(&format!("c{number}"));
    }
    solo.join_with_weight("b", 3);
    let offered = solo.owned_after_pass("b");
    assert_eq!((offered.len(), solo.stopped.len()), (6, 0));
    assert_eq!(
        solo.placement_reasons(offered[0].as_str()),
        "must move: its member exceeds max_load; it goes to b\n\
         max_load 1.0: b has a load of 6, and its limits are 6 to 6"
    );
    solo.down("b", DownReason::Failed);
    assert_eq!((solo.owned_after_pass("a").len(), solo.stopped.len()), (8, 0));
}

#[test]
fn joiner_gets_a_mix_of_children_with_similar_ids() {
    let mut solo = bounded();
    for number in 0..24 {
        solo.running(&format!("consumer/{number}"));
        solo.running(&format!("task/{number}"));
    }

    solo.join_with_weight("b", 1);
    let offered = solo.owned_after_pass("b");
    let consumers = offered.iter().filter(|it| it.as_str().starts_with("consumer")).count();
    assert!((8..=16).contains(&consumers), "{offered:?}");
}

#[test]
fn idle_and_paused_children_add_no_load() {
    let mut solo = bounded();
    for child in ["idle", "paused", "x"] {
        solo.running(child);
    }
    solo.input(Input::ChildSuspends { child: id("idle"), run: solo.run_of("idle") });
    solo.request(Request::Pause(id("paused")));
    solo.leaves("idle", b"1");
    solo.leaves("paused", b"1");
    let reasons = solo.placement_reasons("x");
    assert!(reasons.contains("a has a load of 1,"), "{reasons}");
}

#[test]
fn forwarded_child_starts_on_its_hash_owner_if_it_is_not_taken() {
    let mut solo = bounded();
    solo.running("first");
    solo.join_with_weight("b", 1);
    let child = TestNode::child_of("a");
    solo.start(spec(&child)).unwrap();
    let forwarded = ReportPhase::Released { to: boot("b"), lineage: None };
    assert_eq!((solo.published(&child), solo.started.len()), (Some(forwarded), 1));
    solo.advance(Config::default().handover_timeout);
    assert_eq!(solo.started.len(), 1, "a late report of the recipient may be in transit (R21)");
    solo.advance(REPORT_WAIT);
    assert_eq!(solo.status(&child), Some(Status::Starting));
}

#[test]
fn owner_waits_for_the_report_of_a_recipient_despite_zero_view_settle() {
    let mut solo = TestNode::new();
    solo.join("b");
    solo.join("c");
    solo.agree("b");
    solo.agree("c");
    solo.node.config.view_settle = Some(Duration::ZERO);
    let child = TestNode::child_of_then_a("a");
    let released = ReportPhase::Released { to: boot("c"), lineage: None };
    solo.report_of("b", &child, Version::of(1, boot("b"), None), released);
    solo.start(spec(&child)).unwrap();
    solo.owned("b", &OwnedKey::Report(id(&child)), None);
    solo.advance(Duration::from_millis(200));
    assert_eq!(solo.published(&child), None);
    solo.advance(Duration::from_millis(50));
    assert_eq!(solo.published(&child), Some(ReportPhase::Starting));
}

#[test]
fn member_that_has_just_yielded_waits_before_it_takes_a_release() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.report("b", &child, ReportPhase::Running);
    solo.exit(&child, ExitReason::Normal);
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    assert_eq!(solo.published(&child), None, "the owner may have found an orphan");
    solo.advance(REPORT_WAIT);
    assert_eq!(solo.published(&child), Some(ReportPhase::Starting));
}

#[test]
fn replacement_starts_where_the_child_ran() {
    let mut solo = bounded();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join_with_weight("b", 1);
    let specs = vec![with_other_args(spec(&child))];
    solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
    solo.leaves(&child, b"7");
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"7"[..]));
}

#[test]
fn spec_that_contradicts_its_group_is_rejected_unless_the_whole_group_changes() {
    let rules: [fn(ChildSpec, &str) -> ChildSpec; 2] =
        [|it, value| it.spread_by("g", value), |it, value| it.colocate("g").require("l", value)];
    for rule in rules {
        let mut solo = TestNode::new();
        solo.start(rule(spec("x"), "old")).unwrap();
        let error = solo.start(rule(spec("y"), "new")).unwrap_err().to_string();
        assert!(["\"x\"", "old", "new"].iter().all(|part| error.contains(part)), "{error}");
        solo.start(rule(spec("y"), "old")).unwrap();
        let specs = vec![rule(spec("x"), "new"), rule(spec("y"), "new")];
        solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
        solo.start(rule(spec("z"), "new")).unwrap();
    }
}

#[test]
fn cost_counts_towards_the_load() {
    let mut solo = bounded();
    solo.start(spec("heavy").cost(9)).unwrap();
    assert!(solo.placement_reasons("heavy").contains("a has a load of 9,"));
}

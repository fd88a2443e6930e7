//! Busy guards and label changes (R30).

use std::num::NonZeroU32;

use super::*;
use crate::spec::{Handover, Restart};

/// Requests a guard and returns whether it was granted.
fn take_guard(solo: &mut TestNode, child: &str) -> bool {
    solo.input(Input::ChildBusy { child: id(child), run: solo.run_of(child), number: 1 });
    std::mem::take(&mut solo.grants) == 1
}

fn drop_guard(solo: &mut TestNode, child: &str) {
    solo.input(Input::ChildIdle { child: id(child), run: solo.run_of(child) });
}

/// Returns a node with a busy child that would belong to `b`.
fn busy(handover: Handover) -> (TestNode, String) {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.start(spec(&child).handover(handover)).unwrap();
    solo.ready(&child);
    solo.published.clear();
    assert!(take_guard(&mut solo, &child));
    assert!(solo.published.is_empty(), "a guard causes no traffic");
    (solo, child)
}

#[test]
fn move_waits_for_the_guard_and_wins_against_the_next_one() {
    for handover in [Handover::StopFirst, Handover::StartFirst] {
        let (mut solo, child) = busy(handover);
        solo.join("b");
        solo.want("b", &child);
        if handover == Handover::StartFirst {
            solo.report("b", &child, ReportPhase::Running);
        }
        solo.advance(Duration::from_secs(3_600));
        assert!(solo.stopped.is_empty());
        assert_eq!(
            solo.node.inspect().explain(&id(&child)).unwrap().busy_on,
            Some(member_id("a").name)
        );
        drop_guard(&mut solo, &child);
        assert_eq!(solo.stopped[0].2, StopReason::Moving { to: member_id("b").name });
        assert!(!take_guard(&mut solo, &child));
    }
}

#[test]
fn drain_waits_until_its_deadline_and_lists_what_it_interrupts() {
    let (mut solo, child) = busy(Handover::StopFirst);
    solo.running("quick");
    assert!(take_guard(&mut solo, "quick"));
    solo.drain_me();
    solo.advance(Duration::from_secs(59));
    assert!(solo.stopped.is_empty());
    drop_guard(&mut solo, "quick");
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.stopped.len(), 2);
    assert_eq!(solo.node.inspect().interrupted(), [id(&child)]);
}

#[test]
fn draining_member_grants_guards_only_to_temporary_children() {
    let mut solo = TestNode::new();
    solo.running("moves");
    solo.start(spec("stays").restart(Restart::Temporary)).unwrap();
    solo.join("b");
    solo.drain_me();
    assert!(!take_guard(&mut solo, "moves"));
    assert!(take_guard(&mut solo, "stays"));
}

#[test]
fn guard_delays_neither_a_termination_nor_a_restart() {
    for request in [Request::Terminate, Request::Restart] {
        let (mut solo, child) = busy(Handover::StopFirst);
        solo.request(request(id(&child)));
        assert_eq!(solo.stopped.len(), 1);
    }
}

#[test]
fn guard_ends_with_its_run() {
    let (mut solo, child) = busy(Handover::StopFirst);
    solo.join("b");
    solo.want("b", &child);
    solo.exit(&child, ExitReason::Aborted);
    assert!(matches!(solo.published(&child), Some(ReportPhase::Released { .. })));
}

#[test]
fn busy_child_does_not_hold_up_other_moves() {
    let mut solo = TestNode::with(&Config { max_moves: NonZeroU32::MIN, ..Config::default() });
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    solo.learn_of_remote(spec("x"));
    solo.learn_of_remote(spec("y"));
    assert!(solo.wants("x") && !solo.wants("y"));
    let version = solo.node.inspect().record(&id("x")).unwrap().0.version;
    let mut busy = Report::unpack(&report(version, ReportPhase::Running)).unwrap();
    let stop = wire::PendingStop { is_announced: false, delay: Some(StopDelay::Busy) };
    busy.more = Some(Box::new(wire::More { stop, ..wire::More::default() }));
    solo.owned("b", &OwnedKey::Report(id("x")), Some(busy.pack().unwrap()));
    assert!(solo.wants("x") && solo.wants("y"));
    assert_eq!(solo.node.inspect().explain(&id("x")).unwrap().busy_on, Some(member_id("b").name));
}

fn relabel(solo: &mut TestNode, mut spec: ChildSpec, mode: StartMode) {
    spec.labels.insert("revision".to_owned(), solo.next_request.to_string());
    solo.request(Request::Start { specs: vec![spec], mode, all_or_nothing: false });
}

#[test]
fn change_of_only_the_grace_period_applies_to_the_next_stop_and_repeats_no_run() {
    let grace = Shutdown::Grace(Duration::from_secs(60));
    let replace = |solo: &mut TestNode, spec| {
        let mode = StartMode::Replace;
        solo.request(Request::Start { specs: vec![spec], mode, all_or_nothing: false });
    };

    for restart in [Restart::Permanent, Restart::Transient, Restart::Temporary] {
        let mut solo = TestNode::new();
        let job = spec("x").restart(restart);
        solo.start(job.clone()).unwrap();
        solo.ready("x");
        replace(&mut solo, job.clone().shutdown(Shutdown::Immediate));
        replace(&mut solo, job.clone().shutdown(grace));
        assert_eq!((solo.started.len(), solo.stopped.len()), (1, 0), "{restart:?}");

        replace(&mut solo, with_other_args(job));
        assert_eq!(solo.shutdown, Some(grace), "{restart:?}");
    }
}

#[test]
fn label_change_neither_interrupts_nor_repeats_a_run() {
    for restart in [Restart::Transient, Restart::Temporary] {
        let mut solo = TestNode::new();
        let job = spec("x").restart(restart);
        solo.start(job.clone()).unwrap();
        solo.ready("x");
        relabel(&mut solo, job.clone(), StartMode::Replace);
        relabel(&mut solo, job, StartMode::StartOrReplace);
        assert_eq!(solo.node.inspect().child(&id("x")).unwrap().labels["revision"], "2");
        solo.exit("x", ExitReason::Normal);
        solo.advance(Duration::from_secs(100));
        assert_eq!((solo.started.len(), solo.stopped.len(), solo.status("x")), (1, 0, None));
    }
}

#[test]
fn label_change_does_not_hide_a_skipped_restart_or_stop() {
    for request in [Request::Terminate, Request::Restart] {
        let mut holder = TestNode::new();
        let mut writer = TestNode::new();
        holder.running("x");
        writer.running("x");
        writer.request(request(id("x")));
        relabel(&mut writer, spec("x"), StartMode::StartOrReplace);
        holder.event(membership::Event::Shared(writer.store.into_iter().collect()));
        assert_eq!(holder.stopped.len(), 1);
    }
}

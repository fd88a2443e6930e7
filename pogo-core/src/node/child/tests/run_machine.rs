//! The phases of an instance.

use super::*;

#[test]
fn start_needs_its_report() {
    let mut it = Fixture::new(ME);
    it.with(run::prepare);
    assert!(it.has(|it| matches!(it, Effect::ReportChanged)));
    assert!(!it.child.needs().unwrap().is_met());
    it.with(run::on_report_published);
    assert!(it.child.needs().unwrap().is_met());
}

#[test]
fn failed_run_is_retried_and_its_late_inputs_are_ignored() {
    let (mut it, first) = Fixture::running();
    it.exit(first, ExitReason::Failed("error".into()), None);
    assert!(matches!(it.phase(), Phase::Backoff { until } if *until > it.now.mono));
    it.with(run::retry);
    let second = it.launch();
    it.with(|view| run::on_stuck(view, first));
    it.exit(first, ExitReason::Aborted, None);
    assert!(matches!(it.phase(), Phase::Running { run, .. } if *run == second));
}

#[test]
fn move_releases_the_child_only_after_its_state_is_stored() {
    let (mut it, run) = Fixture::running();
    it.with(|view| run::request_stop(view, StopCause::Moving { to: PEER }));
    // A stuck run remembers why it was stopped.
    it.with(|view| run::on_stuck(view, run));
    it.exit(run, ExitReason::Normal, Some("1"));
    assert_eq!(it.child.exporting(), Some(AfterExport::Release { to: PEER }));
    it.store(&it.write().unwrap());
    assert!(matches!(it.phase(), Phase::Released { to: PEER, lineage: Some(_), until: None }));
}

#[test]
fn finished_run_is_reported_until_its_completion_is_stored() {
    let (mut it, run) = Fixture::running();
    let end = RunEnd { reason: ExitReason::Normal, finished: true, state: None };
    it.with(|view| run::on_exited(view, run, end));
    assert!(matches!(it.phase(), Phase::Done { until: None }));
    let (put, write) = it.write().unwrap();
    it.with(|view| responses::on_written(view, write, &put.record));
    assert!(matches!(it.phase(), Phase::Done { until: Some(_) }));
}

#[test]
fn first_attempt_reads_the_state_after_a_resumed_backoff() {
    let (mut it, run) = Fixture::running();
    it.exit(run, ExitReason::Failed("error".into()), None);
    it.with(|view| run::remove(view, DropReason::Superseded));
    it.with(run::prepare);
    assert!(matches!(it.phase(), Phase::Backoff { .. }));
    it.with(run::retry);
    assert!(it.has(|it| matches!(it, Effect::ReadState(_))));
}

//! Tests of the scheduler's decisions. Times are in seconds after a midnight.

use std::collections::BTreeSet;

use serde_json::json;

use super::*;
use crate::{Missed, Outcome::*, Overlap, record::from_millis};

const DAY: u64 = 86_400;
const MIDNIGHT: u64 = 20_000 * DAY;
const GRACE: Duration = Duration::from_secs(40);

fn at(second: u64) -> Now {
    Now { wall: from_millis((MIDNIGHT + second) * 1_000), mono: Duration::from_secs(second) }
}

fn second(time: SystemTime) -> u64 {
    to_millis(time) / 1_000 - MIDNIGHT
}

fn every(seconds: u64) -> Schedule {
    Schedule::new(&format!("@every {seconds}s")).unwrap()
}

/// Starts an instance from the JSON of `state`.
fn resume<'a>(schedule: &'a Schedule, state: &impl serde::Serialize, now: u64) -> Machine<'a> {
    let state = serde_json::from_value(json!(state)).unwrap();
    Machine::resume(schedule, Shutdown::Grace(GRACE), state, at(now))
}

fn new(schedule: &Schedule) -> Machine<'_> {
    resume(schedule, &ScheduleState::default(), 0)
}

impl Machine<'_> {
    fn prepare_at(&mut self, now: u64) {
        self.advance(at(now));
        self.prepare(&"a".parse().unwrap());
        self.take_checkpoint();
    }

    /// Launches the next run, and returns its due time.
    fn start_at(&mut self, now: u64) -> Option<u64> {
        self.prepare_at(now);
        self.checkpoint_stored();
        self.launch().map(second)
    }

    fn end_at(&mut self, now: u64, end: End) {
        self.advance(at(now));
        self.finish(end, Vec::new());
    }

    /// Completes all runs that are due.
    fn run_all_at(&mut self, now: u64) -> Vec<u64> {
        std::iter::from_fn(|| self.start_at(now).inspect(|_| self.end_at(now, End::Completed)))
            .collect()
    }

    fn outcomes(&self) -> Vec<(u64, Outcome, u64)> {
        let runs = self.progress.clone().into_history().runs;
        runs.iter().rev().map(|run| (second(run.due), run.outcome, run.count)).collect()
    }
}

#[test]
fn run_is_launched_only_when_it_is_due_and_stored() {
    let schedule = every(60);
    let mut machine = new(&schedule);
    assert_eq!(machine.start_at(59), None);
    assert_eq!(machine.timeout(), Duration::from_secs(1));
    machine.prepare_at(60);
    assert_eq!(machine.launch(), None);
    machine.checkpoint_stored();
    assert_eq!(machine.launch(), Some(at(60).wall));
    assert_eq!(machine.launch(), None);
}

#[test]
fn slow_catch_up_runs_every_missed_run_even_across_a_move() {
    for overlap in [Overlap::Skip, Overlap::Wait, Overlap::Kill] {
        let schedule = every(1).missed(Missed::Skip).overlap(overlap);
        let mut state = new(&schedule).state();
        for due in 1..=8 {
            let now = 3 + 5 * due;
            let mut machine = resume(&schedule, &state, now);
            assert_eq!(machine.start_at(now), Some(due), "{overlap:?}");
            machine.end_at(now + 5, End::Completed);
            state = machine.state();
        }
    }
}

#[test]
fn missed_runs_are_caught_up_once_or_skipped() {
    let schedule = every(60);
    let state = new(&schedule).state();
    let mut machine = resume(&schedule, &state, 330);
    assert_eq!(machine.outcomes(), [(60, Skipped, 4), (300, Delayed, 1)]);
    assert_eq!(machine.run_all_at(330), [300]);
    assert_eq!(resume(&every(60).missed(Missed::Skip), &state, 330).outcomes(), [(60, Skipped, 5)]);
}

#[test]
fn successor_reports_an_interrupted_run_and_repeats_it_unless_retry_is_off() {
    for (schedule, repeated) in [(every(60).retry(false), vec![]), (every(60), vec![60])] {
        let schedule = schedule.missed(Missed::Skip);
        let mut crashed = new(&schedule);
        crashed.start_at(60);
        let mut machine = resume(&schedule, &crashed.state(), 90);
        assert_eq!(machine.events[0].outcome, Interrupted);
        assert!(machine.problem().unwrap().contains(NO_RESULT));
        assert_eq!(machine.run_all_at(90), repeated);
        assert_eq!(resume(&schedule, &machine.state(), 91).events, []);
    }
}

#[test]
fn stop_leaves_a_prepared_run_to_the_successor() {
    let schedule = every(60);
    let mut machine = new(&schedule);
    machine.prepare_at(60);
    machine.stop("drained");
    assert_eq!(machine.start_at(60), None);
    assert_eq!(resume(&schedule, &machine.state(), 61).run_all_at(61), [60]);
}

#[test]
fn member_that_shuts_down_leaves_a_due_run_to_its_successor() {
    for (missed, stop) in [(Missed::RunOnce, 120), (Missed::Skip, 66)] {
        let schedule = every(60).missed(missed);
        let mut machine = new(&schedule);
        machine.prepare_at(60);
        machine.defer_runs();
        assert_eq!((60..=stop).find_map(|now| machine.start_at(now)), None);

        machine.stop("drained");
        assert_eq!(resume(&schedule, &machine.state(), stop).start_at(stop), Some(60));
    }
}

#[test]
fn slow_shutdown_makes_the_schedule_miss_no_run() {
    for missed in [Missed::RunOnce, Missed::Skip] {
        for interval in [1, 30] {
            let schedule = every(interval).missed(missed);
            let mut machine = new(&schedule);
            machine.defer_runs();

            let started: Vec<_> = (0..=90).flat_map(|now| machine.run_all_at(now)).collect();
            let expected: Vec<_> = (1..=90 / interval).map(|number| number * interval).collect();
            assert_eq!(started, expected, "{missed:?}");
        }
    }
}

#[test]
fn changed_schedule_owes_only_the_due_times_that_both_expressions_name() {
    let state = new(&every(4)).state();
    assert_eq!(resume(&every(6), &state, 19).run_all_at(19), [12]);
    assert_eq!(resume(&every(5), &state, 19).outcomes(), []);

    let zoned = Schedule::lenient("*/4 * * * * *", Some("Asia/Tokyo")).unwrap();
    assert_eq!(resume(&every(6), &new(&zoned).state(), 19).run_all_at(19), [12]);
}

#[test]
fn changed_schedule_applies_the_missed_policy_to_what_it_owes() {
    let state = new(&every(60)).state();
    for (missed, expected) in [
        (Missed::RunOnce, vec![(60, Skipped, 2), (180, Delayed, 1), (240, Delayed, 1)]),
        (Missed::Skip, vec![(60, Skipped, 3), (240, Delayed, 1)]),
    ] {
        assert_eq!(resume(&every(30).missed(missed), &state, 245).outcomes(), expected);
    }
}

#[test]
fn changed_schedule_keeps_a_waiting_run_only_if_it_names_its_due_time() {
    let old = every(60);
    let mut machine = new(&old);
    machine.prepare_at(60);
    machine.stop("drained");

    assert_eq!(resume(&every(30), &machine.state(), 61).run_all_at(61), [60]);
    assert_eq!(resume(&every(50), &machine.state(), 61).outcomes(), [(60, Skipped, 1)]);
}

#[test]
fn changed_schedule_repeats_the_run_that_its_deploy_has_interrupted() {
    let old = every(60);
    let mut machine = new(&old);
    machine.start_at(60);
    machine.stop("drained");
    machine.end_at(61, End::Stopped);

    assert_eq!(resume(&every(50), &machine.state(), 62).run_all_at(62), [60]);
}

#[test]
fn changed_schedule_repeats_nothing_on_a_member_whose_clock_is_behind() {
    let old = every(60);
    let changed = every(30);
    let mut machine = new(&old);
    assert_eq!(machine.run_all_at(60), [60]);

    for now in [40, 55] {
        let mut successor = resume(&changed, &machine.state(), now);
        assert_eq!(successor.start_at(60), None, "resumed at {now}");
        assert_eq!(successor.run_all_at(90), [90]);
    }
}

#[test]
fn changed_schedule_starts_an_owed_run_after_its_jitter() {
    let mut changed = every(50);
    changed.offset = Duration::from_secs(30);

    let mut machine = resume(&changed, &new(&every(100)).state(), 110);
    assert_eq!(machine.start_at(129), None);
    assert_eq!(machine.run_all_at(130), [100]);
}

#[test]
fn stored_expression_that_cannot_be_parsed_owes_nothing_and_keeps_its_history() {
    let old = every(60);
    let changed = every(30).retry(false);
    let mut machine = new(&old);
    machine.start_at(60);
    let mut state = machine.state();
    state.schedule = "@fortnightly None".to_owned();

    let mut machine = resume(&changed, &state, 200);
    assert_eq!(machine.run_all_at(210), [210]);
    assert_eq!(machine.outcomes()[0], (60, Interrupted, 1));
}

#[test]
fn nightly_job_runs_once_a_night_if_a_deploy_changes_the_rules_of_its_zone() {
    const HOUR: u64 = 3_600;
    let with_rules_of = |zone| {
        let mut schedule = Schedule::lenient("0 3 * * *", Some(zone)).unwrap();
        schedule.identity = "nightly".to_owned();
        schedule
    };
    let ahead = with_rules_of("Etc/GMT-2");
    let behind = with_rules_of("Etc/GMT-1");

    let mut machine = new(&ahead);
    assert_eq!(machine.run_all_at(HOUR), [HOUR]);
    for now in [HOUR + 60, 12 * HOUR] {
        let moved = resume(&behind, &machine.state(), now).state();
        let mut successor = resume(&behind, &moved, now);
        assert_eq!(successor.start_at(12 * HOUR), None);
        assert_eq!(successor.run_all_at(DAY + 2 * HOUR), [DAY + 2 * HOUR]);
    }

    let mut successor = resume(&ahead, &new(&behind).state(), HOUR + 60);
    assert_eq!(successor.run_all_at(12 * HOUR), [HOUR]);
}

#[test]
fn search_for_owed_due_times_is_bounded() {
    let years = 3_650 * DAY;
    let state = new(&every(1)).state();
    let changed = every(2).missed(Missed::Skip);

    let mut machine = resume(&changed, &state, years);
    assert_eq!(machine.run_all_at(years).last(), Some(&years));
    assert!(machine.progress.history.totals[&Skipped] <= 10_000);
}

#[test]
fn hung_run_blocks_the_schedule_visibly() {
    for (overlap, expected) in [
        (Overlap::Skip, vec![(120, Skipped, 3), (60, Running, 1)]),
        (Overlap::Wait, vec![(120, Skipped, 2), (60, Running, 1), (240, Delayed, 1)]),
    ] {
        let schedule = every(60).overlap(overlap);
        let mut machine = new(&schedule);
        machine.start_at(60);
        assert_eq!(machine.problem(), None);
        (61..250).for_each(|now| machine.advance(at(now)));
        assert_eq!(machine.outcomes(), expected);
        assert!(machine.problem().unwrap().contains("still active"));
        assert_eq!(json!(machine.status())["next"], schedule.cron.show(at(300).wall));
        machine.end_at(250, End::Completed);
        assert_eq!(machine.problem(), None);
    }
}

#[test]
fn store_outage_is_reported_and_follows_the_missed_policy() {
    for (missed, expected) in [(Missed::RunOnce, vec![240]), (Missed::Skip, vec![])] {
        let schedule = every(60).missed(missed);
        let mut machine = new(&schedule);
        (60..270).for_each(|now| machine.prepare_at(now));
        assert_eq!(machine.events[0].outcome, Delayed);
        assert!(machine.events.iter().all(|it| it.reason.as_ref().unwrap().contains("backend")));
        assert!(machine.problem().unwrap().contains("backend"));
        machine.checkpoint_stored();
        assert_eq!(machine.run_all_at(270), expected);
        assert_eq!(machine.outcomes().iter().map(|it| it.2).sum::<u64>(), 4);
    }
}

#[test]
fn every_way_of_stopping_a_run_grants_the_grace_period() {
    for (schedule, stops, outcome) in [
        (every(60).time_limit(Duration::from_secs(60)), false, TimedOut),
        (every(60).overlap(Overlap::Kill), false, Interrupted),
        (every(60), true, Interrupted),
    ] {
        let mut machine = new(&schedule);
        machine.start_at(60);
        assert_eq!(machine.grace_left(), None);
        machine.advance(at(120));
        if stops {
            machine.stop("drained");
        }
        assert_eq!(machine.grace_left(), Some(GRACE));
        machine.advance(at(160));
        assert_eq!(machine.grace_left(), Some(Duration::ZERO));
        machine.end_at(160, End::Stopped);
        assert!(machine.outcomes().contains(&(60, outcome, 1)));
    }
}

#[test]
fn schedule_continues_after_a_clock_error_and_repeats_nothing() {
    let schedule = Schedule::new("0 * * * *").unwrap();
    let mut machine = new(&schedule);
    assert_eq!(machine.run_all_at(3_600), [3_600]);
    assert_eq!(machine.run_all_at(DAY + 3_700), [DAY + 3_600]);
    let successor = resume(&schedule, &machine.state(), 3_704);
    for mut machine in [machine, successor] {
        let hours: Vec<_> = (0..=26)
            .flat_map(|hour| machine.run_all_at(hour * 3_600))
            .map(|due| due / 3_600)
            .collect();
        assert_eq!(hours, (2..=24).chain([26]).collect::<Vec<_>>());
    }
}

#[test]
fn queued_run_waits_for_a_clock_that_is_behind() {
    let schedule = every(60);
    let mut machine = new(&schedule);
    machine.advance(at(60));
    let successor = resume(&schedule, &machine.state(), 57);

    machine.prepare_at(60);
    machine.checkpoint_stored();
    let after_a_crash = resume(&schedule, &machine.state(), 57);

    for mut machine in [machine, successor, after_a_crash] {
        assert_eq!(machine.start_at(57), None);
        assert!(!machine.is_waiting());
        assert_eq!(machine.timeout(), Duration::from_secs(3));
        assert_eq!(machine.run_all_at(60), [60]);
    }
}

#[test]
fn repeated_run_waits_for_a_clock_that_is_far_behind_and_blocks_no_other() {
    let schedule = every(60);
    let mut machine = new(&schedule);
    machine.run_all_at(60);
    machine.run_all_at(120);
    machine.prepare_at(180);
    machine.checkpoint_stored();

    let mut successor = resume(&schedule, &machine.state(), 130);
    assert_eq!(successor.start_at(130), None);
    successor.trigger(&[1]);
    assert_eq!(successor.run_all_at(140).len(), 1);
    assert_eq!(successor.run_all_at(180), [180]);
}

#[test]
fn trigger_follows_the_overlap_policy_and_is_handled_once() {
    for (overlap, runs, grace) in [
        (Overlap::Skip, vec![], None),
        (Overlap::Wait, vec![6], None),
        (Overlap::Kill, vec![6], Some(GRACE)),
    ] {
        let schedule = every(60).overlap(overlap).retry(false);
        let mut machine = new(&schedule);
        machine.trigger(&[1]);
        assert_eq!(machine.start_at(0), Some(0));
        machine.advance(at(6));
        let raised: Vec<_> = (1..50).collect();
        machine.trigger(&raised);
        assert_eq!(machine.grace_left(), grace);
        let mut machine = resume(&schedule, &machine.state(), 30);
        assert_eq!(machine.run_all_at(30), runs);
        machine.trigger(&raised);
        assert_eq!(machine.run_all_at(60), [60]);
    }
}

#[test]
fn trigger_with_overlap_kill_replaces_a_run_that_is_being_checkpointed() {
    let schedule = every(60).overlap(Overlap::Kill);
    let mut machine = new(&schedule);
    machine.prepare_at(60);
    machine.advance(at(61));
    machine.trigger(&[1]);
    machine.checkpoint_stored();
    assert_eq!(machine.run_all_at(61), [61]);
    assert_eq!(machine.outcomes(), [(60, Skipped, 1), (61, Succeeded, 1)]);
}

#[test]
fn trigger_that_is_still_raised_after_a_crash_or_move_has_one_outcome() {
    let schedule = every(60).retry(false);
    let mut machine = new(&schedule);
    let unseen = machine.state();
    machine.trigger(&[1]);
    let queued = machine.state();
    machine.prepare_at(0);
    let maybe_launched = machine.state();
    machine.stop("drained");
    let moved = machine.state();
    let mut machine = resume(&schedule, &moved, 0);
    machine.run_all_at(0);
    for (state, runs, outcome) in [
        (unseen, 1, Succeeded),
        (queued, 1, Succeeded),
        (maybe_launched, 0, Interrupted),
        (moved, 1, Succeeded),
        (machine.state(), 0, Succeeded),
    ] {
        let mut successor = resume(&schedule, &state, 0);
        // The successor may receive the signal late.
        successor.trigger(&[]);
        successor.trigger(&[1]);
        assert_eq!(successor.run_all_at(0).len(), runs, "{state:?}");
        assert_eq!(successor.outcomes(), [(0, outcome, 1)], "{state:?}");
    }
}

#[test]
fn history_is_bounded_and_keeps_the_latest_failure() {
    let schedule = every(1);
    let mut machine = new(&schedule);
    machine.start_at(1);
    machine.finish(End::Failed("\"\0日".repeat(999)), vec!["disk full".to_owned()]);
    pogo_core::spec::AppStatus::new(&machine.status()).unwrap();
    (2..=30).for_each(|now| assert_eq!(machine.run_all_at(now), [now]));
    assert_eq!(machine.problem(), None);
    let history = machine.progress.history;
    assert_eq!((history.runs.len(), history.totals), (20, [(Succeeded, 29), (Failed, 1)].into()));
    assert_eq!(history.last_failure.unwrap().output, ["disk full"]);
}

#[test]
fn state_of_0_1_0_is_continued() {
    let old = |due: u64, last: u64, outcome: &str| {
        let due = to_millis(at(due).wall);
        let last = crate::record::rfc3339(at(last).wall);
        json!({"schedule": "* * * * * Some(\"UTC\")", "until": due, "begun": due,
            "last": {"due": last, "began": last, "took_ms": 0, "outcome": outcome}})
    };
    let schedule = Schedule::lenient("* * * * *", Some("UTC")).unwrap().retry(false);
    let mut machine = resume(&schedule, &old(120, 60, "ok"), 181);
    machine.start_at(181);
    assert_eq!(machine.outcomes(), [(60, Succeeded, 1), (120, Interrupted, 1), (180, Running, 1)]);
    assert_eq!(json!(machine.state())["last"], old(180, 120, "cut off")["last"]);
}

/// Runs a job that always fails, with a move every second. Returns the start, due time and number of each attempt.
fn failing_attempts(schedule: &Schedule, seconds: u64) -> Vec<(u64, u64, u32)> {
    let mut state = new(schedule).state();
    let mut attempts = Vec::new();
    for now in 0..seconds {
        let mut machine = resume(schedule, &state, now);
        while let Some(due) = machine.start_at(now) {
            attempts.push((now, due, machine.attempt()));
            machine.end_at(now, End::Failed("no luck".into()));
        }
        assert!(machine.progress.repeats.len() <= 20);
        state = machine.state();
    }
    attempts
}

#[test]
fn failed_run_gets_its_attempts_with_growing_delays_across_moves() {
    let expected = [(100, 100, 1), (110, 100, 2), (130, 100, 3), (200, 200, 1)];
    assert_eq!(failing_attempts(&every(100).attempts(3), 205), expected);
    assert_eq!(failing_attempts(&every(100), 199), [(100, 100, 1)]);
    assert_eq!(failing_attempts(&every(100).retry(true), 199), [(100, 100, 1)]);
}

#[test]
fn waiting_attempts_are_bounded_and_delay_no_due_time() {
    let attempts = failing_attempts(&every(1).attempts(u32::MAX), 100);
    let on_time = attempts.iter().filter(|(start, due, _)| start == due);
    assert_eq!(on_time.count(), 99);
}

#[test]
fn crash_uses_up_an_attempt_only_if_no_retry_is_left() {
    for (schedule, expected) in [
        (every(1_000), vec![1; 4]),
        (every(1_000).attempts(2), vec![1, 1, 1, 1, 2]),
        (every(1_000).attempts(2).retry(false), vec![1, 2]),
        (every(1_000).attempts(2).retry(true), vec![1; 8]),
    ] {
        let mut state = new(&schedule).state();
        let mut attempts = Vec::new();
        for now in (1_000..1_800).step_by(100) {
            let mut machine = resume(&schedule, &state, now);
            attempts.extend(machine.start_at(now + 50).map(|_| machine.attempt()));
            state = machine.state();
        }
        assert_eq!(attempts, expected);
    }
}

#[test]
fn success_or_a_lower_limit_ends_the_attempts() {
    let schedule = every(100).attempts(5).time_limit(Duration::from_secs(1));
    let mut machine = new(&schedule);
    machine.start_at(100);
    machine.end_at(102, End::Stopped);
    assert_eq!(machine.outcomes(), [(100, TimedOut, 1), (100, Delayed, 1)]);
    assert_eq!(resume(&every(100), &machine.state(), 150).start_at(150), None);

    assert_eq!(machine.run_all_at(112), [100]);
    assert_eq!(machine.start_at(199), None);
}

#[test]
fn jitter_differs_between_children_and_is_the_same_in_every_release() {
    let schedule = every(DAY).jitter(Duration::from_secs(600));
    let offset = |id: &str| schedule.for_child(&id.parse().unwrap()).offset;

    let minutes: BTreeSet<_> =
        (0..100).map(|it| offset(&format!("job/{it}")).as_secs() / 60).collect();
    assert_eq!(minutes, (0..10).collect());
    assert_eq!(offset("digest"), Duration::from_millis(391_958));
}

#[test]
fn jitter_delays_the_start_without_missing_or_repeating_a_due_time() {
    let plain = every(100).missed(Missed::Skip);
    let mut jittered = plain.clone();
    jittered.offset = Duration::from_secs(30);
    assert_eq!(failing_attempts(&jittered, 300), [(130, 100, 1), (230, 200, 1)]);

    // A deploy adds the jitter just after a run.
    let mut machine = new(&plain);
    assert_eq!(machine.run_all_at(100), [100]);
    let mut machine = resume(&jittered, &machine.state(), 105);
    assert_eq!(machine.start_at(130), None);
    assert_eq!(machine.start_at(229), None);
    assert_eq!(machine.timeout(), Duration::from_secs(1));
    assert_eq!(machine.run_all_at(230), [200]);
    assert_eq!(machine.progress.history.totals, [(Succeeded, 2)].into());
}

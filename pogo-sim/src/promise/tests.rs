use pogo_core::{
    id::{BootId, FencingToken, RequestId, RunId},
    time::WallTime,
};

use super::{UserEvent::*, *};

const SINGLETON: &str = "set backend=store\nset mode=strict\n0 boot m0\n0 boot m1\n9 fail c0\n";
const AVAILABLE: &str = "set backend=gossip\nset disks=true\n0 boot m0\n1 start m0 c0\n9 cut m0\n";
const FAULTLESS: &str = "0 boot m0\n0 boot m1\n1 start m0 c0\n9 drain m0 100ms\n";
const WIPE: &str =
    "set backend=store\nset mode=strict\n0 boot m0\n0 boot m1\n9000 store wipe\n60000 heal\n";

const A: Instance = Instance { process: BootId::from_random(1), run: RunId::new(1) };
const B: Instance = Instance { process: BootId::from_random(2), run: RunId::new(1) };

fn child() -> ChildId {
    "c0".parse().unwrap()
}

const fn started(instance: Instance, inherited: Option<u64>) -> UserEvent {
    Started { instance, token: None, inherited }
}

fn read(current: u64, forks: &[u64]) -> UserEvent {
    Read { current: Some(current), forks: forks.to_vec() }
}

/// Returns the checker after `events`, or the promise that they break.
fn judge(plan: &str, events: &[UserEvent]) -> Result<Promises, &'static str> {
    let mut promises = Promises::new(&plan.parse().unwrap());
    for event in events {
        promises.observe(&child(), event).map_err(|violation| violation.law)?;
    }
    Ok(promises)
}

/// Returns the promise that is broken if `later` follows two acknowledged checkpoints of `A`.
fn after_checkpoints(plan: &str, later: &[UserEvent]) -> Option<&'static str> {
    let earlier = [started(A, None), Wrote(A, 1), Acknowledged(1), Wrote(A, 2), Acknowledged(2)];
    judge(plan, &[&earlier, later].concat()).err()
}

/// Returns the promise that is broken if the child ends up as `listed`.
fn at_end(plan: &str, events: &[UserEvent], listed: Listed) -> Option<&'static str> {
    let holders = match &listed {
        Listed::Running(member) => vec![member.clone()],
        _ => Vec::new(),
    };
    let survey = Survey { listed: [listed].into(), holders, clock: WallTime::from_millis(100) };

    let verdict = judge(plan, events).unwrap().check_recovered(&child(), &survey);
    verdict.err().map(|violation| violation.law)
}

fn running() -> Listed {
    Listed::Running("m0".parse().unwrap())
}

/// Returns the events of requests that are applied one after another.
fn applied(changes: &[Change]) -> Vec<UserEvent> {
    let ids = (1..).map(RequestId::new);
    ids.zip(changes).flat_map(|(id, change)| [Requested(id, *change), Applied(id)]).collect()
}

#[test]
fn only_a_singleton_must_not_step_after_its_successor() {
    let overlap = [started(B, Some(2)), Stepped(A)];

    assert_eq!(after_checkpoints(SINGLETON, &overlap), Some(EXCLUSION));
    assert_eq!(after_checkpoints(SINGLETON, &[Stepped(A), started(B, Some(2))]), None);
    assert_eq!(after_checkpoints(AVAILABLE, &overlap), None);
    assert_eq!(after_checkpoints(FAULTLESS, &overlap), Some(DEPLOYS));
}

#[test]
fn token_of_another_process_must_be_higher() {
    let with_token = |instance, token| Started {
        instance,
        token: Some(FencingToken::new(token)),
        inherited: None,
    };
    let after_five = |next| judge(SINGLETON, &[with_token(A, 5), next]).err();

    assert_eq!(after_five(with_token(B, 6)), None);
    assert_eq!(after_five(with_token(Instance { run: RunId::new(2), ..A }, 5)), None);
    assert_eq!(after_five(with_token(B, 5)), Some(EXCLUSION));
    assert_eq!(after_five(started(B, None)), Some(EXCLUSION));
}

#[test]
fn singleton_inherits_every_acknowledged_checkpoint_and_no_refused_one() {
    for (later, broken) in [
        (vec![Wrote(A, 3), started(B, Some(3))], None),
        (vec![Wrote(A, 3), started(B, Some(2)), Wrote(B, 4), read(4, &[])], None),
        (vec![started(B, Some(1))], Some(DURABILITY)),
        (vec![LossReported, started(B, None)], Some(DURABILITY)),
        (vec![Wrote(A, 3), Refused(3), started(B, Some(3))], Some(DURABILITY)),
        (vec![Wrote(A, 3), started(B, Some(2)), Acknowledged(3), read(2, &[3])], Some(DURABILITY)),
    ] {
        assert_eq!(after_checkpoints(SINGLETON, &later), broken, "{later:?}");
    }
}

#[test]
fn available_child_has_each_checkpoint_in_a_fork_or_reports_its_loss() {
    let forked = |last: &[UserEvent]| {
        after_checkpoints(AVAILABLE, &[&[started(B, Some(1)), Wrote(B, 3)], last].concat())
    };

    assert_eq!(forked(&[read(3, &[2])]), None);
    assert_eq!(forked(&[Absorbed(2), read(3, &[])]), None);
    assert_eq!(forked(&[LossReported, read(3, &[])]), None);
    assert_eq!(forked(&[read(3, &[1])]), Some(DURABILITY));
    assert_eq!(
        forked(&[LossReported, Wrote(A, 4), Acknowledged(4), read(3, &[])]),
        Some(DURABILITY)
    );
}

#[test]
fn singleton_waits_for_its_operator_if_a_member_has_witnessed_the_loss() {
    let restart = [started(B, Some(1))];
    assert_eq!(after_checkpoints(WIPE, &restart), Some(DURABILITY));
    assert_eq!(after_checkpoints(WIPE, &[LossAccepted, started(B, Some(1))]), None);

    for (faults, broken) in [
        ("5000 crash m0 silent", Some(DURABILITY)),
        ("5000 crash m0 silent\n5000 crash m1 silent", None),
        ("9100 crash m0 silent", None),
        ("5000 pause m0 4100ms", None),
        ("90000 store wipe", None),
    ] {
        assert_eq!(after_checkpoints(&format!("{WIPE}{faults}"), &restart), broken, "{faults}");
    }
}

#[test]
fn latest_acknowledged_request_decides() {
    use Change::*;

    for (changes, expected) in [
        (&[Start][..], running()),
        (&[Start, Pause, Start], Listed::Paused),
        (&[Start, Pause, Resume], running()),
        (&[Start, Stop], Listed::Absent),
        (&[Start, Stop, Start], running()),
    ] {
        for listed in [running(), Listed::Paused, Listed::Absent] {
            let broken = (listed != expected).then_some(REQUESTS);
            assert_eq!(at_end(SINGLETON, &applied(changes), listed), broken, "{changes:?}");
        }
    }
}

#[test]
fn request_may_hold_until_it_is_refused() {
    let id = RequestId::new(9);
    let mut events = applied(&[Change::Start]);

    events.push(Requested(id, Change::Stop));
    assert_eq!(at_end(SINGLETON, &events, running()), None);
    assert_eq!(at_end(SINGLETON, &events, Listed::Absent), None);

    events.push(NotApplied(id));
    assert_eq!(at_end(SINGLETON, &events, Listed::Absent), Some(REQUESTS));
}

#[test]
fn partition_can_reorder_requests_but_not_drop_one() {
    use Change::*;

    assert_eq!(at_end(AVAILABLE, &applied(&[Start, Pause, Resume]), Listed::Paused), None);
    assert_eq!(at_end(AVAILABLE, &applied(&[Start, Pause, Start]), running()), Some(REQUESTS));
    assert_eq!(at_end(AVAILABLE, &applied(&[Start, Stop]), running()), Some(REQUESTS));
}

#[test]
fn alarm_fires_on_time_unless_it_is_replaced() {
    let [early, due] = [49, 50].map(WallTime::from_millis);
    let set = [applied(&[Change::Start]), vec![AlarmChanged(1, Some(due)), AlarmAcknowledged(1)]];
    let then = |later: &[UserEvent]| [&set.concat(), later].concat();
    let fired = AlarmFired { due, clock: due };

    assert_eq!(at_end(SINGLETON, &then(&[]), running()), Some(ALARMS));
    assert_eq!(at_end(SINGLETON, &then(&[AlarmChanged(2, None)]), running()), None);
    assert_eq!(judge(SINGLETON, &then(&[AlarmFired { due, clock: early }])).err(), Some(ALARMS));

    let cancelled = then(&[AlarmChanged(2, None), AlarmAcknowledged(2), fired.clone()]);
    assert_eq!(judge(SINGLETON, &cancelled).err(), Some(ALARMS));
    assert_eq!(at_end(SINGLETON, &then(&[fired]), running()), None);
}

#[test]
fn child_must_run_once_where_all_members_list_it() {
    let promises = judge(SINGLETON, &applied(&[Change::Start])).unwrap();

    for (listed, holders, broken) in [
        (vec![running()], &["m0"][..], None),
        (vec![running()], &["m0", "m1"], Some(RECOVERY)),
        (vec![running()], &[], Some(RECOVERY)),
        (vec![running(), Listed::Absent], &["m0"], Some(RECOVERY)),
        (vec![Listed::Unsettled("pending".to_owned())], &[], Some(RECOVERY)),
    ] {
        let holders = holders.iter().map(|name| name.parse().unwrap()).collect();
        let survey =
            Survey { listed: listed.into_iter().collect(), holders, clock: WallTime::default() };
        let verdict = promises.check_recovered(&child(), &survey);
        assert_eq!(verdict.err().map(|violation| violation.law), broken, "{survey:?}");
    }
}

#[test]
fn deploy_loses_no_handover_and_then_moves_nothing() {
    assert_eq!(after_checkpoints(FAULTLESS, &[HandedOver(A, 3), started(B, Some(3))]), None);
    assert_eq!(
        after_checkpoints(FAULTLESS, &[HandedOver(A, 3), started(B, Some(2))]),
        Some(DEPLOYS)
    );

    let mut promises = judge(FAULTLESS, &[started(A, None)]).unwrap();
    promises.set_settled(true);
    assert_eq!(promises.observe(&child(), &started(B, None)).unwrap_err().law, DEPLOYS);
}

#[test]
fn replacement_hides_the_old_state_from_later_starts_and_keeps_it_in_a_fork() {
    let after =
        |later: UserEvent| after_checkpoints(SINGLETON, &[Replacing(3), Replaced(3), later]);

    assert_eq!(after(started(B, Some(3))), None);
    assert_eq!(after(started(B, Some(2))), Some(DURABILITY));
    assert_eq!(after(read(3, &[2])), None);
    assert_eq!(after(read(3, &[1])), Some(DURABILITY));

    // A replacement that has not succeeded may have an effect or not.
    for state in [2, 3] {
        assert_eq!(after_checkpoints(SINGLETON, &[Replacing(3), started(B, Some(state))]), None);
    }
}

#[test]
fn move_interrupts_no_work_even_after_a_fault() {
    let began = [Began(A, Work::Guard), Began(A, Work::Request), Finished(A, Work::Guard)];
    let after = |later: &[UserEvent]| judge(AVAILABLE, &[&began, later].concat()).err();

    assert_eq!(after(&[Moving(A)]), Some(DEPLOYS));
    assert_eq!(after(&[Moving(B)]), None);
    assert_eq!(after(&[Finished(A, Work::Request), Moving(A)]), None);
}

#[test]
fn call_finds_the_child_unless_there_is_a_fault() {
    assert_eq!(after_checkpoints(FAULTLESS, &[NotFound]), Some(DEPLOYS));
    assert_eq!(after_checkpoints(AVAILABLE, &[NotFound]), None);
}

//! Reads, writes, fencing and acknowledgement.

use super::*;
use crate::{history::Entry, node::send_queue::Lookup};

fn checkpoint(it: &mut Fixture, run: RunId, number: u64) -> Option<(Put, ChildWrite)> {
    it.with(|view| state::on_checkpoint(view, run, number, number.to_string().into(), None));
    it.write()
}

/// Returns a checkpoint of another member's instance.
fn rival_checkpoint() -> Record {
    let mut rival = Fixture::new(PEER);
    rival.with(run::prepare);
    let run = rival.launch();
    checkpoint(&mut rival, run, 9).unwrap().0.record
}

#[test]
fn checkpoints_behind_a_write_share_the_next_one() {
    let (mut it, run) = Fixture::running();
    let first = checkpoint(&mut it, run, 1).unwrap();
    assert!(it.outputs().is_empty());
    assert_eq!((checkpoint(&mut it, run, 2), checkpoint(&mut it, run, 3)), (None, None));
    it.store(&first);
    assert!(matches!(it.outputs()[..], [Output::Checkpointed { number: 1, refusal: None, .. }]));
    let second = it.write().unwrap();
    assert_eq!(Entry::read(&second.0.record).unwrap().state().unwrap(), "3");
    it.store(&second);
    assert!(matches!(
        it.outputs()[..],
        [
            Output::Checkpointed { number: 2, refusal: None, .. },
            Output::Checkpointed { number: 3, refusal: None, .. }
        ]
    ));
}

#[test]
fn queued_checkpoint_and_alarm_change_share_one_entry() {
    let (mut it, run) = Fixture::running();
    let first = checkpoint(&mut it, run, 1).unwrap();
    let at = WallTime::from_millis(2_000_000);
    it.with(|view| state::on_alarm_change(view, run, 1, AlarmChange::At(at)));
    checkpoint(&mut it, run, 2);
    it.store(&first);
    let entry = Entry::read(&it.write().unwrap().0.record).unwrap();
    assert_eq!((entry.state().unwrap(), entry.alarm.unwrap().at), ("2".into(), Some(at)));
}

#[test]
fn fenced_instance_writes_neither_checkpoints_nor_alarms() {
    let (mut it, run) = Fixture::running();
    let record = rival_checkpoint();
    let fenced = it.with(|view| state::merge(view, state::Received::decode(&record).unwrap()));
    assert!(fenced.is_some());
    assert_eq!(checkpoint(&mut it, run, 1), None);
    assert!(matches!(it.outputs()[..], [Output::Checkpointed { refusal: Some(_), .. }]));
    it.with(|view| state::on_alarm_change(view, run, 1, AlarmChange::Cancel));
    assert_eq!(it.write(), None);
    assert!(matches!(it.outputs()[..], [Output::AlarmStored { refusal: Some(_), .. }]));
}

#[test]
fn fenced_run_is_stopped_before_its_queued_checkpoint_is_refused() {
    let (mut it, run) = Fixture::running();
    checkpoint(&mut it, run, 1);
    checkpoint(&mut it, run, 2);
    it.receive(&rival_checkpoint());
    assert!(matches!(
        it.outputs()[..],
        [Output::StopChild { .. }, Output::Checkpointed { number: 2, refusal: Some(_), .. }]
    ));
}

#[test]
fn refusal_after_an_ambiguous_attempt_is_an_unknown_outcome() {
    let (mut it, run) = Fixture::running();
    let Some((_, ChildWrite::State { sequence, .. })) = checkpoint(&mut it, run, 1) else {
        panic!("no write")
    };
    assert!(matches!(
        it.with(|view| state::on_failed(view, sequence, "timeout", true)),
        state::Retry::Needed
    ));
    it.with(|view| state::on_refused(view, sequence, "denied"));
    assert!(matches!(it.outputs()[..], [Output::CheckpointUnknown { number: 1, .. }]));
}

#[test]
fn final_state_that_keeps_failing_goes_to_the_next_attempt() {
    let (mut it, run) = Fixture::running();
    it.with(|view| run::request_stop(view, StopCause::Moving { to: PEER }));
    it.exit(run, ExitReason::Normal, Some("1"));
    let Some((_, ChildWrite::State { sequence, .. })) = it.write() else { panic!("no write") };
    let fail = |view: &mut ChildView<'_>| responses::on_state_failed(view, sequence, "full", false);
    assert!(it.with(fail));
    it.now.mono = it.now.mono + Duration::from_secs(1);
    assert!(!it.with(fail));
    it.with(run::launch);
    assert!(
        matches!(it.outputs()[..], [Output::StartChild(start)] if start.inherited == Some("1".into()))
    );

    // Once the run is ready, the state must not exist only in its memory.
    let run = it.child.local().unwrap().run().unwrap();
    it.with(|view| run::on_ready(view, run, None));
    let (put, _) = it.write().unwrap();
    assert_eq!(Entry::read(&put.record).unwrap().state().unwrap(), "1");
}

#[test]
fn only_the_latest_read_ends_the_wait_of_a_start() {
    let mut it = Fixture::new(ME);
    it.with(run::prepare);
    let reads = [(); 2].map(|()| {
        it.with(state::read);
        let [Effect::ReadState(Lookup::State { read, .. })] = it.effects[..] else {
            panic!("no read")
        };
        read
    });
    assert_eq!(reads.map(|read| it.with(|view| state::on_read(view, read, None))), [false, true]);
}

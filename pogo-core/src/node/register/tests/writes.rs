//! The record that one change or repair writes, given the known record.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::super::*;
use crate::{
    id::{BootId, ChildId, SetName},
    node::{
        features::sets::Manifest,
        wire::{Declaration, SpecRecord, Suspension},
    },
    record::{Record, Stage},
    spec::{Args, ChildSpec, Restart},
    time::Timestamp,
};

const BOOT: BootId = BootId::from_random(1);
const RETENTION: Duration = Duration::from_secs(60);

fn id() -> ChildId {
    "c".parse().unwrap()
}

fn set() -> SetName {
    "s".parse().unwrap()
}

fn spec(args: u64) -> Arc<ChildSpec> {
    Arc::new(ChildSpec::of_kind(id(), "k".parse().unwrap(), Args::from_value(&args.into())))
}

fn list(revision: u64) -> Arc<Declaration> {
    Arc::new(Declaration { set: Some(set()), revision: Some(revision), is_copy: false })
}

fn known(record: Record) -> Desired {
    let value = record.value.as_ref().map(|it| SpecRecord::read(it).unwrap());
    Desired::new(record, value, Timestamp::ZERO)
}

const fn writer(time: u64) -> Writer {
    Writer {
        boot: BOOT,
        time,
        lists_child: false,
        is_outranked: false,
        prior_grace: None,
        previous_end: None,
    }
}

fn written(intent: Intent<'_>, over: Option<&Desired>, time: u64) -> Desired {
    known(write(intent, over, &writer(time)).unwrap().0)
}

fn put(spec: &Arc<ChildSpec>, put: Put<'_>, over: &Desired) -> Desired {
    written(Intent::Put(spec, put), Some(over), over.version.written_at() + 100)
}

/// Returns the child that `revision` creates at `time`, with the arguments `args`.
fn declared(revision: u64, args: u64, time: u64) -> Desired {
    written(Intent::Put(&spec(args), Put::Declare(&list(revision))), None, time)
}

fn pruned(revision: u64, time: u64) -> Desired {
    written(Intent::Prune(&list(revision)), None, time)
}

/// Returns the repair of a member whose manifest has this revision, arguments and mark for pruning.
fn repair(
    ours: Option<&Desired>,
    incoming: &Desired,
    manifest: Option<(u64, Option<u64>, bool)>,
) -> Option<Desired> {
    let manifest = manifest.map(|(revision, args, prunes)| {
        let specs = Vec::from_iter(args.map(|it| Arc::unwrap_or_clone(spec(it))));
        let mut manifest = Manifest::new(revision, &specs, &[]);
        manifest.prunes = prunes;
        let record = manifest.to_put(&set(), None).record;
        (set(), (manifest, record))
    });
    let sets: BTreeMap<_, _> = manifest.into_iter().collect();
    let context = Context {
        id: &id(),
        is_ordered: false,
        has_history: true,
        retention: RETENTION,
        sets: &sets,
    };
    merge(ours, incoming, context).map(known)
}

#[test]
fn list_updates_a_child_but_starts_a_stopped_one() {
    let clock = |over: &Desired| put(&spec(2), Put::Declare(&list(2)), over).version.hlc;
    assert_eq!([declared(1, 1, 100), pruned(1, 100)].each_ref().map(clock), [100, 200]);
}

#[test]
fn list_adopts_a_finished_job_unless_it_changes_the_spec() {
    let job = known(finished(&declared(1, 1, 100), None, None).unwrap());
    let [same, changed] = [1, 2].map(|args| put(&spec(args), Put::Declare(&list(2)), &job));
    assert_eq!([same.stamp().stage, changed.stamp().stage], [Stage::Done, Stage::Live]);
    let copy = Declaration { is_copy: true, ..(*list(2)).clone() };
    let value = same.value().unwrap();
    assert_eq!((value.over, value.declaration.as_deref()), (Some(job.version), Some(&copy)));
}

#[test]
fn restart_or_another_kind_wakes_an_idle_child() {
    let asleep = known(idle(&declared(1, 1, 100), None, false, BOOT, 150).unwrap());
    let other = Arc::new(ChildSpec { kind: "other".parse().unwrap(), ..(*spec(1)).clone() });
    let changes = [(spec(2), Put::Replace), (spec(1), Put::Restart), (other, Put::Replace)];
    let suspensions =
        changes.map(|(spec, change)| put(&spec, change, &asleep).activation().unwrap().suspension);
    assert_eq!(suspensions, [Some(Suspension::Idle), None, None]);
}

#[test]
fn manual_change_keeps_the_set_but_only_the_same_spec_keeps_the_revision() {
    let child = declared(7, 1, 100);
    let declaration =
        |args, change| put(&spec(args), change, &child).value().unwrap().declaration.unwrap();
    assert_eq!(declaration(1, Put::Restart), list(7));
    assert_eq!(
        *declaration(2, Put::Replace),
        Declaration { set: Some(set()), ..Declaration::default() }
    );
}

#[test]
fn list_without_a_set_declares_only_jobs_that_are_in_no_set() {
    let plain = Arc::default();
    let job = Arc::new((*spec(2)).clone().restart(Restart::Transient));
    let set_of = |spec, over| {
        let value = written(Intent::Put(spec, Put::Declare(&plain)), over, 200).value().unwrap();
        value.declaration.map(|it| it.set.clone())
    };
    let service = spec(2);
    let member = declared(1, 1, 100);
    assert_eq!(set_of(&service, None), None);
    assert_eq!(set_of(&job, None), Some(None));
    assert_eq!(set_of(&job, Some(&member)), Some(Some(set())));
    assert_eq!(member.value().unwrap().declaration, Some(list(1)));
}

#[test]
fn combined_pause_names_the_record_that_it_replaces() {
    let child = declared(1, 1, 100);
    let paused = put(&spec(1), Put::Transition(Transition::Pause), &child);
    let replaced = written(Intent::Put(&spec(2), Put::Replace), Some(&child), 300);
    let combined = repair(Some(&paused), &replaced, None).unwrap();
    assert_eq!(combined.value().unwrap().over, Some(replaced.version));
}

#[test]
fn pause_does_not_apply_to_a_child_that_was_stopped_and_started_again() {
    let child = written(Intent::Put(&spec(1), Put::Start), None, 100);
    let paused = put(&spec(1), Put::Transition(Transition::Pause), &child);
    let stopped = written(Intent::Stop, Some(&child), 300);
    let is_paused = |replaced: Option<&Desired>, time| {
        let started = written(Intent::Put(&spec(2), Put::Start), replaced, time);
        let previous_end = started.previous_end();
        let writer = Writer { previous_end, ..writer(time + 1) };
        let restart = Intent::Put(&spec(2), Put::Restart);
        let restarted = known(write(restart, Some(&started), &writer).unwrap().0);
        repair(Some(&paused), &restarted, None).is_some()
    };

    assert!(is_paused(Some(&child), 400));
    assert!(!is_paused(Some(&stopped), 400));
    // The tombstone has been collected.
    assert!(!is_paused(None, 60_300));
}

#[test]
fn pause_applies_to_a_child_that_a_member_creates_again_within_the_retention() {
    let child = written(Intent::Put(&spec(1), Put::Start), None, 100);
    let paused = put(&spec(1), Put::Transition(Transition::Pause), &child);
    let is_paused = |time| {
        let created = written(Intent::Put(&spec(1), Put::Start), None, time);
        repair(Some(&paused), &created, None).is_some()
    };

    assert!(is_paused(400));
    assert!(!is_paused(60_300));
}

#[test]
fn only_an_older_list_is_undone() {
    let ours = declared(2, 2, 100);
    let is_undone = |incoming: Desired| repair(Some(&ours), &incoming, None).is_some();
    assert_eq!([1, 2, 3].map(|it| is_undone(declared(it, 9, 200))), [true, false, false]);
    assert_eq!([1, 2, 3].map(|it| is_undone(pruned(it, 200))), [true, false, false]);
}

#[test]
fn record_that_agrees_with_the_manifest_has_its_revision() {
    let ours = declared(1, 1, 100);
    let copy = repair(Some(&ours), &declared(2, 2, 200), Some((3, Some(1), true))).unwrap();
    let expected = Declaration { is_copy: true, ..(*list(3)).clone() };
    assert_eq!(copy.value().unwrap().declaration.as_deref(), Some(&expected));
    // An older tombstone agrees only with a manifest that lacks the child and prunes.
    let is_undone =
        |manifest| repair(Some(&declared(2, 2, 100)), &pruned(1, 200), Some(manifest)).is_some();
    assert_eq!([(3, None, true), (3, None, false)].map(is_undone), [false, true]);
}

#[test]
fn child_that_a_newer_list_lacks_is_pruned_again() {
    let tombstone = repair(None, &declared(1, 1, 100), Some((2, None, true))).unwrap();
    assert_eq!(tombstone.version.pruned_by(&set()), Some(2));
}

#[test]
fn creation_by_an_unaware_member_does_not_undo_a_change() {
    let restarted = put(&spec(1), Put::Restart, &declared(1, 1, 100));
    let copy = repair(Some(&restarted), &declared(1, 1, 500), None).unwrap();
    assert_eq!(copy.value().unwrap().restarts_asked, 1);
}

#[test]
fn repair_keeps_the_pause_of_the_record_that_it_undoes() {
    let paused = put(&spec(1), Put::Transition(Transition::Pause), &declared(1, 1, 200));
    let copy = repair(Some(&declared(2, 2, 100)), &paused, None).unwrap();
    assert_eq!(copy.activation().unwrap().suspension, Some(Suspension::Paused));
}

#[test]
fn end_of_a_life_survives_a_concurrent_restart_or_start() {
    let start = |over, time| written(Intent::Put(&spec(1), Put::Start), over, time);
    let first = known(
        idle(&start(None, 100), Some(crate::id::StateSequence::new(5)), false, BOOT, 150).unwrap(),
    );
    let stop = written(Intent::Stop, Some(&first), 200);
    let second = start(Some(&stop), 300);
    let restart = written(Intent::Put(&spec(1), Put::Restart), Some(&first), 400);
    for (ours, incoming) in
        [(&restart, &second), (&stop, &start(None, 400)), (&second, &start(None, 400))]
    {
        let winner = repair(Some(ours), incoming, None).unwrap();
        assert!(winner.life().excludes(first.life()) && winner.stamp() > incoming.stamp());
        assert_eq!(winner.activation().unwrap().state, None);
    }
}

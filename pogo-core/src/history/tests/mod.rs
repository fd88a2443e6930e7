//! Tests of the order of entries, and of what members do with them.

mod completions;
mod entries;
mod model;
mod replicas;

use bytes::Bytes;

use super::*;
use crate::{
    history::StateRecord,
    id::{BootId, Kind, StateSequence},
    record::Version,
};

const FIRST_LIFE: Life = Life { after: None, at: SpecPosition(100, 100) };
const SECOND_LIFE: Life = Life { after: Some(SpecPosition(101, 101)), at: SpecPosition(102, 102) };
const OBSERVER: Observer =
    Observer { life: FIRST_LIFE, is_live: true, keeps_value: true, defers_to_store: false };

fn target(current: &Entry) -> Target<'_> {
    let stored = Some(entry::live(current.version));
    Target { kind: kind(), life: FIRST_LIFE, stored, current: Some(current), announced: 0 }
}

fn kind() -> Kind {
    Kind::new("k").unwrap()
}

fn replica_of(entry: Option<&Entry>) -> Replica {
    let mut replica = Replica::default();
    if let Some(entry) = entry {
        replica.observe(entry::live(entry.version), Some(entry.clone()), OBSERVER);
    }
    replica
}

const fn author(boot: u128) -> Author {
    Author { boot: BootId::from_random(boot), launched: 0, early_crashes: 0 }
}

fn draft(step: Step) -> Draft {
    Draft {
        kind: kind(),
        life: FIRST_LIFE,
        step,
        needs_quorum: false,
        state: "7".into(),
        alarm: Alarm::default(),
    }
}

/// Returns the last entry of an instance on the member `boot` that starts from `replica` and takes `steps`.
fn run_on(replica: &mut Replica, boot: u128, steps: &[Step]) -> Entry {
    let mut writer = Writer::new(replica, FIRST_LIFE);
    let entries = steps.iter().map(|step| {
        let entry = writer.append(replica, draft(*step), author(boot), replica.stamp()).unwrap();
        writer.acknowledge(&entry);
        replica.observe(entry::live(entry.version), Some(entry.clone()), OBSERVER);
        entry
    });
    entries.collect::<Vec<_>>().pop().unwrap()
}

fn run(from: Option<&Entry>, boot: u128, steps: &[Step]) -> Entry {
    run_on(&mut replica_of(from), boot, steps)
}

fn legacy(lineage: u64, is_checkpoint: bool, hlc: u64) -> Entry {
    let lineage = StateSequence::new(lineage);
    let record =
        StateRecord { kind: kind(), lineage, absorb_by: None, state: "7".into(), is_checkpoint };
    let value = record.pack().unwrap();
    Entry::decode(Version::of(hlc, BootId::from_random(9), Some(&value)), &value).unwrap().0
}

/// Asserts that `winner` replaces `loser`, both by history and by stamp.
fn assert_wins(winner: &Entry, loser: &Entry) {
    assert!(winner.history.replaces(&loser.history) && !loser.history.replaces(&winner.history));
    assert!(winner.version > loser.version);
}

#[test]
fn one_checkpoint_outranks_any_number_of_handovers() {
    let mut handed_over = run(None, 1, &[Step::Final(Content::Handover)]);
    for boot in 2..50 {
        handed_over = run(Some(&handed_over), boot, &[Step::Final(Content::Handover)]);
    }
    assert_wins(&run(None, 99, &[Step::Checkpoint]), &handed_over);
}

#[test]
fn successor_outranks_the_unacknowledged_checkpoint_of_a_crashed_holder() {
    let base = run(None, 1, &[Step::Checkpoint]);
    for boot in 3..20 {
        let mut replica = replica_of(Some(&base));
        replica.note_failover();
        assert_wins(
            &run_on(&mut replica, boot, &[Step::Checkpoint]),
            &run(Some(&base), 2, &[Step::Checkpoint]),
        );
    }
}

#[test]
fn child_that_stays_on_one_member_needs_one_branch() {
    let mut replica = Replica::default();
    let first = run_on(&mut replica, 1, &[Step::Checkpoint]);
    let last = (0..100)
        .map(|_| run_on(&mut replica, 1, &[Step::Checkpoint]))
        .collect::<Vec<_>>()
        .pop()
        .unwrap();
    assert!(last.history.ancestors.is_empty() && last.history.contains(&first.history));
}

#[test]
fn ancestry_is_bounded_and_a_forgotten_ancestor_is_retained() {
    let first = run(None, 1, &[Step::Checkpoint]);
    let last =
        (2..100).fold(first.clone(), |from, boot| run(Some(&from), boot, &[Step::Checkpoint]));
    assert!(last.value.as_ref().unwrap().len() < 160);
    assert_wins(&last, &first);
    assert!(last.history.has_diverged_from(&first.history));
}

#[test]
fn history_continues_across_records_of_an_older_release() {
    let old = legacy(100, true, 5_000);
    let new = run(Some(&old), 1, &[Step::Checkpoint]);
    assert_wins(&new, &old);
    assert!(new.history.contains(&legacy(99, true, 4_999).history));
    assert_wins(&legacy(102, true, 9_000), &new);
    // An older member has started the child empty, with a later launch time.
    let mut replica = replica_of(Some(&new));
    let empty = legacy(1, true, 9_000);
    replica.observe(entry::live(empty.version), Some(empty.clone()), OBSERVER);
    let (repair, _) = replica.repair(FIRST_LIFE, false).unwrap();
    assert!(repair.stamp.version > empty.version && repair.value == new.value);
}

#[test]
fn older_release_reads_an_entry_as_its_own_record() {
    let read = |step| StateRecord::unpack(run(None, 1, &[step]).value.as_ref().unwrap()).unwrap();
    let checkpoint = read(Step::Checkpoint);
    assert!(checkpoint.is_checkpoint && checkpoint.absorb_by.is_none() && checkpoint.state == "7");
    let handover = read(Step::Final(Content::Handover));
    assert!(!handover.is_checkpoint && handover.absorb_by.is_none());
    // It inherits no handover that names a recipient.
    let empty = read(Step::Final(Content::Empty));
    assert!(!empty.is_checkpoint && empty.absorb_by.is_some());
}

#[test]
fn member_without_a_copy_marks_a_lost_checkpoint_for_later_members() {
    let checkpoint = run(None, 1, &[Step::Checkpoint]);
    let mut witness = Replica::default();
    witness.observe(
        entry::live(checkpoint.version),
        Some(checkpoint.clone()),
        Observer { keeps_value: false, ..OBSERVER },
    );
    witness.observe_absence();
    let marker = Entry::read(&witness.repair(FIRST_LIFE, true).unwrap().0).unwrap();
    assert_wins(&checkpoint, &marker);
    let later = replica_of(Some(&marker));
    assert!(later.inheritance(FIRST_LIFE, &kind()).is_lost);
    assert!(!later.inheritance(SECOND_LIFE, &kind()).is_behind);
}

#[test]
fn decision_outranks_a_longer_history() {
    let short = run(None, 1, &[Step::Checkpoint]);
    let long = run(None, 2, &[Step::Checkpoint; 5]);
    let author = BootId::from_random(3);
    let record = decide(Some(&short), target(&long), author);
    let chosen = Entry::read(&record.unwrap()).unwrap();
    assert_wins(&chosen, &run(Some(&long), 2, &[Step::Checkpoint; 50]));
    assert!(chosen.history.contains(&short.history));
}

#[test]
fn restore_replaces_a_shorter_history_and_retains_the_loser() {
    let short = run(None, 1, &[Step::Checkpoint]);
    let long = run(None, 2, &[Step::Checkpoint; 5]);
    let merge = |saved: &Entry, stored: &Entry, life| {
        restore(&saved.to_record().unwrap(), stored.to_record().as_ref(), life)
    };
    let record = long.to_record().unwrap();
    assert_eq!(
        merge(&long, &short, FIRST_LIFE),
        Restore::Replace { record, loser: Some(short.clone()) }
    );
    assert_eq!(merge(&short, &long, FIRST_LIFE), Restore::Retain(short.clone()));
    assert_eq!(
        merge(&long, &run(Some(&long), 3, &[Step::Checkpoint]), FIRST_LIFE),
        Restore::Unchanged
    );
    assert_eq!(merge(&long, &short, SECOND_LIFE), Restore::Unchanged);
}

#[test]
fn only_a_single_skipped_write_to_a_quorum_counts_as_unacknowledged() {
    let parent = run(None, 1, &[Step::Checkpoint]);
    let successor = run(Some(&parent), 3, &[Step::Checkpoint; 3]).history;
    for (writes, is_unacknowledged) in [(1, true), (2, false)] {
        let mut loser = run(Some(&parent), 2, &vec![Step::Checkpoint; writes]).history;
        assert!(!successor.has_skipped_write(&loser));
        loser.origin = order::Origin::Quorum;
        assert_eq!(successor.has_skipped_write(&loser), is_unacknowledged);
    }
}

//! The stamps, ancestry and order of single entries.

use super::{
    super::{
        entry::{deleted_until, deletion_of, live},
        order::Position,
    },
    *,
};
use crate::{
    history::{StateSummary, state_key},
    record::Record,
    time::WallTime,
};

const HANDOVER: Step = Step::Final(Content::Handover);
const OPERATOR: BootId = BootId::from_random(3);
const NOW: WallTime = WallTime::from_millis(12_345);

fn tombstone(version: Version) -> Record {
    Record { stamp: live(version), value: None }
}

fn chosen_over(chosen: &Entry, current: &Entry) -> Entry {
    Entry::read(&decide(Some(chosen), target(current), OPERATOR).unwrap()).unwrap()
}

#[test]
fn summary_has_the_history_but_not_the_value() {
    let entry = run(None, 1, &[Step::Checkpoint]);
    let summary = StateSummary::of(&state_key(&"c".parse().unwrap()), &entry.to_record().unwrap());
    assert_eq!(Entry::of_summary(&summary.unwrap()), Ok(Entry { value: None, ..entry }));
}

#[test]
fn descendants_inherit_a_raised_clock() {
    let mut raised = run(None, 1, &[Step::Checkpoint]);
    raised.raise_above(Some(Version { hlc: 5_000, ..raised.version }));
    assert_eq!(run(Some(&raised), 2, &[HANDOVER]).version.hlc, 5_001);
}

#[test]
fn author_holds_the_term_the_sequence_and_the_branch() {
    let author = |term, sequence| {
        let history = History::root(
            FIRST_LIFE,
            Position { term, sequence, ..Position::default() },
            Branch(3),
        );
        Entry::new(kind(), Content::Empty, history, Bytes::new(), None, 0)
            .unwrap()
            .version
            .author
            .bits()
    };
    assert_eq!(author(1, 2), 1 << 80 | 2 << 32 | 3);
    assert_eq!(author(u64::MAX, 0), 0xFF_FFFF_FFFF << 80 | 3);
    assert_eq!(author(0, u64::MAX), 0xFFFF_FFFF_FFFF << 32 | 3);
}

#[test]
fn only_a_deletion_names_the_end_of_a_life() {
    let end = SpecPosition(101, 107);
    let deletion = deletion_of(5, Life { after: Some(end), ..SECOND_LIFE });
    assert_eq!(deleted_until(deletion), Some(end));
    assert_eq!(deleted_until(Version::of(5, deletion.author, Some(b"state"))), None);
    assert_eq!(deleted_until(Version::of(5, BootId::from_random(1), None)), None);
}

#[test]
fn fork_is_forwarded_four_times_and_each_step_replaces_the_last() {
    let steps: Vec<_> =
        std::iter::successors(Some(Delivery::ADDRESSED), |it| it.forwarded()).take(9).collect();
    assert!(steps.len() == 5 && steps.is_sorted_by(|a, b| a < b));
    let stamp = Delivery::ADDRESSED.record(&run(None, 1, &[HANDOVER]), None, NOW).unwrap().stamp;
    assert_eq!((Delivery::of(stamp), Delivery::written_at(stamp)), (Delivery::ADDRESSED, 12_345));
}

#[test]
fn replica_writes_back_only_state_from_after_a_deleted_life() {
    let key = state_key(&"c".parse().unwrap());
    let is_written_back = |entry: &Entry, end| {
        let life = Life { after: Some(SpecPosition(end, end)), ..SECOND_LIFE };
        let deletion = tombstone(deletion_of(9_000, life));
        after_state_merge(&key, &entry.to_record().unwrap(), &deletion, NOW).is_some()
    };
    let entry = run(None, 1, &[Step::Checkpoint]);
    assert_eq!([99, 100, 101].map(|end| is_written_back(&entry, end)), [true, false, false]);
    assert!(!is_written_back(&legacy(1, true, 100), 99));
}

#[test]
fn chosen_handover_becomes_a_checkpoint_only_in_place_of_one() {
    let handover = run(None, 1, &[HANDOVER]);
    assert_eq!(chosen_over(&handover, &run(None, 2, &[HANDOVER])).content, Content::Handover);
    assert_eq!(
        chosen_over(&handover, &run(None, 2, &[Step::Checkpoint])).content,
        Content::Checkpoint
    );
}

#[test]
fn entry_remembers_ancestors_on_several_branches() {
    let first = run(None, 1, &[Step::Checkpoint]);
    let third = run(Some(&run(Some(&first), 2, &[Step::Checkpoint])), 3, &[Step::Checkpoint]);
    assert!(third.history.contains(&first.history));
    assert_eq!(third.history.checkpoints(), 3);
}

#[test]
fn later_life_replaces_a_longer_history() {
    let long = run(None, 1, &[Step::Checkpoint; 5]).history;
    let later = History { life: SECOND_LIFE, ..run(None, 2, &[HANDOVER]).history };
    assert!(later.replaces(&long) && !long.replaces(&later));
}

#[test]
fn record_of_an_older_release_is_ordered_by_sequence_number() {
    let old = legacy(5, true, 5_000).history;
    assert!(!old.contains(&History { branch: Branch(1), ..old.clone() }));
    // It is presumed to descend even from an operator's choice.
    let entry = run(None, 1, &[Step::Checkpoint]);
    assert!(old.replaces(&chosen_over(&entry, &entry).history));
    // One checkpoint, and the sequence number 5.
    let new = run(Some(&entry), 1, &[Step::Final(Content::Checkpoint); 4]).history;
    let before_start = |sequence| legacy(sequence, true, 50).history;
    assert_eq!([4, 5, 6].map(|it| new.replaces(&before_start(it))), [true, true, false]);
}

#[test]
fn restore_outranks_the_deletion_of_an_ended_life() {
    let ended = run(None, 1, &[Step::Checkpoint; 5]);
    let history = History { life: SECOND_LIFE, ..run(None, 2, &[Step::Checkpoint]).history };
    let saved = Entry::new(kind(), Content::Checkpoint, history, "7".into(), None, 1).unwrap();
    let restored = restore(&saved.to_record().unwrap(), ended.to_record().as_ref(), SECOND_LIFE);
    let deletion = deletion_of(ended.version.hlc, SECOND_LIFE);
    assert!(matches!(restored, Restore::Replace { record, .. } if record.stamp.version > deletion));
}

#[test]
fn restore_leaves_a_later_tombstone_alone() {
    let saved = run(None, 1, &[Step::Checkpoint; 5]).to_record().unwrap();
    let over =
        |hlc| restore(&saved, Some(&tombstone(Version::of(hlc, OPERATOR, None))), FIRST_LIFE);
    assert_eq!(over(6), Restore::Unchanged);
    assert_eq!(over(4), Restore::Replace { record: saved.clone(), loser: None });
}

#[test]
fn restore_of_a_new_child_writes_its_state_once() {
    let saved = run(None, 1, &[Step::Checkpoint]).to_record().unwrap();
    assert_eq!(restore_new(&saved, None, FIRST_LIFE).as_ref(), Some(&saved));
    assert_eq!(restore_new(&saved, Some(&saved), FIRST_LIFE), None);
}

#[test]
fn only_a_newer_decision_or_a_later_life_overrules_a_writer() {
    let entry = run(None, 1, &[Step::Checkpoint]);
    let decision = chosen_over(&entry, &entry);
    let later =
        Entry { history: History { life: SECOND_LIFE, ..entry.history.clone() }, ..entry.clone() };
    let writer = |from| Writer::new(&replica_of(Some(from)), FIRST_LIFE);
    let verdicts =
        [&entry, &decision, &later].map(|it| writer(&entry).is_overruled(it, FIRST_LIFE));
    assert_eq!(verdicts, [false, true, true]);
    assert!(!writer(&decision).is_overruled(&entry, FIRST_LIFE));
}

#[test]
fn first_quorum_checkpoint_takes_three_writes() {
    let mut replica = replica_of(Some(&run(None, 2, &[Step::Checkpoint])));
    let mut writer = Writer::new(&replica, FIRST_LIFE);
    assert!(!writer.has_committed());
    let results = [(); 4].map(|()| {
        let entry = writer.append(
            &mut replica,
            Draft { needs_quorum: true, ..draft(Step::Checkpoint) },
            author(1),
            None,
        );
        writer.acknowledge(&entry.unwrap())
    });
    assert_eq!(results, [false, false, true, true]);
    assert!(writer.has_committed());
}

#[test]
fn entry_names_the_life_that_a_stored_tombstone_has_ended() {
    let after = |end| {
        let stored = Some(live(Version::of(end, OPERATOR, None)));
        let entry =
            Writer::default().append(&mut Replica::default(), draft(HANDOVER), author(1), stored);
        entry.unwrap().history.life.after
    };
    assert_eq!([99, 100, 101].map(after), [Some(SpecPosition(99, 99)), None, None]);
}

#[test]
fn entry_outranks_an_unknown_head_unless_it_is_a_fork() {
    let rival = run(None, 2, &[Step::Checkpoint; 5]);
    let wins = |step| {
        let entry =
            Writer::default().append(&mut replica_of(Some(&rival)), draft(step), author(1), None);
        entry.unwrap().history.replaces(&rival.history)
    };
    assert!(wins(Step::Checkpoint) && !wins(Step::Fork(Content::Checkpoint)));
}

/// Two replicas would otherwise raise their records above each other forever.
#[test]
fn no_two_entries_replace_each_other() {
    let first = run(None, 1, &[Step::Checkpoint]);
    let mut entries = vec![legacy(1, true, 100), legacy(2, false, 200), first.clone()];
    for (boot, step) in (2..).zip([Step::Checkpoint, Step::Completion, HANDOVER]) {
        entries.extend([run(None, boot, &[step]), run(Some(&first), boot, &[step])]);
    }
    let lives = [FIRST_LIFE, FIRST_LIFE.ended(), SECOND_LIFE, SECOND_LIFE.ended()];
    let in_each_life = |it: &Entry| lives.map(|life| History { life, ..it.history.clone() });
    let histories: Vec<_> = entries.iter().flat_map(in_each_life).collect();
    for one in &histories {
        for other in &histories {
            assert!(!(one.replaces(other) && other.replaces(one)), "{one:?} and {other:?}");
        }
    }
}

//! What one member keeps, writes back and waits for.

use super::{
    super::entry::{deletion_of, live},
    *,
};

const WITNESS: Observer = Observer { keeps_value: false, ..OBSERVER };
/// The child was started again, and this member does not know whether a stop came in between.
const RESTARTED: Observer =
    Observer { life: Life { after: None, at: SpecPosition(200, 200) }, ..OBSERVER };

fn checkpoint() -> Entry {
    run(None, 1, &[Step::Checkpoint])
}

/// Shows `entry` to the replica as the stored record, whatever its stamp. Returns the entry to retain.
fn show(replica: &mut Replica, entry: &Entry, observer: Observer) -> Option<Entry> {
    replica.roll_back();
    replica.observe(live(entry.version), Some(entry.clone()), observer)
}

fn seen_by(observer: Observer, entry: &Entry) -> Replica {
    let mut replica = Replica::default();
    show(&mut replica, entry, observer);
    replica
}

fn in_second_life(entry: Entry) -> Entry {
    Entry { history: History { life: SECOND_LIFE, ..entry.history }, ..entry }
}

fn survives(mut replica: Replica, tombstone: Version, observer: Observer) -> bool {
    replica.observe(live(tombstone), None, observer);
    replica.has_state()
}

#[test]
fn only_a_member_without_a_copy_must_read_the_value() {
    let holder = seen_by(OBSERVER, &checkpoint());
    let witness = seen_by(WITNESS, &checkpoint());
    let facts = |it: &Replica| (it.has_state(), it.has_copy(), it.lacks_value(FIRST_LIFE));
    assert_eq!(facts(&Replica::default()), (false, false, false));
    assert_eq!(facts(&holder), (true, true, false));
    assert_eq!(facts(&witness), (true, false, true));
}

#[test]
fn copy_survives_only_the_deletion_of_an_earlier_life() {
    let until =
        |end| deletion_of(9_000, Life { after: Some(SpecPosition(end, end)), ..SECOND_LIFE });
    let holder = || seen_by(OBSERVER, &checkpoint());
    assert_eq!(
        [99, 100, 101].map(|end| survives(holder(), until(end), OBSERVER)),
        [true, false, false]
    );
    assert!(!survives(seen_by(WITNESS, &checkpoint()), until(99), OBSERVER));
    assert!(!survives(seen_by(OBSERVER, &legacy(1, true, 100)), until(99), OBSERVER));
}

#[test]
fn only_a_copy_of_a_live_childs_checkpoint_survives_the_tombstone_of_an_older_release() {
    let tombstone = Version::of(9_000, BootId::from_random(9), None);
    let holder = || seen_by(OBSERVER, &checkpoint());
    assert!(survives(holder(), tombstone, OBSERVER));
    assert!(!survives(holder(), tombstone, Observer { is_live: false, ..OBSERVER }));
    assert!(!survives(holder(), tombstone, RESTARTED));
    assert!(!survives(seen_by(WITNESS, &checkpoint()), tombstone, OBSERVER));
    let handover = run(None, 1, &[Step::Final(Content::Handover)]);
    assert!(!survives(seen_by(OBSERVER, &handover), tombstone, OBSERVER));
}

#[test]
fn summary_of_the_head_does_not_discard_the_copy() {
    let mut replica = seen_by(OBSERVER, &checkpoint());
    show(&mut replica, &Entry { value: None, ..checkpoint() }, WITNESS);
    assert!(replica.has_copy());
}

#[test]
fn copy_is_written_back_unless_an_older_release_may_have_started_a_new_life() {
    let long = run(None, 1, &[Step::Checkpoint; 5]);
    let keeps_head = |stored: &Entry| {
        let mut replica = seen_by(OBSERVER, &long);
        show(&mut replica, stored, RESTARTED);
        replica.head(FIRST_LIFE) == Some(&long)
    };
    assert!(keeps_head(&run(None, 2, &[Step::Checkpoint])));
    assert!(!keeps_head(&legacy(1, true, 9_000)));
}

#[test]
fn rollback_loses_a_checkpoint_but_not_a_handover() {
    for (step, is_lost) in [(Step::Checkpoint, true), (Step::Final(Content::Handover), false)] {
        let ancestor = run(None, 1, &[step]);
        let head = run(Some(&ancestor), 2, &[step]);
        let mut replica = seen_by(WITNESS, &head);
        show(&mut replica, &ancestor, WITNESS);
        assert_eq!(replica.inheritance(FIRST_LIFE, &kind()).is_lost, is_lost);
        show(&mut replica, &head, WITNESS);
        assert!(!replica.inheritance(FIRST_LIFE, &kind()).is_lost);
    }
}

#[test]
fn entry_of_an_ended_life_does_not_hide_a_loss() {
    let observer = Observer { life: SECOND_LIFE, ..WITNESS };
    let mut replica = seen_by(observer, &in_second_life(checkpoint()));
    replica.observe_absence();
    show(&mut replica, &run(None, 2, &[Step::Checkpoint]), observer);
    assert!(replica.inheritance(SECOND_LIFE, &kind()).is_lost);
}

#[test]
fn start_waits_for_no_loser_of_its_own_life() {
    let loser = run(None, 2, &[Step::Final(Content::Handover); 5]);
    let sequence = loser.history.sequence();
    let mut replica = seen_by(OBSERVER, &checkpoint());
    assert!(replica.lacks(sequence));
    assert_eq!(show(&mut replica, &loser, OBSERVER).as_ref(), Some(&loser));
    assert!(!replica.lacks(sequence));

    let observer = Observer { life: SECOND_LIFE, ..OBSERVER };
    let mut replica = seen_by(observer, &in_second_life(checkpoint()));
    assert_eq!(show(&mut replica, &loser, observer), None);
    assert!(replica.lacks(sequence));
}

#[test]
fn announcement_ends_with_a_ready_run_or_with_its_life() {
    let ends: [fn(&mut Replica); 2] = [Replica::waive, |it| it.end_life(SECOND_LIFE)];
    for end in ends {
        let mut replica = Replica::default();
        replica.announce(StateSequence::new(3));
        assert!(replica.has_state());
        end(&mut replica);
        assert!(!replica.has_state());
    }
}

#[test]
fn later_start_may_have_followed_a_stop() {
    let replica = seen_by(OBSERVER, &checkpoint());
    assert!(replica.is_of_latest_start(FIRST_LIFE) && !replica.is_of_latest_start(RESTARTED.life));
}

#[test]
fn ended_life_is_deleted_below_the_entries_of_the_next() {
    let mut replica = seen_by(OBSERVER, &checkpoint());
    assert_eq!(replica.deletion(FIRST_LIFE, true), None);
    let deletion = replica.deletion(SECOND_LIFE, false).unwrap().stamp.version;
    assert_eq!(replica.barrier(SECOND_LIFE, None), Some(deletion));
    replica.end_life(SECOND_LIFE);
    assert!(!replica.has_copy());
}

#[test]
fn longer_copy_replaces_only_an_ancestor_or_a_history_that_began_empty_on_a_store() {
    let base = checkpoint();
    let copy = run(Some(&base), 2, &[Step::Checkpoint; 5]);
    let continued = run(Some(&base), 3, &[Step::Checkpoint]);
    let began_empty = run(None, 4, &[Step::Checkpoint]);
    let observer = Observer { defers_to_store: true, ..OBSERVER };
    for (stored, fork, is_written_back) in [
        (&base, None, true),
        (&began_empty, Some(&began_empty), true),
        (&continued, Some(&copy), false),
    ] {
        let mut replica = seen_by(observer, &copy);
        assert_eq!(show(&mut replica, stored, observer).as_ref(), fork);
        assert_eq!(replica.repair(FIRST_LIFE, true).is_some(), is_written_back);
    }
}

#[test]
fn entry_that_has_met_a_deletion_marker_outranks_an_old_disk() {
    let key = crate::record::Key::new("state/a");
    let merge = |replaced: &crate::record::Record, stored: &crate::record::Record| {
        after_state_merge(&key, replaced, stored, crate::time::WallTime::from_millis(0))
            .map(|it| it.1)
    };
    let old_disk = run(None, 1, &[Step::Checkpoint; 10]).to_record().unwrap();
    let tombstone =
        crate::record::Record { stamp: live(deletion_of(10, SECOND_LIFE)), value: None };
    // The writer knows neither the stop nor its tombstone.
    let unaware = Draft { life: RESTARTED.life, ..draft(Step::Checkpoint) };
    let created = Writer::default().append(&mut Replica::default(), unaware, author(2), None);
    let mut created = created.unwrap().to_record().unwrap();

    let written_back = merge(&created, &tombstone).unwrap();
    created.stamp = written_back.stamp;
    let amended = merge(&tombstone, &created).unwrap();

    for survivor in [written_back, amended] {
        assert_eq!(merge(&old_disk, &survivor), None);
        assert_eq!(merge(&tombstone, &survivor), None);
    }
}

#[test]
fn marker_names_the_newest_checkpoint_that_any_member_has_seen() {
    let older = checkpoint();
    let latest = run(Some(&older), 2, &[Step::Checkpoint]);
    let written_by = |replica: &Replica| Entry::read(&replica.repair(FIRST_LIFE, true)?.0);
    let unnamed = latest.to_marker().unwrap().to_marker().unwrap();

    for stored in [older.to_marker().unwrap(), unnamed] {
        let mut witness = seen_by(WITNESS, &latest);
        show(&mut witness, &stored, WITNESS);
        let marker = written_by(&witness).unwrap();
        assert_eq!(marker.missing.as_deref(), Some(&latest.history));
        assert!(marker.version > stored.version);

        // A later member knows only the marker, and repeats it after a second loss.
        let mut later = seen_by(WITNESS, &marker);
        assert_eq!(written_by(&later), None);
        later.observe_absence();
        assert_eq!(written_by(&later).unwrap().missing, marker.missing);
    }
}

#[test]
fn only_the_missing_checkpoint_or_a_newer_entry_is_written_over_its_marker() {
    let older = checkpoint();
    let missing = run(Some(&older), 2, &[Step::Checkpoint; 2]);
    let sibling = run(Some(&older), 3, &[Step::Final(Content::Checkpoint); 5]);
    let descendant = run(Some(&missing), 4, &[Step::Checkpoint]);
    let empty = run(None, 5, &[Step::Final(Content::Empty)]);
    let strict = Observer { defers_to_store: true, ..OBSERVER };

    for (copy, observer, is_written_back, is_lost) in [
        (&missing, strict, true, false),
        (&descendant, strict, true, false),
        (&older, strict, false, true),
        (&sibling, strict, false, true),
        (&older, OBSERVER, true, true),
        (&empty, WITNESS, false, true),
    ] {
        let mut replica = seen_by(observer, copy);
        let fork = show(&mut replica, &missing.to_marker().unwrap(), observer);
        assert_eq!(replica.repair(FIRST_LIFE, true).is_some(), is_written_back);
        assert_eq!(replica.is_lost(FIRST_LIFE, &kind()), is_lost);
        assert_eq!(fork.is_some(), copy.has_state() && !is_written_back);
    }
}

#[test]
fn marker_of_its_own_unacknowledged_write_does_not_stop_the_holder() {
    let mut replica = Replica::default();
    run_on(&mut replica, 1, &[Step::Checkpoint]);
    let mut writer = Writer::new(&replica, FIRST_LIFE);
    let pending = writer.append(&mut replica, draft(Step::Checkpoint), author(1), None).unwrap();

    let strict = Observer { defers_to_store: true, ..OBSERVER };
    assert_eq!(show(&mut replica, &pending.to_marker().unwrap(), strict), None);
    assert!(replica.has_state() && !replica.is_lost(FIRST_LIFE, &kind()));
}

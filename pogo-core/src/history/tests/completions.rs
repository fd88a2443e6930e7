//! The order of alarm changes and completions.

use super::*;

const ALARM: Step = Step::Alarm(Content::Checkpoint);

fn wins(winner: &History, loser: &History) -> bool {
    winner.replaces(loser) && !loser.replaces(winner)
}

/// Returns the history that 0.3.0 decodes.
fn as_of_0_3_0(entry: &Entry) -> History {
    let (_, trailers) = StateRecord::split(entry.value.as_ref().unwrap()).unwrap();
    postcard::from_bytes::<(Content, History)>(trailers).unwrap().1
}

/// Returns the acknowledged entry of a quorum child's first write.
fn on_quorum(from: &Entry, boot: u128, step: Step) -> Entry {
    let mut replica = replica_of(Some(from));
    let mut writer = Writer::new(&replica, FIRST_LIFE);
    loop {
        let draft = Draft { needs_quorum: true, ..draft(step) };
        let entry = writer.append(&mut replica, draft, author(boot), None).unwrap();
        if writer.acknowledge(&entry) {
            return entry;
        }
    }
}

#[test]
fn one_checkpoint_outranks_any_number_of_alarm_changes() {
    let base = run(None, 1, &[Step::Checkpoint]);
    assert_wins(&run(Some(&base), 2, &[Step::Checkpoint]), &run(Some(&base), 3, &[ALARM; 50]));
}

#[test]
fn completion_replaces_only_its_ancestors_in_this_release_and_in_0_3_0() {
    let base = run(None, 1, &[Step::Checkpoint]);
    let short = run(Some(&base), 2, &[ALARM]);
    let long = run(Some(&base), 3, &[Step::Checkpoint; 9]);
    let completion = run(Some(&long), 3, &[Step::Completion]);
    assert_eq!(Entry::read(&completion.to_record().unwrap()).as_ref(), Some(&completion));
    for history in [as_of_0_3_0(&completion), completion.history] {
        assert!(wins(&history, &base.history) && wins(&history, &long.history));
        assert!(wins(&short.history, &history));
    }
}

#[test]
fn forgotten_ancestor_does_not_survive_a_completion() {
    let first = run(None, 1, &[Step::Checkpoint]);
    let last =
        (2..40).fold(first.clone(), |from, boot| run(Some(&from), boot, &[Step::Checkpoint]));
    let completion = run(Some(&last), 40, &[Step::Checkpoint, Step::Completion]);
    assert!(!first.history.survives(&completion.history));
    assert!(run(Some(&last), 41, &[ALARM]).history.survives(&completion.history));
}

#[test]
fn quorum_orders_alarms_and_completions_above_an_unacknowledged_checkpoint() {
    let base = run(None, 1, &[Step::Checkpoint]);
    let unacknowledged = run(Some(&base), 2, &[Step::Checkpoint]);
    for step in [ALARM, Step::Completion] {
        assert_wins(&on_quorum(&base, 3, step), &unacknowledged);
    }
}

#[test]
fn losing_quorum_entry_is_retained() {
    let base = run(None, 1, &[Step::Checkpoint]);
    let loser = on_quorum(&base, 2, Step::Checkpoint);
    let winner = run(Some(&base), 3, &[Step::Checkpoint; 5]);
    let retained =
        replica_of(Some(&loser)).observe(entry::live(winner.version), Some(winner), OBSERVER);
    assert_eq!(retained, Some(loser));
}

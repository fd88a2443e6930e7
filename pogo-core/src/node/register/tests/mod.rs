//! Checks the register on three replicas, for up to four operations in every delivery order. The model itself asserts
//! that the replicas converge and that repairs end.

mod model;
mod writes;

use pogo_test_support::by_depth;

use self::model::{Clocks, Model, Op, args_of, suspension_of};
use crate::node::wire::Suspension;

fn max_operations() -> usize {
    by_depth(3, 4)
}
const ANY_CLOCKS: [Clocks; 2] = [Clocks::Synchronized, Clocks::Reversed];

#[test]
fn stop_beats_every_concurrent_update() {
    let updates = [[Op::Replace, Op::Pause], [Op::Restart, Op::Replace], [Op::GoIdle, Op::Wake]];
    for (clocks, [first, second]) in
        ANY_CLOCKS.into_iter().flat_map(|it| updates.map(|ops| (it, ops)))
    {
        Model::new(&[first, second, Op::Stop], clocks).explore(
            true,
            max_operations(),
            |ops, last| {
                assert_eq!(last.unwrap().spec().is_none(), ops.contains(&Op::Stop), "{ops:?}");
            },
        );
    }
}

#[test]
fn latest_pause_or_resume_and_a_concurrent_replacement_both_take_effect() {
    let model = Model::new(&[Op::Replace, Op::Pause, Op::Resume], Clocks::Synchronized);
    model.explore(true, max_operations(), |ops, last| {
        let last = last.unwrap();
        let is_paused = ops.iter().rfind(|it| **it != Op::Replace) == Some(&Op::Pause);
        assert_eq!(suspension_of(last) == Some(Suspension::Paused), is_paused, "{ops:?}");
        assert_eq!(args_of(last) != Some(0), ops.contains(&Op::Replace), "{ops:?}");
    });
}

#[test]
fn latest_pause_or_resume_outlasts_any_sequence_of_concurrent_changes() {
    let ops = [Op::Overwrite, Op::Restart, Op::Pause, Op::Resume];
    Model::new(&ops, Clocks::Synchronized).explore(true, max_operations(), |ops, last| {
        let toggle = ops.iter().rfind(|it| matches!(it, Op::Pause | Op::Resume));
        let is_paused = suspension_of(last.unwrap()) == Some(Suspension::Paused);
        assert_eq!(is_paused, toggle == Some(&Op::Pause), "{ops:?}");
    });
}

#[test]
fn hold_and_its_release_undo_no_change_of_a_client() {
    let ops = [Op::Hold, Op::Release, Op::Pause, Op::Replace];
    Model::new(&ops, Clocks::Synchronized).explore(true, max_operations(), |ops, last| {
        let last = last.unwrap();
        let stays_paused = last.activation().unwrap_or_default().is_paused_by_client();
        assert_eq!(stays_paused, ops.contains(&Op::Pause), "{ops:?}");
        assert_eq!(args_of(last) != Some(0), ops.contains(&Op::Replace), "{ops:?}");
    });
}

#[test]
fn newest_revision_wins() {
    // The last list of each family changes the child, removes it, or restores an earlier spec.
    let families =
        [[Some(1), None, Some(3)], [Some(1), Some(2), None], [Some(1), Some(2), Some(1)]];
    for (clocks, lists) in ANY_CLOCKS.into_iter().flat_map(|it| families.map(|lists| (it, lists))) {
        let ops: Vec<_> =
            (1..).zip(lists).map(|(revision, args)| Op::Apply(revision, args)).collect();
        Model::new(&ops, clocks).explore(false, max_operations(), |history, last| {
            let newest = ops.iter().rfind(|it| history.contains(it));
            let Some(&Op::Apply(_, args)) = newest else { return };
            assert_eq!(last.and_then(args_of), args, "{clocks:?}: {history:?}");
        });
    }
}

#[test]
fn finished_job_stays_finished_while_its_list_is_applied_again() {
    for clocks in ANY_CLOCKS {
        let ops = [Op::Apply(1, Some(1)), Op::Apply(2, Some(1)), Op::Finish];
        Model::new(&ops, clocks).explore(false, max_operations(), |ops, last| {
            let is_finished = last.is_some_and(|it| it.spec().is_none());
            assert_eq!(is_finished, ops.contains(&Op::Finish), "{clocks:?}: {ops:?}");
        });
    }
}

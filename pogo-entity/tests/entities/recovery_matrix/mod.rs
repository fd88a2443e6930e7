//! Crosses every procedure of `docs/production/recovery.md` with children, rows and both, with an interruption at any step, an
//! early client, and an old member that returns.
//!
//! The verdict is always the same: the total is exact, or the status reports a problem and the last good backup still exists.
//! `POGO_SEEDS=FROM..TO` selects the seeds.

mod accounts;
mod case;
mod procedures;
mod site;
mod verdict;

use std::panic::catch_unwind;

use pogo_test_support::{by_tier, seeds};

use self::{
    accounts::UNIT,
    case::{Case, Homes, Interruption, Procedure},
    site::{DETECTION, DORMANT, MEMBERS, Site},
};

fn run(case: Case) {
    println!("{case:?}");
    Site::start(case).recover();
}

#[test]
fn total_is_exact_or_a_problem_is_reported_and_the_backup_is_kept() {
    let fails = |seed: &u64| catch_unwind(|| run(Case::of_seed(*seed))).is_err();
    let failed: Vec<_> = seeds(by_tier(Case::CELLS, 3_000)).into_iter().filter(fails).collect();

    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn early_client_finds_no_empty_account_after_a_known_loss() {
    run(Case { has_early_client: true, ..Case::plain(Procedure::WipedStore, Homes::Rows) });
}

#[test]
fn failover_between_rows_and_children_is_reported() {
    run(Case::plain(Procedure::AcceptedFailover, Homes::Both));
}

#[test]
fn restore_beside_newer_children_is_reported() {
    run(Case::plain(Procedure::WipedStore, Homes::Both));
    run(Case { has_old_member: true, ..Case::plain(Procedure::WipedStore, Homes::Children) });
}

#[test]
fn interrupted_restore_is_not_continued_with_another_file() {
    for step in (4..60).step_by(8) {
        run(Case {
            interruption: Some((Interruption::Cancellation, step)),
            changes_file: true,
            ..Case::plain(Procedure::EverythingOnAStore, Homes::Both)
        });
    }
}

#[test]
fn saved_entity_that_a_vacant_one_has_displaced_is_reported() {
    let mut site = Site::start(Case::plain(Procedure::EverythingOnGossip, Homes::Children));
    site.replace_cluster(&MEMBERS);

    // The entity rejects this request, stores nothing, and deletes itself.
    let overdraft = site.account(0).book(site.member(), -UNIT, None);
    site.finish(overdraft).unwrap_err();
    site.run_for(DETECTION);

    assert!(site.restore_backup());
    assert!(!site.judge().is_exact());
}

#[test]
fn fork_with_the_only_checkpoint_of_an_entity_is_reported_and_keeps_the_backup() {
    let mut site = Site::start(Case::plain(Procedure::EverythingOnGossip, Homes::Children));
    site.replace_cluster(&MEMBERS);

    let deposit = site.account(DORMANT).book(site.member(), 1, None);
    site.finish(deposit).unwrap();

    assert!(site.restore_backup());
    assert_eq!(site.judge().problems, ["wallet/11 has a fork"]);
}

#[test]
fn fork_that_a_second_loss_has_removed_is_still_reported() {
    let mut site = Site::start(Case::plain(Procedure::EverythingOnAStore, Homes::Children));
    site.replace_cluster(&MEMBERS);

    let deposit = site.account(DORMANT).book(site.member(), 1, None);
    site.finish(deposit).unwrap();
    assert!(site.restore_backup());

    site.interrupt(Interruption::SecondLoss);
    let problems = site.judge().problems;
    assert!(problems.iter().any(|problem| problem.contains("has lost forks")), "{problems:?}");
}

#[test]
fn seal_outlasts_a_second_loss() {
    run(Case {
        interruption: Some((Interruption::SecondLoss, 69)),
        has_old_member: true,
        ..Case::plain(Procedure::EverythingOnAStore, Homes::Children)
    });
}

#[test]
fn old_member_does_not_undo_a_restore() {
    run(Case { has_old_member: true, ..Case::plain(Procedure::EverythingOnAStore, Homes::Both) });
}

#[test]
fn save_of_a_new_cluster_keeps_the_backup() {
    run(Case { has_early_client: true, ..Case::plain(Procedure::EverythingOnAStore, Homes::Rows) });
}

//! Plans that once broke a law, kept as text: a seed means another plan with the next draw added to
//! its scenario.

use std::{fs, path::Path};

use pogo_sim::{fact::Fact, plan::Plan, world::run_plan};

fn holds(name: &str) {
    assert!(starts_of(name) > 0);
}

/// How often the plan, which breaks no law, starts children.
fn starts_of(name: &str) -> u64 {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
    let plan: Plan = fs::read_to_string(file).unwrap().parse().unwrap();
    let outcome = run_plan(&plan);
    assert_eq!(outcome.violation, None);
    outcome.stats.starts
}

/// A draining member launched what it had prepared before it was asked to drain (S13).
#[test]
fn draining_member_launches_nothing_that_it_had_prepared() {
    holds("drain-launches-nothing.plan");
}

/// The record of the first death arrived after the second death and replaced both (R11).
#[test]
fn strike_outlives_an_older_record_that_comes_late() {
    holds("strike-outlives-late-record.plan");
}

/// Members that were only cut off or evicted counted as having died (R11).
#[test]
fn division_strikes_no_child() {
    holds("division-strikes-nobody.plan");
}

/// A member that was asked to leave before its first snapshot stayed a member (R13).
#[test]
fn leave_before_the_first_snapshot_frees_the_name() {
    holds("leave-before-first-snapshot.plan");
}

/// A report learnt anew after a division made a child look young that had run for long (R11).
#[test]
fn strike_needs_a_start_that_was_seen() {
    holds("strike-needs-a-seen-start.plan");
}

/// A member came back while the record that it had died was on its way (R11).
#[test]
fn member_that_is_back_lapses_strikes_that_come_late() {
    holds("strike-lapses-for-the-living.plan");
}

/// Two members that held each other to be dead met, and neither said that it was alive (L2).
#[test]
fn members_whose_hellos_cross_are_alive_to_each_other_over_gossip() {
    holds("gossip-hellos-that-cross.plan");
}

/// The new seeds formed a cluster of their own, and those who had stayed never dialled them (R12).
#[test]
fn seeds_that_all_restarted_are_found_by_those_who_stayed_over_gossip() {
    holds("gossip-seeds-that-all-restarted.plan");
}

/// A process whose name was taken acknowledged a change, and nobody else had it (R3).
#[test]
fn refused_process_keeps_no_change_over_gossip() {
    holds("gossip-refused-process-keeps-nothing.plan");
}

/// A temporary child's one start was taken, and its mark arrived while its member drained (R5, R23).
#[test]
fn temporary_child_begins_where_its_one_start_was_taken() {
    holds("temporary-start-is-taken-before-the-drain.plan");
}

/// Who was asked for a change died without it, and another had returned meanwhile (R3).
#[test]
fn change_is_not_accepted_alone_where_somebody_returned_over_gossip() {
    holds("gossip-change-asks-who-returned.plan");
}

/// The release of a claim was answered after the claim was granted anew (S12).
#[test]
fn claim_is_asked_for_only_after_its_release() {
    holds("claim-is-asked-for-after-its-release.plan");
}

/// A wiped store has no record of a child that a member which is away will put back (R15, S5).
#[test]
fn nothing_found_in_a_wiped_store_ends_no_child() {
    holds("not-found-in-a-wiped-store.plan");
}

/// With as many members as the quorum needs, nobody but the new process of the dead member started
/// the child, and nobody had written the strike (R11).
#[test]
fn poison_child_is_quarantined_where_every_member_is_needed_for_the_quorum() {
    holds("poison-in-a-quorum.plan");
}

/// A member that gave its failing child up for an instance that ended meanwhile counted anew (R11).
#[test]
fn failures_outlast_a_drop() {
    holds("failures-outlast-a-drop.plan");
}

/// A process that stood still found out that its session had ended before it had read that it had
/// one, and never joined again (the world: what came first is found first).
#[test]
fn process_that_goes_on_reads_what_waited_before_what_follows() {
    holds("pause-over-a-restored-store.plan");
}

/// A process that stood still was told of members before it was told that it had joined, so it never
/// knew of them and started a child of theirs (the world; L2).
#[test]
fn process_that_goes_on_knows_of_who_came_meanwhile() {
    holds("twin-asks-while-its-bearer-stands-still.plan");
}

/// A strict run that was stopped late, after a pause, had its whole grace past its deadline (R16).
#[test]
fn late_stop_ends_by_the_deadline() {
    holds("late-stop-ends-by-the-deadline.plan");
}

/// A start that was decided in a division may begin just after its end (R6; the law).
#[test]
fn start_that_was_decided_apart_may_begin_over_gossip() {
    holds("gossip-start-decided-in-a-division.plan");
}

/// The store named fewer members than the quorum, and a run went on until the next look (R17).
#[test]
fn quorum_ends_when_the_store_names_too_few_members() {
    holds("quorum-ends-with-its-members.plan");
}

/// 'Not found' is no promise while others put back what a wiped store lost (R15; the oracle).
#[test]
fn nothing_is_promised_while_others_put_a_child_back() {
    holds("not-found-while-others-put-it-back.plan");
}

/// 'Already present' is no promise while others put back what a wiped store lost (R15; the oracle).
#[test]
fn present_is_no_promise_while_others_put_back_that_it_was_ended() {
    holds("present-in-a-wiped-store.plan");
}

/// A termination that the store had lost came back, by a clock that was ahead, above a start that was
/// accepted meanwhile: the order of records decides (R2, R15; the oracle).
#[test]
fn change_that_a_store_lost_is_ordered_by_its_stamp_when_it_is_put_back() {
    holds("lost-change-comes-back-above-a-later-one.plan");
}

/// A start waited for the record of a strike and that for the back-off of an outage that was over, while
/// another member, which could not know, began the child (R6, R11).
#[test]
fn what_failed_in_an_outage_is_written_as_soon_as_there_is_a_session() {
    holds("failed-write-meets-a-new-session.plan");
}

/// It waited for a claim in a store of whose epoch nobody knew, and its member was its owner no more
/// (R5, R18; the law).
#[test]
fn temporary_child_begins_where_its_one_start_was_taken_however_late() {
    holds("temporary-start-waits-for-its-claim.plan");
}

/// One event was on its way for seconds after the store had its speed again (L2; the store model).
#[test]
fn feed_of_a_slow_store_catches_up_when_the_store_does() {
    holds("store-is-fast-again.plan");
}

/// The larger side of a division ran the child when the smaller one, in which it had been released to
/// a member, came back (R17).
#[test]
fn release_to_a_member_that_lost_its_quorum_is_void_over_gossip() {
    holds("gossip-release-outlived-a-quorum.plan");
}

/// Who acknowledged a change had a newer one of its own under way, and its node did not know that it
/// stood (R3; the world).
#[test]
fn change_below_a_newer_one_that_is_under_way_is_accepted_over_gossip() {
    holds("gossip-newer-change-under-way.plan");
}

/// The world looked for changed views only with some events, and a cordon that others had long heard of
/// seemed to change a view at rest (L5; the world).
#[test]
fn cordon_is_seen_before_the_cluster_rests() {
    holds("cordon-is-seen-before-rest.plan");
}

/// A release was dropped for a newer version of the child, and its releaser began that while the one it
/// was released to, cordoned meanwhile, took the release up (R7).
#[test]
fn release_stands_while_its_taker_lives_whatever_the_version() {
    holds("release-outlives-a-newer-version.plan");
}

/// Who saw a releaser leave, but not yet that its child was taken up, started it beside the taker (R7).
#[test]
fn release_that_is_gone_was_taken_up() {
    holds("release-outlives-its-releaser.plan");
}

/// The only member ended, and its next process was held to a state that nobody kept (S16; the world).
#[test]
fn state_ends_with_the_last_member_where_members_alone_keep_it() {
    holds("gossip-last-member-ends.plan");
}

/// The session in which a store was found empty ended before a child was put back, and the next one
/// took the child for terminated (R15).
#[test]
fn child_is_put_back_however_many_sessions_that_takes() {
    holds("put-back-outlives-its-session.plan");
}

/// A move waited for another one, and the child's start failed meanwhile (R7; the law).
#[test]
fn move_may_follow_a_failed_start_long_after_its_cause() {
    holds("move-waits-while-a-start-fails.plan");
}

/// A member was cordoned and uncordoned before the others had read of the first, and took their views
/// for equal to its own (R6, R17).
#[test]
fn quorum_child_runs_once_where_a_cordon_is_taken_back_at_once() {
    holds("cordon-that-was-taken-back-at-once.plan");
}

/// A member was evicted and back at once; its releaser had read of its end and ran the child again, and
/// it took the release up in its new session (R17).
#[test]
fn quorum_child_released_across_an_eviction_waits_for_views_to_agree() {
    holds("release-across-an-eviction.plan");
}

/// The store was well again, and a renewal that it had held up still kept the next one waiting (R17).
#[test]
fn quorum_outlasts_a_store_that_was_slow_and_is_fast_again() {
    holds("renewals-of-a-store-that-is-fast-again.plan");
}

/// A tombstone was lost before its writer heard of it; that said 'not found', and who had seen the
/// tombstone put it back (R15).
#[test]
fn child_that_was_terminated_right_before_its_store_was_wiped_may_be_gone_or_not() {
    holds("terminated-in-a-wiped-store.plan");
}

/// A member stood still while a temporary child ran elsewhere. Its own mark of the one start came second, was
/// acknowledged all the same, and the child ran again (R5; random clusters, seed 506).
#[test]
fn temporary_child_that_ran_while_its_owner_stood_still_runs_once_over_gossip() {
    holds("gossip-temporary-start-comes-second.plan");
}

/// A member left when the answers of the others had last been read a while ago. They were not read again, and
/// the child ran on when its member was cut off (R17; random clusters, seed 746).
#[test]
fn quorum_child_of_a_member_that_is_cut_off_stops_after_another_has_left_over_gossip() {
    holds("gossip-quorum-ends-after-a-leave.plan");
}

/// A member whose name had been taken for good had told a child to stop that blocks its thread, and who started it
/// elsewhere could not know (S7; the law; random clusters, seed 1138).
#[test]
fn child_that_heeds_no_stop_is_not_waited_for_where_its_member_has_no_name_over_gossip() {
    holds("gossip-stop-unheeded-without-a-name.plan");
}

/// Two members that met each owned a child; the second start waited until its report, whose answer was lost, was
/// repeated (S7; the law; random clusters, seed 1728).
#[test]
fn start_that_was_decided_before_members_met_may_wait_for_its_report() {
    holds("report-without-an-answer.plan");
}

/// Members that a poison child killed had announced the start of a strict one, which still waited for its claim (R11).
#[test]
fn strict_child_that_waits_for_its_claim_beside_a_poison_child_may_be_quarantined_with_it() {
    holds("strict-child-waits-beside-a-poison-child.plan");
}

/// Nobody was left who knew the epoch between two losses, so it began again (R18; the store model).
#[test]
fn operator_sees_to_the_epoch_of_a_store_that_was_wiped_twice() {
    holds("wiped-again-with-nobody-who-knows.plan");
}

/// A member had waited for a claim since before its cordon, and started the child all the same (R23).
#[test]
fn cordoned_member_starts_nothing_whose_claim_it_still_waits_for() {
    holds("cordoned-before-its-claim.plan");
}

/// A state was too large for the backend: the one before it, which nobody had used, was what there was (R9).
#[test]
fn unused_state_is_good_where_the_loss_of_a_newer_one_was_told() {
    holds("older-state-after-a-loss-that-was-told.plan");
}

/// A store had lost a child, which a member put back above its termination, by a clock that was ahead (R15).
#[test]
fn child_that_is_put_back_above_its_termination_runs_on() {
    holds("change-that-is-back-before-the-answer.plan");
}

/// A renewal was refused, and allowed again before its sender had noticed (R16).
#[test]
fn member_renews_again_after_a_renewal_without_an_answer() {
    holds("renewal-without-an-answer.plan");
}

/// A process that did everything a second late ended its strict child after its deadline, and did not poll it (S1; the
/// law).
#[test]
fn strict_child_of_a_slow_process_may_be_seen_to_end_late() {
    holds("slow-process-ends-late.plan");
}

/// A change got no certain answer, and the next try was told of a child that nobody else had heard of (R3).
#[test]
fn child_is_called_present_once_the_others_have_it_over_gossip() {
    holds("gossip-present-only-here.plan");
}

/// Two members were found dead at one moment, and a change was accepted between the two (R3).
#[test]
fn change_waits_for_all_that_is_known_of_deaths_over_gossip() {
    holds("gossip-deaths-at-one-moment.plan");
}

/// A member was alone but for one that was joining, and accepted a change (R3; the law).
#[test]
fn member_beside_a_newcomer_accepts_changes_alone_over_gossip() {
    holds("gossip-alone-beside-a-newcomer.plan");
}

/// A member yielded a child that had just failed there, was handed it at once, and started it without a delay (R11).
#[test]
fn delay_outlasts_a_release_by_one_that_failed_too() {
    holds("delay-outlasts-a-release.plan");
}

/// A cordoned member that waited for claims started their children where nobody else could own them (R23).
#[test]
fn cordoned_member_starts_nothing_though_nobody_else_may() {
    assert_eq!(starts_of("cordoned-with-nobody-else.plan"), 0);
}

/// Two members that waited for no news started a child microseconds after they had met (S7; the law).
#[test]
fn start_takes_time_over_the_fastest_ways_too() {
    holds("start-takes-its-time.plan");
}

/// Two instances gave way to a third one whose member had died, as the feed was slow (L2; the law).
#[test]
fn instances_may_give_way_to_one_of_whose_death_the_feed_tells_late() {
    holds("death-told-by-a-slow-feed.plan");
}

/// An operator put a copy of the store back and let members reach it at once (S1; the law).
#[test]
fn tokens_keep_strict_runs_apart_where_a_copy_serves_at_once() {
    holds("copy-that-serves-at-once.plan");
}

/// Children that crashes may have put into quarantine began together once all was quiet (S10; the law).
#[test]
fn children_that_were_struck_may_begin_in_a_cluster_at_rest() {
    holds("struck-children-begin-at-rest.plan");
}

/// A member whose clock was ahead could write neither that a state was used nor the next one (R9).
#[test]
fn used_state_is_not_given_again_where_its_mark_was_refused_over_gossip() {
    holds("gossip-used-state-is-not-given-again.plan");
}

/// A release was taken back before its member had left, and came ahead of the state that it named (R9).
#[test]
fn state_that_comes_behind_its_release_is_read_over_gossip() {
    holds("gossip-state-behind-its-release.plan");
}

/// Two instances were told to stop at once, and each handed its state over (R9).
#[test]
fn of_two_that_hand_over_at_once_one_tells_its_loss_over_gossip() {
    holds("gossip-two-hand-over-at-once.plan");
}

/// A member had been draining for long, in no view any more, when it left its quorum (S18; the law).
#[test]
fn quorum_may_end_with_a_member_that_drained_for_long_over_gossip() {
    holds("gossip-quorum-ends-with-a-drain.plan");
}

/// An island replaced a child below its termination on another, which had the higher clock (S4, R2; the law; random
/// clusters, seed 2944).
#[test]
fn changes_on_islands_that_have_not_met_are_ordered_by_their_clocks() {
    holds("gossip-islands-go-by-their-clocks.plan");
}

/// A member that had formed an island over slow ways truly said that it knew no such child (S5, R12; the law; random
/// clusters, seed 3271).
#[test]
fn island_may_say_that_there_is_no_child_of_which_it_has_not_heard() {
    holds("gossip-island-has-not-heard.plan");
}

/// Members met again over ways as slow as their dials are patient, and a duplicate ran longer (L2, R8; the law; swarm,
/// seed 346).
#[test]
fn duplicates_may_last_longer_where_ways_have_become_slow() {
    holds("gossip-ways-that-became-slow.plan");
}

/// A member saw enough others again before it next read who answers, and tried a failing child beside its
/// new holder as if it had never been out of its quorum (R17).
#[test]
fn quorum_that_members_make_whole_again_is_a_new_one() {
    holds("quorum-begins-with-its-members.plan");
}

/// The time to take a released quorum child up was shorter than its taker's report took: its releaser and its
/// taker both began it (R7, R17).
#[test]
fn released_quorum_child_is_waited_for_while_news_may_be_on_its_way() {
    holds("released-to-a-taker-that-is-slow-to-tell.plan");
}

/// A member heard that it was uncordoned as the sides of a division were drawn anew, and was given a child (S8;
/// the law).
#[test]
fn child_may_move_when_a_changed_division_brings_news_of_a_cordon() {
    holds("cordon-is-told-as-a-division-changes.plan");
}

/// Members read what the end of all faults had brought them only when something else happened (S7; the world).
#[test]
fn members_read_at_once_what_the_end_of_a_division_brings() {
    holds("news-at-the-end-of-all-faults.plan");
}

/// A start found the child present while its termination had no answer yet, and was accepted (R3).
#[test]
fn start_behind_an_unanswered_termination_holds_over_gossip() {
    holds("gossip-start-behind-an-unanswered-end.plan");
}

/// A cordoned member launched what it had prepared for as long as its owner was cut off (R23).
#[test]
fn cordoned_member_gives_up_what_it_only_prepared() {
    holds("cordoned-before-its-start.plan");
}

/// A newcomer took the name of a member that had been cut off, and had not heard of that (R17).
#[test]
fn newcomer_waits_for_what_its_predecessor_may_run_over_gossip() {
    holds("gossip-newcomer-hears-of-its-predecessor.plan");
}

/// A child killed one member after the other, each before the next had joined, so nobody counted that (R11; the
/// world).
#[test]
fn cluster_whose_members_die_unseen_need_not_come_to_rest() {
    holds("gossip-killed-one-by-one.plan");
    holds("killed-one-by-one.plan");
}

/// A member that came back after long had its former list, and clocks had gone back meanwhile (R13).
#[test]
fn member_that_was_away_never_sees_two_starts_of_one_name() {
    holds("gossip-namesake-of-a-former-session.plan");
}

/// An instance gave way to one that was on its way to another member (R9).
#[test]
fn state_left_for_an_instance_follows_it_to_another_member() {
    holds("state-follows-who-has-moved-on.plan");
}

/// Each took the other's state for one that somebody had been given (R9).
#[test]
fn loss_of_one_of_two_states_handed_over_at_once_is_told_on_the_hub() {
    holds("two-hand-over-at-once.plan");
}

/// Nobody told the hub that a process had ended which did not know of its new stay (L3; the world).
#[test]
fn process_that_ends_as_it_joins_again_leaves_its_name_free() {
    holds("hub-joins-again-as-it-crashes.plan");
}

/// The start was decided while the others were there (R22).
#[test]
fn member_whose_stay_was_ended_takes_nothing_over_that_it_had_decided_on() {
    holds("start-decided-before-an-eviction.plan");
    holds("start-decided-before-a-loss.plan");
}

/// The clocks were set right, and it asked nobody again (R2).
#[test]
fn member_that_was_refused_for_its_clock_joins_once_all_clocks_are_right_over_gossip() {
    holds("gossip-refused-by-clocks-since-set-right.plan");
}

/// It was there, and had not said yet what it held (R17).
#[test]
fn quorum_child_is_not_started_beside_a_member_that_is_coming_back_with_it() {
    holds("quorum-newcomer-beside-one-that-returns.plan");
}

/// The release was gone with its member before it was taken up (R11).
#[test]
fn quarantine_goes_on_after_a_drain_that_had_no_time() {
    holds("quarantine-outlives-a-drain-without-time.plan");
}

/// Each was on its way when the law held that it must be there (S7, S16, S18, S20, L1; the laws).
#[test]
fn laws_wait_for_what_is_on_its_way() {
    holds("cordoned-as-a-division-ends.plan");
    holds("restart-as-another-hands-over.plan");
    holds("gossip-replaced-by-a-slow-member.plan");
    holds("state-left-over-a-slow-feed.plan");
    holds("start-as-long-as-its-limit.plan");
}

/// They had its strikes, and were tried again together with it for ever (R11).
#[test]
fn innocents_that_start_beside_a_child_that_kills_come_out_of_quarantine() {
    let start = "seed 1
        0 boot m0
        0 boot m1
        1000 cordon m1 m1
        2000 start m1 c0,c1,c2,c3,c4,c5,c6,c7 start=20ms stop=5ms
        2000 start m1 poison start=kill:50ms stop=5ms";
    let boots = (1..900).map(|nth| format!("{} boot m0", nth * 3_000));
    let lines: Vec<String> = start.lines().map(|it| it.trim().to_owned()).chain(boots).collect();
    let outcome = run_plan(&lines.join("\n").parse().unwrap());
    assert_eq!(outcome.violation, None);
    let crashes = outcome.trace.iter().filter(|(_, fact)| matches!(fact, Fact::Crashed { .. }));
    assert!(crashes.count() > 10);
    assert_eq!(outcome.running.len(), 8, "{:?}", outcome.running);
    // Three deaths quarantine all, and the fourth tells the one to blame from all but those tried just then.
    let (mut deaths, mut tried) = (0, std::collections::BTreeSet::new());
    for (_, fact) in &outcome.trace {
        deaths += u32::from(matches!(fact, Fact::Crashed { .. }));
        if let Fact::Started(started) = fact
            && (3..5).contains(&deaths)
        {
            tried.insert(&started.child);
        }
    }
    assert_eq!(tried.len(), 9, "{tried:?}");
}

/// Only what had changed since was told of it, and its child was listed as pending for ever (R13).
#[test]
fn member_that_a_namesake_held_back_is_shown_with_all_its_reports() {
    holds("gossip-held-back-by-a-namesake.plan");
}

/// Its delay ended before the answer came, and it began with a token that had passed on (R25).
#[test]
fn strict_child_is_not_tried_again_while_its_claim_is_in_doubt() {
    holds("attempt-on-a-doubted-claim.plan");
}

/// The model forgot the lease with the session; real stores do not (R16; the model).
#[test]
fn strict_child_of_an_evicted_member_is_gone_by_its_deadline() {
    holds("store-evicted-during-a-pause.plan");
}

/// Views settled sooner than news came, or a start that was decided was held up (S7, S16, S20; the laws).
#[test]
fn laws_allow_for_starts_that_cross() {
    holds("state-used-as-a-second-starts.plan");
    holds("run-begins-and-ends-during-a-start.plan");
    holds("store-newcomer-seen-as-it-starts.plan");
    holds("store-start-held-up-by-a-cut.plan");
    holds("store-three-instances-give-way.plan");
}

/// Members could not hear each other in time, or count their time otherwise (S7, S9, S15, S16, S18, S21; the laws).
#[test]
fn laws_allow_for_members_that_are_apart_or_late() {
    holds("gossip-all-seeds-are-new.plan");
    holds("gossip-too-far-to-be-heard.plan");
    holds("gossip-quarantine-of-one-unseen.plan");
    holds("store-quarantined-while-evicted.plan");
    holds("gossip-one-process-too-many.plan");
    holds("quorum-lost-while-slow.plan");
    holds("gossip-answers-slower-than-the-window.plan");
    holds("clock-jumps-over-a-mass-loss.plan");
}

/// One had no answer, the other was lost with the store and put back (S4; the oracle).
#[test]
fn change_that_is_in_doubt_may_come_after_a_later_one() {
    holds("gossip-present-before-an-open-write.plan");
    holds("store-tombstone-put-back-late.plan");
}

/// It saw all five members that there can be, itself in the place of the one that ran the child (R17).
#[test]
fn member_that_replaces_one_that_is_cut_off_waits_for_its_quorum_children() {
    holds("gossip-replaces-one-that-is-cut-off.plan");
    holds("gossip-replaces-one-after-joining-alone.plan");
}

/// It ran on across a wipe, and a member with a late feed did not hear of that (R17).
#[test]
fn quorum_child_stops_when_a_store_ends_the_stay_of_its_member() {
    holds("store-quorum-across-a-wipe.plan");
}

/// The child was released, kept under a cordon or changed just before (S7, S8, S14, S18, S21; the laws).
#[test]
fn laws_allow_for_what_was_decided_before() {
    holds("released-during-a-mass-loss.plan");
    holds("cordon-heard-before-the-start.plan");
    holds("store-starts-wait-for-room.plan");
    holds("gossip-quarantine-kept-under-a-cordon.plan");
    holds("terminated-as-a-drain-begins.plan");
    holds("store-replaced-over-a-late-feed.plan");
}

/// Somebody stood still, was an island, or ended as a crashed one (S4, S7, S16, S20; the laws).
#[test]
fn laws_allow_for_what_nobody_could_hear() {
    holds("gossip-tombstone-waits-for-a-sleeper.plan");
    holds("gossip-asleep-between-two-cuts.plan");
    holds("gossip-twin-that-nobody-dials.plan");
    holds("gossip-stuck-member-ends-as-crashed.plan");
    holds("gives-way-to-one-that-is-gone.plan");
}

/// It went on, and read the report of one that had died meanwhile (L2; the law).
#[test]
fn instance_may_give_way_to_a_report_that_waited_through_a_pause() {
    holds("gossip-report-waits-through-a-pause.plan");
}

/// An older denial came after the grant; the claim was forgotten, and the child ran nowhere (R25).
#[test]
fn claim_is_given_back_though_a_denial_came_after_its_grant() {
    holds("denial-after-its-grant.plan");
}

/// Ways had become slow meanwhile (B0, S15; the laws).
#[test]
fn laws_allow_for_ways_that_become_slow() {
    holds("gossip-acknowledged-by-one-that-died.plan");
    holds("feed-slows-as-a-cut-begins.plan");
}

/// No release named it, and the feed brought it late (R9).
#[test]
fn newcomer_has_the_state_of_a_member_that_stops_as_it_joins() {
    holds("state-of-one-that-stops-unseen.plan");
}

/// It was told "already present" (R3).
#[test]
fn start_is_kept_though_a_termination_that_was_given_up_stands_in_its_member() {
    holds("gossip-start-after-a-write-given-up.plan");
}

/// The answer to the mark of the version before ended it without a run (R5).
#[test]
fn temporary_child_that_replaces_another_is_not_completed_unrun() {
    holds("gossip-late-answer-to-a-mark.plan");
}

/// The others were told that it had left, and did not wait (R13, R17).
#[test]
fn quorum_children_of_a_member_that_loses_its_name_are_waited_for() {
    holds("gossip-name-lost-is-no-leave.plan");
}

/// It was left for a member that had gone, and nobody said so (R9).
#[test]
fn loss_of_a_state_whose_heir_is_gone_is_told() {
    holds("heir-is-gone.plan");
}

/// A slow one was given no snapshot, and one that stood still read on (L2, L3; the simulator).
#[test]
fn feeds_of_the_hub_heed_slowness_and_pauses() {
    holds("slow-member-joins-again.plan");
    holds("only-member-stands-still.plan");
}

/// What went wrong held them up (S7, S8, S16; the laws).
#[test]
fn starts_are_judged_by_when_they_were_decided() {
    holds("store-start-waits-through-a-cut.plan");
    holds("gossip-start-decided-long-before.plan");
    holds("gossip-slow-holder-is-back.plan");
    holds("gossip-release-behind-a-release.plan");
}

/// Something was still to come of what had gone wrong (L5, S10; the laws).
#[test]
fn cluster_is_not_taken_to_be_at_rest_too_early() {
    holds("gossip-clog-outlasts-its-end.plan");
    holds("store-nobody-has-joined-again.plan");
    holds("store-cordoned-waits-for-a-claim.plan");
    holds("store-first-failures-at-rest.plan");
}

/// Nobody could have told them (S4, S5, S7, S9, L2; the laws).
#[test]
fn members_are_not_held_to_what_they_cannot_know() {
    holds("gossip-islands-of-a-cut.plan");
    holds("gossip-met-just-before-a-cut.plan");
    holds("store-mark-lost-with-everybody.plan");
    holds("quarantine-that-nobody-took-up.plan");
    holds("gossip-third-is-stopping.plan");
    holds("gossip-ways-too-slow-to-dial.plan");
}

/// R17 rests on clocks that count alike, and on 2 size - 1 processes at most (S15; the law).
#[test]
fn quorum_is_not_judged_beyond_what_it_rests_on() {
    holds("store-clock-jumps-in-a-wait.plan");
    holds("gossip-quorum-of-namesakes.plan");
}

/// A quorum was waited for, or the child was handed back (S9; the law).
#[test]
fn restarts_are_counted_by_their_failures() {
    holds("gossip-restart-waits-for-a-quorum.plan");
    holds("store-failing-child-is-handed-back.plan");
}

/// It was tried again like any other (R5, R10).
#[test]
fn temporary_child_that_is_not_ready_in_time_has_had_its_one_run() {
    let plan =
        "seed 1\n0 boot m0\n1000 start m0 c0 start=hang stop=5ms restart=temporary\n60000 heal";
    let outcome = run_plan(&plan.parse().unwrap());
    assert_eq!(outcome.violation, None);
    let is_start = |fact: &Fact| matches!(fact, Fact::Started(it) if it.child.as_str() == "c0");
    assert_eq!(outcome.trace.iter().filter(|(_, fact)| is_start(fact)).count(), 1);
}

/// The release waits to be published for longer than its time is (R7, R11).
#[test]
fn quarantine_goes_on_where_a_release_is_published_late() {
    holds("release-runs-out-unpublished.plan");
}

/// It was still on a way that had been clogged (L2; the law).
#[test]
fn word_of_a_dead_member_may_come_after_the_end_of_a_clog() {
    holds("gossip-last-word-on-a-clogged-way.plan");
}

/// It was released before the eviction, and its state is gone (S21; the law).
#[test]
fn child_that_was_handed_over_is_taken_from_nobody() {
    holds("released-before-a-long-pause.plan");
}

/// It was late before an outage and after it, and never ran in between (L1; the law).
#[test]
fn child_that_is_late_twice_a_patience_apart_may_be_quarantined() {
    holds("store-late-before-and-after-an-outage.plan");
}

/// A third member had taken it over meanwhile, and was cut off in its turn (S15).
#[test]
fn release_by_a_member_that_was_lost_waits_for_other_losses() {
    holds("gossip-release-after-a-pause.plan");
}

/// It began a minute after it was decided, beside another (S7).
#[test]
fn prepared_start_is_dropped_when_the_name_is_taken() {
    holds("gossip-prepared-while-the-name-is-taken.plan");
}

/// Its member gave up waiting for the write (S16).
#[test]
fn state_that_is_unwritten_at_the_leave_is_told_as_lost() {
    holds("gossip-leave-before-the-state.plan");
}

/// Neither runs yet, and the one that was ready blocks (L2; the law).
#[test]
fn two_that_start_beside_a_blocked_one_need_not_give_way() {
    holds("two-hang-beside-a-blocked-one.plan");
    holds("two-slow-beside-a-blocked-one.plan");
}

/// Its taker had waited, and began it just as its giver took it back (S15).
#[test]
fn release_is_not_taken_up_as_it_runs_out() {
    holds("release-taken-as-it-runs-out.plan");
}

/// It dropped the start, as its name was another's, and prepared it again for a release, without end (S12).
#[test]
fn member_whose_name_is_taken_leaves_a_release_alone() {
    holds("gossip-release-while-the-name-is-taken.plan");
}

/// A state that lay ready kept the start from being decided anew, and it began beside its successor (S21).
#[test]
fn start_with_a_state_is_decided_anew_after_an_eviction() {
    holds("evicted-with-a-state-at-hand.plan");
}

/// It had been stuck on its way there since before the cordon (S8).
#[test]
fn child_that_stops_late_goes_to_no_cordoned_member() {
    holds("stuck-on-its-way-to-a-cordon.plan");
}

/// A restored store left two instances that never got ready, each with a state of its own (S16).
#[test]
fn restart_in_place_keeps_its_state_against_that_of_a_second_instance() {
    holds("store-two-lines-of-state.plan");
}

/// The lease of the member that was cut off began anew with the store's next leader (S15).
#[test]
fn side_that_keeps_the_store_waits_for_leases_that_an_election_prolongs() {
    holds("store-cut-during-an-election.plan");
}

/// It had no session for longer than detection takes, as a strict child blocked (S7).
#[test]
fn child_starts_beside_that_of_an_evicted_member_which_cannot_join_yet() {
    holds("evicted-and-held-up-by-a-strict-child.plan");
}

/// The feed was slower than the wait for a taker, which had run the child and stopped it by then (S16).
#[test]
fn state_is_asked_for_where_the_taker_of_a_release_was_never_heard_of() {
    holds("release-to-a-taker-never-heard-of.plan");
}

/// The lost one heard that the giver's report was gone, and never of the taker's (S15).
#[test]
fn quorum_child_does_not_move_while_a_lost_member_may_be_in_its_quorum() {
    holds("gossip-move-beside-a-lost-member.plan");
}

/// The end of its instance was among what it had put off (S1).
#[test]
fn strict_child_may_end_late_on_a_member_that_has_just_been_slow() {
    holds("slow-member-catches-up.plan");
}

/// Its member could not say so until the division was over (L2).
#[test]
fn instance_may_give_way_to_one_that_failed_during_a_division() {
    holds("gossip-survivor-failed-unheard.plan");
}

/// None of the four had got ready; one state stands, and the loss of three is told (S16).
#[test]
fn instances_that_hand_over_at_once_tell_the_loss_of_all_states_but_one() {
    holds("gossip-four-hand-over-at-once.plan");
}

/// Half of the members were there as it was decided; one of them left, and an answer was lost (S21).
#[test]
fn start_that_was_decided_before_a_mass_loss_may_begin_after_it() {
    holds("decided-as-the-second-of-four-leaves.plan");
}

/// Its owner heard that the release was gone before it heard the taker, and views settled at once (S15).
#[test]
fn quorum_child_whose_release_is_gone_is_not_started_beside_its_taker() {
    holds("release-gone-before-its-taker-is-heard.plan");
}

/// The taker had begun too early by its jump, and the lost holder restarted its own instance (S15).
#[test]
fn holder_may_restart_a_quorum_child_beside_a_taker_whose_clock_jumped() {
    holds("store-jump-beside-a-restart.plan");
}

/// No answer had come for a window when the next round of questions was due (L5).
#[test]
fn quorum_may_end_just_after_the_fault_that_took_its_answers() {
    holds("gossip-quorum-ends-after-the-fault.plan");
}

/// The giver knew of the termination and wrote no state; the taker did not yet (S16).
#[test]
fn state_of_a_child_that_is_being_terminated_is_owed_to_nobody() {
    holds("state-of-a-terminated-move.plan");
}

/// The only member that it saw drained, and released the child to it (S21).
#[test]
fn member_that_is_back_first_may_take_what_a_drain_releases() {
    holds("drained-to-who-is-back-first.plan");
}

/// Its first run killed its member, and the next owner had not got the mark (S5).
#[test]
fn temporary_child_that_kills_its_member_runs_once_although_packets_are_lost() {
    holds("gossip-mark-that-one-member-lacks.plan");
}

/// The report had been sent while the feed was slower than views settle (S7).
#[test]
fn report_that_is_on_its_way_is_as_late_as_the_feed_was() {
    holds("report-under-way-as-the-feed-speeds-up.plan");
}

/// Two instances hung in their start; one was restarted as the other handed over (S16).
#[test]
fn restart_that_is_under_way_need_not_have_the_state_of_another_instance() {
    holds("restart-as-the-other-hands-over.plan");
}

/// The state in between had been used, and the loss of what came of it was told (S16).
#[test]
fn unused_older_state_may_follow_the_told_loss_of_a_newer_one() {
    holds("gossip-older-state-after-a-told-loss.plan");
}

/// Answers to its publishes were lost for longer than its time, and the quarantine with it (S9).
#[test]
fn release_does_not_run_out_before_it_is_published() {
    holds("release-waits-to-be-published.plan");
}

/// The feed had told of neither the holder nor its state when its claim was free (S16).
#[test]
fn member_that_was_denied_a_claim_asks_for_the_state_of_its_holder() {
    holds("claim-tells-of-a-holder.plan");
}

/// Who was to write its strikes was killed at the same moments, and the one that saw them never did (L5).
#[test]
fn strikes_that_the_first_member_did_not_write_are_written_by_another() {
    holds("gossip-first-dies-with-the-killed.plan");
}

/// The record was put back after the snapshot was read, and acknowledged before its end (S18).
#[test]
fn snapshot_does_not_end_a_child_that_was_written_while_it_was_read() {
    holds("store-answer-during-a-snapshot.plan");
}

/// Two children killed their members, each death costing a join and a wait of a window (L5).
#[test]
fn cluster_has_its_time_to_rest_after_the_deaths_that_a_quarantine_takes() {
    holds("gossip-killers-beside-slow-joins.plan");
}

/// A report that changed nothing waited for the silent peer alone, and an uncordon behind it (S8).
#[test]
fn silent_peer_does_not_hold_up_what_a_member_publishes() {
    holds("gossip-same-report-beside-a-silent-peer.plan");
}

/// The backup had the cordon, and who knew of its end came back half a minute later (S8).
#[test]
fn child_may_move_when_a_member_puts_back_the_end_of_a_cordon() {
    holds("store-uncordon-put-back-late.plan");
}

/// The restart had no answer and was put back above a later start; it bore the spec that its member knew (S4).
#[test]
fn restart_without_an_answer_may_have_written_what_its_member_knew() {
    holds("store-unanswered-restart-of-another-spec.plan");
}

/// The store granted no claims after a wipe, and members that could not leave struck what waited for one (L1).
#[test]
fn child_that_gets_no_claim_is_not_blamed_for_deaths() {
    holds("store-deaths-while-no-claim-is-granted.plan");
}

/// The read of a preparation that was dropped was answered after the next instance had been ready (S16).
#[test]
fn late_read_brings_no_used_state_back() {
    holds("read-of-a-state-outlasts-its-use.plan");
}

/// A release is no orphan, also where its giver has ended and a newcomer runs the child by then (S21).
#[test]
fn release_that_is_heard_late_is_taken_up_after_a_mass_loss() {
    holds("release-heard-after-a-division.plan");
}

/// Views had 25 ms to settle, and a request took 350 ms (S7, R6).
#[test]
fn child_may_start_twice_where_a_request_outlasts_the_settling() {
    holds("status-slower-than-settling.plan");
}

/// Views had no time to settle, so the owner did not wait for the taker, whose state it missed (S16, R6).
#[test]
fn start_may_miss_a_taker_where_a_cordon_ends_and_views_do_not_settle() {
    holds("uncordoned-as-its-child-is-released.plan");
}

/// The patience is counted by the clock of the member, jumps included (L1, R11).
#[test]
fn child_may_be_quarantined_sooner_where_its_members_clock_jumps() {
    holds("store-patience-ends-by-a-jump.plan");
}

/// A start is accepted, not the mark that its member had heard of by then (S4, R5).
#[test]
fn accepted_start_outlives_the_mark_that_its_member_knew() {
    holds("gossip-answer-beside-a-lost-mark.plan");
}

/// Its start was under way, and it handles every input 353 ms late (S16).
#[test]
fn slow_member_may_begin_with_a_state_that_was_just_used() {
    holds("gossip-slow-start-with-a-used-state.plan");
}

/// What a slow member had put off is still done late (S7).
#[test]
fn member_that_catches_up_may_start_what_it_has_not_heard_of() {
    holds("start-from-the-backlog-of-a-slow-member.plan");
}

/// What it left was for that instance alone; the next start has what the slow member handed over (S16, R8).
#[test]
fn start_is_not_owed_what_was_left_for_another_instance() {
    holds("gossip-gives-way-to-one-that-has-stopped.plan");
}

/// That is another child, which begins with nothing (S16, R5).
#[test]
fn start_after_a_temporary_child_is_owed_no_state() {
    holds("temporary-ends-with-its-member.plan");
}

/// The sleeper had the spec and was held to be dead before the mark was written (S5, R5).
#[test]
fn member_that_was_held_dead_may_run_a_temporary_child_again() {
    holds("gossip-temporary-beside-a-sleeper.plan");
}

/// It saw the others, who held it to be dead: its start is as old as it knew it (S4, R2).
#[test]
fn member_that_others_hold_dead_has_not_heard_of_their_changes() {
    holds("gossip-sleeper-is-asked-as-the-cut-heals.plan");
}

/// A cluster is not at rest while a member has yet to do what it was told (L5).
#[test]
fn rest_waits_for_the_backlog_of_a_slow_member() {
    holds("slow-member-drains-after-the-plan.plan");
}

/// How long ago it decided, its own clock says (S21, R22).
#[test]
fn start_that_was_decided_as_a_member_left_may_begin() {
    holds("decided-by-a-clock-that-drifts.plan");
}

/// That is no rest: a cordoned member keeps its child (L1, L5, R23).
#[test]
fn rest_waits_for_the_next_attempt_on_a_cordoned_member() {
    holds("cordoned-member-tries-again.plan");
}

/// That is no rest: its taker begins it (L1, L5, R23).
#[test]
fn rest_waits_for_a_move_between_cordoned_members() {
    holds("moves-as-all-are-cordoned.plan");
}

/// What is started after it begins with nothing (S16).
#[test]
fn start_after_a_late_termination_is_owed_no_state() {
    holds("termination-waits-for-a-session.plan");
}

/// The other side had the child (S5).
#[test]
fn termination_in_the_last_moment_of_a_division_may_find_nothing() {
    holds("terminated-as-the-cut-heals.plan");
}

/// Deaths that nobody saw are no strikes: those that a quarantine takes are still to come (L1, R11).
#[test]
fn cluster_has_its_time_again_once_deaths_are_seen() {
    holds("store-killers-are-seen-at-last.plan");
}

/// The jump excuses the child, wherever it goes (S15, R17).
#[test]
fn child_that_began_early_by_a_jump_may_move_on() {
    holds("store-early-start-is-handed-on.plan");
}

/// Its time to wait had run out while it heard nothing (S7, R6).
#[test]
fn newcomer_that_was_cut_off_may_start_what_runs() {
    holds("store-newcomer-catches-up.plan");
}

/// They had had no time to tell it (S4, R2).
#[test]
fn member_that_others_have_just_met_has_not_heard_of_their_changes() {
    holds("gossip-sleeper-is-asked-as-it-is-met.plan");
}

/// The other member had the change when it said so (B0, R3).
#[test]
fn change_may_be_accepted_on_the_late_word_of_a_dead_member() {
    holds("gossip-acknowledged-by-the-dead.plan");
}

/// That is no rest: it has ended, and its taker begins it (L1, L5, R23).
#[test]
fn rest_waits_for_the_end_of_a_stuck_child_to_be_known() {
    holds("stuck-child-ends-as-all-are-cordoned.plan");
}

/// Its answers count for a window more (S15, R17).
#[test]
fn too_many_namesakes_excuse_for_a_window_after_one_has_died() {
    holds("gossip-one-of-too-many-has-just-died.plan");
}

/// It takes a while to be connected again (S7, R6).
#[test]
fn newcomer_that_was_cut_off_may_catch_up_after_the_heal() {
    holds("store-newcomer-catches-up-later.plan");
}

/// Nobody has heard of that quarantine (S9, R11).
#[test]
fn quarantine_that_was_never_published_may_end_with_a_drain() {
    holds("quarantined-just-before-a-drain.plan");
}

/// What is asked for and not answered yet is a cause (S18).
#[test]
fn child_may_be_replaced_by_a_request_that_is_still_open() {
    holds("gossip-replacement-is-held-up.plan");
}

/// It has no other owner to go to (S8, R23).
#[test]
fn child_that_was_stuck_may_begin_on_its_cordoned_taker() {
    holds("stuck-for-long-as-all-are-cordoned.plan");
}

/// The sleeper never had it (S16).
#[test]
fn state_ends_with_the_last_member_that_is_awake() {
    holds("gossip-last-member-awake-ends.plan");
}

/// The feed was seconds behind, and the next start had no state, with no word of a loss (S16, R9).
#[test]
fn state_that_follows_an_instance_replaces_no_later_handover() {
    holds("store-old-state-follows-too-late.plan");
}

/// Every lost answer had made the next wait longer (S9, R11).
#[test]
fn lost_answers_that_are_long_over_hold_no_report_back() {
    holds("reports-wait-for-old-failures.plan");
}

/// A feed that is fast again still has what it took on before (L5).
#[test]
fn rest_waits_for_what_is_on_a_slow_feed() {
    holds("uncordon-on-a-slow-feed.plan");
}

/// A quorum rests on the answers of a whole window (L5, R17).
#[test]
fn quorum_may_end_at_rest_by_what_was_lost_before() {
    holds("gossip-probes-lost-before-the-heal.plan");
}

/// The store was fast again by then (L5).
#[test]
fn rest_waits_for_requests_to_a_slow_store() {
    holds("store-report-on-a-slow-way.plan");
}

/// It handles every input 353 ms late (S16).
#[test]
fn slow_member_may_begin_with_a_state_that_was_just_followed() {
    holds("gossip-slow-start-is-overtaken.plan");
}

/// Nobody could know (S16).
#[test]
fn state_that_a_slow_member_has_used_may_be_given_again() {
    holds("gossip-slow-member-has-used-the-state.plan");
}

/// That is a release like any other (S21, R7).
#[test]
fn replaced_child_may_be_released_to_who_is_back_first() {
    holds("replaced-to-who-is-back-first.plan");
}

/// The news of the other one was on a slow feed (S9, R11).
#[test]
fn child_that_is_handed_back_late_may_count_afresh() {
    holds("handed-back-after-a-second-failure.plan");
}

/// Their dials were lost in it, and they meet with the next (L2, R12).
#[test]
fn islands_that_form_just_after_a_cut_meet_with_the_next_dial() {
    holds("gossip-islands-form-just-after-a-cut.plan");
}

/// It told the loss of its own (S16, R2).
#[test]
fn used_state_may_be_given_again_where_nothing_could_be_written() {
    holds("gossip-used-by-a-clock-that-is-ahead.plan");
}

/// It was taken up only at the slow pass, seconds after they did (S8, R7, R17).
#[test]
fn release_is_taken_up_as_soon_as_it_counts() {
    holds("released-before-views-agree.plan");
}

/// It was released to that member all the same (S21, R7).
#[test]
fn child_that_stops_slowly_may_be_released_to_who_is_back_first() {
    holds("slow-stop-for-who-is-back-first.plan");
}

/// It was accepted 7 s after that death, when another peer was found dead (B0, R3).
#[test]
fn change_is_accepted_when_the_peer_that_has_it_becomes_active() {
    holds("gossip-only-a-joining-peer-has-it.plan");
}

/// The former version began with the join, before the snapshot was read (S18, R13).
#[test]
fn member_whose_name_was_taken_begins_nothing_before_its_snapshot() {
    holds("gossip-name-is-free-and-an-attempt-is-due.plan");
}

/// It was back by the time of the answer, and the oracle took its stage for a later write (S4, R15).
#[test]
fn completed_record_that_is_put_back_may_stand_above_a_later_change() {
    holds("completed-record-is-back-before-the-answer.plan");
}

/// Another had its view and not yet its status, took it for found, and started the child too (S15, R17).
#[test]
fn lost_member_is_waited_for_while_it_is_seen_joining() {
    holds("back-at-once-and-still-seen-joining.plan");
}

/// For each of them all were sent again (S17, R3).
#[test]
fn writes_that_have_lost_their_peers_go_to_newcomers_once() {
    holds("gossip-many-writes-for-newcomers.plan");
}

/// Its owner, a third member, began afresh (S9, R11).
#[test]
fn quarantine_outlasts_a_release_that_runs_out() {
    holds("quarantined-and-released-in-vain.plan");
}

/// The survivor took what was left for it for older news, and no loss was told (S20, R9).
#[test]
fn state_below_one_that_the_store_has_lost_is_absorbed() {
    holds("restored-store-and-a-newcomer-gives-way.plan");
}

/// The others had its report and not yet its withdrawal; the harness counted no strike (L1, R11).
#[test]
fn death_strikes_what_others_still_see_starting() {
    holds("dies-as-its-claim-is-denied.plan");
}

/// Their leaves never came through, so the others saw deaths; the harness counted no strike (L1, R11).
#[test]
fn stop_that_is_not_heard_strikes_like_a_death() {
    holds("stops-unheard-while-it-starts.plan");
}

/// The status was told first, and the next owner began the child beside it (S7, R23).
#[test]
fn status_is_told_behind_the_reports_that_it_came_with() {
    holds("gossip-drain-is-told-with-its-reports.plan");
}

/// Its successor was given the state that had been used (S16, R9).
#[test]
fn state_that_could_not_be_marked_as_used_is_not_given_again() {
    holds("gossip-used-state-is-not-marked.plan");
}

/// There were two before, and the taker cannot have heard of the other (S7).
#[test]
fn one_of_two_instances_may_move_within_its_side() {
    holds("one-of-two-moves-within-its-side.plan");
}

/// It is gone, and the drain has nothing to say of it (S14).
#[test]
fn child_whose_termination_was_held_up_is_not_named_by_a_drain() {
    holds("gossip-termination-lands-in-a-drain.plan");
}

/// It was called present, and no other member had it (B0, R3).
#[test]
fn retry_that_is_refused_for_its_clock_is_not_accepted() {
    holds("gossip-retry-is-refused-for-its-clock.plan");
}

/// It is spent by a member that is gone, which is as good (S4, R5).
#[test]
fn end_of_a_temporary_child_is_no_part_of_its_start() {
    holds("store-loses-the-end-of-a-temporary-child.plan");
}

/// That was ten microseconds before the law expected it (S7, R6).
#[test]
fn time_to_settle_runs_out_by_the_clock_of_the_starter() {
    holds("store-views-settle-by-a-fast-clock.plan");
}

/// The cluster had converged, but the simulator still waited for delayed messages (L5).
#[test]
fn shorter_delays_do_not_extend_the_wait_for_a_long_one() {
    holds("store-delay-shrinks-in-steps.plan");
}

//! Replays plans that once violated an invariant, through a bug in Pogo or in the simulator.
//!
//! Comments in the past tense describe the bug. Those in the present tense describe a situation
//! that must pass. Plans are stored as text, because a seed produces a different plan whenever its
//! generator changes.

use std::{fs, path::Path};

use pogo_sim::{fact::Fact, plan::Plan, world::run_plan};

fn holds(name: &str) {
    assert!(starts_of(name) > 0);
}

/// Runs a corpus plan, asserts that it violates no invariant, and returns the number of starts.
fn starts_of(name: &str) -> u64 {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
    let plan: Plan = fs::read_to_string(file).unwrap().parse().unwrap();
    let outcome = run_plan(&plan);
    assert_eq!(outcome.violation, None);
    outcome.stats.starts
}

/// A draining member launched a child that it had prepared before the drain (S13).
#[test]
fn drain_cancels_prepared_starts() {
    holds("drain-cancels-prepared-starts.plan");
}

/// A store is restored twice from one backup that lacks the newer epoch, so the operator raises
/// the epoch (R18).
#[test]
fn store_backup_with_outdated_epoch() {
    holds("store-backup-with-outdated-epoch.plan");
}

/// A member is cordoned while it waits for a lock in a full store, where no peer can write a
/// handover request (R7).
#[test]
fn store_cordon_while_store_is_full() {
    holds("store-cordon-while-store-is-full.plan");
}

/// With 100 ms latency and a 2 s lease, one late response must not stop a strict child (R16).
#[test]
fn store_lease_renewal_with_high_latency() {
    holds("store-lease-renewal-with-high-latency.plan");
}

/// A termination is unanswered because the store is full. After a wipe, a slow clock writes a
/// start, so either change may win (R2).
#[test]
fn store_unanswered_termination_before_wipe() {
    holds("store-unanswered-termination-before-wipe.plan");
}

/// The record of a first member crash arrived after a second crash and overwrote both (R11).
#[test]
fn crash_count_survives_stale_record() {
    holds("crash-count-survives-stale-record.plan");
}

/// Members that were only isolated or evicted were counted as crashed by their children (R11).
#[test]
fn partition_is_not_counted_as_crash() {
    holds("partition-is-not-counted-as-crash.plan");
}

/// A member that was asked to leave before its first snapshot stayed in the cluster (R13).
#[test]
fn early_leave_frees_member_name() {
    holds("early-leave-frees-member-name.plan");
}

/// A status received again after a partition made a long-running child look newly started (R11).
#[test]
fn crash_is_blamed_only_on_observed_starts() {
    holds("crash-is-blamed-only-on-observed-starts.plan");
}

/// A member rejoined while the record of its supposed crash was still in flight (R11).
#[test]
fn rejoin_cancels_late_crash_record() {
    holds("rejoin-cancels-late-crash-record.plan");
}

/// Two members that had declared each other failed reconnected, and neither refuted its failure
/// (L2).
#[test]
fn gossip_simultaneous_handshakes_refute_failure() {
    holds("gossip-simultaneous-handshakes-refute-failure.plan");
}

/// All seed nodes restarted and formed a new cluster, and the remaining members never contacted
/// them (R12).
#[test]
fn gossip_restarted_seeds_are_rediscovered() {
    holds("gossip-restarted-seeds-are-rediscovered.plan");
}

/// A process whose name was taken acknowledged a change that no other member had (R3).
#[test]
fn gossip_rejected_process_is_not_a_replica() {
    holds("gossip-rejected-process-is-not-a-replica.plan");
}

/// A temporary child's at-most-once marker is confirmed while its member drains. The child may
/// still start there (R5, R23).
#[test]
fn gossip_marked_temporary_child_starts_during_drain() {
    holds("gossip-marked-temporary-child-starts-during-drain.plan");
}

/// A peer crashed before replicating a change, and another peer that had rejoined was not sent the
/// change (R3).
#[test]
fn gossip_write_replicates_to_rejoined_peer() {
    holds("gossip-write-replicates-to-rejoined-peer.plan");
}

/// The response to a lock release arrived after the lock had been granted again (S12).
#[test]
fn lock_request_waits_for_pending_release() {
    holds("lock-request-waits-for-pending-release.plan");
}

/// A wiped store has no record of a child that an absent member will later restore (R15, S5).
#[test]
fn store_not_found_after_wipe_terminates_nothing() {
    holds("store-not-found-after-wipe-terminates-nothing.plan");
}

/// With every member needed for the quorum, no member recorded the crashes that a child caused, so
/// it was never quarantined (R11).
#[test]
fn poison_child_is_quarantined_in_minimal_quorum() {
    holds("poison-child-is-quarantined-in-minimal-quorum.plan");
}

/// A member yielded a failing child to another instance, took it back, and reset its failure count
/// (R11).
#[test]
fn failure_count_survives_yielding() {
    holds("failure-count-survives-yielding.plan");
}

/// The simulator delivered a paused process's eviction before its join response, so it never
/// rejoined.
#[test]
fn store_resume_handles_join_before_eviction() {
    holds("store-resume-handles-join-before-eviction.plan");
}

/// The simulator delivered member events to a paused process before its join response, so it missed
/// those members and started one of their children (L2).
#[test]
fn store_resume_handles_join_before_member_events() {
    holds("store-resume-handles-join-before-member-events.plan");
}

/// A strict instance that was stopped late, after a pause, got its full grace period beyond its
/// lease deadline (R16).
#[test]
fn late_stop_respects_lease_deadline() {
    holds("late-stop-respects-lease-deadline.plan");
}

/// A start decided during a partition waits for state from unreachable peers, and may begin just
/// after healing (R6).
#[test]
fn gossip_start_decided_in_partition_may_follow_heal() {
    holds("gossip-start-decided-in-partition-may-follow-heal.plan");
}

/// The store listed fewer members than the quorum, but an instance ran until the next lease check
/// (R17).
#[test]
fn quorum_ends_when_too_few_members_remain() {
    holds("quorum-ends-when-too-few-members-remain.plan");
}

/// The oracle trusted a "not found" reply while other members were restoring a wiped store (R15).
#[test]
fn store_not_found_may_be_stale_after_wipe() {
    holds("store-not-found-may-be-stale-after-wipe.plan");
}

/// The oracle trusted an "already present" reply while another member was restoring the child's
/// tombstone (R15).
#[test]
fn store_already_present_may_be_stale_after_wipe() {
    holds("store-already-present-may-be-stale-after-wipe.plan");
}

/// A lost termination from a fast clock is restored over a later start. The oracle must follow
/// version order (R2, R15).
#[test]
fn store_restored_change_is_ordered_by_version() {
    holds("store-restored-change-is-ordered-by-version.plan");
}

/// A start waited for a crash record that was still in backoff after an outage, so another member
/// started the child too (R6, R11).
#[test]
fn store_new_session_resets_write_backoff() {
    holds("store-new-session-resets-write-backoff.plan");
}

/// A temporary child waits for its lock while the epoch is unknown. It may start on the member that
/// marked it, even if the owner has changed (R5, R18).
#[test]
fn store_marked_temporary_child_waits_for_lock() {
    holds("store-marked-temporary-child-waits-for-lock.plan");
}

/// The store model kept an event in flight for seconds after a slowdown had ended (L2).
#[test]
fn store_watch_catches_up_after_slowdown() {
    holds("store-watch-catches-up-after-slowdown.plan");
}

/// A child was released to a member in a minority partition, and was already running in the
/// majority when that member returned (R17).
#[test]
fn gossip_quorum_loss_voids_handover() {
    holds("gossip-quorum-loss-voids-handover.plan");
}

/// The peer that acknowledged a change had a newer pending write, which the simulator missed
/// because only its gossip engine held it (R3).
#[test]
fn gossip_replica_with_newer_pending_write_counts() {
    holds("gossip-replica-with-newer-pending-write-counts.plan");
}

/// The simulator noticed an old cordon late, so a view appeared to change in steady state (L5).
#[test]
fn store_cordon_is_recorded_before_steady_state() {
    holds("store-cordon-is-recorded-before-steady-state.plan");
}

/// A holder cancelled a handover to start a newer spec, while the recipient, now cordoned, also
/// started the child (R7).
#[test]
fn store_handover_survives_spec_update() {
    holds("store-handover-survives-spec-update.plan");
}

/// A third member saw the old holder leave before it saw the recipient start, and started a
/// duplicate (R7).
#[test]
fn handover_survives_sender_leave() {
    holds("handover-survives-sender-leave.plan");
}

/// The only member exited, and the simulator expected its next process to have the handover state
/// (S16).
#[test]
fn gossip_state_is_lost_with_last_member() {
    holds("gossip-state-is-lost-with-last-member.plan");
}

/// A session ended before it restored a child to a wiped store, and the next session treated the
/// child as terminated (R15).
#[test]
fn store_restore_continues_in_next_session() {
    holds("store-restore-continues-in-next-session.plan");
}

/// A move waits for another move, and the child's start fails in the meantime (R7).
#[test]
fn store_queued_move_may_follow_failed_start() {
    holds("store-queued-move-may-follow-failed-start.plan");
}

/// A member was cordoned and uncordoned before its peers noticed, and mistook their old views for
/// current ones (R6, R17).
#[test]
fn store_brief_cordon_does_not_duplicate_quorum_child() {
    holds("store-brief-cordon-does-not-duplicate-quorum-child.plan");
}

/// An evicted member rejoined and accepted a handover, although the old holder had seen the
/// eviction and restarted the child (R17).
#[test]
fn store_handover_across_eviction_waits_for_views() {
    holds("store-handover-across-eviction-waits-for-views.plan");
}

/// After the store recovered, a delayed lease renewal still held up the next one (R17).
#[test]
fn store_quorum_survives_slowdown() {
    holds("store-quorum-survives-slowdown.plan");
}

/// A wipe loses an unacknowledged tombstone. Its writer replies "not found", and another member
/// restores the tombstone (R15).
#[test]
fn store_termination_before_wipe_is_ambiguous() {
    holds("store-termination-before-wipe-is-ambiguous.plan");
}

/// A temporary child ran elsewhere while its owner was paused. The owner's later at-most-once
/// marker was also acknowledged, so the child ran again (R5).
#[test]
fn gossip_temporary_child_runs_once_despite_pause() {
    holds("gossip-temporary-child-runs-once-despite-pause.plan");
}

/// Stale probe results were not refreshed after a member left, so a quorum child kept running on an
/// isolated member (R17).
#[test]
fn gossip_quorum_is_rechecked_after_leave() {
    holds("gossip-quorum-is-rechecked-after-leave.plan");
}

/// A member loses its name and cannot stop a blocking child. The member that starts the child next
/// cannot know this (S7).
#[test]
fn gossip_blocked_child_may_overlap_after_name_loss() {
    holds("gossip-blocked-child-may-overlap-after-name-loss.plan");
}

/// Two members each own a child before they meet. The second start is late because its status
/// update must be retried (S7).
#[test]
fn start_may_wait_for_status_retry() {
    holds("start-may-wait-for-status-retry.plan");
}

/// A poison child crashes three members that have also announced a strict child's start. The strict
/// child may be quarantined too (R11).
#[test]
fn store_child_awaiting_lock_may_share_quarantine() {
    holds("store-child-awaiting-lock-may-share-quarantine.plan");
}

/// No member knew the epoch between two wipes, so the store model reused it (R18).
#[test]
fn store_epoch_increases_after_double_wipe() {
    holds("store-epoch-increases-after-double-wipe.plan");
}

/// A member was cordoned while it waited for a lock, but still started the child (R23).
#[test]
fn store_cordon_cancels_start_awaiting_lock() {
    holds("store-cordon-cancels-start-awaiting-lock.plan");
}

/// A state is too large for the backend and its loss is reported. The previous unused state may be
/// inherited instead (R9).
#[test]
fn store_older_state_may_replace_oversized_state() {
    holds("store-older-state-may-replace-oversized-state.plan");
}

/// A member restores a lost spec whose version, from a fast clock, is above the child's termination
/// (R15).
#[test]
fn store_restored_spec_may_override_termination() {
    holds("store-restored-spec-may-override-termination.plan");
}

/// A lease renewal was rejected, and renewals did not resume because access returned before the
/// client noticed (R16).
#[test]
fn store_renewal_resumes_after_lost_request() {
    holds("store-renewal-resumes-after-lost-request.plan");
}

/// A process with a one-second delay reports a strict child's exit after the deadline, but does not
/// poll the child (S1).
#[test]
fn store_slow_process_may_report_exit_late() {
    holds("store-slow-process-may-report-exit-late.plan");
}

/// The retry of an ambiguous start got "already present" for a child that no other member knew
/// (R3).
#[test]
fn gossip_already_present_requires_replication() {
    holds("gossip-already-present-requires-replication.plan");
}

/// Two members were declared failed at once, and a change was acknowledged between the two events
/// (R3).
#[test]
fn gossip_write_waits_for_simultaneous_failures() {
    holds("gossip-write-waits-for-simultaneous-failures.plan");
}

/// A member whose only peer is still joining may acknowledge a change without replicating it (R3).
#[test]
fn gossip_lone_member_may_ignore_joining_peer() {
    holds("gossip-lone-member-may-ignore-joining-peer.plan");
}

/// A member yielded a child that had just failed, received it back, and restarted it without
/// backoff (R11).
#[test]
fn store_restart_backoff_survives_handover() {
    holds("store-restart-backoff-survives-handover.plan");
}

/// The only member was cordoned while it waited for locks, but still started the children (R23).
#[test]
fn store_sole_cordoned_member_starts_nothing() {
    assert_eq!(starts_of("store-sole-cordoned-member-starts-nothing.plan"), 0);
}

/// With no latency or view settling time, two members may both start a child microseconds after
/// they meet (S7).
#[test]
fn store_starts_may_overlap_at_zero_latency() {
    holds("store-starts-may-overlap-at-zero-latency.plan");
}

/// Two instances yield to a third one because a slow watch has not yet reported its member's crash
/// (L2).
#[test]
fn store_duplicates_may_yield_to_crashed_member() {
    holds("store-duplicates-may-yield-to-crashed-member.plan");
}

/// A restored store that is opened without waiting one TTL grants a lock that is still in use. Only
/// fencing tokens protect the resource (S1).
#[test]
fn store_immediate_restore_relies_on_fencing_tokens() {
    holds("store-immediate-restore-relies-on-fencing-tokens.plan");
}

/// Children quarantined after member crashes may start together while the cluster is otherwise idle
/// (S10).
#[test]
fn store_quarantine_may_end_in_steady_state() {
    holds("store-quarantine-may-end-in-steady-state.plan");
}

/// A member with a fast clock could neither mark a state as used nor write a new one, so the old
/// state was inherited again (R9).
#[test]
fn gossip_used_state_is_not_reused_after_rejected_write() {
    holds("gossip-used-state-is-not-reused-after-rejected-write.plan");
}

/// A handover notice overtook its state and was withdrawn before the old holder left, so the
/// recipient missed the state (R9).
#[test]
fn gossip_state_arriving_after_handover_is_read() {
    holds("gossip-state-arriving-after-handover-is-read.plan");
}

/// Two instances handed over state at once, and the loss of one state was not reported (R9).
#[test]
fn gossip_concurrent_replacements_report_state_loss() {
    holds("gossip-concurrent-replacements-report-state-loss.plan");
}

/// A quorum may be lost when a member leaves that has been draining long enough to be in no view
/// (S18).
#[test]
fn gossip_long_drain_may_end_quorum() {
    holds("gossip-long-drain-may-end-quorum.plan");
}

/// One cluster replaces a child and a separate one terminates it. The termination wins because its
/// clock is ahead (S4, R2).
#[test]
fn gossip_separate_clusters_order_writes_by_clock() {
    holds("gossip-separate-clusters-order-writes-by-clock.plan");
}

/// A member that formed its own cluster over slow links may reply that an existing child is unknown
/// (S5, R12).
#[test]
fn gossip_separate_cluster_may_reply_not_found() {
    holds("gossip-separate-cluster-may-reply-not-found.plan");
}

/// Members reconnect over links whose latency is near the connect timeout, so a duplicate runs
/// longer (L2, R8).
#[test]
fn gossip_slow_links_may_prolong_duplicates() {
    holds("gossip-slow-links-may-prolong-duplicates.plan");
}

/// A member regained its quorum between probe checks. It retried a failing child next to the new
/// holder as if it had never lost the quorum (R17).
#[test]
fn regained_quorum_counts_as_new() {
    holds("regained-quorum-counts-as-new.plan");
}

/// A quorum child's handover timed out while the recipient's status was in flight, so both members
/// started the child (R7, R17).
#[test]
fn quorum_handover_waits_for_late_status() {
    holds("quorum-handover-waits-for-late-status.plan");
}

/// A member learns of its uncordon when the sides of a partition change, so a child may move to it
/// then (S8).
#[test]
fn repartition_may_reveal_uncordon() {
    holds("repartition-may-reveal-uncordon.plan");
}

/// The simulator did not deliver the events from the final heal until something else happened (S7).
#[test]
fn events_are_delivered_right_after_heal() {
    holds("events-are-delivered-right-after-heal.plan");
}

/// A start was acknowledged as "already present" while the child's termination was still pending
/// (R3).
#[test]
fn gossip_start_survives_pending_termination() {
    holds("gossip-start-survives-pending-termination.plan");
}

/// A cordoned member launched a child that it had prepared while the owner was isolated (R23).
#[test]
fn cordon_cancels_prepared_start() {
    holds("cordon-cancels-prepared-start.plan");
}

/// A new member took the name of an isolated member without knowing that the latter might still run
/// quorum children (R17).
#[test]
fn gossip_new_member_waits_for_previous_name_holder() {
    holds("gossip-new-member-waits-for-previous-name-holder.plan");
}

/// A child crashes each member before the next one joins, so no member can count the crashes (R11).
#[test]
fn unobserved_crashes_need_not_converge() {
    holds("gossip-unobserved-member-crashes.plan");
    holds("store-unobserved-member-crashes.plan");
}

/// A member returned with an old member list after clocks had stepped back, and saw two processes
/// with one name (R13).
#[test]
fn gossip_returning_member_sees_unique_names() {
    holds("gossip-returning-member-sees-unique-names.plan");
}

/// An instance yielded to one that was moving to another member, and its state was lost silently
/// (R9).
#[test]
fn duplicate_state_follows_moving_survivor() {
    holds("duplicate-state-follows-moving-survivor.plan");
}

/// Two instances moved at once. One state overwrote the other, and no loss was reported (R9).
#[test]
fn concurrent_moves_report_state_loss() {
    holds("concurrent-moves-report-state-loss.plan");
}

/// A process crashed before it received its join response, and the simulator left its session open
/// (L3).
#[test]
fn crash_during_rejoin_frees_name() {
    holds("crash-during-rejoin-frees-name.plan");
}

/// A member decides to start a child, then loses its session or its peers before the start (R22).
#[test]
fn eviction_cancels_decided_takeover() {
    holds("start-decided-before-eviction.plan");
    holds("start-decided-before-peer-loss.plan");
}

/// A member rejected for clock skew kept using its old measurements after the clocks were corrected
/// (R2).
#[test]
fn gossip_member_joins_after_clocks_are_fixed() {
    holds("gossip-member-joins-after-clocks-are-fixed.plan");
}

/// A new member started a quorum child before a returning member had published that it held the
/// child (R17).
#[test]
fn store_quorum_start_waits_for_returning_holder() {
    holds("store-quorum-start-waits-for-returning-holder.plan");
}

/// A drain ended before a quarantined child was handed over, and the next member retried the child
/// at once (R11).
#[test]
fn quarantine_survives_immediate_drain() {
    holds("quarantine-survives-immediate-drain.plan");
}

/// The invariants required members to know of updates that were still in flight (S7, S16, S18, S20,
/// L1).
#[test]
fn invariants_allow_for_messages_in_flight() {
    holds("cordon-as-partition-heals.plan");
    holds("restart-during-duplicate-handover.plan");
    holds("gossip-slow-member-hands-over-new-spec.plan");
    holds("store-slow-watch-delays-duplicate-state.plan");
    holds("start-time-equals-timeout.plan");
}

/// Healthy children were blamed for a poison child's crashes and were retried together with it
/// forever (R11).
#[test]
fn healthy_children_leave_shared_quarantine() {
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
    // Three crashes quarantine all children. The fourth clears all but those being retried then.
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

/// A member regained its name, but peers received only its newer statuses and listed its child as
/// pending forever (R13).
#[test]
fn gossip_regained_name_restores_child_statuses() {
    holds("gossip-regained-name-restores-child-statuses.plan");
}

/// A restart backoff ended while the lock was being rechecked, so the child started with a stale
/// fencing token (R25).
#[test]
fn restart_waits_for_lock_recheck() {
    holds("restart-waits-for-lock-recheck.plan");
}

/// The store model forgot the lease deadline when a session ended, unlike real stores (R16).
#[test]
fn store_evicted_member_keeps_lease_deadline() {
    holds("store-evicted-member-keeps-lease-deadline.plan");
}

/// Starts may overlap if views settle before updates arrive, or if a decided start is delayed (S7,
/// S16, S20).
#[test]
fn invariants_allow_for_concurrent_starts() {
    holds("two-starts-share-one-state.plan");
    holds("duplicate-runs-during-start.plan");
    holds("store-holder-sees-new-member-late.plan");
    holds("store-start-decided-while-holder-is-evicted.plan");
    holds("store-duplicate-yields-to-exiting-instance.plan");
}

/// The invariants must allow for members that cannot communicate in time or whose clocks differ
/// (S7, S9, S15, S16, S18, S21).
#[test]
fn invariants_allow_for_isolated_or_slow_members() {
    holds("gossip-new-seeds-form-separate-cluster.plan");
    holds("gossip-slow-links-cause-false-failure.plan");
    holds("gossip-new-member-misses-quarantine.plan");
    holds("store-eviction-during-quarantine.plan");
    holds("gossip-six-processes-with-quorum-of-three.plan");
    holds("quorum-loss-on-slow-member.plan");
    holds("gossip-probe-replies-arrive-too-late.plan");
    holds("clock-jump-ends-mass-loss-wait.plan");
}

/// A change that was unanswered, or was lost and restored, may take effect after a later change
/// (S4).
#[test]
fn ambiguous_change_may_take_effect_late() {
    holds("gossip-unanswered-write-applies-late.plan");
    holds("store-tombstone-restored-late.plan");
}

/// A member took an isolated holder's name, saw a full cluster, and did not wait for the holder's
/// quorum children to stop (R17).
#[test]
fn replacement_waits_for_isolated_quorum_holder() {
    holds("gossip-replacement-of-isolated-member.plan");
    holds("gossip-replacement-joins-alone.plan");
}

/// A quorum child kept running across a wipe, and a member with a slow watch did not know that
/// (R17).
#[test]
fn store_session_end_stops_quorum_child() {
    holds("store-session-end-stops-quorum-child.plan");
}

/// The invariants must allow for a handover, cordon or spec change that was already in progress
/// (S7, S8, S14, S18, S21).
#[test]
fn invariants_allow_for_earlier_decisions() {
    holds("handover-during-mass-loss.plan");
    holds("cordon-overtakes-child-status.plan");
    holds("store-starts-wait-for-free-space.plan");
    holds("gossip-cordoned-member-keeps-quarantined-child.plan");
    holds("termination-just-before-drain.plan");
    holds("store-slow-watch-delays-replacement.plan");
}

/// The invariants must allow for updates missed because of a pause, a separate cluster or an
/// unclean exit (S4, S7, S16, S20).
#[test]
fn invariants_allow_for_undelivered_updates() {
    holds("gossip-tombstone-buffered-in-paused-process.plan");
    holds("gossip-pause-between-two-partitions.plan");
    holds("gossip-undiscovered-duplicate-name.plan");
    holds("gossip-stuck-child-prevents-clean-leave.plan");
    holds("duplicate-yields-to-paused-member.plan");
}

/// A member resumes and yields to an instance whose member crashed during the pause (L2).
#[test]
fn gossip_resumed_member_may_yield_to_stale_status() {
    holds("gossip-resumed-member-may-yield-to-stale-status.plan");
}

/// An old denial arrived after a lock was granted. The member forgot that it held the lock, so the
/// child ran nowhere (R25).
#[test]
fn late_denial_does_not_leak_lock() {
    holds("late-denial-does-not-leak-lock.plan");
}

/// The invariants must allow for latency that increases while a message is pending (B0, S15).
#[test]
fn invariants_allow_for_increased_latency() {
    holds("gossip-delayed-ack-from-crashed-peer.plan");
    holds("watch-slows-as-partition-begins.plan");
}

/// The only member stopped as another joined. Its state arrived late, so the child started without
/// it (R9).
#[test]
fn joining_member_inherits_from_stopping_member() {
    holds("joining-member-inherits-from-stopping-member.plan");
}

/// A start got "already present" although the same member still held the tombstone of a timed-out
/// termination (R3).
#[test]
fn gossip_start_survives_timed_out_termination() {
    holds("gossip-start-survives-timed-out-termination.plan");
}

/// The response to an older version's at-most-once marker completed a temporary child that had not
/// run (R5).
#[test]
fn gossip_late_marker_reply_does_not_complete_replacement() {
    holds("gossip-late-marker-reply-does-not-complete-replacement.plan");
}

/// Peers treated a member that lost its name as having left, and did not wait for its quorum
/// children to stop (R13, R17).
#[test]
fn gossip_name_loss_is_not_a_clean_leave() {
    holds("gossip-name-loss-is-not-a-clean-leave.plan");
}

/// An instance left its state for a survivor whose member stopped, and the loss was not reported
/// (R9).
#[test]
fn state_loss_is_reported_if_survivor_stops() {
    holds("state-loss-is-reported-if-survivor-stops.plan");
}

/// The reply to a stop waited for a failed holder beyond the request timeout (L6).
#[test]
fn stop_is_answered_in_time_if_the_holder_has_failed() {
    holds("store-stop-waits-for-failed-holder.plan");
}

/// The simulator delivered events incorrectly to slow and paused members (L2, L3).
#[test]
fn memory_backend_respects_slowdowns_and_pauses() {
    holds("slow-member-rejoins.plan");
    holds("only-member-is-paused.plan");
}

/// A fault can delay a start, so the invariants must use the time at which it was decided (S7, S8,
/// S16).
#[test]
fn starts_are_checked_at_decision_time() {
    holds("store-start-delayed-by-partition.plan");
    holds("gossip-move-right-after-delayed-start.plan");
    holds("gossip-slow-holder-reappears-before-start.plan");
    holds("gossip-handover-waits-for-earlier-handover.plan");
}

/// The simulator assumed steady state while the effects of a fault were still pending (L5, S10).
#[test]
fn steady_state_is_not_assumed_too_early() {
    holds("gossip-replies-in-flight-after-congestion.plan");
    holds("store-all-members-evicted.plan");
    holds("store-cordoned-recipient-waits-for-lock.plan");
    holds("store-first-failures-in-steady-state.plan");
}

/// The invariants required members to act on information that they could not have received (S4, S5,
/// S7, S9, L2).
#[test]
fn invariants_allow_for_missing_information() {
    holds("gossip-clusters-form-during-partition.plan");
    holds("gossip-discovery-just-before-partition.plan");
    holds("store-restore-loses-start-marker.plan");
    holds("quarantine-lost-with-holder.plan");
    holds("gossip-duplicate-yields-to-stopping-instance.plan");
    holds("gossip-latency-exceeds-connect-timeout.plan");
}

/// Quorum mode assumes clocks that run at the same rate and at most `2 * size - 1` processes (R17,
/// S15).
#[test]
fn quorum_is_checked_only_within_its_assumptions() {
    holds("store-clock-jump-during-quorum-wait.plan");
    holds("gossip-duplicate-names-form-quorum.plan");
}

/// The restart limit must allow for a restart that waited for a quorum or followed a handover (S9).
#[test]
fn restarts_are_counted_by_their_failures() {
    holds("gossip-restart-waits-for-quorum.plan");
    holds("store-failing-child-is-handed-back.plan");
}

/// A temporary child was restarted after its start timed out (R5, R10).
#[test]
fn temporary_child_is_not_retried_after_start_timeout() {
    let plan =
        "seed 1\n0 boot m0\n1000 start m0 c0 start=hang stop=5ms restart=temporary\n60000 heal";
    let outcome = run_plan(&plan.parse().unwrap());
    assert_eq!(outcome.violation, None);
    let is_start = |fact: &Fact| matches!(fact, Fact::Started(it) if it.child.as_str() == "c0");
    assert_eq!(outcome.trace.iter().filter(|(_, fact)| is_start(fact)).count(), 1);
}

/// A handover timed out before it was published, so the next member reset a strict child's
/// quarantine (R7, R11).
#[test]
fn quarantine_survives_late_handover() {
    holds("quarantine-survives-late-handover.plan");
}

/// A crashed member's alive message is still in flight after link congestion ends (L2).
#[test]
fn gossip_alive_message_may_arrive_after_crash() {
    holds("gossip-alive-message-may-arrive-after-crash.plan");
}

/// A member may start a child that was handed over to it before it was paused and evicted (S21).
#[test]
fn handover_may_complete_after_long_pause() {
    holds("handover-may-complete-after-long-pause.plan");
}

/// A child's start times out before and after a one-minute outage, which is long enough for
/// quarantine (L1).
#[test]
fn store_timeouts_around_outage_may_quarantine() {
    holds("store-timeouts-around-outage-may-quarantine.plan");
}

/// A resumed member handed over a quorum child that a third, now isolated, member had taken over
/// (S15).
#[test]
fn gossip_resumed_holder_handover_waits_for_lost_members() {
    holds("gossip-resumed-holder-handover-waits-for-lost-members.plan");
}

/// A start waited for state while its member lost and regained its name, then began a minute late
/// as a duplicate (S7).
#[test]
fn gossip_name_loss_cancels_prepared_start() {
    holds("gossip-name-loss-cancels-prepared-start.plan");
}

/// A member with a suspect clock stops before its handover state is written, and must report the
/// loss (S16).
#[test]
fn gossip_unwritten_state_is_reported_lost_on_leave() {
    holds("gossip-unwritten-state-is-reported-lost-on-leave.plan");
}

/// Two instances that are still starting need not yield while the previously ready one is blocked
/// (L2).
#[test]
fn starting_duplicates_need_not_yield() {
    holds("two-hung-starts-and-blocked-instance.plan");
    holds("two-slow-starts-and-blocked-instance.plan");
}

/// The recipient started a quorum child just as the handover expired and the old holder took it
/// back (S15).
#[test]
fn expiring_handover_is_not_accepted() {
    holds("expiring-handover-is-not-accepted.plan");
}

/// A member that had lost its name kept preparing and cancelling the start of a child handed over
/// to it (S12).
#[test]
fn gossip_member_without_name_ignores_handover() {
    holds("gossip-member-without-name-ignores-handover.plan");
}

/// A start whose state was already loaded was not reconsidered after an eviction, and created a
/// duplicate (S21).
#[test]
fn eviction_cancels_start_with_loaded_state() {
    holds("eviction-cancels-start-with-loaded-state.plan");
}

/// A child gets stuck during a move, and the recipient is cordoned before it exits (S8).
#[test]
fn stuck_child_does_not_move_to_cordoned_member() {
    holds("stuck-child-does-not-move-to-cordoned-member.plan");
}

/// A store restore leaves two instances that never become ready, each with its own state (S16).
#[test]
fn store_local_restart_keeps_its_own_state() {
    holds("store-local-restart-keeps-its-own-state.plan");
}

/// An isolated member's lease is reset when the store elects a new leader, which delays the
/// takeover (S15).
#[test]
fn store_takeover_allows_for_leases_extended_by_election() {
    holds("store-takeover-allows-for-leases-extended-by-election.plan");
}

/// A blocking strict child delays an evicted member's rejoin, so its other children may start
/// elsewhere (S7).
#[test]
fn child_may_overlap_while_rejoin_is_blocked() {
    holds("child-may-overlap-while-rejoin-is-blocked.plan");
}

/// A watch is so slow that a member misses a third member running and stopping the child, and must
/// fetch the state (S16).
#[test]
fn state_is_fetched_after_unseen_handover() {
    holds("state-is-fetched-after-unseen-handover.plan");
}

/// An isolated member that still had its quorum saw the old holder's status disappear, but never
/// saw the recipient's (S15).
#[test]
fn gossip_quorum_child_does_not_move_during_member_loss() {
    holds("gossip-quorum-child-does-not-move-during-member-loss.plan");
}

/// A strict child's exit is still in the backlog of a member that has just stopped being slow (S1).
#[test]
fn backlog_may_delay_strict_exit() {
    holds("backlog-may-delay-strict-exit.plan");
}

/// The preferred instance fails while its member is isolated, so the other may still yield to it
/// (L2).
#[test]
fn gossip_duplicate_may_yield_to_failed_instance() {
    holds("gossip-duplicate-may-yield-to-failed-instance.plan");
}

/// Four instances that never became ready move at once. One state is kept, and three are reported
/// lost (S16).
#[test]
fn gossip_four_handovers_report_three_state_losses() {
    holds("gossip-four-handovers-report-three-state-losses.plan");
}

/// A start is decided while half of the members are present. One then leaves, and a lost reply
/// delays the start (S21).
#[test]
fn start_decided_before_mass_loss_may_proceed() {
    holds("start-decided-before-mass-loss-may-proceed.plan");
}

/// The owner saw a quorum child's handover end before it saw the recipient's status, and started a
/// duplicate (S15).
#[test]
fn owner_waits_for_handover_recipient() {
    holds("owner-waits-for-handover-recipient.plan");
}

/// A clock jump makes a member take over early, while the isolated holder restarts its own instance
/// (S15).
#[test]
fn store_restart_may_overlap_after_clock_jump() {
    holds("store-restart-may-overlap-after-clock-jump.plan");
}

/// A quorum may end after a fault is healed, if no probe was answered for a whole detection window
/// (L5).
#[test]
fn gossip_quorum_may_end_just_after_fault() {
    holds("gossip-quorum-may-end-just-after-fault.plan");
}

/// The old holder knows of a termination and writes no state, while the recipient does not know yet
/// (S16).
#[test]
fn termination_during_move_may_drop_state() {
    holds("termination-during-move-may-drop-state.plan");
}

/// The first member to rejoin may accept a child from its only visible peer, which is draining
/// (S21).
#[test]
fn first_to_rejoin_may_accept_drained_child() {
    holds("first-to-rejoin-may-accept-drained-child.plan");
}

/// A temporary child crashed its member, and the next owner had not received the at-most-once
/// marker (S5).
#[test]
fn gossip_temporary_child_runs_once_despite_packet_loss() {
    holds("gossip-temporary-child-runs-once-despite-packet-loss.plan");
}

/// A status sent while the watch was slower than the view settling time arrives late, even after
/// the watch speeds up (S7).
#[test]
fn status_in_flight_keeps_old_delay() {
    holds("status-in-flight-keeps-old-delay.plan");
}

/// Two instances hang on start. One restarts just as the other hands over, and may miss that state
/// (S16).
#[test]
fn restart_may_miss_duplicate_state() {
    holds("restart-may-miss-duplicate-state.plan");
}

/// An older unused state may be inherited after a newer one was used and its successor was reported
/// lost (S16).
#[test]
fn gossip_older_state_may_follow_reported_loss() {
    holds("gossip-older-state-may-follow-reported-loss.plan");
}

/// Lost replies made a handover expire before it was published, which also lost the child's
/// quarantine (S9).
#[test]
fn handover_timeout_starts_after_publication() {
    holds("handover-timeout-starts-after-publication.plan");
}

/// A lock became free before the watch had reported either its holder or the holder's state (S16).
#[test]
fn denied_lock_triggers_state_fetch() {
    holds("denied-lock-triggers-state-fetch.plan");
}

/// The member responsible for recording crashes died at the same time, and the surviving observer
/// never recorded them (L5).
#[test]
fn gossip_another_member_records_missed_crashes() {
    holds("gossip-another-member-records-missed-crashes.plan");
}

/// A record restored and acknowledged during a snapshot read was missing from the snapshot, so its
/// child was stopped (S18).
#[test]
fn store_snapshot_keeps_concurrent_write() {
    holds("store-snapshot-keeps-concurrent-write.plan");
}

/// Two children crash their members, and each crash costs a rejoin and a detection window (L5).
#[test]
fn gossip_poison_crashes_extend_settle_deadline() {
    holds("gossip-poison-crashes-extend-settle-deadline.plan");
}

/// An unchanged status waited for one unresponsive peer and blocked an uncordon queued behind it
/// (S8).
#[test]
fn gossip_silent_peer_does_not_block_publishing() {
    holds("gossip-silent-peer-does-not-block-publishing.plan");
}

/// A backup contains a cordon, and the member that knows of the uncordon restores it 30 s later
/// (S8).
#[test]
fn store_restored_uncordon_may_move_child() {
    holds("store-restored-uncordon-may-move-child.plan");
}

/// An unanswered restart carries its member's older spec and is restored over a later start (S4).
#[test]
fn store_unanswered_restart_may_restore_old_spec() {
    holds("store-unanswered-restart-may-restore-old-spec.plan");
}

/// The store granted no locks after a wipe, and a strict child that never ran was quarantined for
/// three member exits (L1).
#[test]
fn store_child_without_lock_is_not_blamed_for_crashes() {
    holds("store-child-without-lock-is-not-blamed-for-crashes.plan");
}

/// The state read of a cancelled start completed after the next instance was ready, so used state
/// was inherited again (S16).
#[test]
fn late_read_does_not_revive_used_state() {
    holds("late-read-does-not-revive-used-state.plan");
}

/// An evicted member may accept a handover that a partition delayed, even if the sender has exited
/// and a new member runs the child (S21).
#[test]
fn late_handover_is_accepted_after_mass_loss() {
    holds("late-handover-is-accepted-after-mass-loss.plan");
}

/// A new member may start a duplicate if its status takes 350 ms to publish but views settle in 25
/// ms (S7, R6).
#[test]
fn slow_request_may_cause_duplicate() {
    holds("slow-request-may-cause-duplicate.plan");
}

/// With no view settling time, a newly uncordoned owner does not wait for a handover's recipient
/// and misses its state (S16, R6).
#[test]
fn uncordoned_owner_may_miss_handover() {
    holds("uncordoned-owner-may-miss-handover.plan");
}

/// A child is quarantined 13 s early, because the time limit runs on its member's clock, which
/// jumped (L1, R11).
#[test]
fn store_clock_jump_may_hasten_quarantine() {
    holds("store-clock-jump-may-hasten-quarantine.plan");
}

/// A temporary child's at-most-once marker is lost with the replying member. The acknowledgement
/// covers only the spec (S4, R5).
#[test]
fn gossip_acknowledged_start_survives_lost_marker() {
    holds("gossip-acknowledged-start-survives-lost-marker.plan");
}

/// A slow member is declared failed during a start, and inherits state that another instance has
/// since used (S16).
#[test]
fn gossip_slow_start_may_inherit_used_state() {
    holds("gossip-slow-start-may-inherit-used-state.plan");
}

/// A member that has just stopped being slow starts a child whose status is still in its backlog
/// (S7).
#[test]
fn backlog_may_cause_duplicate() {
    holds("backlog-may-cause-duplicate.plan");
}

/// An instance leaves state for a survivor that has already stopped. The next start inherits the
/// survivor's state instead (S16, R8).
#[test]
fn gossip_duplicate_state_is_only_for_survivor() {
    holds("gossip-duplicate-state-is-only-for-survivor.plan");
}

/// A temporary child stops with its member. A new child with the same ID starts without state (S16,
/// R5).
#[test]
fn reused_temporary_id_inherits_no_state() {
    holds("reused-temporary-id-inherits-no-state.plan");
}

/// A paused member is declared failed before an at-most-once marker is written, and the only member
/// with the marker crashes (S5, R5).
#[test]
fn gossip_paused_member_may_rerun_temporary_child() {
    holds("gossip-paused-member-may-rerun-temporary-child.plan");
}

/// A member that was paused during a termination answers a start from its old spec, while peers
/// still consider it failed (S4, R2).
#[test]
fn gossip_resumed_member_may_miss_termination() {
    holds("gossip-resumed-member-may-miss-termination.plan");
}

/// A slow member began its drain after the cluster appeared to have converged (L5).
#[test]
fn convergence_waits_for_backlog() {
    holds("convergence-waits-for-backlog.plan");
}

/// A slow member decides on a start just as a peer leaves. The decision time is measured on its own
/// drifting clock (S21, R22).
#[test]
fn start_decided_during_leave_may_proceed() {
    holds("start-decided-during-leave-may-proceed.plan");
}

/// The cluster appeared converged while a child on the only, cordoned, member was between restarts
/// (L1, L5, R23).
#[test]
fn convergence_waits_for_cordoned_restart() {
    holds("convergence-waits-for-cordoned-restart.plan");
}

/// The cluster appeared converged while a child was moving between two cordoned members (L1, L5,
/// R23).
#[test]
fn convergence_waits_for_cordoned_move() {
    holds("convergence-waits-for-cordoned-move.plan");
}

/// A delayed termination takes effect between two replacements, so the second starts without state
/// (S16).
#[test]
fn late_termination_discards_state() {
    holds("late-termination-discards-state.plan");
}

/// A termination at the very end of a partition finds nothing, because only the other side knows
/// the child (S5).
#[test]
fn termination_just_before_heal_may_miss_child() {
    holds("termination-just-before-heal-may-miss-child.plan");
}

/// Two children crash both members for five minutes unobserved. Only the later, observed crashes
/// count towards quarantine (L1, R11).
#[test]
fn store_observed_crashes_restart_settle_deadline() {
    holds("store-observed-crashes-restart-settle-deadline.plan");
}

/// A clock jump starts a quorum child too early. The overlap is still allowed after the child moves
/// to a third member (S15, R17).
#[test]
fn store_child_started_early_by_clock_jump_may_move() {
    holds("store-child-started-early-by-clock-jump-may-move.plan");
}

/// A new member is isolated for longer than the view settling time, then reads a spec before the
/// running instance's status (S7, R6).
#[test]
fn store_isolated_new_member_may_start_duplicate() {
    holds("store-isolated-new-member-may-start-duplicate.plan");
}

/// A member that was paused during a termination answers a start before its reconnected peers can
/// update it (S4, R2).
#[test]
fn gossip_just_reconnected_member_may_miss_termination() {
    holds("gossip-just-reconnected-member-may-miss-termination.plan");
}

/// An acknowledgement arrives over a congested link after its sender crashed. It was true when sent
/// (B0, R3).
#[test]
fn gossip_late_ack_from_crashed_peer_counts() {
    holds("gossip-late-ack-from-crashed-peer-counts.plan");
}

/// The cluster appeared converged while all members were cordoned and the recipient still listed an
/// exited child as stuck (L1, L5, R23).
#[test]
fn convergence_waits_for_stuck_child_exit() {
    holds("convergence-waits-for-stuck-child-exit.plan");
}

/// Duplicate names create two quorums. A crashed process's probe replies still count for one
/// detection window (S15, R17).
#[test]
fn gossip_extra_process_counts_briefly_after_crash() {
    holds("gossip-extra-process-counts-briefly-after-crash.plan");
}

/// A new member is isolated for the view settling time, and its watch reconnects only some time
/// after healing (S7, R6).
#[test]
fn store_new_member_may_catch_up_after_heal() {
    holds("store-new-member-may-catch-up-after-heal.plan");
}

/// An immediate drain drops a child whose quarantine has not been published yet (S9, R11).
#[test]
fn drain_may_drop_unpublished_quarantine() {
    holds("drain-may-drop-unpublished-quarantine.plan");
}

/// A replacement that is still unanswered takes effect just as the old version starts (S18).
#[test]
fn gossip_pending_request_may_replace_child() {
    holds("gossip-pending-request-may-replace-child.plan");
}

/// A child is stuck during a move while all members are cordoned, so it may start on its cordoned
/// recipient (S8, R23).
#[test]
fn stuck_child_may_move_if_all_are_cordoned() {
    holds("stuck-child-may-move-if-all-are-cordoned.plan");
}

/// The last unpaused member exits with handover state that the paused member never received (S16).
#[test]
fn gossip_state_is_lost_with_last_unpaused_member() {
    holds("gossip-state-is-lost-with-last-unpaused-member.plan");
}

/// With a slow watch, a duplicate's forwarded state overwrote a later handover, so the next start
/// silently had no state (S16, R9).
#[test]
fn store_forwarded_state_does_not_overwrite_handover() {
    holds("store-forwarded-state-does-not-overwrite-handover.plan");
}

/// The backoff for status updates never reset, so old lost replies delayed publishing a quarantine
/// (S9, R11).
#[test]
fn status_backoff_resets_after_success() {
    holds("status-backoff-resets-after-success.plan");
}

/// The cluster appeared converged while an uncordon was still in flight on a previously slow watch
/// (L5).
#[test]
fn convergence_waits_for_slow_watch() {
    holds("convergence-waits-for-slow-watch.plan");
}

/// A minimal quorum may end after healing, because of probe replies lost earlier in the detection
/// window (L5, R17).
#[test]
fn gossip_probes_lost_before_heal_may_end_quorum() {
    holds("gossip-probes-lost-before-heal-may-end-quorum.plan");
}

/// The cluster appeared converged while a request sent during a store slowdown was still in flight
/// (L5).
#[test]
fn store_convergence_waits_for_slow_requests() {
    holds("store-convergence-waits-for-slow-requests.plan");
}

/// While a slow member prepares a start, another takes the child back, runs it and hands over newer
/// state (S16).
#[test]
fn gossip_slow_start_may_inherit_outdated_state() {
    holds("gossip-slow-start-may-inherit-outdated-state.plan");
}

/// A slow member is declared failed before it can publish that its instance used the state (S16).
#[test]
fn gossip_state_used_by_slow_member_may_be_reused() {
    holds("gossip-state-used-by-slow-member-may-be-reused.plan");
}

/// A replaced child may be handed over to a member that has just rejoined (S21, R7).
#[test]
fn first_to_rejoin_may_accept_replaced_child() {
    holds("first-to-rejoin-may-accept-replaced-child.plan");
}

/// A slow watch reveals a duplicate late. The failing child yields, is handed back, and may restart
/// its failure count (S9, R11).
#[test]
fn late_hand_back_may_reset_failure_count() {
    holds("late-hand-back-may-reset-failure-count.plan");
}

/// Two members form separate clusters just after a partition that dropped their connection
/// attempts. They merge on the next attempt (L2, R12).
#[test]
fn gossip_clusters_formed_after_heal_merge_on_retry() {
    holds("gossip-clusters-formed-after-heal-merge-on-retry.plan");
}

/// A member with a fast clock cannot mark a state as used. It reports the loss of its own state and
/// exits (S16, R2).
#[test]
fn gossip_state_may_be_reused_if_writes_are_rejected() {
    holds("gossip-state-may-be-reused-if-writes-are-rejected.plan");
}

/// A quorum child's handover was accepted only at the periodic reconciliation, seconds after the
/// views agreed (S8, R7, R17).
#[test]
fn handover_is_accepted_once_views_agree() {
    holds("handover-is-accepted-once-views-agree.plan");
}

/// The recipient rejoins while a child takes a second to stop, and may then start it across a
/// partition (S21, R7).
#[test]
fn first_to_rejoin_may_accept_slowly_stopping_child() {
    holds("first-to-rejoin-may-accept-slowly-stopping-child.plan");
}

/// Only a joining peer had a change. It became active and crashed, and the change was acknowledged
/// 7 s later (B0, R3).
#[test]
fn gossip_write_is_acknowledged_when_replica_becomes_active() {
    holds("gossip-write-is-acknowledged-when-replica-becomes-active.plan");
}

/// A member that regained its name started an outdated version of a child before reading its
/// snapshot (S18, R13).
#[test]
fn gossip_rejoin_after_name_loss_waits_for_snapshot() {
    holds("gossip-rejoin-after-name-loss-waits-for-snapshot.plan");
}

/// A completed record with a higher version is restored over a replacement. The oracle mistook it
/// for a later write (S4, R15).
#[test]
fn store_restored_completion_may_override_replacement() {
    holds("store-restored-completion-may-override-replacement.plan");
}

/// An evicted owner rejoined and started a quorum child. A peer that had its view but not its
/// status started the child too (S15, R17).
#[test]
fn rejoining_member_still_counts_as_lost() {
    holds("rejoining-member-still-counts-as-lost.plan");
}

/// Hundreds of writes waited for a failed peer, and each of them caused all to be resent to new
/// peers (S17, R3).
#[test]
fn gossip_pending_writes_are_resent_once() {
    holds("gossip-pending-writes-are-resent-once.plan");
}

/// A quarantined child's handover expired, and its owner, a third member, reset the quarantine (S9,
/// R11).
#[test]
fn store_quarantine_survives_expired_handover() {
    holds("store-quarantine-survives-expired-handover.plan");
}

/// After a restore, the survivor ignored a duplicate's state as outdated because of a slow clock,
/// and no loss was reported (S20, R9).
#[test]
fn store_state_with_lower_version_is_absorbed_after_restore() {
    holds("store-state-with-lower-version-is-absorbed-after-restore.plan");
}

/// A member crashes while peers still list its strict child as starting. The simulator did not
/// count the crash against the child (L1, R11).
#[test]
fn crash_counts_against_announced_start() {
    holds("crash-counts-against-announced-start.plan");
}

/// Members stop on a slow store and their leave requests never arrive. The simulator did not count
/// these as crashes (L1, R11).
#[test]
fn store_lost_leave_counts_as_crash() {
    holds("store-lost-leave-counts-as-crash.plan");
}

/// After a partition, a member's draining status was delivered before its child statuses, so the
/// next owner started a duplicate (S7, R23).
#[test]
fn gossip_drain_status_follows_child_statuses() {
    holds("gossip-drain-status-follows-child-statuses.plan");
}

/// A member with a fast clock could not mark a state as used, so the next instance inherited it
/// again (S16, R9).
#[test]
fn gossip_unmarked_used_state_is_not_reused() {
    holds("gossip-unmarked-used-state-is-not-reused.plan");
}

/// Both sides of a partition run a child, and one hands it to a member that has not noticed the
/// partition yet (S7).
#[test]
fn duplicate_may_move_within_partition() {
    holds("duplicate-may-move-within-partition.plan");
}

/// A delayed termination takes effect during a drain, so the drain's result need not list the child
/// (S14).
#[test]
fn gossip_drain_omits_terminated_child() {
    holds("gossip-drain-omits-terminated-child.plan");
}

/// After a clock step, a rejected retry got "already present" although no other member had the
/// child (B0, R3).
#[test]
fn gossip_retry_rejected_for_clock_skew_is_not_acknowledged() {
    holds("gossip-retry-rejected-for-clock-skew-is-not-acknowledged.plan");
}

/// A temporary child's completion is lost with its member. Its at-most-once marker still prevents a
/// second run (S4, R5).
#[test]
fn store_temporary_completion_may_be_lost() {
    holds("store-temporary-completion-may-be-lost.plan");
}

/// An isolated new member's view settling time expired on its fast clock, 10 microseconds before
/// the invariant expected (S7, R6).
#[test]
fn store_view_settling_uses_local_clock() {
    holds("store-view-settling-uses-local-clock.plan");
}

/// The cluster had converged, but the simulator still waited for delayed messages (L5).
#[test]
fn shorter_delays_do_not_extend_the_wait_for_a_long_one() {
    holds("store-delay-shrinks-in-steps.plan");
}

/// The store loses a checkpoint while its acknowledgement is in flight (S22).
#[test]
fn store_checkpoint_acknowledged_after_data_loss() {
    holds("store-checkpoint-acknowledged-after-data-loss.plan");
}

/// A duplicate that has no checkpoint hands over state during a partition (S22, R9).
#[test]
fn checkpoint_survives_handover_of_duplicate() {
    holds("checkpoint-survives-handover-of-duplicate.plan");
}

/// A restart waits for the store, and applies to a child that was started meanwhile (S6).
#[test]
fn store_restart_is_requested_before_its_start() {
    holds("store-restart-is-requested-before-its-start.plan");
}

/// Two duplicates restart and checkpoint in turns during a partition. Either history may survive
/// (S22, R9).
#[test]
fn gossip_duplicates_checkpoint_in_turns() {
    holds("gossip-duplicates-checkpoint-in-turns.plan");
}

/// A duplicate starts before its member has heard of the holder or its first checkpoint (S22, R9).
#[test]
fn store_duplicate_starts_before_checkpoint_event() {
    holds("store-duplicate-starts-before-checkpoint-event.plan");
}

/// A late response to an earlier instance's read made the next instance start without state (S22).
#[test]
fn stale_read_does_not_hide_checkpoint() {
    holds("stale-read-does-not-hide-checkpoint.plan");
}

/// A duplicate rewrote the checkpoint that it had inherited, which then replaced a newer one (S22).
#[test]
fn gossip_inherited_checkpoint_is_not_rewritten() {
    holds("gossip-inherited-checkpoint-is-not-rewritten.plan");
}

/// Both duplicates had a checkpoint acknowledged, and the history of the superseded one remains
/// (S22, R9).
#[test]
fn gossip_history_of_superseded_duplicate_may_remain() {
    holds("gossip-history-of-superseded-duplicate-may-remain.plan");
}

/// The report of a balanced child's new holder takes longer than `view_settle` (S7, R7).
#[test]
fn short_view_settle_may_duplicate_balanced_child() {
    holds("short-view-settle-may-duplicate-balanced-child.plan");
}

/// A failing balanced quorum child moves in steady state, which changes view digests (L5, R21).
#[test]
fn store_rejected_quorum_child_changes_view_digests() {
    holds("store-rejected-quorum-child-changes-view-digests.plan");
}

/// A member that sees no mass loss forwards an orphan to one that does (S21, R21). Later, a strict
/// child moves to a member that was denied its claim in an earlier session (L9).
#[test]
fn first_to_rejoin_may_accept_forwarded_child() {
    holds("first-to-rejoin-may-accept-forwarded-child.plan");
}

/// The release of a balanced child expires before a slow watch delivers it (S7, R7).
#[test]
fn store_short_handover_timeout_may_duplicate_balanced_child() {
    holds("store-short-handover-timeout-may-duplicate-balanced-child.plan");
}

/// A strict orphan was forwarded and dropped in a loop while a dead member held its claim (S17).
#[test]
fn denied_claim_ends_forwarding() {
    holds("denied-claim-ends-forwarding.plan");
}

/// An isolated member with a lease lengthened a grace period and outlasted the takeover wait (S15).
#[test]
fn longer_grace_waits_for_lease_renewal() {
    holds("longer-grace-waits-for-lease-renewal.plan");
}

/// A transient child completes a second after its exit, and the load bound moves another (L5, R21).
#[test]
fn store_completion_changes_loads() {
    holds("store-completion-changes-loads.plan");
}

/// A failing quorum child starts after its takeover wait, and the load bound moves another (L5).
#[test]
fn store_late_takeover_changes_loads() {
    holds("store-late-takeover-changes-loads.plan");
}

/// A failing quorum child is forwarded after its takeover wait, which changes view digests (L5).
#[test]
fn store_late_forwarding_changes_view_digests() {
    holds("store-late-forwarding-changes-view-digests.plan");
}

/// A partition delays a new holder's report beyond `view_settle` (S7, R21).
#[test]
fn partition_hides_balanced_successor() {
    holds("partition-hides-balanced-successor.plan");
}

/// A partition delays the report of a forwarded child beyond `handover_timeout` (S7, R21).
#[test]
fn partition_outlasts_forwarding() {
    holds("partition-outlasts-forwarding.plan");
}

/// A third member's release disappears before the recipient's report arrives (S7, R21).
#[test]
fn zero_view_settle_may_duplicate_forwarded_child() {
    holds("zero-view-settle-may-duplicate-forwarded-child.plan");
}

/// The report of a new, forwarded child takes longer than `handover_timeout` (S7, R21).
#[test]
fn short_handover_timeout_may_duplicate_forwarded_child() {
    holds("short-handover-timeout-may-duplicate-forwarded-child.plan");
}

/// On a store, the report of a balanced child's recipient arrives after the timeout (S7, R21).
#[test]
fn store_late_report_may_duplicate_balanced_child() {
    holds("store-late-report-may-duplicate-balanced-child.plan");
}

/// With a fast clock, the simulated hub dated a lease renewal after the partition began (S15).
#[test]
fn drift_does_not_postdate_lease_renewal() {
    holds("drift-does-not-postdate-lease-renewal.plan");
}

/// A clock jump expired a release, and the owner duplicated the forwarded child at once (S7).
#[test]
fn store_clock_jump_expires_forwarding() {
    // Three planned children and the two that L7 requests start once each.
    assert_eq!(starts_of("store-clock-jump-expires-forwarding.plan"), 5);
}

/// The only eligible member cannot start a child, and a joiner starts it at once (S9, R11).
#[test]
fn unstartable_quarantine_stays_on_its_member() {
    holds("unstartable-quarantine-stays-on-its-member.plan");
}

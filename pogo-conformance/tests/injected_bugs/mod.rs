//! Checks that the suite detects bugs: each injected bug must fail the expected case with the
//! expected message.

mod claims;
mod feed;
mod holds;
mod paused;
mod presence;
mod records;
mod session;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use pogo_conformance::{
    Case, Cluster, Harness, HarnessError, Means, Process, Time, Verdict, cases, check_skips, run,
    run_case,
};
use pogo_core::{
    id::{ClusterName, MemberName, Scope},
    membership::{Capabilities, Membership},
};

use self::{paused::Server, session::Flawed};
use crate::memory::Memory;

/// A bug to inject into a correct backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    HidesItself,
    LosesMetadata,
    NeverDrains,
    CallsALeaveAFailure,
    DuplicatesMemberDown,
    ReportsFailuresLate,
    KillsTheLiving,
    RepeatsIncarnations,
    SharesNames,
    HidesEvictions,
    HidesAmbiguousWrites,
    MixesScopes,
    IgnoresLeaves,
    LosesTheDeadsRecords,
    LosesTombstones,
    OmitsAbsentStamps,
    CollectsNewerRecords,
    AppliesWhatIsStale,
    LetsAllRacersWin,
    LosesOutcomes,
    HasNoLimit,
    MangleValues,
    DuplicatesWrites,
    LosesEvents,
    NeverRemoves,
    TakesWritesOfTheEvicted,
    SnapshotsNoReports,
    SnapshotsHistory,
    ReadsNothing,
    PublishesBackwards,
    LetsAllHold,
    RepeatsTokens,
    ChangesTokens,
    HidesFreedClaims,
    NamesTheWrongHolder,
    HidesClaims,
    BelievesInLongerLeases,
    RenewsWithoutContact,
    StartsWithoutReset,
    LeavesOutOfSnapshots,
    HidesRollbacks,
    KillsAllAfterAnOutage,
    HidesOutages,
    EchoesOwnRecords,
    EmitsAfterEviction,
    Panics,
    ReadsItsCache,
    ReadsItsCacheOnErrors,
    ReadsCachedStampsOnErrors,
    AcknowledgesFailedWrites,
    DumpsOnePage,
    DumpsEachPageAnew,
    DumpsInTwoReads,
    WritesUntilItReadsEvicted,
    EndsWithoutItsFeed,
    LeaksAbandonedJoins,
    NeverReusesSuffixes,
    TakesIncarnationsFromTheClock,
    CountsTheLeaseFromTheReply,
    CallsALostReplyUnavailable,
    LosesClaimsWithTheData,
    NeverRenewsClaims,
    IgnoresEpochs,
    AcceptsNoStreams,
    OpensNoStreams,
    RoutesStreamsByName,
    LivesOnInItsStreams,
    ReadsWithoutAQuorum,
    WritesWithoutAQuorum,
    NeedsPeersForAQuorumOfOne,
    SplitsBatches,
    PublishesInTheBackground,
    SubscribesAfterItsSnapshot,
    TakesTombstonesForAbsent,
    HidesCollections,
    StaysReadOnly,
    IgnoresHoldCounters,
    SparesAnEqualHoldCounter,
    AcknowledgesFailedRaises,
    LivesOnInItsHolds,
}

/// Each bug, the case that must detect it, and a fragment of the expected failure message.
const CAUGHT: &[(Flaw, &str, &str)] = &[
    (Flaw::HidesItself, "joined_member_sees_itself", "does not see itself"),
    (Flaw::LosesMetadata, "metadata_reaches_the_others_unchanged", "two's metadata"),
    (Flaw::NeverDrains, "status_goes_from_joining_to_active_to_draining", "Draining"),
    (Flaw::CallsALeaveAFailure, "leave_is_told_as_left_and_once", "Failed, and is Left"),
    (Flaw::DuplicatesMemberDown, "leave_is_told_as_left_and_once", "down twice"),
    (Flaw::ReportsFailuresLate, "crash_is_told_as_failed_within_the_promised_time", "the death of"),
    (Flaw::ReportsFailuresLate, "dropped_session_is_a_crash", "the death of"),
    (Flaw::KillsTheLiving, "live_member_is_never_reported_failed", "Failed, and is Unharmed"),
    (Flaw::RepeatsIncarnations, "rejoin_has_a_higher_incarnation", "is up again"),
    (Flaw::SharesNames, "name_of_a_live_member_is_taken", "a second \"two\" gets"),
    (Flaw::HidesEvictions, "member_that_was_given_up_learns_of_it", "never"),
    (Flaw::HidesEvictions, "restart_under_the_same_name_replaces_the_former", "its end"),
    (Flaw::MixesScopes, "clusters_and_scopes_on_one_server_stay_apart", "foreign"),
    (Flaw::IgnoresLeaves, "leave_is_told_as_left_and_once", "does not see three Left"),
    (Flaw::LosesTheDeadsRecords, "record_survives_its_writer", "reads \"spec/a\""),
    (Flaw::LosesTheDeadsRecords, "record_survives_all_members", "is read as None"),
    (Flaw::CollectsNewerRecords, "collection_spares_a_newer_record", "became None"),
    (Flaw::LosesTombstones, "tombstone_beats_an_older_record", "value: None"),
    (Flaw::AppliesWhatIsStale, "newer_record_wins_in_any_order", "over a newer one gets Applied"),
    (Flaw::LetsAllRacersWin, "compare_and_set_has_one_winner", "12 of 12 won"),
    (Flaw::LosesOutcomes, "batch_has_one_outcome_for_each_record", "the outcomes are"),
    (Flaw::OmitsAbsentStamps, "stamps_are_those_of_the_latest_writes", "the stamps of"),
    (Flaw::HasNoLimit, "record_above_the_limit_is_too_large", "gets Ok"),
    (Flaw::MangleValues, "any_key_and_any_value_come_back_unchanged", "is read as"),
    (Flaw::MangleValues, "record_that_was_put_is_read_by_others", "reads"),
    (Flaw::DuplicatesWrites, "repeating_a_request_changes_nothing", "delivered twice"),
    (Flaw::DuplicatesWrites, "nothing_is_lost_or_told_twice_under_load", "delivered twice"),
    (Flaw::LosesEvents, "nothing_is_lost_or_told_twice_under_load", "does not see the last"),
    (Flaw::LosesEvents, "ten_thousand_records_are_seen_by_all", "10000 records"),
    (Flaw::NeverRemoves, "change_sets_and_removes_and_leaves_the_rest", "\"b\" with None"),
    (
        Flaw::TakesWritesOfTheEvicted,
        "write_of_an_old_incarnation_never_appears",
        "ended session can still publish",
    ),
    (Flaw::SnapshotsNoReports, "late_joiner_gets_all_in_its_first_snapshot", "as None"),
    (Flaw::SnapshotsHistory, "many_small_publications_take_bounded_room", "entries"),
    (Flaw::ReadsNothing, "direct_read_equals_the_feed", "and a read [None"),
    (Flaw::PublishesBackwards, "last_of_many_publications_stands", "in the order"),
    (Flaw::LetsAllHold, "claim_has_one_owner_among_many_racers", "20 of 20 hold"),
    (Flaw::RepeatsTokens, "token_grows_with_every_grant", "after"),
    (Flaw::ChangesTokens, "holder_that_asks_again_keeps_its_token", "the token was"),
    (Flaw::HidesFreedClaims, "claim_is_freed_by_release_leave_and_crash", "free"),
    (Flaw::NamesTheWrongHolder, "refusal_names_the_holder", "not HeldBy"),
    (Flaw::HidesClaims, "refusal_names_the_holder", "that must agree"),
    (
        Flaw::BelievesInLongerLeases,
        "claim_is_not_freed_before_the_deadline_of_its_holder",
        "the deadline that the holder was given",
    ),
    (
        Flaw::RenewsWithoutContact,
        "holder_that_is_cut_off_passes_its_deadline_first",
        "the deadline in which the holder believes",
    ),
    (
        Flaw::RenewsWithoutContact,
        "lease_deadline_never_goes_back_and_stands_when_cut_off",
        "still advances",
    ),
    (Flaw::StartsWithoutReset, "feed_starts_with_a_whole_snapshot", "the feed starts with"),
    (Flaw::LeavesOutOfSnapshots, "gap_makes_a_new_snapshot_and_no_false_leave", "leaves out"),
    (Flaw::HidesRollbacks, "wiped_store_is_filled_again_from_memory", "is not notified"),
    (Flaw::HidesRollbacks, "older_backup_is_noticed_and_made_good", "has lost data"),
    (Flaw::KillsAllAfterAnOutage, "outage_of_the_store_degrades_and_kills_nobody", "Unharmed"),
    (Flaw::KillsAllAfterAnOutage, "short_cut_kills_nobody", "Unharmed"),
    (Flaw::HidesOutages, "outage_of_the_store_degrades_and_kills_nobody", "is unavailable"),
    (Flaw::EchoesOwnRecords, "direct_read_equals_the_feed", "its own records"),
    (
        Flaw::EmitsAfterEviction,
        "restart_under_the_same_name_replaces_the_former",
        "follows Evicted",
    ),
    (Flaw::Panics, "two_members_see_each_other", "a panic: on purpose"),
    (Flaw::ReadsItsCache, "overwritten_record_is_read_at_once", "after the write of"),
    (Flaw::ReadsItsCacheOnErrors, "isolated_member_cannot_read_or_write", "reads the record"),
    (
        Flaw::ReadsItsCacheOnErrors,
        "replaced_session_fails_every_request",
        "get succeeds after Evicted",
    ),
    (Flaw::ReadsCachedStampsOnErrors, "isolated_member_cannot_read_or_write", "reads the stamps"),
    (Flaw::AcknowledgesFailedWrites, "isolated_member_cannot_read_or_write", "is acknowledged"),
    (
        Flaw::AcknowledgesFailedWrites,
        "full_store_serves_reads_and_recovers",
        "acknowledges a write",
    ),
    (Flaw::DumpsOnePage, "dump_has_every_acknowledged_record", "has 500 of"),
    (Flaw::DumpsEachPageAnew, "dump_during_writes_is_of_one_instant", "not of one instant"),
    (Flaw::DumpsInTwoReads, "dump_during_writes_is_of_one_instant", "not of one instant"),
    (Flaw::WritesUntilItReadsEvicted, "expired_session_cannot_write", "writes a record"),
    (Flaw::WritesUntilItReadsEvicted, "replaced_session_fails_every_request", "writes a record"),
    (Flaw::EndsWithoutItsFeed, "any_part_keeps_a_session_alive", "Left, and is Unharmed"),
    (Flaw::LeaksAbandonedJoins, "abandoned_join_frees_its_name", "never held"),
    (Flaw::SharesNames, "race_for_a_name_has_one_winner", "4 of 4"),
    (Flaw::NeverReusesSuffixes, "suffix_of_a_failed_member_is_reused", "lowest free name"),
    (Flaw::TakesIncarnationsFromTheClock, "incarnation_grows_if_the_clock_goes_back", "follows"),
    (
        Flaw::CountsTheLeaseFromTheReply,
        "lease_deadline_counts_from_sending",
        "does not count from sending",
    ),
    (
        Flaw::CallsALostReplyUnavailable,
        "write_without_a_reply_is_ambiguous",
        "instead of Ambiguous",
    ),
    (
        Flaw::CallsALostReplyUnavailable,
        "grant_without_a_reply_is_ambiguous",
        "instead of Ambiguous",
    ),
    (Flaw::HidesAmbiguousWrites, "write_without_a_reply_is_ambiguous", "its own ambiguous write"),
    (Flaw::LosesClaimsWithTheData, "isolated_holder_keeps_its_claim_after_a_wipe", "two holders"),
    (
        Flaw::LosesClaimsWithTheData,
        "isolated_holder_keeps_its_claim_after_a_restore",
        "two holders",
    ),
    (Flaw::NeverRenewsClaims, "claim_lasts_as_long_as_its_session", "not HeldBy"),
    (Flaw::MixesScopes, "claims_of_other_clusters_and_scopes_do_not_conflict", "is free and"),
    (Flaw::IgnoresEpochs, "raised_epoch_applies_to_later_tokens", "was raised"),
    (Flaw::AcceptsNoStreams, "stream_reaches_the_requested_member", "accepts no streams"),
    (Flaw::OpensNoStreams, "stream_reaches_the_requested_member", "does not support calls"),
    (Flaw::RoutesStreamsByName, "streams_do_not_keep_a_session_alive", "to a failed member"),
    (Flaw::LivesOnInItsStreams, "streams_do_not_keep_a_session_alive", "does not see two Failed"),
    (Flaw::ReadsWithoutAQuorum, "only_a_majority_serves_quorum_requests", "serves a quorum read"),
    (
        Flaw::WritesWithoutAQuorum,
        "only_a_majority_serves_quorum_requests",
        "acknowledges a quorum write",
    ),
    (Flaw::NeedsPeersForAQuorumOfOne, "quorum_of_one_reads_the_local_replica", "reads None"),
    (Flaw::RenewsWithoutContact, "contacts_advance_only_while_peers_respond", "no new contact"),
    (Flaw::SplitsBatches, "owned_batch_arrives_in_one_event", "1 of 2"),
    (
        Flaw::PublishesInTheBackground,
        "status_does_not_overtake_owned_records",
        "a status arrives before",
    ),
    (Flaw::SubscribesAfterItsSnapshot, "joiner_misses_no_concurrent_write", "during its join"),
    (Flaw::TakesTombstonesForAbsent, "precondition_compares_the_whole_stamp", "no tombstone"),
    (Flaw::HidesCollections, "collection_has_one_outcome_for_each_record", "removed"),
    (Flaw::StaysReadOnly, "full_store_serves_reads_and_recovers", "writable again"),
    (Flaw::IgnoresHoldCounters, "hold_counter_only_rises", "not Renewed"),
    (Flaw::IgnoresHoldCounters, "raise_and_expulsion_never_both_succeed", "although it has raised"),
    (Flaw::SparesAnEqualHoldCounter, "lapsed_hold_frees_claims_at_once", "not Expelled"),
    (Flaw::AcknowledgesFailedRaises, "session_with_a_lapsed_hold_is_fenced", "raises its counter"),
    (
        Flaw::LivesOnInItsHolds,
        "hold_counters_do_not_keep_a_session_alive",
        "does not see two Failed",
    ),
];

/// A harness for the in-memory backend with an optional injected bug.
#[derive(Debug)]
struct Broken(Option<Flaw>);

struct BrokenCluster {
    sound: Box<dyn Cluster>,
    flaw: Option<Flaw>,
    server: Server,
}

#[async_trait]
impl Harness for Broken {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        scope: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        let sound = Memory::default().cluster(cluster, scope).await?;
        Ok(Box::new(BrokenCluster { sound, flaw: self.0, server: Server::default() }))
    }

    fn means(&self) -> BTreeSet<Means> {
        let mut means = Memory::default().means();
        means.extend([Means::DelayReplies, Means::DropReplies, Means::Fill]);
        means
    }

    fn time(&self) -> Time {
        Time::Paused
    }
}

#[async_trait]
impl Cluster for BrokenCluster {
    fn promises(&self) -> Capabilities {
        session::spoil_promises(self.flaw, self.sound.promises())
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        let sound = self.sound.backend(process).await?;
        Ok(Arc::new(Flawed { sound, flaw: self.flaw, server: self.server.clone() }))
    }

    async fn cut_off(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.sound.cut_off(member).await
    }

    async fn reconnect(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.sound.reconnect(member).await
    }

    async fn set_outage(&self, outage: bool) -> Result<(), HarnessError> {
        self.sound.set_outage(outage).await
    }

    async fn wipe(&self) -> Result<(), HarnessError> {
        self.server.state().has_lost_data = true;
        self.sound.wipe().await
    }

    async fn back_up(&self) -> Result<(), HarnessError> {
        self.sound.back_up().await
    }

    async fn restore(&self) -> Result<(), HarnessError> {
        self.server.state().has_lost_data = true;
        self.sound.restore().await
    }

    async fn lose_feed(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.sound.lose_feed(member).await
    }

    async fn delay_replies(
        &self,
        member: &MemberName,
        delay: Duration,
    ) -> Result<(), HarnessError> {
        self.server.state().reply_delays.insert(member.clone(), delay);
        Ok(())
    }

    async fn drop_replies(
        &self,
        member: &MemberName,
        is_dropping: bool,
    ) -> Result<(), HarnessError> {
        if is_dropping {
            self.server.state().without_replies.insert(member.clone());
            return Ok(());
        }

        self.server.state().without_replies.remove(member);
        if self.flaw == Some(Flaw::HidesAmbiguousWrites) {
            return Ok(());
        }
        // The wrapped backend sends a member its own writes only in a snapshot.
        self.sound.lose_feed(member).await
    }

    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError> {
        self.server.state().is_full = is_full;
        Ok(())
    }
}

fn case(name: &str) -> &'static Case {
    cases().iter().find(|case| case.name == name).unwrap_or_else(|| panic!("no case {name}"))
}

#[test]
fn each_injected_bug_is_caught_by_its_case() {
    let mut missed = Vec::new();
    for (flaw, name, reason) in CAUGHT {
        let verdict = run_case(&Broken(Some(*flaw)), case(name));
        if !matches!(&verdict, Verdict::Failed(why) if why.contains(reason)) {
            missed.push(format!("{flaw:?} in {name}: {verdict}"));
        }
    }
    assert!(missed.is_empty(), "{} flaws were missed:\n{}", missed.len(), missed.join("\n"));
}

#[test]
fn wrapper_without_an_injected_bug_passes_the_same_cases() {
    let names: BTreeSet<&str> = CAUGHT.iter().map(|(_, name, _)| *name).collect();
    assert!(names.len() >= 70, "only {} cases are shown to fail", names.len());
    let report = run(&Broken(None), |case| names.contains(case.name));
    assert_eq!(report.failed().collect::<Vec<_>>(), Vec::<&str>::new(), "\n{report}");
    assert_eq!(report.rows().count(), names.len());
}

/// A harness that cannot inject faults, and so cannot test the backend's lease guarantees.
#[derive(Debug)]
struct NoFaults;

#[async_trait]
impl Harness for NoFaults {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        scope: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        Memory::default().cluster(cluster, scope).await
    }

    fn time(&self) -> Time {
        Time::Paused
    }
}

#[test]
fn untestable_guarantee_fails_instead_of_being_skipped() {
    let report = run(&NoFaults, |case| (36..=48).contains(&case.number));
    let unshown = [
        "claim_is_not_freed_before_the_deadline_of_its_holder",
        "holder_that_is_cut_off_passes_its_deadline_first",
    ];
    assert_eq!(report.failed().collect::<Vec<_>>(), unshown, "\n{report}");
    let skipped = [
        "backend_without_claims_says_so",
        "gap_makes_a_new_snapshot_and_no_false_leave",
        "short_cut_kills_nobody",
        "outage_of_the_store_degrades_and_kills_nobody",
    ];
    assert_eq!(report.skipped().collect::<Vec<_>>(), skipped, "\n{report}");
}

#[test]
fn harness_for_0_6_skips_the_cases_that_need_more_hooks() {
    let report = run(&NoFaults, |case| case.number > 58);
    assert_eq!(report.failed().collect::<Vec<_>>(), Vec::<&str>::new(), "\n{report}");
    assert!(
        report.skipped().any(|name| name == "lease_deadline_counts_from_sending"),
        "\n{report}"
    );
    check_skips(&Memory::default(), &SKIPS_OF_0_6);
}

#[test]
#[should_panic(expected = "skipped and not listed")]
fn list_that_names_one_newer_case_must_name_all() {
    let skips = [SKIPS_OF_0_6.as_slice(), &["lease_deadline_counts_from_sending"]].concat();
    check_skips(&Memory::default(), &skips);
}

const SKIPS_OF_0_6: [&str; 4] = [
    "record_survives_a_restart_of_everything",
    "backend_without_claims_says_so",
    "wrong_credentials_are_denied",
    "works_encrypted_and_plain",
];

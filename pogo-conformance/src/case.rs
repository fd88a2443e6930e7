//! The list of conformance cases and their requirements.

use std::{collections::BTreeSet, fmt};

use futures_util::future::LocalBoxFuture;
use pogo_core::membership::{Capabilities, Durability, Guarantee};

use crate::{case_environment::World, failure::Outcome, harness::Means};

/// A conformance test case. Every backend that meets its requirements must pass it.
#[derive(Clone, Copy)]
pub struct Case {
    /// The case number, which never changes.
    pub number: u8,
    /// The test name, which describes the expected behaviour.
    pub name: &'static str,
    /// The requirements for running the case.
    pub needs: &'static [Need],
    pub(crate) run: for<'a> fn(&'a World) -> LocalBoxFuture<'a, Outcome>,
}

impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.number, self.name)
    }
}

/// A capability that a case requires of the backend or its harness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// The backend supports [`Capabilities::compare_and_set`].
    CompareAndSet,
    /// The backend supports [`Capabilities::claims`].
    Claims,
    /// The backend does not support claims.
    NoClaims,
    /// The backend has leases ([`Capabilities::lease_ttl`]).
    Lease,
    /// The backend provides at least [`Durability::Server`].
    OutlivesMembers,
    /// The backend provides [`Durability::Disk`].
    OutlivesRestart,
    /// The backend supports [`Capabilities::collects`].
    Collection,
    /// The harness has this fault-injection capability.
    Means(Means),
    /// The backend supports [`Capabilities::dumps`].
    Dumps,
    /// The backend supports [`Capabilities::quorum_records`].
    QuorumRecords,
    /// The backend supports [`Capabilities::contacts`].
    Contacts,
    /// The backend supports [`Capabilities::expels`].
    Expulsion,
    /// The backend supports [`Capabilities::rows`].
    Rows,
    /// The backend's sessions have the hold counters that `failover` needs. Only Pogo's own stores do.
    Holds,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CompareAndSet => f.write_str("compare-and-set"),
            Self::Claims => f.write_str("claims"),
            Self::NoClaims => f.write_str("a backend without claims"),
            Self::Lease => f.write_str("leases"),
            Self::OutlivesMembers => f.write_str("records that outlive all members"),
            Self::OutlivesRestart => f.write_str("records that outlive a restart of everything"),
            Self::Collection => f.write_str("garbage collection"),
            Self::Rows => f.write_str("rows"),
            Self::Dumps => f.write_str("dumps"),
            Self::QuorumRecords => f.write_str("quorum reads and writes"),
            Self::Contacts => f.write_str("peer probe results"),
            Self::Expulsion => f.write_str("expulsion"),
            Self::Holds => f.write_str("hold counters"),
            Self::Means(means) => write!(f, "a harness that can {means}"),
        }
    }
}

impl Need {
    /// Returns whether the backend meets this requirement, or `None` if it concerns the harness.
    fn is_promised(self, promises: &Capabilities) -> Option<bool> {
        Some(match self {
            Self::CompareAndSet => promises.compare_and_set > Guarantee::None,
            // Only a session shows whether a backend with claims has hold counters.
            Self::Claims | Self::Holds => promises.claims > Guarantee::None,
            Self::NoClaims => promises.claims == Guarantee::None,
            Self::Lease => promises.lease_ttl.is_some(),
            Self::OutlivesMembers => promises.durability >= Durability::Server,
            Self::OutlivesRestart => promises.durability >= Durability::Disk,
            Self::Collection => promises.collects,
            Self::Rows => promises.rows,
            Self::Dumps => promises.dumps,
            Self::QuorumRecords => promises.quorum_records,
            Self::Contacts => promises.contacts,
            Self::Expulsion => promises.expels,
            Self::Means(_) => return None,
        })
    }
}

/// Whether a case can run with a given backend and harness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applicability {
    Runnable,
    /// The case is skipped because this requirement is not met.
    Skipped(Need),
    /// The backend advertises the guarantee, but the harness lacks this capability to test it.
    Untestable(Need),
}

impl Case {
    /// Returns whether the case is unknown to a harness for 0.6.0, which must not fail for lack of a hook or a listed skip.
    pub(crate) const fn is_newer_than_0_6(&self) -> bool {
        self.number > 58
    }

    pub(crate) fn applicability(
        &self,
        promises: &Capabilities,
        means: &BTreeSet<Means>,
    ) -> Applicability {
        let is_missing = |need: &Need| need.is_promised(promises) == Some(false);
        if let Some(need) = self.needs.iter().copied().find(is_missing) {
            return Applicability::Skipped(need);
        }
        let is_beyond = |need: &Need| matches!(need, Need::Means(it) if !means.contains(it));
        match self.needs.iter().copied().find(is_beyond) {
            None => Applicability::Runnable,
            Some(need) if self.is_newer_than_0_6() => Applicability::Skipped(need),
            Some(need) if self.needs.iter().any(|it| it.is_promised(promises).is_some()) => {
                Applicability::Untestable(need)
            }
            Some(need) => Applicability::Skipped(need),
        }
    }
}

/// Invokes another macro with each case's number, module, name and requirements.
#[doc(hidden)]
#[macro_export]
macro_rules! for_each_case {
    ([$($then:tt)*]) => {
        $($then)*! {
            1 membership joined_member_sees_itself [];
            2 membership two_members_see_each_other [];
            3 membership metadata_reaches_the_others_unchanged [];
            4 membership status_goes_from_joining_to_active_to_draining [];
            5 membership leave_is_told_as_left_and_once [];
            6 membership crash_is_told_as_failed_within_the_promised_time [Means(CutOff)];
            7 membership live_member_is_never_reported_failed [];
            8 membership rejoin_has_a_higher_incarnation [];
            9 membership name_of_a_live_member_is_taken [];
            10 membership restart_under_the_same_name_replaces_the_former [];
            11 membership member_that_was_given_up_learns_of_it [Means(CutOff)];
            12 membership many_members_that_join_at_once_see_each_other [];
            13 membership dropped_session_is_a_crash [];
            14 membership clusters_and_scopes_on_one_server_stay_apart [];
            15 shared record_that_was_put_is_read_by_others [];
            16 shared newer_record_wins_in_any_order [];
            17 shared writer_breaks_a_tie_of_time [];
            18 shared tombstone_beats_an_older_record [];
            19 shared newer_record_beats_a_tombstone [];
            20 shared record_survives_its_writer [];
            21 shared record_survives_all_members [OutlivesMembers];
            22 shared record_survives_a_restart_of_everything [OutlivesRestart, Means(Restart)];
            23 shared compare_and_set_has_one_winner [CompareAndSet];
            24 shared batch_has_one_outcome_for_each_record [];
            25 shared record_above_the_limit_is_too_large [];
            26 shared any_key_and_any_value_come_back_unchanged [];
            27 shared repeating_a_request_changes_nothing [];
            28 owned ten_thousand_records_are_seen_by_all [];
            29 owned change_sets_and_removes_and_leaves_the_rest [];
            30 owned last_of_many_publications_stands [];
            31 owned records_vanish_with_their_owner [];
            32 owned write_of_an_old_incarnation_never_appears [];
            33 owned late_joiner_gets_all_in_its_first_snapshot [];
            34 owned direct_read_equals_the_feed [];
            35 owned many_small_publications_take_bounded_room [];
            36 claims claim_has_one_owner_among_many_racers [Claims];
            37 claims token_grows_with_every_grant [Claims];
            38 claims claim_is_freed_by_release_leave_and_crash [Claims];
            39 claims claim_is_not_freed_before_the_deadline_of_its_holder [Claims, Lease, Means(CutOff)];
            40 claims holder_that_is_cut_off_passes_its_deadline_first [Claims, Lease, Means(CutOff)];
            41 claims refusal_names_the_holder [Claims];
            42 claims holder_that_asks_again_keeps_its_token [Claims];
            43 claims backend_without_claims_says_so [NoClaims];
            44 feed feed_starts_with_a_whole_snapshot [];
            45 feed nothing_is_lost_or_told_twice_under_load [];
            46 feed gap_makes_a_new_snapshot_and_no_false_leave [Means(LoseFeed)];
            47 faults short_cut_kills_nobody [Means(CutOff)];
            48 faults outage_of_the_store_degrades_and_kills_nobody [Means(Outage)];
            49 faults wiped_store_is_filled_again_from_memory [Means(Wipe)];
            50 faults older_backup_is_noticed_and_made_good [Means(Restore)];
            51 faults wrong_credentials_are_denied [Means(Intruder)];
            52 claims lease_deadline_never_goes_back_and_stands_when_cut_off [Lease, Means(CutOff)];
            53 feed slow_reader_stays_a_member [];
            54 faults works_encrypted_and_plain [Means(OtherWire)];
            55 collection collected_records_disappear_for_all_members [Collection];
            56 collection collection_spares_a_newer_record [Collection];
            57 collection collection_is_not_mistaken_for_data_loss [Collection];
            58 shared stamps_are_those_of_the_latest_writes [];
            59 reads overwritten_record_is_read_at_once [];
            60 reads isolated_member_cannot_read_or_write [CompareAndSet, Means(CutOff)];
            61 dumps dump_has_every_acknowledged_record [Dumps];
            62 dumps dump_during_writes_is_of_one_instant [Dumps];
            63 sessions expired_session_cannot_write [Lease, Means(CutOff)];
            64 sessions replaced_session_fails_every_request [];
            65 sessions any_part_keeps_a_session_alive [];
            66 sessions abandoned_join_frees_its_name [];
            67 names race_for_a_name_has_one_winner [CompareAndSet];
            68 names suffix_of_a_failed_member_is_reused [];
            69 names incarnation_grows_if_the_clock_goes_back [];
            70 replies lease_deadline_counts_from_sending [Lease, Means(DelayReplies)];
            71 replies write_without_a_reply_is_ambiguous [Means(DelayReplies), Means(DropReplies)];
            72 replies grant_without_a_reply_is_ambiguous [Claims, Means(DropReplies)];
            73 tokens isolated_holder_keeps_its_claim_after_a_wipe [Claims, Lease, Means(CutOff), Means(Wipe)];
            74 tokens isolated_holder_keeps_its_claim_after_a_restore [Claims, Lease, Means(CutOff), Means(Restore)];
            75 tokens claim_lasts_as_long_as_its_session [Claims];
            76 tokens claims_of_other_clusters_and_scopes_do_not_conflict [Claims];
            77 tokens raised_epoch_applies_to_later_tokens [Claims];
            78 calls stream_reaches_the_requested_member [Means(Calls)];
            79 calls streams_do_not_keep_a_session_alive [Means(Calls)];
            80 quorum only_a_majority_serves_quorum_requests [QuorumRecords, Means(CutOff)];
            81 quorum quorum_of_one_reads_the_local_replica [QuorumRecords, Contacts, Means(CutOff)];
            82 quorum contacts_advance_only_while_peers_respond [Contacts, Means(CutOff)];
            83 ordering owned_batch_arrives_in_one_event [];
            84 ordering status_does_not_overtake_owned_records [];
            85 ordering joiner_misses_no_concurrent_write [];
            86 shared precondition_compares_the_whole_stamp [CompareAndSet];
            87 collection collection_has_one_outcome_for_each_record [Collection];
            88 faults full_store_serves_reads_and_recovers [Means(Fill)];
            89 expulsion expelled_session_is_failed_and_fenced [Expulsion];
            90 expulsion expulsion_ends_only_the_named_session [Expulsion];
            91 expulsion holder_of_a_claim_is_not_expelled [Expulsion, Claims];
            92 expulsion claim_and_expulsion_never_both_succeed [Expulsion, Claims];
            93 expulsion challenge_records_bypass_the_feed [Expulsion];
            94 rows kind_keeps_its_first_home [Rows];
            95 rows row_comes_back_unchanged_in_its_scope [Rows];
            96 rows commit_requires_the_loaded_tag [Rows];
            97 rows racing_batches_have_one_winner_for_each_row [Rows];
            98 rows slow_insert_fails_after_a_deletion_and_its_purge [Rows];
            99 rows holds_and_commits_end_with_their_session [Rows];
            100 rows due_rows_are_found_in_order_with_their_tags [Rows];
            101 rows pages_of_rows_are_ordered_and_filtered [Rows];
            102 rows response_with_large_rows_ends_early [Rows];
            103 rows seizure_fences_only_the_first_row [Rows];
            104 rows closed_kind_accepts_only_imports [Rows];
            105 rows census_counts_entities_flags_and_overdue_rows [Rows];
            106 rows home_is_removed_only_after_its_rows_are_erased [Rows];
            107 rows dump_has_homes_rows_and_records_of_one_instant [Rows, Dumps];
            108 holds hold_counter_only_rises [Holds];
            109 holds lapsed_hold_frees_claims_at_once [Holds];
            110 holds hold_counter_belongs_to_one_session [Holds];
            111 holds raise_and_expulsion_never_both_succeed [Holds];
            112 holds session_with_a_lapsed_hold_is_fenced [Holds];
            113 holds hold_counters_do_not_keep_a_session_alive [Holds];
        }
    };
}

macro_rules! table {
    ($($number:literal $file:ident $name:ident [$($need:ident $(($means:ident))?),*];)*) => {
        const CASES: &[Case] = &[$(Case {
            number: $number,
            name: stringify!($name),
            needs: &[$(Need::$need $((Means::$means))?),*],
            run: |world| Box::pin(crate::cases::$file::$name(world)),
        }),*];
    };
}

for_each_case! { [table] }

/// Returns all cases, sorted by number.
pub const fn cases() -> &'static [Case] {
    CASES
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, time::Duration};

    use super::*;

    #[test]
    fn cases_are_numbered_1_to_113_and_have_unique_names() {
        let numbers: Vec<u8> = cases().iter().map(|case| case.number).collect();
        assert_eq!(numbers, (1..=113).collect::<Vec<u8>>());
        let names: BTreeSet<&str> = cases().iter().map(|case| case.name).collect();
        assert_eq!(names.len(), cases().len());
    }

    #[test]
    fn readme_lists_every_case() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
        let page = fs::read_to_string(page).unwrap();
        for Case { number, name, .. } in cases() {
            assert!(page.contains(&format!("| {number} | `{name}` |")), "{number} {name}");
        }
    }

    #[test]
    fn untestable_guarantee_is_not_skipped() {
        let case = Case { needs: &[Need::Lease, Need::Means(Means::CutOff)], ..CASES[0] };
        let mut promises = Capabilities::least(Duration::from_secs(1), Duration::from_secs(1));
        let none = BTreeSet::new();
        assert_eq!(case.applicability(&promises, &none), Applicability::Skipped(Need::Lease));
        promises.lease_ttl = Some(Duration::from_secs(1));
        assert_eq!(
            case.applicability(&promises, &none),
            Applicability::Untestable(Need::Means(Means::CutOff))
        );
        assert_eq!(
            case.applicability(&promises, &BTreeSet::from([Means::CutOff])),
            Applicability::Runnable
        );
        let case = Case { needs: &[Need::Means(Means::CutOff)], ..CASES[0] };
        assert_eq!(
            case.applicability(&promises, &none),
            Applicability::Skipped(Need::Means(Means::CutOff))
        );
    }
}

//! Runs the backend conformance suite over libp2p on loopback. Partition cases run in network
//! namespaces, in `pogo-cli/tests/network`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::key::Key;
use pogo_conformance::{
    Cluster, Harness, HarnessError, Means, Process, conformance_tests, free_address,
};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::{Capabilities, Membership},
};
use pogo_membership_libp2p::{Form, Libp2pConfig, Libp2pMembership};

use super::members::loopback;

#[derive(Debug)]
struct Libp2p;

/// Simulated processes that use earlier ones as seeds.
struct Processes {
    key: Option<Key>,
    members: Mutex<BTreeMap<Process, Libp2pMembership>>,
    /// Seed addresses per cluster, oldest first.
    seeds: Mutex<BTreeMap<ClusterName, Vec<String>>>,
}

#[async_trait]
impl Harness for Libp2p {
    async fn cluster(&self, _: &ClusterName, _: &Scope) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Processes::new(None)))
    }

    fn means(&self) -> BTreeSet<Means> {
        [Means::Intruder, Means::OtherWire, Means::Calls].into()
    }

    /// Each member needs a thread, so more would overload the machine. The engine's tests cover
    /// large clusters in virtual time.
    fn crowd(&self) -> usize {
        16
    }

    /// Allows for scheduling delays on a busy machine.
    fn slack(&self) -> Duration {
        Duration::from_secs(3)
    }
}

impl Processes {
    fn new(key: Option<Key>) -> Self {
        Self { key, members: Mutex::default(), seeds: Mutex::default() }
    }
}

#[async_trait]
impl Cluster for Processes {
    fn promises(&self) -> Capabilities {
        Libp2pMembership::isolated(loopback()).unwrap().capabilities()
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        if let Some(member) = self.members.lock().unwrap().get(process) {
            return Ok(Arc::new(member.clone()));
        }
        let port = free_address()?.port();
        let mut config = Libp2pConfig::new(&format!("127.0.0.1:{port}"))?;
        if let Some(key) = &self.key {
            config = config.pre_shared_key(key.clone());
        }
        let before = {
            let mut seeds = self.seeds.lock().unwrap();
            let seeds = seeds.entry(process.cluster.clone()).or_default();
            seeds.push(format!("127.0.0.1:{port}"));
            seeds[..seeds.len() - 1].to_vec()
        };
        // Only the first process may form a cluster.
        let form = if before.is_empty() { Form::Alone } else { Form::Never };
        let member = Libp2pMembership::isolated(config.bootstrap(before)?.form(form))?;
        self.members.lock().unwrap().insert(process.clone(), member.clone());
        Ok(Arc::new(member))
    }

    async fn intruder(&self) -> Result<Arc<dyn Membership>, HarnessError> {
        let seeds: Vec<String> = self.seeds.lock().unwrap().values().flatten().cloned().collect();
        let config =
            loopback().pre_shared_key(Key::from_bytes([8; Key::BYTES])).bootstrap(seeds)?;
        Ok(Arc::new(Libp2pMembership::isolated(config.form(Form::Never))?))
    }

    async fn other_wire(&self) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Self::new(Some(Key::from_bytes([7; Key::BYTES])))))
    }
}

conformance_tests! {
    Libp2p,
    skips: [
        crash_is_told_as_failed_within_the_promised_time,
        member_that_was_given_up_learns_of_it,
        record_survives_all_members,
        record_survives_a_restart_of_everything,
        compare_and_set_has_one_winner,
        claim_has_one_owner_among_many_racers,
        token_grows_with_every_grant,
        claim_is_freed_by_release_leave_and_crash,
        claim_is_not_freed_before_the_deadline_of_its_holder,
        holder_that_is_cut_off_passes_its_deadline_first,
        refusal_names_the_holder,
        holder_that_asks_again_keeps_its_token,
        gap_makes_a_new_snapshot_and_no_false_leave,
        short_cut_kills_nobody,
        outage_of_the_store_degrades_and_kills_nobody,
        wiped_store_is_filled_again_from_memory,
        older_backup_is_noticed_and_made_good,
        lease_deadline_never_goes_back_and_stands_when_cut_off,
        isolated_member_cannot_read_or_write,
        expired_session_cannot_write,
        race_for_a_name_has_one_winner,
        lease_deadline_counts_from_sending,
        write_without_a_reply_is_ambiguous,
        grant_without_a_reply_is_ambiguous,
        isolated_holder_keeps_its_claim_after_a_wipe,
        isolated_holder_keeps_its_claim_after_a_restore,
        claim_lasts_as_long_as_its_session,
        claims_of_other_clusters_and_scopes_do_not_conflict,
        raised_epoch_applies_to_later_tokens,
        only_a_majority_serves_quorum_requests,
        quorum_of_one_reads_the_local_replica,
        contacts_advance_only_while_peers_respond,
        precondition_compares_the_whole_stamp,
        full_store_serves_reads_and_recovers,
    ],
}

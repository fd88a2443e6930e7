//! Tests persistence across a full restart, and runs the conformance suite with data directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use pogo_conformance::{
    Cluster, Harness, HarnessError, Means, Process, conformance_tests, free_address,
};
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{
        Capabilities, Durability, Expect, Join, Membership, MembershipError, MissingSetting, Put,
        Session,
    },
    record::{Key as RecordKey, Record, Stage, Stamp, Version},
};
use pogo_membership_gossip::{Form, GossipConfig, GossipMembership};
use tempfile::TempDir;

use super::{Member, eventually, joining, keyed, loopback, seeded, wall};

/// Waits until the data directory is unlocked.
async fn becomes_free(dir: &Path) {
    let lock = dir.join("lock");
    eventually("the data directory is unlocked", || {
        File::open(&lock).is_ok_and(|it| it.try_lock().is_ok())
    })
    .await;
}

async fn deletes(member: &Member, key: &str) {
    let version = Version::of(wall() + 60_000, BootId::from_random(1), None);
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: None };
    let put = Put { key: RecordKey::new(key), record, expect: Expect::Newer };
    member.session.records.put(vec![put]).await.unwrap();
}

#[tokio::test]
async fn records_and_deletions_survive_a_full_cluster_restart() {
    let base = TempDir::new().unwrap();
    let dirs = ["one", "two"].map(|name| base.path().join(name));
    for round in 0..3 {
        let one = Member::join(keyed().data(&dirs[0]), "one").await;
        let two = Member::join(seeded(keyed().data(&dirs[1]), one.addr()), "two").await;
        for before in 0..round {
            for member in [&one, &two] {
                let kept = member.reads(&format!("kept/{before}")).await;
                assert_eq!(kept.as_deref(), Some(&b"v"[..]), "record from round {before}");
                assert_eq!(member.reads(&format!("deleted/{before}")).await, None);
            }
        }
        one.puts(&format!("kept/{round}"), b"v").await;
        one.puts(&format!("deleted/{round}"), b"v").await;
        deletes(&two, &format!("deleted/{round}")).await;
        drop((one, two));
        for dir in &dirs {
            becomes_free(dir).await;
        }
    }
}

#[tokio::test]
async fn members_with_and_without_a_data_directory_form_one_cluster() {
    let base = TempDir::new().unwrap();
    let plain = Member::join(keyed(), "plain").await;
    let kept = Member::join(seeded(keyed().data(base.path()), plain.addr()), "kept").await;
    super::assert_works(&plain, &kept).await;
    drop((plain, kept));
    becomes_free(base.path()).await;
    let again = Member::join(keyed().data(base.path()), "kept").await;
    assert!(
        again.reads("spec/0").await.is_some(),
        "the record of the member without a data directory should persist"
    );
}

#[tokio::test]
async fn restarted_member_without_seeds_joins_its_former_peer() {
    let base = TempDir::new().unwrap();
    let one = Member::join(keyed().data(base.path()), "one").await;
    let two = Member::join(seeded(keyed(), one.addr()), "two").await;
    one.session.presence.leave().await.unwrap();
    drop(one);
    becomes_free(base.path()).await;
    two.puts("later", b"v").await;
    // The port is new, so the other member cannot dial this one.
    let one = Member::join(keyed().data(base.path()), "one").await;
    assert_eq!(one.reads("later").await.as_deref(), Some(&b"v"[..]));
}

#[tokio::test]
async fn data_directory_belongs_to_one_process_and_one_cluster() {
    let base = TempDir::new().unwrap();
    let config = || loopback().data(base.path());
    let one = Member::join(config(), "one").await;
    assert_eq!(one.backend.capabilities().durability, Durability::Disk);
    let error = Member::try_join(config(), "two").await.map(drop).unwrap_err().to_string();
    assert!(error.contains("is already in use"), "{error}");
    drop(one);
    becomes_free(base.path()).await;
    let other = GossipMembership::isolated(config()).unwrap();
    let error = other.join(joining("other", "two")).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("belongs to cluster \"pogo\""), "{error}");
}

#[derive(Debug)]
struct Persistent;

/// Simulated processes with one data directory each. The directories are reused after all have
/// stopped.
struct Processes {
    base: TempDir,
    state: Mutex<State>,
}

/// A backend that records whether a join has succeeded.
#[derive(Debug)]
struct Known {
    backend: GossipMembership,
    has_joined: AtomicBool,
}

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Membership for Known {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.backend.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.backend.votes()
    }

    fn waits_for_others(&self) -> bool {
        self.backend.waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.backend.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.backend.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.backend.missing_settings(join).await
    }

    async fn flush(&self) {
        self.backend.flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let session = self.backend.join(join).await?;
        self.has_joined.store(true, Ordering::Relaxed);
        Ok(session)
    }
}

#[derive(Default)]
struct State {
    /// Each process's directory number and backend.
    members: BTreeMap<Process, (usize, Arc<Known>)>,
    seeds: BTreeMap<ClusterName, Vec<SocketAddr>>,
}

impl Processes {
    fn dir(&self, number: usize) -> PathBuf {
        self.base.path().join(number.to_string())
    }

    /// Resets the process list once every process has joined and stopped.
    async fn reset_if_all_stopped(&self) {
        let members = self.state.lock().unwrap().members.clone();
        for (number, member) in members.values() {
            let dir = self.dir(*number);
            if !member.has_joined.load(Ordering::Relaxed) || !member.backend.endpoints().is_empty()
            {
                return;
            }
            becomes_free(&dir).await;
        }
        *self.state.lock().unwrap() = State::default();
    }
}

#[async_trait]
impl Harness for Persistent {
    async fn cluster(&self, _: &ClusterName, _: &Scope) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Processes { base: TempDir::new()?, state: Mutex::default() }))
    }

    fn means(&self) -> BTreeSet<Means> {
        [Means::Restart, Means::Calls].into()
    }

    fn crowd(&self) -> usize {
        16
    }

    fn slack(&self) -> Duration {
        Duration::from_secs(3)
    }
}

#[async_trait]
impl Cluster for Processes {
    fn promises(&self) -> Capabilities {
        GossipMembership::isolated(loopback().data("unused")).unwrap().capabilities()
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        let known = self.state.lock().unwrap().members.get(process).cloned();
        if let Some((_, member)) = known {
            return Ok(member);
        }
        self.reset_if_all_stopped().await;
        let mut state = self.state.lock().unwrap();
        let addr = free_address()?;
        let number = state.members.len();
        let seeds = state.seeds.entry(process.cluster.clone()).or_default();
        let form = if seeds.is_empty() { Form::Alone } else { Form::Never };
        let config = GossipConfig::new(addr).seeds(seeds.iter().map(ToString::to_string))?;
        seeds.push(addr);
        let backend = GossipMembership::isolated(config.form(form).data(self.dir(number)))?;
        let member = Arc::new(Known { backend, has_joined: AtomicBool::new(false) });
        state.members.insert(process.clone(), (number, Arc::clone(&member)));
        Ok(member)
    }

    async fn restart(&self) -> Result<(), HarnessError> {
        self.reset_if_all_stopped().await;
        Ok(())
    }
}

conformance_tests! {
    Persistent,
    skips: [
        crash_is_told_as_failed_within_the_promised_time,
        member_that_was_given_up_learns_of_it,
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
        wrong_credentials_are_denied,
        lease_deadline_never_goes_back_and_stands_when_cut_off,
        works_encrypted_and_plain,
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

//! Runs the backend conformance suite against the example `custom_backend`.

#[path = "../../custom_backend/feed.rs"]
mod feed;
#[path = "../../custom_backend/lease.rs"]
mod lease;
#[path = "../../custom_backend/membership.rs"]
mod membership;
mod paused;
#[path = "../../custom_backend/requests.rs"]
mod requests;
#[path = "../../custom_backend/sqlite.rs"]
mod sqlite;
#[path = "../../custom_backend/store.rs"]
mod store;
#[path = "../../custom_backend/table.rs"]
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo::backend::{
    id::{ClusterName, MemberName, Scope},
    membership::{Capabilities, Membership},
};
use pogo_conformance::{
    Cluster, Harness, HarnessError, Means, Need, Process, Time, Verdict, conformance_tests, run,
};
use pogo_net::calls::CallsConfig;
use tempfile::TempDir;

use self::{
    membership::StoreMembership,
    paused::{FaultyStore, Links},
    sqlite::Sqlite,
};

/// Faults run on the paused clock. Calls use sockets, and so need real time.
#[derive(Debug)]
struct Databases(Time);

struct Database {
    directory: TempDir,
    promises: Capabilities,
    links: Arc<Links>,
    backends: Mutex<BTreeMap<Process, Arc<dyn Membership>>>,
    calls: Option<CallsConfig>,
}

fn connect(directory: &TempDir) -> Result<Arc<Sqlite>, HarnessError> {
    Ok(Arc::new(Sqlite::open(&directory.path().join("pogo.db"))?))
}

#[async_trait]
impl Harness for Databases {
    async fn cluster(&self, _: &ClusterName, _: &Scope) -> Result<Box<dyn Cluster>, HarnessError> {
        // In memory, an fsync takes no time.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let promises = StoreMembership::new(connect(&directory)?, None).capabilities();
        let calls = match self.0 {
            Time::Real => Some(CallsConfig::new("127.0.0.1:0".parse()?, None)?),
            Time::Paused => None,
        };
        Ok(Box::new(Database {
            directory,
            promises,
            links: Arc::default(),
            backends: Mutex::default(),
            calls,
        }))
    }

    fn means(&self) -> BTreeSet<Means> {
        match self.0 {
            Time::Real => [Means::Calls].into(),
            Time::Paused => [
                Means::CutOff,
                Means::Outage,
                Means::Restart,
                Means::LoseFeed,
                Means::DelayReplies,
                Means::DropReplies,
            ]
            .into(),
        }
    }

    fn time(&self) -> Time {
        self.0
    }
}

#[async_trait]
impl Cluster for Database {
    fn promises(&self) -> Capabilities {
        self.promises.clone()
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        let mut backends = self.backends.lock().expect("no panic under this lock");
        if let Some(backend) = backends.get(process) {
            return Ok(Arc::clone(backend));
        }

        let store = FaultyStore {
            store: connect(&self.directory)?,
            links: Arc::clone(&self.links),
            member: process.member.clone(),
        };
        let backend = Arc::new(StoreMembership::new(Arc::new(store), self.calls.clone()));
        Ok(Arc::clone(backends.entry(process.clone()).or_insert(backend)))
    }

    /// Closes all connections, because there is no server to restart.
    async fn restart(&self) -> Result<(), HarnessError> {
        self.backends.lock().expect("no panic under this lock").clear();
        Ok(())
    }

    async fn cut_off(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.links.with(member, |link| link.is_cut = true);
        Ok(())
    }

    async fn reconnect(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.links.with(member, |link| link.is_cut = false);
        Ok(())
    }

    async fn set_outage(&self, outage: bool) -> Result<(), HarnessError> {
        self.links.set_all_cut(outage);
        Ok(())
    }

    async fn lose_feed(&self, member: &MemberName) -> Result<(), HarnessError> {
        self.links.with(member, |link| link.loses_entry = true);
        Ok(())
    }

    async fn delay_replies(
        &self,
        member: &MemberName,
        delay: Duration,
    ) -> Result<(), HarnessError> {
        self.links.with(member, |link| link.reply_delay = delay);
        Ok(())
    }

    async fn drop_replies(
        &self,
        member: &MemberName,
        is_dropping: bool,
    ) -> Result<(), HarnessError> {
        self.links.with(member, |link| link.drops_replies = is_dropping);
        Ok(())
    }
}

conformance_tests! {
    Databases(Time::Paused),
    skips: [
        backend_without_claims_says_so,
        wiped_store_is_filled_again_from_memory,
        older_backup_is_noticed_and_made_good,
        wrong_credentials_are_denied,
        works_encrypted_and_plain,
        isolated_holder_keeps_its_claim_after_a_wipe,
        isolated_holder_keeps_its_claim_after_a_restore,
        stream_reaches_the_requested_member,
        streams_do_not_keep_a_session_alive,
        only_a_majority_serves_quorum_requests,
        quorum_of_one_reads_the_local_replica,
        contacts_advance_only_while_peers_respond,
        full_store_serves_reads_and_recovers,
    ],
}

#[test]
fn call_streams_conform() {
    let report =
        run(&Databases(Time::Real), |case| case.needs.contains(&Need::Means(Means::Calls)));
    assert!(report.rows().all(|(_, verdict, _)| *verdict == Verdict::Passed), "\n{report}");
}

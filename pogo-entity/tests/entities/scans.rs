//! Scans of the stored states.

use std::sync::Arc;

use futures_util::StreamExt;
use pogo_core::node::Status;
use pogo_entity::{Entity, Scan, ScanError};
use pogo_runtime::{MemoryOnly, Supervisor};
use pogo_sim::plan::{BackendKind, StoreOp};

use crate::{
    fixture::{Account, Cluster, MINUTE, SECOND, Then},
    homes,
};

impl Cluster {
    fn add_to(&mut self, name: &str, then: Then) {
        let account = Account::named(&self.member(), name).unwrap();
        let write = async move { account.write(Account::add, then).within(MINUTE).await };
        let outcome = self.sim.block_on(write).unwrap();
        assert_eq!(outcome.is_err(), matches!(then, Then::Reject), "{outcome:?}");
    }

    fn scan(&mut self, prefix: &str) -> Vec<Result<(String, Account), ScanError>> {
        self.sim.block_on(Scan::with_prefix(&self.member(), prefix).collect()).unwrap()
    }

    fn sums(&mut self, prefix: &str) -> Vec<String> {
        let entities = self.scan(prefix).into_iter().map(Result::unwrap);
        entities.map(|(name, it)| format!("{name}={}", it.sum)).collect()
    }
}

#[test]
fn scan_has_the_existing_entities_in_order_and_wakes_none() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        for name in ["b/2", "a", "b/1", "b/2", "b/deleted"] {
            cluster.add_to(name, Then::Reply);
        }
        cluster.run_for(MINUTE + SECOND * 5);
        cluster.add_to("b/3", Then::Reply);
        cluster.add_to("b/deleted", Then::Delete);
        cluster.add_to("b/rejected", Then::Reject);
        assert_eq!(cluster.sums(""), ["a=1", "b/1=1", "b/2=2", "b/3=1"]);
        assert_eq!(cluster.sums("b/"), ["b/1=1", "b/2=2", "b/3=1"]);
        assert_eq!(cluster.sums("c"), [""; 0]);
        cluster.run_for(SECOND);
        assert_eq!(cluster.lookup().unwrap().status, Status::Idle);
    }
}

#[test]
fn lost_or_outdated_checkpoint_is_an_error_with_the_name() {
    for loss in [StoreOp::Wipe, StoreOp::Restore] {
        let mut cluster = Cluster::new();
        cluster.add(Then::Reply).unwrap();
        cluster.store(StoreOp::BackUp);
        cluster.add(Then::Reply).unwrap();
        let holder = cluster.holder();
        cluster.run_for(MINUTE + SECOND * 5);
        cluster.sim.crash(&holder).unwrap();
        cluster.via = cluster.sim.members().remove(0).to_string();
        cluster.store(loss);
        cluster.run_for(MINUTE);
        cluster.add_to("b", Then::Reply);
        let items = cluster.scan("");
        assert!(
            matches!(&items[..], [Err(ScanError::StateLost { name, .. }), Ok(_)] if name == "a"),
            "{items:?}"
        );
    }
}

#[test]
fn outage_ends_the_scan_with_an_error() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.store(StoreOp::Outage(true));
    let items = cluster.scan("");
    assert!(matches!(&items[..], [Err(ScanError::Interrupted(_))]), "{items:?}");
}

#[test]
fn undecodable_state_is_an_error_with_the_name_and_without_the_value() {
    #[derive(Debug, serde::Deserialize)]
    struct Changed {
        #[serde(rename = "sum")]
        _sum: String,
    }
    let mut cluster = Cluster::new();
    cluster.add_to("a", Then::Reply);
    cluster.add_to("b", Then::Reply);
    let scan = Scan::<Changed>::of_kind(&cluster.member(), Account::KIND, "");
    let errors: Vec<_> = cluster.sim.block_on(scan.map(Result::unwrap_err).collect()).unwrap();
    assert_eq!(errors.iter().map(ScanError::name).collect::<Vec<_>>(), [Some("a"), Some("b")]);
    let message = errors[0].to_string();
    assert!(message.contains("`$.sum`: invalid type: integer, expected a string"), "{message}");
}

#[tokio::test]
async fn client_scans_several_batches_and_skips_an_entity_that_is_stopped_meanwhile() {
    let builder = || Supervisor::<MemoryOnly>::builder("scan").backend("memory://scan");
    let member = builder().name("a").kind(Account::kind(Arc::default())).start().await.unwrap();
    let names: Vec<_> = (100..400).map(|it| it.to_string()).collect();
    for name in &names {
        let account = Account::named(&member, name).unwrap();
        account.write(Account::add, Then::Reply).within(MINUTE).await.unwrap();
    }
    let client = builder().client().start().await.unwrap();
    let mut scan = Scan::<Account>::new(&client).map(|it| it.unwrap().0);
    assert_eq!(scan.next().await.as_ref(), names.first());
    member.terminate_child(&"account/399".parse().unwrap()).await.unwrap();
    assert_eq!(scan.collect::<Vec<_>>().await, names[1..299]);
}

homes::also_in_rows!(
    scan_has_the_existing_entities_in_order_and_wakes_none,
    outage_ends_the_scan_with_an_error,
    undecodable_state_is_an_error_with_the_name_and_without_the_value,
);

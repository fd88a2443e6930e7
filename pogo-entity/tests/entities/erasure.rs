//! What a deletion leaves in the checkpoint.

use pogo_core::node::Status;
use pogo_entity::Entity;
use pogo_runtime::internal;
use serde_json::{Value, json};

use crate::{
    fixture::{Account, Cluster, Then, id},
    homes,
};

#[test]
fn replies_from_before_a_deletion_are_erased_if_the_entity_is_created_again() {
    let mut cluster = Cluster::new();
    let stored = |cluster: &mut Cluster| {
        let member = cluster.member();
        let read = async move { internal::stored_state(&member, &id()).await };
        serde_json::from_slice::<Value>(&cluster.sim.block_on(read).unwrap().unwrap().unwrap())
            .unwrap()
    };
    cluster.add_with("k", Then::Reply).unwrap();
    cluster.add(Then::Delete).unwrap();
    cluster.add(Then::Reply).unwrap();
    cluster.run_for(Account::KEY_LIFETIME / 2);
    assert!(stored(&mut cluster)["keys"].is_array(), "a retry still needs its reply");
    cluster.run_for(Account::KEY_LIFETIME);
    let stored = stored(&mut cluster);
    assert_eq!((stored.get("keys"), stored.get("purge")), (None, None));
    assert_eq!(stored["tickets"]["callers"], json!({}));
    assert_eq!(cluster.lookup().unwrap().status, Status::Idle);
    assert_eq!(cluster.sum(), 1);
}

homes::also_in_rows!(replies_from_before_a_deletion_are_erased_if_the_entity_is_created_again,);

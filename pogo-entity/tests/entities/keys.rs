//! Idempotency keys.

use pogo_entity::Entity;

use crate::fixture::{Account, Cluster, SECOND, Then, not_applied};

#[test]
fn repeated_key_returns_the_first_reply_even_after_a_crash() {
    let mut cluster = Cluster::new();
    let calls = [(); 2].map(|()| cluster.begin_add(Then::Reply, Some("k")));
    cluster.run_for(SECOND);
    assert_eq!(calls.map(|it| cluster.sim.finished(it)), [Some(Ok(1)), Some(Ok(1))]);
    cluster.add(Then::Reply).unwrap();
    cluster.crash_holder();
    assert_eq!((cluster.add_with("k", Then::Reply), cluster.sum()), (Ok(1), 2));
}

#[test]
fn key_of_another_request_is_not_applied() {
    let mut cluster = Cluster::new();
    cluster.add_with("k", Then::Reject).unwrap_err();
    assert_eq!(cluster.add_with("k", Then::Reply), Ok(1), "a failed write does not use up its key");
    assert!(!not_applied(cluster.add_with("k", Then::Delete), "a different request"));
    assert!(!not_applied(cluster.add_with("", Then::Reply), "0 bytes"));
    assert_eq!(cluster.sum(), 1);
}

#[test]
fn no_key_is_forgotten_before_it_expires() {
    let mut cluster = Cluster::new();
    for key in ["a", "b", "c"] {
        cluster.add_with(key, Then::Reply).unwrap();
    }
    cluster.run_for(Account::KEY_LIFETIME.checked_sub(SECOND * 5).unwrap());
    assert!(not_applied(cluster.add_with("d", Then::Reply), "MAX_KEYS"));
    assert_eq!((cluster.add_with("a", Then::Reply), cluster.add(Then::Reply)), (Ok(1), Ok(4)));
    cluster.run_for(SECOND * 5);
    assert_eq!(cluster.add_with("d", Then::Reply), Ok(5));
}

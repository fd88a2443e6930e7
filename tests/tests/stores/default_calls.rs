//! A store's URL needs no parameter for calls between members.

use crate::{
    each_store::{Store, on_each_store, open},
    first_start::{bank, deposit},
    members::{Member, joining},
    supervisors::{started, wait_for_members},
};

async fn members_on_one_host_call_each_other_without_a_parameter(store: Store) {
    let server = store.start().await;
    let url = store.url_with_calls(&server.endpoints(), "shop", "");
    let first = started(bank(&url)).await;
    let second = started(bank(&url)).await;
    wait_for_members(&[&first, &second]).await;

    // Only one of the members runs the wallet.
    assert_eq!([deposit(&first).await, deposit(&second).await], [1, 2]);
}

async fn only_calls_no_closes_the_port(store: Store) {
    let server = store.start().await;

    for (name, query, has_port) in [("plain", "", true), ("closed", "calls=no", false)] {
        let backend = open(&store.url_with_calls(&server.endpoints(), "shop", query));
        let member = Member::join_with(&backend, joining("shop", name)).await;
        assert_eq!(member.presence.incoming_streams().is_some(), has_port, "{name}");
    }
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    members_on_one_host_call_each_other_without_a_parameter,
    only_calls_no_closes_the_port,
}

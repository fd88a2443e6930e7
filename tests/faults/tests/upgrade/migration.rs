//! Version 1 of the PostgreSQL schema is upgraded while old and new members transfer money.

use super::{
    MEMBERS, Version, deploy,
    requests::{Outcome, Request},
    wallets::{GROUP_SIZE, expect_balance, open},
};
use crate::{
    cluster::{Backend, Cluster, WITHIN},
    control::now,
};

const OPENING: u64 = 1_000_000;
/// The number of rounds before the migration, and again after it.
const ROUNDS: u64 = 20;

/// Pays a cent from each wallet through all members. Unlike `Transfer::send`, it repeats no call.
fn pay(cluster: &Cluster, round: u64) {
    for number in 0..GROUP_SIZE {
        let request = Request::Transfer {
            wallet: format!("payer{number}"),
            to: format!("payee{number}"),
            cents: 1,
            key: round.to_string(),
        };
        cluster.members[number % MEMBERS.len()].send(number, request);
    }

    for _ in 0..GROUP_SIZE {
        let outcome: Outcome = cluster.receive(now() + WITHIN).expect("a response").outcome;
        assert_eq!(outcome, Ok(OPENING - round));
    }
}

#[test]
fn migration_under_load_from_both_releases_fails_no_call() {
    let mut cluster =
        Cluster::start_program(Backend::Postgres, Version::Schema1.program(), &MEMBERS);
    for group in ["payer", "payee"] {
        open(&cluster, 0, group, OPENING);
    }
    deploy(&mut cluster, &[1], Version::Current);
    let version = |cluster: &Cluster| cluster.sql("SELECT pogo.schema_version()");
    assert!(version(&cluster).is_err(), "the schema is already upgraded");

    let mut paid = 0;
    let mut pay_next = || {
        paid += 1;
        pay(&cluster, paid);
    };
    (0..ROUNDS).for_each(|_| pay_next());

    let mut migration = cluster.begin_migration();
    while migration.try_wait().unwrap().is_none() {
        pay_next();
    }
    assert_eq!(version(&cluster).as_deref(), Ok("3"));
    (0..ROUNDS).for_each(|_| pay_next());

    // The older release must also be able to join on the new schema.
    deploy(&mut cluster, &[0], Version::Schema1);
    for member in cluster.all() {
        expect_balance(&cluster, member, "payer", OPENING - paid);
        expect_balance(&cluster, member, "payee", OPENING + paid);
    }
}

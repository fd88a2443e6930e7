//! Calls groups of wallets, and checks their balances.

use pogo_test_support::wait::blocking::eventually;

use super::requests::{Outcome, Request};
use crate::{
    cluster::{Cluster, WITHIN},
    control::now,
};

/// The number of wallets in a group, with which each member usually runs some.
pub(super) const GROUP_SIZE: usize = 8;

/// Sends the request for each wallet of a group through `member`, until every one returns `balance`.
///
/// Each write has a key, so it may be repeated.
fn expect(cluster: &Cluster, member: usize, balance: u64, request: impl Fn(usize) -> Request) {
    let what = format!("m{member} returns {balance} for {:?} and its group", request(0));
    eventually(&what, WITHIN, || {
        for number in 0..GROUP_SIZE {
            cluster.members[member].send(number, request(number));
        }
        let receive = |_| cluster.receive(now() + WITHIN).expect("a response").outcome;
        let outcomes: Vec<Outcome> = (0..GROUP_SIZE).map(receive).collect();
        if outcomes.iter().all(|it| *it == Ok(balance)) { Ok(()) } else { Err(outcomes) }
    });
}

pub(super) fn expect_balance(cluster: &Cluster, member: usize, group: &str, balance: u64) {
    expect(cluster, member, balance, |number| Request::Balance {
        wallet: format!("{group}{number}"),
    });
}

/// Makes the first deposit into each wallet of `group`. A repetition must return the original reply.
pub(super) fn open(cluster: &Cluster, member: usize, group: &str, cents: u64) {
    expect(cluster, member, cents, |number| Request::Deposit {
        wallet: format!("{group}{number}"),
        cents,
        key: "opening".to_owned(),
    });
}

/// A payment from each wallet of one group to the wallet with the same number in another.
pub(super) struct Transfer {
    pub(super) from: &'static str,
    pub(super) to: &'static str,
    pub(super) cents: u64,
    /// The sender's balance afterwards. It also serves as the key.
    pub(super) remaining: u64,
}

impl Transfer {
    pub(super) fn send(&self, cluster: &Cluster, member: usize) {
        expect(cluster, member, self.remaining, |number| Request::Transfer {
            wallet: format!("{}{number}", self.from),
            to: format!("{}{number}", self.to),
            cents: self.cents,
            key: self.remaining.to_string(),
        });
    }
}

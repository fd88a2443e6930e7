//! The kinds of the programs that wrote the fixtures, reduced to what the checks need.

use std::time::SystemTime;

use pogo::{
    entity::{Context, Delivery},
    prelude::*,
};
use serde::{Deserialize, Serialize};

/// A hand-written child. Its argument is the revision of its set, or 0 if a call has created it.
pub(crate) struct List;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ListState {
    items: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListReply {
    pub(crate) items: Vec<String>,
    pub(crate) alarm: Option<SystemTime>,
}

impl Callable for List {
    type Request = ();
    type Reply = ListReply;
}

impl Child for List {
    const KIND: &'static str = "list";
    type Args = u64;
    type State = ListState;

    async fn run(&self, _revision: u64, cx: ChildContext<ListState>) -> Exit {
        let mut state = cx.inherited()?.unwrap_or_default();
        cx.ready();

        loop {
            tokio::select! {
                biased;
                _ = cx.alarm() => {
                    state.items.push("alarm".to_owned());
                    cx.checkpoint(&state).await?;
                }
                request = cx.next_request::<Self>() => {
                    let Some(((), reply)) = request else { return Ok(()) };
                    let alarm = cx.alarm_time().await?;
                    reply.send(ListReply { items: state.items.clone(), alarm });
                }
            }
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    balance: u64,
    outgoing: Vec<Transfer>,
}

#[pogo::entity(kind = "account")]
impl Account {
    pub(crate) const fn add(&mut self, amount: u64) -> u64 {
        self.balance += amount;
        self.balance
    }

    pub(crate) const fn balance(&self) -> u64 {
        self.balance
    }
}

/// Counts its renewals. Its alarm adds 100.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Session(u32);

#[pogo::entity(kind = "session")]
impl Session {
    pub(crate) fn read(&self, cx: &Context<Self>) -> (u32, Option<SystemTime>) {
        (self.0, cx.alarm_time())
    }

    fn alarm(&mut self, _cx: &mut Context<Self>) {
        self.0 += 100;
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Transfer {
    id: u64,
    to: String,
    amount: u64,
    via: Option<String>,
}

/// The state of a wallet. The lists have the ids of transfers.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Book {
    balance: u64,
    received: Vec<u64>,
    accepted: Vec<u64>,
    version: u64,
    sent: Vec<u64>,
    refunded: Vec<u64>,
    failed: Vec<u64>,
    notified: Vec<u64>,
}

/// Declares a wallet. Two types have the same kind, because only one of them is sharded.
macro_rules! wallet {
    ($Wallet:ident, $($options:tt)+) => {
        #[derive(Debug, Default, Serialize, Deserialize)]
        pub(crate) struct $Wallet(Book);

        #[pogo::entity($($options)+)]
        impl $Wallet {
            pub(crate) const fn add(&mut self, amount: u64) -> u64 {
                self.0.balance += amount;
                self.0.balance
            }

            pub(crate) fn credit(&mut self, transfer: Transfer) {
                let Transfer { id, amount, .. } = transfer;
                self.0.balance += amount;
                self.0.received.push(id);
            }

            pub(crate) fn settle(&mut self, transfer: Transfer, result: Delivery<()>) {
                let ids = if result.is_ok() { &mut self.0.accepted } else { &mut self.0.failed };
                ids.push(transfer.id);
            }
        }
    };
}

wallet!(Wallet, kind = "wallet");
wallet!(ShardedWallet, kind = "wallet", sharded);

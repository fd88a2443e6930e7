//! A rolling restart under slow effects repeats none, on every backend.

use std::{
    collections::BTreeSet,
    future::{pending, ready},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Listing, Status, Supervisor,
    entity::{Context, EffectId},
};
use pogo_conformance::free_address;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::{
    each_store::{Store, on_each_store},
    wait::eventually,
};

const ORDERS: usize = 30;
const EFFECT_TIME: Duration = Duration::from_secs(4);
const WITHIN: Duration = Duration::from_secs(90);

type Attempts = Arc<Mutex<Vec<EffectId>>>;

/// Counts the results of its effects.
#[derive(Default, Serialize, Deserialize)]
struct Order(usize);

#[pogo::entity(kind = "order", shared = Attempts)]
impl Order {
    fn pay(&mut self, cx: &mut Context<Self>) {
        cx.effect(Self::charge, ()).then(Self::charged, ());
    }

    async fn charge(attempts: &Attempts, (): (), id: EffectId) -> Result<(), !> {
        attempts.lock().unwrap().push(id);
        timeout(EFFECT_TIME, pending::<()>()).await.unwrap_err();
        Ok(())
    }

    fn charged(&mut self, (): ()) {
        self.0 += 1;
    }

    fn results(&self) -> usize {
        self.0
    }
}

fn orders(member: &Supervisor) -> impl Iterator<Item = OrderRef> {
    (0..ORDERS).map(move |it| Order::named(member, it).unwrap())
}

/// Restarts each of three members while all orders have an effect in progress.
async fn rolling_restart_repeats_no_effect(url: impl Fn(usize) -> String) {
    let attempts = Attempts::default();
    let distinct = || attempts.lock().unwrap().iter().collect::<BTreeSet<_>>().len();
    let start = async |at| {
        let builder = Supervisor::builder("shop").backend(url(at)).name(format!("m{at}"));
        let member = builder.kind(Order::kind(Arc::clone(&attempts))).start().await.unwrap();
        member.ready().await.unwrap();
        member
    };
    let mut members = join_all([start(0), start(1), start(2)]).await;
    for at in 0..3 {
        let rounds = at + 1;
        let caller = members[rounds % 3].clone();
        for paid in join_all(orders(&caller).map(|it| it.pay().within(WITHIN).into_future())).await
        {
            paid.unwrap();
        }
        let have_begun = || ready((distinct() == ORDERS * rounds).then_some(()).ok_or(()));
        eventually("all effects have begun", WITHIN, have_begun).await;
        let local = members[at].which_children(Listing::Local).await.unwrap();
        assert!(local.iter().any(|it| it.status == Status::Running), "m{at} runs no order");

        members[at].leave().within(WITHIN).await.unwrap();
        members[at] = start(at).await;
        for order in orders(&caller) {
            eventually("the result is stored", WITHIN, || async {
                let results = order.results().await;
                if results == Ok(rounds) { Ok(()) } else { Err(results) }
            })
            .await;
        }
        assert_eq!(attempts.lock().unwrap().len(), ORDERS * rounds, "after the restart of m{at}");
    }
    join_all(members.iter().map(Supervisor::shutdown)).await;
}

async fn between_peers(scheme: &str, seeds: &str) {
    let data = TempDir::new().unwrap();
    let addresses = [(); 3].map(|()| free_address().unwrap().to_string());
    let shared = format!("preset=lan&quorum=2&{seeds}={}", addresses.join(","));
    rolling_restart_repeats_no_effect(|at| {
        format!("{scheme}://{}?{shared}&data={}/{at}", addresses[at], data.path().display())
    })
    .await;
}

async fn rolling_restart_repeats_no_effect_on_a_store(store: Store) {
    let server = store.start().await;
    let url = |_| store.url(&server.endpoints(), "shop", "calls=127.0.0.1:0");
    rolling_restart_repeats_no_effect(url).await;
}

/// The default tier has this test on the simulated backends, in `pogo-entity`.
mod soak {
    use super::between_peers;

    #[tokio::test]
    async fn rolling_restart_repeats_no_effect_on_gossip() {
        between_peers("gossip", "seeds").await;
    }

    #[tokio::test]
    async fn rolling_restart_repeats_no_effect_on_libp2p() {
        between_peers("libp2p", "bootstrap").await;
    }
}

on_each_store! {
    etcd: soak, redis: soak, postgres: soak;
    rolling_restart_repeats_no_effect_on_a_store,
}

//! Tests joining a large store over a slow network link.

use std::time::Duration;

use futures_util::StreamExt;
use pogo_core::membership::{Event, PutOutcome};
use tokio::time::timeout;

use crate::{
    each_store::{Store, on_each_store},
    members::joining,
};

const RECORDS: usize = 200;
const BYTES: usize = 1 << 20;
const BYTES_PER_SECOND: usize = 20_000_000;
/// Join timeout. The transfer alone takes ten seconds.
const JOINS_WITHIN: Duration = Duration::from_secs(60);

async fn member_loads_a_large_snapshot_over_a_slow_link(store: Store) {
    let server = store.start().await;
    let writer = store.join(&server.endpoints(), "slow", "writer").await;
    let value = "v".repeat(BYTES);
    for at in 0..RECORDS {
        let put = writer.record(&format!("spec/{at}"), &value);
        let outcomes = writer.records.put(vec![put]).await.expect("write failed");
        assert_eq!(outcomes, [PutOutcome::Applied]);
    }

    let route = server.route().await;
    route.set_rate_limit(BYTES_PER_SECOND);
    let backend = store.backend(&route.endpoints());
    let mut join = joining("slow", "newcomer");
    join.within = JOINS_WITHIN;
    let joining = timeout(JOINS_WITHIN, backend.join(join));
    let mut session = joining.await.expect("join timed out").expect("join failed");
    let synced = async {
        let mut observed = 0;
        while let Some(event) = session.events.next().await {
            match event {
                Event::Shared(records) => observed += records.len(),
                Event::Synced => return observed,
                Event::Evicted => panic!("the lease expired during the snapshot"),
                _ => {}
            }
        }
        panic!("the session has ended");
    };
    let observed = timeout(JOINS_WITHIN, synced).await.expect("timed out waiting for Synced");
    assert_eq!(observed, RECORDS);
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    member_loads_a_large_snapshot_over_a_slow_link,
}

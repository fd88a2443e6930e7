//! Tests joining a large store over a slow network link.

use std::time::Duration;

use futures_util::StreamExt;
use pogo_core::membership::{Event, Membership, PutOutcome};
use tokio::time::timeout;

use crate::{
    etcd::EtcdServer,
    members::{Member, joining, process},
};

const RECORDS: usize = 200;
const BYTES: usize = 1 << 20;
const BYTES_PER_SECOND: usize = 20_000_000;
/// Join timeout. The transfer alone takes ten seconds.
const JOINS_WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_loads_a_large_snapshot_over_a_slow_link() {
    let server = EtcdServer::start().await;
    let writer = Member::join(&process(&[server.endpoint()]), "slow", "writer").await;
    let value = "v".repeat(BYTES);
    for at in 0..RECORDS {
        let put = writer.record(&format!("spec/{at}"), &value);
        let outcomes = writer.records.put(vec![put]).await.expect("write failed");
        assert_eq!(outcomes, [PutOutcome::Applied]);
    }

    let route = server.route().await;
    route.set_rate_limit(BYTES_PER_SECOND);
    let store = process(&route.endpoints());
    let mut join = joining("slow", "newcomer");
    join.within = JOINS_WITHIN;
    let joining = timeout(JOINS_WITHIN, store.join(join));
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

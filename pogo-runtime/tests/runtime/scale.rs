//! Ten thousand children on one member.

use std::time::Duration;

use pogo_core::node::{Listing, Status};
use pogo_runtime::{Batch, ChildContext};
use pogo_test_support::record_latency;
use tokio::time::{Instant, interval};

use crate::cluster::{alone, child, ready};

const CHILDREN: usize = 10_000;

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_starting_children_leave_the_driver_responsive() {
    let builder = alone().kind_fn("idle", |(): (), cx: ChildContext| async move {
        cx.stopping().await;
        Ok(())
    });
    let supervisor = ready(builder).await;
    let begin = Instant::now();
    let starter = supervisor.clone();
    let starting = tokio::spawn(async move {
        let specs = (0..CHILDREN).map(|n| child("idle", &format!("c{n:05}"), &()));
        starter.start_children(specs, Batch::EachAlone).await
    });
    let mut reads = 0_u32;
    let mut slowest = Duration::ZERO;
    let mut again = interval(Duration::from_millis(5));
    let running = loop {
        again.tick().await;
        let asked = Instant::now();
        let running = supervisor.which_children(Listing::Local).await.unwrap();
        slowest = slowest.max(asked.elapsed());
        reads += 1;
        let count = running.iter().filter(|child| child.status == Status::Running).count();
        if count == CHILDREN {
            break running;
        }
        assert!(
            begin.elapsed() < Duration::from_secs(120),
            "{count} children running after {reads} reads"
        );
    };
    println!("{} running after {:?}", running.len(), begin.elapsed());
    println!("{reads} lists meanwhile, the slowest in {slowest:?}");
    assert!(starting.await.unwrap().iter().all(Result::is_ok));
    let asked = Instant::now();
    let all = supervisor.which_children(Listing::Global).await.unwrap();
    println!("a list of {} in {:?}", all.len(), asked.elapsed());
    let stopping = Instant::now();
    supervisor.shutdown().await;
    // This takes about 0.1 s if shutdown is linear in the number of children, and 15 s if it is
    // quadratic.
    record_latency("shutdown of 10,000 children", stopping.elapsed(), Duration::from_secs(10));
}

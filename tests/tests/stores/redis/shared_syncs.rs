//! Counts the syncs of a server with `appendfsync always`. `design/backends.md` publishes the output.
//!
//! `strace` counts them, and adds 2 ms to each, so that the result does not depend on the test machine's disk.

use std::{fs, future::ready, path::Path, time::Duration};

use futures_util::future::join_all;
use pogo::{
    Supervisor,
    entity::{Entity, EntityRef},
};
use pogo_test_support::by_tier;
use tokio::{process::Command, time::Instant};

use super::RedisServer;
use crate::{
    entities::wallet::Wallet, first_start::bank, members::WITHIN, temp_dirs::temp_dir,
    wait::eventually,
};

fn count_syncs(trace: &Path) -> u32 {
    let calls = fs::read_to_string(trace).unwrap_or_default().matches("fdatasync(").count();
    u32::try_from(calls).unwrap()
}

async fn deposit_until(wallet: &EntityRef<Wallet>, end: Instant) -> u32 {
    let mut writes = 0;
    while writes == 0 || Instant::now() < end {
        wallet.write(Wallet::deposit, ()).within(WITHIN).await.unwrap();
        writes += 1;
    }
    writes
}

/// Lets each writer change its own entity, and returns the syncs for each acknowledged write.
async fn measure(member: &Supervisor, trace: &Path, writers: usize) -> f64 {
    let wallet = |number| Wallet::named(member, format!("{writers}-{number}")).unwrap();
    let wallets: Vec<_> = (0..writers).map(wallet).collect();
    let run_for = async |time: Duration| -> u32 {
        let end = Instant::now() + time;
        join_all(wallets.iter().map(|wallet| deposit_until(wallet, end))).await.iter().sum()
    };

    // The first write creates the entity.
    run_for(Duration::ZERO).await;
    let began = Instant::now();
    let earlier_syncs = count_syncs(trace);
    let acknowledged = f64::from(run_for(Duration::from_secs(by_tier(1, 10))).await);

    let rate = acknowledged / began.elapsed().as_secs_f64();
    let syncs_per_write = f64::from(count_syncs(trace) - earlier_syncs) / acknowledged;
    println!("{writers} writers: {rate:.0} writes/s, {syncs_per_write:.3} syncs per write");
    syncs_per_write
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_share_a_sync() {
    let server = RedisServer::start().await;
    let directory = temp_dir();
    let trace = directory.path().join("trace");

    let mut strace = Command::new("strace");
    strace.args(["-qq", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=2000", "-o"]);
    strace.arg(&trace).args(["-p", &server.machine.process().await.to_string()]);
    let _strace = strace.kill_on_drop(true).spawn().expect("this test needs strace");

    let url = format!("redis://{}/shop?new=yes", server.endpoint());
    let member = bank(&url).start().await.unwrap();
    eventually("strace sees a sync", WITHIN, || {
        ready((count_syncs(&trace) > 0).then_some(()).ok_or("none"))
    })
    .await;

    assert!(measure(&member, &trace, 1).await >= 1.0, "each write should wait for a sync");
    assert!(measure(&member, &trace, 64).await < 0.25, "concurrent writes should share one");
}

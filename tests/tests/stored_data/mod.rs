//! Opens the data directories and snapshots that each release wrote. The program `stores` opens the dumps of servers.

mod contents;

use std::fs;

use pogo::snapshot::{ClusterSnapshot, RestoreOptions};

use self::contents::{assert_complete, parts, path, start};

async fn open_directory(fixture: &str) {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(path(fixture)).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }

    let backend = fixture.rsplit('.').next().unwrap();
    let quorum = if matches!(parts(fixture).1, "accounts" | "wallets") { "&quorum=1" } else { "" };
    let url = format!("{backend}://127.0.0.1:0?data={}{quorum}", copy.path().display());
    let member = start(fixture, &url).await;

    assert_complete(&member, fixture).await;
    member.shutdown().await;
}

async fn open_snapshot(fixture: &str) {
    let member = start(fixture, &format!("memory://{}", fixture.replace(['/', '.'], "-"))).await;
    let snapshot = ClusterSnapshot::from_bytes(&fs::read(path(fixture)).unwrap()).unwrap();
    member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| {}).await.unwrap();

    assert_complete(&member, fixture).await;
    member.shutdown().await;
}

macro_rules! fixtures {
    ($($test:ident: $open:ident($fixture:literal),)+) => {$(
        #[tokio::test]
        async fn $test() {
            Box::pin($open($fixture)).await;
        }
    )+};
}

fixtures! {
    directory_with_agent_of_0_1_0_opens: open_directory("0.1.0/agent.libp2p"),
    directory_with_lists_of_0_2_0_opens: open_directory("0.2.0/lists.gossip"),
    directory_with_lists_of_0_3_0_opens: open_directory("0.3.0/lists.gossip"),
    directory_with_accounts_of_0_4_0_opens: open_directory("0.4.0/accounts.gossip"),
    directory_with_lists_of_0_4_0_opens: open_directory("0.4.0/lists.gossip"),
    directory_with_wallets_of_0_5_0_opens: open_directory("0.5.0/wallets.gossip"),
    directory_with_wallets_of_0_6_0_opens: open_directory("0.6.0/wallets.gossip"),
    directory_with_wallets_of_0_7_0_opens: open_directory("0.7.0/wallets.gossip"),
    directory_with_lists_of_0_8_0_opens: open_directory("0.8.0/lists.gossip"),
    directory_with_wallets_of_0_8_0_opens: open_directory("0.8.0/wallets.gossip"),
    snapshot_with_lists_of_0_2_0_opens: open_snapshot("0.2.0/lists.snapshot"),
    snapshot_with_lists_of_0_3_0_opens: open_snapshot("0.3.0/lists.snapshot"),
    snapshot_with_accounts_of_0_4_0_opens: open_snapshot("0.4.0/accounts.snapshot"),
    snapshot_with_lists_of_0_4_0_opens: open_snapshot("0.4.0/lists.snapshot"),
    snapshot_with_wallets_of_0_5_0_opens: open_snapshot("0.5.0/wallets.snapshot"),
    snapshot_with_wallets_of_0_6_0_opens: open_snapshot("0.6.0/wallets.snapshot"),
    snapshot_with_rows_of_0_7_0_opens: open_snapshot("0.7.0/rows.snapshot"),
    snapshot_with_wallets_of_0_7_0_opens: open_snapshot("0.7.0/wallets.snapshot"),
    snapshot_with_lists_of_0_8_0_opens: open_snapshot("0.8.0/lists.snapshot"),
    snapshot_with_rows_of_0_8_0_opens: open_snapshot("0.8.0/rows.snapshot"),
    snapshot_with_wallets_of_0_8_0_opens: open_snapshot("0.8.0/wallets.snapshot"),
}

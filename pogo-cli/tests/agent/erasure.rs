//! Tests that deleted state leaves the data directory.

use std::fs;

use pogo::{Supervisor, entity::Entity};

use super::{
    embedded::{Account, Service},
    process::wait_for,
};

#[test]
fn state_of_a_stopped_entity_leaves_the_data_directory_of_a_quiet_member() {
    const BALANCE: u64 = 4_111_111_111_111_111;
    let dir = tempfile::tempdir().unwrap();
    let url = format!("gossip://127.0.0.1:0?data={}", dir.path().display());
    let service = Service::start(Supervisor::builder("bank").backend(url).kind(Account::kind(())));
    let is_stored = |balance: u64| {
        // A compaction may rename a file meanwhile.
        let files = ["records.new", "records"].map(|it| fs::read(dir.path().join(it)));
        files.iter().flatten().any(|it| String::from_utf8_lossy(it).contains(&balance.to_string()))
    };
    service.deposit("ada", BALANCE);
    service.deposit("bob", BALANCE + 1);
    assert!(is_stored(BALANCE));
    service.expect(0, &["stop", "account/ada", "--delete-state", "--wait", "20s"]);
    wait_for("the state is erased", || (!is_stored(BALANCE)).then_some(()));
    assert!(is_stored(BALANCE + 1));
}

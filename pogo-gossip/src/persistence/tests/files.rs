//! Tests recovery from intact, truncated and corrupt log files.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    random::Rng,
    record::{Key, Record, Stage, Stamp, Version},
};
use tempfile::TempDir;

use crate::{
    persistence::{
        directory::{DataDir, DataDirError},
        disk_id,
        frames::encode,
        writer::Disk,
    },
    shared_records::{Change, ScopedKey, SharedStore},
};

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn key(number: usize) -> ScopedKey {
    ScopedKey { scope: Scope::new("s").unwrap(), key: Key::new(format!("spec/{number}")) }
}

fn change(number: usize) -> Change {
    let value = Bytes::from(format!("{{\"number\":{number}}}"));
    let version = Version::of(1_000 + number as u64, BootId::from_random(1), Some(&value));
    Change::Merged(
        key(number),
        Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) },
    )
}

fn open(path: &Path) -> Result<(DataDir, SharedStore), DataDirError> {
    DataDir::open(path, &cluster("pogo"))
}

/// Writes one frame per record and returns the end offset of each frame.
fn write(path: &Path, records: std::ops::Range<usize>) -> Vec<u64> {
    let (mut dir, _) = open(path).unwrap();
    let end = |number| {
        let mut frames = Vec::new();
        encode(&[change(number)], &mut frames);
        dir.append(&frames).unwrap();
        dir.length().unwrap()
    };
    records.map(end).collect()
}

fn numbers(store: &SharedStore) -> Vec<usize> {
    (0..100).filter(|number| store.get(&key(*number)).is_some()).collect()
}

#[test]
fn records_are_restored_and_permissions_are_owner_only() {
    let base = TempDir::new().unwrap();
    let path = base.path().join("a/b");
    write(&path, 0..3);
    write(&path, 3..5);
    let (_dir, store) = open(&path).unwrap();
    assert_eq!(numbers(&store), [0, 1, 2, 3, 4]);
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&path.join("records"))), (0o700, 0o600));
    }
}

/// For every truncation point in the last frame, earlier records survive and appends still work.
#[test]
fn recovery_truncates_only_the_torn_tail() {
    let base = TempDir::new().unwrap();
    let ends = write(base.path(), 0..3);
    let whole = fs::read(base.path().join("records")).unwrap();
    for cut in ends[1]..ends[2] {
        let cut = usize::try_from(cut).unwrap();
        fs::write(base.path().join("records"), &whole[..cut]).unwrap();
        write(base.path(), 5..6);
        assert_eq!(numbers(&open(base.path()).unwrap().1), [0, 1, 5], "truncated at {cut}");
    }
    let aside = base.path().join("records.damaged-1");
    assert!(!aside.exists());
}

#[test]
fn trailing_garbage_is_truncated() {
    let base = TempDir::new().unwrap();
    let mut rng = Rng::new(7);
    for round in 0..20 {
        write(base.path(), round..round + 1);
        let mut file = OpenOptions::new().append(true).open(base.path().join("records")).unwrap();
        let garbage: Vec<u8> =
            (0..rng.below(9_000)).map(|_| u8::try_from(rng.below(256)).unwrap()).collect();
        file.write_all(&garbage).unwrap();
    }
    assert_eq!(numbers(&open(base.path()).unwrap().1), (0..20).collect::<Vec<_>>());
}

#[test]
fn corruption_loses_one_frame_and_backs_up_the_file() {
    let base = TempDir::new().unwrap();
    let file = base.path().join("records");
    let ends = write(base.path(), 0..9);
    let mut damaged = fs::read(&file).unwrap();
    damaged[usize::try_from(ends[3]).unwrap() + 7] ^= 0x40;
    fs::write(&file, &damaged).unwrap();
    let without = [0, 1, 2, 3, 5, 6, 7, 8];
    assert_eq!(numbers(&open(base.path()).unwrap().1), without);
    assert_eq!(fs::read(base.path().join("records.damaged-1")).unwrap(), damaged);
    assert_eq!(numbers(&open(base.path()).unwrap().1), without);
    assert!(!base.path().join("records.damaged-2").exists(), "the repaired file is valid");
}

#[test]
fn corrupt_cluster_name_loses_no_records() {
    let base = TempDir::new().unwrap();
    let file = base.path().join("records");
    write(base.path(), 0..3);
    let mut damaged = fs::read(&file).unwrap();
    damaged[30] ^= 1;
    fs::write(&file, &damaged).unwrap();
    assert_eq!(numbers(&open(base.path()).unwrap().1), [0, 1, 2]);
    assert!(matches!(
        DataDir::open(base.path(), &cluster("other")),
        Err(DataDirError::Cluster { .. })
    ));
}

#[test]
fn foreign_or_locked_directory_is_rejected_and_unchanged() {
    let base = TempDir::new().unwrap();
    let file = base.path().join("records");
    write(base.path(), 0..3);
    let ours = fs::read(&file).unwrap();
    let error = DataDir::open(base.path(), &cluster("blue")).unwrap_err().to_string();
    assert!(error.contains("belongs to cluster \"pogo\"") && error.contains("\"blue\""), "{error}");

    let mut newer = ours.clone();
    newer[8] = 2;
    for (bytes, words) in [
        (newer, "has format version 2"),
        (b"my diary".to_vec(), "is not a Pogo data file"),
        (Vec::new(), "is not a Pogo data file"),
    ] {
        fs::write(&file, &bytes).unwrap();
        let error = open(base.path()).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
    fs::write(&file, &ours).unwrap();
    let (_held, _) = open(base.path()).unwrap();
    let error = open(base.path()).unwrap_err().to_string();
    assert!(error.contains("is already in use"), "{error}");
    let error = open(&file).unwrap_err().to_string();
    assert!(error.contains("cannot be used"), "{error}");
}

#[test]
fn log_replacement_is_atomic() {
    let base = TempDir::new().unwrap();
    write(base.path(), 0..9);
    {
        let (mut dir, _) = open(base.path()).unwrap();
        let mut frames = Vec::new();
        encode(&[change(1), change(2)], &mut frames);
        dir.begin().unwrap();
        dir.add(&frames).unwrap();
    }
    assert_eq!(
        numbers(&open(base.path()).unwrap().1),
        (0..9).collect::<Vec<_>>(),
        "an unfinished replacement should keep the old log"
    );
    assert!(!base.path().join("records.new").exists(), "its records would never be erased");
    {
        let (mut dir, _) = open(base.path()).unwrap();
        let mut frames = Vec::new();
        encode(&[change(1), change(2)], &mut frames);
        dir.begin().unwrap();
        dir.add(&frames).unwrap();
        dir.replace().unwrap();
        frames.clear();
        encode(&[change(3)], &mut frames);
        dir.append(&frames).unwrap();
    }
    assert_eq!(numbers(&open(base.path()).unwrap().1), [1, 2, 3]);
}

#[test]
fn saved_peers_are_replaced_and_restored() {
    let base = TempDir::new().unwrap();
    let addresses = ["10.0.0.1:7946", "[fd00::2]:7946"].map(str::to_owned);
    assert!(open(base.path()).unwrap().0.load_peers().is_empty());
    fs::write(base.path().join("peers.new"), [7; 999]).unwrap();
    for addresses in [&addresses[..], &addresses[1..]] {
        open(base.path()).unwrap().0.save_peers(addresses).unwrap();
        assert_eq!(open(base.path()).unwrap().0.load_peers(), addresses);
    }
}

#[test]
fn damaged_peers_file_is_ignored() {
    let base = TempDir::new().unwrap();
    let file = base.path().join("peers");
    open(base.path()).unwrap().0.save_peers(&["10.0.0.1:7946".to_owned()]).unwrap();
    let whole = fs::read(&file).unwrap();
    let load = || open(base.path()).unwrap().0.load_peers();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&file, damaged).unwrap();
            assert!(load().is_empty(), "damage at byte {at}");
        }
    }
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert!(load().is_empty());
}

#[test]
fn loaded_log_reveals_whether_it_has_obsolete_records() {
    let base = TempDir::new().unwrap();
    write(base.path(), 0..3);
    let (mut dir, mut store) = open(base.path()).unwrap();
    assert!(!store.take_obsolete());
    let mut frames = Vec::new();
    encode(&[Change::Dropped(key(1))], &mut frames);
    dir.append(&frames).unwrap();
    drop(dir);
    assert!(open(base.path()).unwrap().1.take_obsolete());
}

#[test]
fn only_backups_are_deleted_after_a_week() {
    let base = TempDir::new().unwrap();
    let (mut dir, _) = open(base.path()).unwrap();
    let files = [("records.damaged-1", 8), ("records.damaged-2", 6), ("records.damaged-1.keep", 8)];
    for (name, days) in files {
        let file = fs::File::create(base.path().join(name)).unwrap();
        let now = file.metadata().unwrap().modified().unwrap();
        file.set_modified(now - Duration::from_secs(days * 24 * 3600)).unwrap();
    }
    dir.delete_expired_backups().unwrap();
    assert_eq!(files.map(|(name, _)| base.path().join(name).exists()), [false, true, true]);
}

#[test]
fn disk_id_changes_if_the_log_is_damaged_or_missing() {
    let base = TempDir::new().unwrap();
    let path = base.path();
    let reopen = |number| {
        let _locked = open(path).unwrap();
        let id = disk_id::load(path, number).unwrap();
        (id.number, id.is_inherited)
    };
    let ends = write(path, 0..3);
    disk_id::waive(path).unwrap();
    assert_eq!(reopen(1), (1, true));
    disk_id::waive(path).unwrap();
    assert_eq!(reopen(2), (1, true));

    let mut bytes = fs::read(path.join("records")).unwrap();
    bytes[usize::try_from(ends[0]).unwrap() - 1] ^= 1;
    fs::write(path.join("records"), bytes).unwrap();
    // This process crashes between the repair and the new id.
    drop(open(path).unwrap());
    assert_eq!(reopen(3), (3, false));
    fs::remove_file(path.join("records")).unwrap();
    assert_eq!(reopen(4), (4, false));
}

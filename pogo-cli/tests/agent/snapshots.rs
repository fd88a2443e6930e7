//! Tests of `pogo snapshot` and `/v1/snapshot`.

use std::fs::{self, File};

use pogo::{
    Supervisor,
    entity::Entity,
    snapshot::{RestoreOptions, SnapshotFile},
};
use serde_json::json;

use super::{
    embedded::{Account, Service, member},
    process::{Agent, pogo},
};

#[test]
fn snapshot_is_restored_only_if_it_is_intact_and_can_run() {
    let source = Agent::alone();
    let target = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let file = path.to_str().unwrap();
    source.done(&["start", "a", "--kind", "idle"]);
    source.done(&["start", "b", "--kind", "exotic"]);
    assert_eq!(source.done_json(&["snapshot", "save", file])["children"], 2);
    let refusal = |code, text: &str| {
        let output = target.command(&["snapshot", "restore", file]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
        assert_eq!(target.children(), []);
    };
    refusal(1, "exotic");
    fs::write(file, &fs::read(file).unwrap()[..40]).unwrap();
    refusal(2, "damaged");
    fs::write(file, "[]").unwrap();
    refusal(2, "not a Pogo snapshot");

    source.done(&["snapshot", "save", file]);
    for (restored, unchanged) in [(2, 0), (0, 2)] {
        let report = target.done_json(&["snapshot", "restore", file, "--allow-pending"]);
        assert_eq!(
            report,
            json!({"total": 2, "restored": restored, "unchanged": unchanged, "skipped": []})
        );
    }
    assert_eq!(target.get("/v1/specs").json(), source.get("/v1/specs").json());
}

#[test]
fn restore_checks_the_scope_and_names_an_entity_that_was_created_anew() {
    let member = |scope: &str| Supervisor::builder(scope).backend("memory://moved-accounts");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").display().to_string();
    let source = Service::start(member("bank").kind(Account::kind(())));
    source.deposit("ada", 100);
    source.deposit("bob", 100);
    let saved = source.expect(0, &["snapshot", "save", &file]);
    assert!(saved.contains("is exact, and has the scope \"bank\"") && !saved.contains("warning"));

    let restore = ["snapshot", "restore", &file, "--allow-pending", "--other-scope"];
    let observer = Service::start(member("default").weight(0));
    assert!(observer.expect(1, &restore[..4]).contains("other-scope"));
    assert!(observer.expect(0, &restore).contains("from the scope \"bank\""));

    let copy = Service::start(member("copy").kind(Account::kind(())));
    copy.deposit("ada", 1);
    let text = copy.expect(1, &restore[..3]);
    assert!(text.contains("account/ada was not restored") && text.contains("from the scope"));
    assert_eq!((copy.deposit("ada", 0), copy.deposit("bob", 0)), (1, 100));

    assert!(!text.contains("--overwrite"), "{text}");
    let advice = text.lines().find_map(|it| Some(it.split_once(": pogo ")?.1)).unwrap();
    copy.expect(0, &advice.split(' ').collect::<Vec<_>>());
    assert_eq!(copy.deposit("ada", 0), 100);
}

/// Begins a restore whose copy of `file` is emptied after the checks.
fn interrupt_restore(service: &Service, file: &str) {
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::copy(file, &copy).unwrap();
    let snapshot = SnapshotFile::open(File::open(&copy).unwrap()).unwrap();
    copy.as_file().set_len(0).unwrap();

    let mut options = RestoreOptions::default();
    options.paused = true;
    let restore = service.member.restore_snapshot_file(snapshot, options, |_| ());
    service.runtime.block_on(restore).unwrap_err();
}

#[test]
fn interrupted_restore_is_reported_until_it_is_repeated_or_abandoned() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").display().to_string();
    let source = Service::start(member("before-restore", "a").kind(Account::kind(())));
    source.deposit("ada", 100);
    source.deposit("bob", 100);
    source.expect(0, &["snapshot", "save", &file]);

    let target = Service::start(member("interrupted-restore", "a").kind(Account::kind(())));
    let is_reported = |target: &Service| target.run(&["status"]).1.contains("unfinished-restore");
    interrupt_restore(&target, &file);
    target.expect(0, &["snapshot", "restore", &file, "--dry-run"]);
    target.expect(0, &["snapshot", "restore", &file, "--id", "account/ada"]);
    for command in [&["status"][..], &["wait", "--timeout", "1ms"]] {
        let text = target.expect(1, command);
        assert!(text.contains("`pogo snapshot restore FILE --paused`"), "{text}");
    }

    for _ in 0..2 {
        let saved = target.expect(0, &["snapshot", "save", &file, "--allow-inexact"]);
        assert!(saved.contains("is not exact"), "{saved}");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    let partial = target.expect(1, &["snapshot", "restore", &file, "--allow-inexact"]);
    assert!(partial.contains("FILE.previous") && is_reported(&target), "{partial}");
    let file = format!("{file}.previous");
    target.expect(0, &["snapshot", "restore", &file]);
    assert_eq!((is_reported(&target), target.deposit("bob", 0)), (false, 100));

    // In a cluster that has the entities, the restore would read their states, and so fail before it begins.
    let target = Service::start(member("abandoned-restore", "a").kind(Account::kind(())));
    interrupt_restore(&target, &file);
    assert!(is_reported(&target));
    target.expect(2, &["snapshot", "restore", &file, "--abandon"]);
    for expected in ["is abandoned", "no restore"] {
        assert!(target.expect(0, &["snapshot", "restore", "--abandon"]).contains(expected));
    }
    assert!(!is_reported(&target));
}

#[test]
fn inexact_snapshot_needs_the_flag_and_never_replaces_an_exact_backup() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").display().to_string();
    let exact = Service::start(member("exact-backup", "a").kind(Account::kind(())));
    exact.deposit("ada", 150);
    exact.expect(0, &["snapshot", "save", &file]);
    let backup = fs::read(&file).unwrap();

    // Without a quorum, an entity on gossip can fork.
    let url = format!("gossip://127.0.0.1:0?data={}", dir.path().join("data").display());
    let inexact = Service::start(Supervisor::builder("bank").backend(url).kind(Account::kind(())));
    inexact.deposit("ada", 100);

    for destination in [&*file, "-"] {
        let refusal = inexact.expect(1, &["snapshot", "save", destination]);
        assert!(refusal.starts_with("pogo: ") && refusal.contains("can fork"), "{refusal}");
    }
    assert_eq!(fs::read(&file).unwrap(), backup);
    assert!(inexact.get("/v1/snapshot").starts_with("HTTP/1.1 409"));

    inexact.expect(0, &["snapshot", "save", &file, "--allow-inexact"]);
    assert_eq!(fs::read(format!("{file}.previous")).unwrap(), backup);

    let target = Service::start(member("inexact-restore", "a").kind(Account::kind(())));
    for flags in [&[][..], &["--id", "account/ada"]] {
        let refusal = target.expect(1, &[&["snapshot", "restore", &file], flags].concat());
        assert!(refusal.contains("nothing was restored"), "{refusal}");
    }
    target.expect(0, &["snapshot", "restore", &file, "--allow-inexact"]);
    assert_eq!(target.deposit("ada", 0), 100);
}

#[test]
fn read_only_token_cannot_save_a_snapshot() {
    let [all, read] = ["a", "r"].map(|it| it.repeat(32));
    let mut command =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://a"]);
    let agent =
        Agent::spawn(command.env("POGO_HTTP_TOKEN", all).env("POGO_HTTP_READ_TOKEN", &read));
    let answer = agent.send(&format!(
        "GET /v1/snapshot HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {read}\r\nConnection: close\r\n\r\n"
    ));
    assert_eq!(answer.refusal(), (403, "read_only".to_owned()));
}

#[test]
fn save_does_not_claim_that_a_paused_child_will_run() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    agent.run_child("a", &json!({"kind": "idle"}));
    agent.done(&["pause", "a"]);
    let text = agent.done(&["snapshot", "save", dir.path().join("backup").to_str().unwrap()]);
    assert!(text.starts_with("saved: 1 child ("), "{text}");
}

#[test]
fn saving_an_empty_cluster_keeps_the_earlier_backup() {
    let full = Agent::alone();
    let empty = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let save = ["snapshot", "save", file.to_str().unwrap()];
    for name in ["backup.previous", "backup.previous.2"] {
        full.done(&["start", name, "--kind", "idle"]);
        full.done(&save);
        let backup = fs::read(&file).unwrap();
        let output = empty.command(&save);
        let warning = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && warning.contains(name), "{output:?}");
        assert_eq!(empty.command(&save).stderr, b"");
        assert_eq!(fs::read(dir.path().join(name)).unwrap(), backup);
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 3);
}

#[test]
fn save_keeps_a_much_larger_or_unreadable_backup() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let save = || {
        let earlier = fs::read(&file).unwrap();
        let report = agent.done(&["snapshot", "save", file.to_str().unwrap(), "--json"]);
        let report: serde_json::Value = serde_json::from_str(&report).unwrap();
        assert_eq!(fs::read(report["previous"].as_str().unwrap()).unwrap(), earlier);
    };

    fs::write(&file, "pogo snapshot 9\n").unwrap();
    for id in ["a", "b"] {
        agent.done(&["start", id, "--kind", "idle"]);
    }
    save();

    agent.done(&["stop", "a"]);
    save();
}

#[test]
fn restore_is_previewed_and_limited_to_the_named_children() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let file = path.to_str().unwrap();
    for (id, group) in [("a", "other"), ("b", "other"), ("w-0", "w"), ("w-1", "w")] {
        agent.run_child(id, &json!({"kind": "idle", "labels": {"pogo.replica-of": group}}));
    }
    agent.done(&["snapshot", "save", file]);
    let restore =
        |options: &[&str]| agent.done(&[&["snapshot", "restore", file], options].concat());
    assert!(restore(&[]).contains("no child was restored: the cluster already has every child"));
    agent.done(&["stop", "a", "b", "w", "--wait"]);
    assert!(restore(&[]).contains("no child was restored: every child is skipped"));

    let preview = restore(&["--revive", "--id", "a", "--id", "w", "--dry-run"]);
    assert!(
        preview.starts_with(
            "a would be restored\nw-0 would be restored\nw-1 would be restored\n3 restored"
        ),
        "{preview}"
    );
    let typo = agent.command(&["snapshot", "restore", file, "--revive", "--id", "a", "--id", "c"]);
    assert_eq!((typo.status.code(), agent.children()), (Some(2), vec![]));
    assert!(restore(&["--revive", "--id", "a", "--id", "w"]).starts_with("3 restored"));
    assert_eq!(
        agent.children().into_iter().map(|(id, ..)| id).collect::<Vec<_>>(),
        ["a", "w-0", "w-1"]
    );
}

#[cfg(target_os = "linux")]
#[test]
fn revived_schedule_repeats_no_due_time() {
    use super::{
        command::{agent, shell},
        process::wait_for,
    };
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let backup = dir.path().join("backup");
    let ran = dir.path().join("ran");
    let mut args = shell(&format!("echo $POGO_DUE >>{}", ran.display()));
    args["schedule"] = json!("@every 1s");
    let due_times = || {
        fs::read_to_string(&ran).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let wait_for_runs = |count| {
        let expected = due_times().len() + count;
        wait_for("the runs", || (due_times().len() >= expected).then_some(()));
    };
    agent.run_child("job", &json!({"kind": "command", "args": args}));
    wait_for_runs(1);
    agent.done(&["snapshot", "save", backup.to_str().unwrap()]);
    wait_for_runs(2);
    agent.done(&["stop", "job", "--delete-state", "--wait"]);
    for _ in 0..2 {
        agent.done(&["snapshot", "restore", backup.to_str().unwrap(), "--revive"]);
        wait_for_runs(1);
    }
    assert!(due_times().is_sorted_by(|a, b| a < b), "{:?}", due_times());
    assert_eq!(agent.get("/v1/children/job/state").json()["forks"], json!([]));
}

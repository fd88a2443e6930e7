//! Tests of spec files: `pogo apply`, `pogo children --specs` and an agent's initial children.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::process::{Agent, pogo, wait_for};

fn write(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).unwrap();
}

#[test]
fn apply_is_idempotent_and_applies_differences() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().to_str().unwrap();
    write(
        dir.path(),
        "a.toml",
        "[[child]]\nid = \"a\"\nkind = \"idle\"\n[[child]]\nid = \"b\"\nkind = \"idle\"\n",
    );
    write(dir.path(), "c.yaml", "id: c\nkind: idle\nargs: {n: 1}\n");
    let tried = agent.done_json(&["apply", directory, "--dry-run"]);
    assert_eq!(tried["created"], json!(["a", "b", "c"]));
    assert_eq!(agent.children().len(), 0, "nothing was done");
    agent.done(&["apply", directory]);
    let again = agent.done_json(&["apply", directory]);
    assert_eq!((&again["unchanged"], &again["created"]), (&json!(["a", "b", "c"]), &json!([])));

    write(dir.path(), "c.yaml", "id: c\nkind: idle\nargs: {n: 2}\n");
    fs::remove_file(dir.path().join("a.toml")).unwrap();
    let text = agent.done(&["apply", directory, "--prune"]);
    assert!(text.contains("c changed") && text.contains("a stopped"), "{text}");
    assert!(text.contains("0 created, 1 changed, 2 stopped, 0 unchanged"), "{text}");
    fs::remove_file(dir.path().join("c.yaml")).unwrap();
    let output = agent.command(&["apply", directory, "--prune"]);
    assert_eq!(output.status.code(), Some(2), "an empty directory prunes nothing: {output:?}");
}

#[test]
fn dry_run_reports_invalid_specs() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.json");
    let monitor =
        |id: &str, args: Value| json!({"id": id, "kind": "service_monitor", "args": args});
    let specs = json!([{"id": "a", "kind": "idle"}, monitor("m", json!({"address": 7}))]);
    fs::write(&file, specs.to_string()).unwrap();
    let output = agent.command(&["apply", file.to_str().unwrap(), "--dry-run"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("a would be created") && text.contains("m would be refused: "), "{text}");
    assert_eq!(agent.children().len(), 0, "nothing was done");
}

#[test]
fn missing_child_does_not_skip_the_other_ids() {
    let agent = Agent::alone();
    for id in ["a", "c"] {
        agent.done(&["start", id, "--kind", "idle"]);
    }
    for command in ["lookup", "restart", "stop"] {
        let output = agent.command(&[command, "a", "b", "c"]);
        let message = output.stdout;
        let errors = String::from_utf8(output.stderr).unwrap();
        let message = String::from_utf8(message).unwrap();
        assert_eq!(output.status.code(), Some(1), "{message}{errors}");
        assert!(
            ["a ", "c "].iter().all(|id| message.lines().any(|it| it.starts_with(id))),
            "{message}"
        );
        assert!(errors.contains("child \"b\" not found"), "{errors}");
    }
}

#[test]
fn children_of_one_cluster_are_written_to_a_file_and_run_in_another() {
    let one = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    one.done(&[
        "start",
        "a/1",
        "--kind",
        "idle",
        "--args",
        "{\"n\": 1}",
        "--label",
        "t=x",
        "--grace",
        "2s",
    ]);
    one.done(&["start", "b", "--kind", "idle", "--restart", "transient"]);
    write(dir.path(), "backup.json", &one.done(&["children", "--specs"]));
    drop(one);
    let two = Agent::start(&["--name", "new", "--backend", "memory://other"]);
    let file = dir.path().join("backup.json");
    two.done(&["apply", file.to_str().unwrap()]);
    let spec = two.done_json(&["lookup", "a/1", "--spec"]);
    assert_eq!((&spec["labels"], &spec["args"]), (&json!({"t": "x"}), &json!({"n": 1})));
    assert_eq!(two.children().len(), 2);
}

#[test]
fn agent_begins_with_the_children_of_its_settings() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "wanted.json", r#"[{"id": "a", "kind": "idle"}]"#);
    let config = format!("[children]\npath = {:?}\n", dir.path().join("wanted.json"));
    write(dir.path(), "pogo.toml", &config);
    let file = dir.path().join("pogo.toml");
    let file = file.to_str().unwrap();
    let agent = Agent::start(&["--backend", "memory://x", "--config", file]);
    wait_for("it runs", || (agent.get("/v1/children/a").status == 200).then_some(()));
    write(dir.path(), "wanted.json", r#"[{"id": "a"}]"#);
    let output =
        pogo(&["agent", "--backend", "memory://x", "--http", "127.0.0.1:0", "--config", file])
            .output();
    let output = output.unwrap();
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(message.contains("wanted.json") && message.contains("kind"), "{message}");
}

#[test]
fn lists_are_filtered_and_several_children_named_in_one_call() {
    let agent = Agent::alone();
    for id in ["a", "b", "c"] {
        agent.done(&[
            "start",
            id,
            "--kind",
            "idle",
            "--label",
            &format!("is={id}"),
            "--wait",
            "20s",
        ]);
    }
    let listed =
        |args: &[&str]| agent.done_json(&[&["children"], args].concat()).as_array().unwrap().len();
    assert_eq!(
        listed(&["--label", "is=a", "--kind", "idle", "--status", "running", "--member", "solo"]),
        1
    );
    assert_eq!(listed(&["--kind", "command"]), 0);
    assert_eq!(agent.done(&["lookup", "a", "b", "--json"]).lines().count(), 2);
    agent.done(&["stop", "a", "b", "--wait", "20s"]);
    assert_eq!(listed(&[]), 1);
    assert!(agent.done(&["completions", "bash"]).contains("complete"));
}

#[test]
fn batches_replace_and_stop_with_one_outcome_per_child() {
    let agent = Agent::alone();
    let post = |path: &str, body: Value| agent.ask("POST", path, Some(&body));
    let specs = |n: u32| json!(["a", "b"].map(|id| json!({"id": id, "kind": "idle", "args": n})));
    for n in [1, 2] {
        assert_eq!(post("/v1/children?replace=true", specs(n)).status, 200);
    }
    assert_eq!(post("/v1/children?replace=true&all_or_nothing=true", specs(3)).status, 400);
    assert_eq!(post("/v1/stop", json!(["b", ""])).refusal(), (400, "bad_id".to_owned()));
    let stopped = post("/v1/stop", json!(["a", "missing"]));
    assert_eq!((stopped.status, &stopped.json()[1]["code"]), (207, &json!("not_found")));
    assert_eq!(agent.get("/v1/children/a/spec").status, 404);
    assert_eq!(agent.get("/v1/children/b/spec").json()["args"], 2);
}

#[test]
fn many_children_are_applied_in_a_few_requests() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let file = dir.path().join("specs.json");
    let mut agent =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://bulk"]);
    let agent = Agent::spawn(agent.stderr(fs::File::create(&log).unwrap()));
    let count = pogo_test_support::by_tier(500, 10_000);
    for (replicas, args, list) in [(count, 1, "created"), (count, 2, "changed"), (0, 2, "stopped")]
    {
        let spec = json!({"id": "w", "kind": "idle", "args": args, "replicas": replicas});
        fs::write(&file, spec.to_string()).unwrap();
        let result = agent.done_json(&["apply", file.to_str().unwrap()]);
        assert_eq!(result[list].as_array().unwrap().len(), count);
    }
    let log = wait_for("the audit log", || {
        fs::read_to_string(&log).ok().filter(|it| it.contains("/v1/stop"))
    });
    assert!(log.matches("change requested").count() < 10, "{log}");
}

#[test]
fn label_with_two_values_causes_a_warning() {
    let agent = Agent::alone();
    for option in ["--require", "--prefer", "--label"] {
        let id = option.trim_start_matches('-');
        for command in [&["start", id, "--kind", "idle"][..], &["replace", id]] {
            let output =
                agent.command(&[command, &[option, "z=a", option, "z=a", option, "z=b"]].concat());
            let errors = String::from_utf8(output.stderr).unwrap();
            assert_eq!(errors.lines().count(), 1, "{errors}");
            assert!(errors.contains(&format!("{option} z=b overrides z=a")), "{errors}");
        }
    }
}

#[test]
fn file_may_follow_wait() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "a.yaml", "id: a\nkind: idle");
    agent.done(&["apply", "--healthy-for", "1ms", "--wait", dir.path().to_str().unwrap()]);
    assert_eq!(agent.children().len(), 1);
    for options in [&[][..], &["--wait"], &["--wait", "1m"], &["--wait", "missing.yaml"]] {
        let output = agent.command(&[&["apply", "--set", "s", "--prune"], options].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
    }
}

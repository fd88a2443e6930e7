//! Tests of `pogo rollback`, interrupted deploys, and the rules that deploys share with the core.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    thread,
};

use serde_json::{Value, json};

use super::{
    deploys::{Cluster, ROLLING, job, program, workers},
    process::{Agent, pogo, wait_for},
};

const NOW: [&str; 3] = ["--wait", "--healthy-for", "0s"];

/// Runs a command, checks its exit code, and returns stderr followed by stdout.
#[track_caller]
fn expect(agent: &Agent, code: i32, line: &str) -> String {
    let output = agent.command(&line.split(' ').collect::<Vec<_>>());
    let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn idle(id: &str, version: u8, replicas: u8) -> Value {
    json!({"id": id, "kind": "idle", "labels": {"version": version.to_string()}, "replicas": replicas})
}

#[test]
fn any_agent_undoes_the_latest_deploy_once() {
    let cluster = Cluster::with_workers(2, 2);
    let other = &cluster.agents[1];
    cluster.expect(0, &json!([workers("v1", 2), idle("old", 1, 1)]), &NOW);
    let before = cluster.specs();
    let migration = job("temporary", "echo migrated >>record");
    cluster.expect(
        0,
        &json!([workers("v2", 3), migration]),
        &[&ROLLING[..], &["--prune"]].concat(),
    );
    wait_for("the other member has the whole deploy", || {
        let deploys = other.get("/v1/deploys").json();
        (deploys[0]["changes"]["old-0"].is_object()
            && other.get("/v1/specs").json() == json!(cluster.specs()))
        .then_some(())
    });

    let text = expect(other, 0, "rollback --dry-run");
    for line in [
        "old-0 would be created",
        "w-0 would be changed\n  ~ args.env.VERSION",
        "w-2 would be stopped",
    ] {
        assert!(text.contains(line) && !text.contains("v1"), "{text}");
    }
    assert_eq!(cluster.count("v2"), 3);
    for summary in ["1 created, 2 changed, 1 stopped", "nothing is left to roll back"] {
        assert!(expect(other, 0, "rollback --healthy-for 0s").contains(summary));
        assert_eq!(other.get("/v1/specs").json(), json!(before));
    }
    assert_eq!(cluster.record().matches("migrated").count(), 1);
}

#[test]
fn named_rollback_leaves_other_groups_and_later_changes_alone() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    assert!(expect(agent, 1, "rollback").contains("no deploy is recorded"));
    for version in [1, 2] {
        cluster.expect(0, &json!([idle("a", version, 2), idle("b", version, 1)]), &[]);
    }
    cluster.expect(0, &idle("c", 1, 1), &[]);
    assert!(expect(agent, 1, "rollback d").contains("no deploy of \"d\""));
    agent.done(&["replace", "a-1", "--label", "version=3"]);
    assert!(expect(agent, 1, "rollback a").contains("a-1 was not rolled back: another command"));
    let versions: Vec<_> =
        cluster.specs().iter().map(|it| it["labels"]["version"].clone()).collect();
    assert_eq!(versions, ["1", "3", "2", "1"]);
}

#[test]
fn stopped_replicas_return_to_their_sets() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    let files = |replicas| json!(["a", "b", "c", "d"].map(|id| idle(id, 1, replicas)));
    cluster.expect(0, &idle("a", 1, 2), &["--set", "one"]);
    cluster.expect(0, &idle("b", 1, 2), &["--set", "two"]);
    cluster.expect(0, &files(2), &[]);
    let before = cluster.specs();
    agent.ask("POST", "/v1/apply?set=revised&revision=1", Some(&json!({"specs": before[6..]})));

    assert!(cluster.expect(0, &files(1), &[]).contains("4 stopped"));
    let text = expect(agent, 0, "rollback --healthy-for 0s");
    assert!(text.contains("set \"revised\" has a revision"), "{text}");
    assert_eq!(cluster.specs(), before);
    let report = agent.ask("POST", "/v1/apply?dry_run=true", Some(&json!({"specs": before})));
    assert_eq!(
        report.json()["sets"],
        json!({"a-0": "one", "a-1": "one", "b-0": "two", "b-1": "two", "d-0": "revised"})
    );
}

#[test]
fn failing_dependant_blocks_neither_a_rollback_nor_the_earlier_files() {
    let cluster = Cluster::start(1);
    let files = |api, worker| {
        let worker = format!(": {worker}; until grep -qs bad version; do sleep 0.1; done; exit 3");
        json!([
            program("a-worker", &worker),
            program("api", &format!("echo {api} >version; sleep 600"))
        ])
    };
    let break_worker = |worker| {
        cluster.expect(1, &files("bad", worker), &["--wait", "--healthy-for", "1m"]);
    };
    cluster.expect(0, &files("good", 1), &NOW);
    cluster.expect(0, &files("good", 2), &NOW);
    let good = cluster.specs();
    break_worker(2);
    cluster.expect(0, &files("good", 2), &["--rolling", "1", "--healthy-for", "1s"]);
    break_worker(3);
    expect(&cluster.agents[0], 0, "rollback --rolling 1");
    assert_eq!(cluster.specs(), good);
}

#[test]
fn rollback_spares_a_group_whose_previous_spec_no_longer_works() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    let version = |version| {
        let mut spec = workers(version, 3);
        let script = spec["args"]["args"][1].as_str().unwrap();
        spec["args"]["args"][1] = json!(format!("test -e broken-$VERSION && exit 3\n{script}"));
        spec
    };
    cluster.expect(0, &version("v1"), &NOW);
    cluster.expect(0, &version("v2"), &NOW);
    cluster.write("broken-v1", "");
    let text = expect(agent, 1, "rollback --wait 1s --healthy-for 1h");
    assert!(text.contains("w-2 was not rolled back") && cluster.count("v2") == 2, "{text}");
    expect(agent, 1, "rollback --at-once --wait 1s --healthy-for 1h");
    assert_eq!(cluster.count("v1"), 3);
}

#[test]
fn interrupted_deploy_says_what_it_left() {
    let cluster = Cluster::with_workers(1, 8);
    let deploy = cluster.begin(&workers("v2", 8), &["--rolling", "2", "--healthy-for", "1h"]);
    wait_for("the first batch is ready", || (cluster.outage(&[]) == (2, 0)).then_some(()));
    assert!(Command::new("kill").arg(deploy.id().to_string()).status().unwrap().success());
    let output = deploy.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(143), "{text}");
    for part in ["w-0, w-1", "w-2, w-3", "run the same command again", "`pogo rollback`"] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(cluster.agents[0].done(&["children"]).matches("(spec 1 of 2, new)").count(), 2);
    expect(&cluster.agents[0], 0, "rollback --healthy-for 0s");
    assert_eq!((cluster.count("v1"), cluster.record().matches("down").count()), (8, 4));
}

/// Forwards requests to `agent`, except that those for `/v1/deploys` fail. Returns its address.
fn proxy_without_records(agent: String) -> String {
    let forward = move |mut client: TcpStream| -> io::Result<u64> {
        let mut request = BufReader::new(client.try_clone()?);
        let mut line = String::new();
        request.read_line(&mut line)?;
        let mut server = TcpStream::connect(&agent)?;
        server.write_all(line.replace("/v1/deploys", "/v1/unknown").as_bytes())?;
        let mut response = server.try_clone()?;
        thread::spawn(move || io::copy(&mut response, &mut client));
        let copied = io::copy(&mut request, &mut server);
        server.shutdown(std::net::Shutdown::Both).and(copied)
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let forward = forward.clone();
            thread::spawn(move || forward(client));
        }
    });
    address
}

#[test]
fn deploy_rolls_back_from_memory_if_it_cannot_be_recorded() {
    let mut cluster = Cluster::with_workers(1, 4);
    cluster.agents[0].address = proxy_without_records(cluster.agents[0].address.clone());
    let text = cluster.expect(1, &workers("late", 4), &ROLLING);
    assert!(
        text.contains("the deploy is not recorded") && text.contains("4 rolled back"),
        "{text}"
    );
    assert_eq!(cluster.record().matches("up").count(), 7);
    assert!(expect(&cluster.agents[0], 1, "rollback").contains("unknown path"));
}

#[test]
fn deploy_that_is_too_large_to_record_hides_the_earlier_ones() {
    let cluster = Cluster::start(1);
    cluster.expect(0, &idle("small", 1, 1), &[]);
    let large =
        json!({"id": "large", "kind": "idle", "replicas": 10_001, "require": {"zone": "none"}});
    assert!(cluster.expect(0, &large, &[]).contains("the deploy is not recorded"));
    assert!(expect(&cluster.agents[0], 1, "rollback").contains("too large"));
}

#[test]
fn last_ready_replica_is_never_stopped() {
    let cluster = Cluster::with_workers(1, 2);
    cluster.expect(0, &workers("v2", 2), &ROLLING);
    expect(&cluster.agents[0], 0, "restart w --rolling 2 --healthy-for 0s");
    expect(&cluster.agents[0], 0, "rollback --healthy-for 0s");
    assert_eq!(cluster.record(), "down 0\nup 0\ndown 1\nup 1\n".repeat(3));

    let broken = workers("late", 2)["args"].to_string().replace("late-3", "late-1");
    assert!(
        !cluster.agents[0]
            .command(&["replace", "w-1", "--args", &broken, "--wait"])
            .status
            .success()
    );
    let text = expect(&cluster.agents[0], 1, "restart w-0 --rolling 1 --wait 300ms");
    assert!(text.contains("last ready replica"), "{text}");
    assert_eq!(cluster.record().matches("down 0").count(), 3);
}

#[test]
fn dry_run_and_deploy_reach_the_same_verdict() {
    let cluster = Cluster::start(1);
    cluster.expect(0, &idle("a", 1, 3), &NOW);
    cluster.agents[0].done(&["cordon", "m0"]);
    wait_for("the cordon", || {
        (cluster.agents[0].get("/v1/members").json()[0]["cordoned"] == true).then_some(())
    });
    let mut by_zone = idle("a", 1, 3);
    let mut restarted = idle("a", 1, 3);
    by_zone["spread-by"] = json!("zone");
    restarted["grace"] = json!("7s");
    for (specs, code, reason) in [
        (by_zone, 1, "without --rolling"),
        (idle("new", 1, 1), 1, "cordoned"),
        (restarted, 1, "cordoned"),
        (idle("a", 2, 3), 0, "3 changed"),
    ] {
        let before = cluster.specs();
        for options in [&[&ROLLING[..], &["--dry-run"]].concat()[..], &ROLLING] {
            let text = cluster.expect(code, &specs, options);
            assert!(text.contains(reason) && (code == 0 || cluster.specs() == before), "{text}");
        }
    }
}

#[test]
fn move_to_a_member_that_cannot_run_a_replica_does_not_fail_the_deploy() {
    let mut cluster = Cluster::start(1);
    let version = |version| {
        let mut spec = workers(version, 2);
        let script = spec["args"]["args"][1].as_str().unwrap();
        spec["args"]["args"][1] = json!(format!("test -e record || exit 3\n{script}"));
        spec
    };
    cluster.write("record", "");
    cluster.expect(0, &version("v1"), &NOW);
    // This member's directory lacks the file.
    let empty = tempfile::tempdir().unwrap();
    let backend =
        format!("gossip://127.0.0.1:0?preset=lan&seeds={}", cluster.agents[0].gossip_address());
    let mut agent =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "bad", "--backend", &backend]);
    cluster.agents.push(Agent::spawn(
        agent.arg("--config").arg(cluster.dir.path().join("pogo.toml")).current_dir(&empty),
    ));
    let wait_for_rejections = || {
        wait_for("both replicas run, and each has been moved back", || {
            let explain = |id| cluster.agents[0].get(&format!("/v1/children/{id}/explain")).json();
            let is_rejected =
                ["w-0", "w-1"].into_iter().all(|id| explain(id)["rejected"][0][0] == "bad");
            (is_rejected && cluster.workers_on(0).len() == 2).then_some(())
        });
    };
    wait_for_rejections();
    cluster.expect(0, &version("v2"), &["--rolling", "1", "--healthy-for", "2s"]);
    wait_for_rejections();
    assert_eq!(cluster.count("v2"), 2);
}

#[test]
fn every_command_that_interrupts_a_scheduled_run_says_so() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    let scheduled = |version| {
        let mut spec = program("s", &format!(": {version}; sleep 600"));
        spec["args"]["schedule"] = json!("0 0 29 2 */7");
        // Each command must find the schedule idle.
        spec["args"]["retry"] = json!(false);
        spec
    };
    cluster.expect(0, &scheduled(1), &NOW);
    cluster.write("v2.json", &scheduled(2).to_string());
    cluster.write("other.json", &idle("other", 1, 1).to_string());
    let dir = cluster.dir.path().display();
    for line in [
        format!("apply {dir}/v2.json"),
        "rollback --wait 0s --healthy-for 0s".to_owned(),
        "restart s".to_owned(),
        "replace s --restart transient".to_owned(),
        format!("apply {dir}/other.json --prune"),
        "stop s --delete-state".to_owned(),
        "pause s".to_owned(),
    ] {
        if agent.get("/v1/children/s").status == 404 {
            cluster.expect(0, &scheduled(1), &NOW);
        }
        let is_running = |expected| {
            let child = agent.get("/v1/children/s").json();
            let is_ready = child["status"]["state"] == "running" && child["outdated"].is_null();
            (is_ready && child["finding"]["running_since"].is_string() == expected).then_some(())
        };
        wait_for("the schedule is idle", || is_running(false));
        agent.done(&["trigger", "s"]);
        wait_for("the run", || is_running(true));
        if line.starts_with("replace") {
            let output = agent.command(&["replace", "s", "--grace", "7s"]);
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("of s continues"),
                "{output:?}"
            );
        }
        let output = agent.command(&line.split(' ').collect::<Vec<_>>());
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("interrupts the scheduled run of s"),
            "{line}: {output:?}"
        );
        if line.contains("prune") || line.contains("stop") {
            wait_for("the stop", || (agent.get("/v1/children/s").status == 404).then_some(()));
        }
    }
}

#[test]
fn bare_rollback_deletes_nothing_after_a_manual_change() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    agent.run_child("manual", &json!({"kind": "idle"}));
    cluster.expect(0, &json!({"id": "api", "kind": "idle"}), &[]);
    let unrecorded = json!({"specs": [{"id": "api", "kind": "idle", "args": 2}]});
    let changes: [(&dyn Fn() -> String, _); 3] = [
        (&|| expect(agent, 0, "replace manual --args 2"), "--stop-created"),
        (&|| agent.ask("POST", "/v1/apply", Some(&unrecorded)).body, "backup"),
        (&|| expect(agent, 0, "stop manual"), "--stop-created"),
    ];
    for (change, confirmation) in changes {
        cluster.expect(0, &idle("backup", 1, 1), &[]);
        change();
        let before = cluster.specs();
        let preview = expect(agent, 0, "rollback --dry-run");
        assert!(preview.contains("backup-0 would be stopped"), "{preview}");
        let text = expect(agent, 1, "rollback");
        assert!(
            text.contains("backup-0 would be stopped") && text.contains("--stop-created"),
            "{text}"
        );
        assert_eq!(cluster.specs(), before);
        assert!(expect(agent, 0, &format!("rollback {confirmation}")).contains("1 stopped"));
    }
    // Neither an earlier change nor a new child needs a confirmation.
    cluster.expect(0, &idle("backup", 1, 1), &[]);
    agent.run_child("new", &json!({"kind": "idle"}));
    assert!(expect(agent, 0, "rollback").contains("1 stopped"));
    // Nor does a rollback that deletes nothing.
    cluster.expect(0, &json!({"id": "api", "kind": "idle"}), &[]);
    agent.done(&["stop", "new"]);
    assert!(expect(agent, 0, "rollback --healthy-for 0s").contains("1 changed"));
}

#[test]
fn deploy_needs_attention_only_after_its_command_has_ended() {
    let cluster = Cluster::with_workers(2, 8);
    let status = || String::from_utf8(cluster.agents[1].command(&["status"]).stdout).unwrap();
    let mut deploy = cluster.begin(&workers("v2", 8), &["--rolling", "2", "--healthy-for", "1h"]);
    wait_for("the other member sees a deploy in progress", || {
        let is_mixed = cluster.agents[1].done(&["children"]).contains("of 2, old)");
        (is_mixed && status().contains("nothing needs attention")).then_some(())
    });
    assert!(Command::new("kill").arg(deploy.id().to_string()).status().unwrap().success());
    deploy.wait().unwrap();
    wait_for("the problem", || status().contains("half-deployed").then_some(()));
    expect(&cluster.agents[1], 0, "rollback --healthy-for 0s");
    expect(&cluster.agents[1], 0, "status");
}

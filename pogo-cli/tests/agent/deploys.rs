//! Tests of `pogo apply` with programs: checks, pruning, `--wait` and `--rolling`.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{Agent, pogo, wait_for};

/// A worker that records when it serves. The order of the records gives the exact number of serving
/// workers at every moment, without sampling.
const WORKER: &str = r#"
i=$POGO_REPLICA_INDEX
trap 'echo "down $i" >>record; rm -f "ready-$VERSION-$i"; exit' TERM
echo "this is $VERSION"
case $VERSION-$i in
  crashing-*) : >"ready-$VERSION-$i"; sleep 1; exit 3 ;;
  late-3) exit 3 ;;
  hanging-*) ;;
  exiting-*) exit 0 ;;
  *) echo "up $i" >>record; : >"ready-$VERSION-$i" ;;
esac
sleep 600 & wait
"#;
pub(super) const ROLLING: [&str; 4] = ["--rolling", "2", "--healthy-for", "100ms"];

pub(super) struct Cluster {
    pub(super) agents: Vec<Agent>,
    pub(super) dir: TempDir,
}

impl Cluster {
    /// Starts members named `m0`, `m1` and so on, each with its name as the label `name`.
    pub(super) fn start(members: usize) -> Self {
        let mut cluster = Self { agents: Vec::new(), dir: tempfile::tempdir().unwrap() };
        for n in 0..members {
            let seeds = cluster.agents.first().map(|it| format!("&seeds={}", it.gossip_address()));
            let backend = format!("gossip://127.0.0.1:0?preset=lan{}", seeds.unwrap_or_default());
            cluster.write("pogo.toml", "[command]\nallow = [\"/bin/sh\"]\n");
            let mut agent =
                pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--config", "pogo.toml"]);
            agent.args([
                "--backend",
                &backend,
                "--name",
                &format!("m{n}"),
                "--label",
                &format!("name=m{n}"),
            ]);
            cluster.agents.push(Agent::spawn(agent.current_dir(&cluster.dir)));
        }
        for agent in &cluster.agents {
            wait_for("all members are active", || {
                let listed = agent.get("/v1/members").json();
                let active = listed
                    .as_array()?
                    .iter()
                    .filter(|it| it["status"] == "active" && it["features"].is_array());
                (active.count() == members).then_some(())
            });
        }
        cluster
    }

    pub(super) fn with_workers(members: usize, replicas: usize) -> Self {
        let cluster = Self::start(members);
        cluster.expect(0, &workers("v1", replicas), &["--wait", "--healthy-for", "0s"]);
        wait_for("the workers are spread evenly", || {
            let counts: Vec<_> =
                (0..members).map(|member| cluster.workers_on(member).len()).collect();
            let is_even = counts.iter().max()? - counts.iter().min()? <= 1;
            (is_even && counts.iter().sum::<usize>() == replicas).then_some(())
        });
        cluster.write("record", "");
        cluster
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    pub(super) fn record(&self) -> String {
        fs::read_to_string(self.dir.path().join("record")).unwrap_or_default()
    }

    fn apply(&self, specs: &Value, options: &[&str]) -> Command {
        self.write("specs.yaml", &specs.as_str().map_or_else(|| specs.to_string(), str::to_owned));
        let mut apply = pogo(&["apply", "specs.yaml", "--http", &self.agents[0].address]);
        apply.args(options).current_dir(&self.dir);
        apply
    }

    /// Applies `specs`, checks the exit code, and returns stderr followed by stdout.
    #[track_caller]
    pub(super) fn expect(&self, code: i32, specs: &Value, options: &[&str]) -> String {
        let output = self.apply(specs, options).output().unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text
    }

    /// Starts a deploy, and returns once it has replaced its first batch.
    pub(super) fn begin(&self, specs: &Value, options: &[&str]) -> Child {
        let deploy =
            self.apply(specs, options).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        wait_for("the first batch", || (self.record().matches("down").count() >= 2).then_some(()));
        deploy.unwrap()
    }

    fn interrupt_first_batch(&self, specs: &Value) {
        let mut deploy = self.begin(specs, &["--rolling", "2", "--healthy-for", "1h"]);
        deploy.kill().unwrap();
        deploy.wait().unwrap();
    }

    pub(super) fn specs(&self) -> Vec<Value> {
        serde_json::from_str(&self.agents[0].get("/v1/specs").body).unwrap()
    }

    fn ids(&self) -> Vec<Value> {
        self.specs().iter().map(|spec| spec["id"].clone()).collect()
    }

    pub(super) fn count(&self, version: &str) -> usize {
        self.specs().iter().filter(|spec| spec["args"]["env"]["VERSION"] == version).count()
    }

    pub(super) fn workers_on(&self, member: usize) -> Vec<String> {
        let children = self.agents[0].children().into_iter();
        let here = children
            .filter(|(_, on, state)| *on == Some(format!("m{member}")) && state == "running");
        here.map(|(id, ..)| id).collect()
    }

    /// Returns the most workers that were down at once, and the number that is down now.
    pub(super) fn outage(&self, except: &[String]) -> (usize, usize) {
        let record = self.record();
        let mut down = BTreeSet::new();
        let mut most = 0;
        for (event, index) in record.lines().filter_map(|line| line.split_once(' ')) {
            let id = format!("w-{index}");
            if event == "up" {
                down.remove(&id);
            } else if !except.contains(&id) {
                down.insert(id);
            }
            most = most.max(down.len());
        }
        (most, down.len())
    }

    #[track_caller]
    fn assert_at_most_two_were_down(&self, except: &[String]) {
        assert!(matches!(self.outage(except), (0..=2, 0)), "{}", self.record());
    }
}

pub(super) fn program(id: &str, script: &str) -> Value {
    json!({"id": id, "kind": "command", "args": {"program": "/bin/sh", "args": ["-c", script]}})
}

pub(super) fn job(restart: &str, script: &str) -> Value {
    let mut spec = program(restart, script);
    spec["restart"] = json!(restart);
    spec
}

pub(super) fn workers(version: &str, replicas: usize) -> Value {
    let mut spec = program("w", WORKER);
    spec["replicas"] = json!(replicas);
    spec["grace"] = json!("30s");
    spec["args"]["env"] = json!({"VERSION": version});
    spec["args"]["health"] = json!({
        "program": "/bin/sh", "args": ["-c", "test -e ready-$VERSION-$POGO_REPLICA_INDEX"],
        "interval": "2s", "timeout": "20s", "failure_threshold": 100
    });
    spec
}

/// Returns a version that hangs, with a health check that gives up quickly.
fn hanging(replicas: usize) -> Value {
    let mut spec = workers("hanging", replicas);
    spec["args"]["health"]["start_period"] = json!("1s");
    spec["args"]["health"]["failure_threshold"] = json!(1);
    spec
}

#[test]
fn eighteen_of_twenty_serve_during_good_crashing_and_hanging_deploys() {
    let cluster = Cluster::with_workers(3, 20);
    let text = cluster.expect(0, &workers("v2", 20), &ROLLING);
    assert!(text.contains("(4 of 20)") && text.contains("20 changed"), "{text}");
    assert_eq!(cluster.record().matches("up").count(), 20);
    let good = cluster.specs();

    let mut crashing = workers("crashing", 20);
    crashing["args"]["health"]["timeout"] = json!("5s");
    let text = cluster.expect(1, &crashing, &["--rolling", "2"]);
    assert!(text.contains("| this is crashing") && text.contains(", 2 rolled back"), "{text}");
    assert_eq!(cluster.specs(), good);

    let text = cluster.expect(1, &hanging(20), &ROLLING);
    assert!(text.contains("health check") && text.contains(", 2 rolled back"), "{text}");
    assert_eq!(cluster.specs(), good);
    cluster.assert_at_most_two_were_down(&[]);
}

#[test]
fn deploy_and_rollback_continue_if_a_member_is_killed() {
    for (specs, code, version) in [(workers("v2", 20), 0, "v2"), (hanging(20), 1, "v1")] {
        let mut cluster = Cluster::with_workers(3, 20);
        let lost = cluster.workers_on(2);
        let deploy = cluster.begin(&specs, &ROLLING);
        cluster.agents[2].kill();
        let output = deploy.wait_with_output().unwrap();
        assert_eq!((output.status.code(), cluster.count(version)), (Some(code), 20), "{output:?}");
        cluster.assert_at_most_two_were_down(&lost);
    }
}

#[test]
fn late_failure_rolls_back_in_batches_and_removes_new_children() {
    let cluster = Cluster::with_workers(1, 5);
    let before = cluster.specs();
    let text = cluster.expect(1, &workers("late", 6), &ROLLING);
    assert!(text.contains("w-3 failed") && text.contains(", 5 rolled back"), "{text}");
    assert_eq!(cluster.specs(), before);
    cluster.assert_at_most_two_were_down(&["w-5".to_owned()]);
}

#[test]
fn rerun_continues_without_restarting_replaced_workers() {
    let cluster = Cluster::with_workers(1, 8);
    cluster.interrupt_first_batch(&workers("v2", 8));
    cluster.expect(0, &workers("v2", 8), &ROLLING);
    assert_eq!((cluster.count("v2"), cluster.record().matches("down").count()), (8, 8));
    cluster.assert_at_most_two_were_down(&[]);
    assert!(!cluster.dir.path().join("pogo").exists());
}

#[test]
fn rerun_of_a_bad_batch_takes_down_no_more_workers() {
    let cluster = Cluster::with_workers(1, 8);
    let bad = workers("hanging", 8);
    let impatient = [&ROLLING[..], &["--wait", "500ms"]].concat();
    cluster.interrupt_first_batch(&bad);

    let output = cluster.apply(&bad, &impatient).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("not healthy after 500ms"),
        "{output:?}"
    );
    assert_eq!((output.status.code(), cluster.count("v1")), (Some(1), 8));
    wait_for("all workers serve", || (cluster.outage(&[]) == (2, 0)).then_some(()));
}

#[test]
fn later_deploy_wins_and_the_earlier_one_rolls_nothing_back() {
    let cluster = Cluster::with_workers(1, 4);
    for (earlier, options) in [("v2", ["--rolling", "2"]), ("v4", ["--wait", "1h"])] {
        let options = [&options[..], &["--healthy-for", "1h"]].concat();
        let deploy = cluster.apply(&workers(earlier, 4), &options).stdout(Stdio::piped()).spawn();
        wait_for("the first change", || (cluster.count(earlier) > 0).then_some(()));
        cluster.expect(0, &workers("v3", 4), &ROLLING);
        let output = deploy.unwrap().wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("superseded") && !text.contains("rolled back"), "{text}");
        assert_eq!((output.status.code(), cluster.count("v3")), (Some(1), 4));
    }
}

#[test]
fn service_that_exits_successfully_is_rolled_back() {
    let cluster = Cluster::with_workers(1, 3);
    let mut exiting = workers("exiting", 3);
    exiting["restart"] = json!("transient");
    let text = cluster.expect(1, &exiting, &ROLLING);
    assert!(text.contains("must keep running") && text.contains("1 rolled back"), "{text}");
    assert_eq!((cluster.count("v1"), cluster.outage(&[])), (3, (1, 0)));
    assert!(cluster.expect(1, &exiting, &["--wait"]).contains("must keep running"));
}

#[test]
fn unchanged_child_must_stay_or_become_healthy() {
    let cluster = Cluster::start(1);
    let files = |version| {
        let api = program("api", &format!("echo {version} >version; sleep 600"));
        json!([api, program("worker", "until grep -qs bad version; do sleep 0.1; done; exit 3")])
    };
    cluster.expect(0, &files("v1"), &["--wait", "--healthy-for", "0s"]);
    let text = cluster.expect(1, &files("bad"), &["--rolling", "1", "--healthy-for", "4s"]);
    assert!(text.contains("worker failed") && text.contains("api rolled back"), "{text}");

    let failing = program("failing", "exit 3");
    cluster.expect(1, &failing, &["--wait"]);
    let specs = json!([failing, {"id": "new", "kind": "idle"}]);
    let text =
        cluster.expect(1, &specs, &["--rolling", "1", "--healthy-for", "1s", "--wait", "2s"]);
    assert!(text.contains("failing failed") && text.contains("new created"), "{text}");
}

#[test]
fn pruning_does_not_make_a_finished_job_run_again() {
    let cluster = Cluster::start(1);
    for set in [&[][..], &["--set", "shop"]] {
        let migration = job("temporary", "echo ran >>record");
        cluster.expect(0, &migration, &[set, &["--wait"]].concat());
        cluster.expect(0, &json!({"id": "web", "kind": "idle"}), &[set, &["--prune"]].concat());
        assert!(cluster.expect(0, &migration, set).contains("1 unchanged"));
    }
    assert_eq!(cluster.record(), "ran\n");
}

#[test]
fn replica_group_is_managed_by_its_name() {
    let cluster = Cluster::with_workers(1, 3);
    let agent = &cluster.agents[0];
    agent.done(&["restart", "w", "--rolling", "1", "--healthy-for", "0s"]);
    assert_eq!(cluster.record(), "down 0\nup 0\ndown 1\nup 1\ndown 2\nup 2\n");
    let logs = agent.done(&["logs", "w"]);
    assert!(["w-0", "w-1", "w-2"].iter().all(|id| logs.contains(id)), "{logs}");
    assert_eq!(agent.done_json(&["logs", "w", "-n", "1"])["child"], "w-2");
    agent.done(&["pause", "w", "--wait"]);
    assert_eq!(cluster.outage(&[]).1, 3);
    agent.done(&["resume", "w", "--wait", "--healthy-for", "0s"]);
    assert_eq!(cluster.outage(&[]).1, 0);

    assert!(!agent.done(&["children"]).contains("spec"));
    let broken = workers("late", 3)["args"].to_string().replace("late-3", "late-1");
    assert_eq!(
        agent.command(&["replace", "w-1", "--args", &broken, "--wait"]).status.code(),
        Some(1)
    );
    let table = agent.done(&["lookup", "w"]);
    assert_eq!([" of 2)", " of 2, replaced)"].map(|it| table.matches(it).count()), [2, 1]);
    cluster.write("record", "");
    assert_eq!(agent.command(&["restart", "w", "--rolling", "1"]).status.code(), Some(1));
    assert_eq!(cluster.record(), "");

    assert_eq!(agent.command(&["stop", "w "]).status.code(), Some(1));
    agent.done(&["start", "w", "--kind", "idle"]);
    let stopped = agent.done(&["stop", "w", "--wait"]);
    assert_eq!(stopped, "w has stopped, and is deleted\n");
    assert_eq!(agent.done(&["stop", "w", "--wait"]).lines().count(), 3);
    assert_eq!(agent.children(), []);
}

#[test]
fn lowering_replicas_stops_only_the_surplus() {
    let cluster = Cluster::with_workers(1, 3);
    cluster.agents[0].done(&["start", "w-7", "--kind", "idle"]);
    assert!(cluster.expect(0, &workers("v1", 2), &["--dry-run"]).contains("w-2 would be stopped"));
    assert!(
        cluster.expect(0, &workers("v1", 2), &[]).contains("0 changed, 1 stopped, 2 unchanged")
    );
    assert!(cluster.expect(0, &program("w", ":"), &["--dry-run"]).contains("leaves w-0, w-1"));
    cluster.expect(0, &workers("v1", 0), &[]);
    assert_eq!(cluster.ids(), ["w-7"]);
}

#[test]
fn paused_and_scheduled_children_do_not_hold_up_a_deploy() {
    let cluster = Cluster::with_workers(1, 2);
    cluster.agents[0].done(&["pause", "w-0"]);
    for (version, options) in [("v2", &["--wait", "--healthy-for", "0s"][..]), ("v3", &ROLLING)] {
        let mut yearly = program("yearly", &format!("echo {version}"));
        yearly["args"]["schedule"] = json!("@yearly");
        cluster.expect(0, &json!([workers(version, 2), yearly]), options);
        assert_eq!(cluster.count(version), 2);
    }
    assert!(!cluster.record().contains("up 0"));
}

#[test]
fn rolling_deploy_lets_a_scheduled_run_finish() {
    let cluster = Cluster::start(1);
    let mut spec = program("s", "until test -e go; do sleep 0.1; done; echo done >>record");
    spec["args"]["schedule"] = json!("@yearly");
    cluster.expect(0, &spec, &ROLLING);
    cluster.agents[0].done(&["trigger", "s"]);
    wait_for("the run", || {
        cluster.agents[0].get("/v1/children/s").body.contains("running_since").then_some(())
    });
    spec["args"]["args"][1] = json!(":");
    let mut deploy = cluster.apply(&spec, &ROLLING).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(deploy.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().contains("waiting for the scheduled run")));
    cluster.write("go", "");
    assert!(deploy.wait().unwrap().success());
    assert_eq!(cluster.record(), "done\n");
}

#[test]
fn finished_jobs_are_rerun_neither_by_apply_nor_by_rollback() {
    let cluster = Cluster::start(1);
    let jobs =
        |version| ["transient", "temporary"].map(|it| job(it, &format!("echo {version} >>record")));
    for _ in 0..2 {
        cluster.expect(0, &json!(jobs("v1")), &["--wait", "--healthy-for", "1m"]);
    }
    let [first, second] = jobs("v2");
    let broken = program("web", "until test $(grep -c v2 record) = 2; do sleep 0.1; done; exit 3");
    cluster.expect(1, &json!([first, second, broken]), &["--rolling", "1", "--healthy-for", "1m"]);
    wait_for("nothing runs", || cluster.agents[0].children().is_empty().then_some(()));
    assert_eq!(cluster.record(), "v1\nv1\nv2\nv2\n");
}

#[test]
fn finished_job_is_not_repeated_after_a_rollback_or_for_a_new_label() {
    let cluster = Cluster::start(1);
    let mut migration = job("transient", "echo ran >>record");
    let broken = program("web", "until test -e go; do sleep 0.1; done; exit 3");
    let options = ["--rolling", "1", "--healthy-for", "1m"];
    let mut deploy = cluster.apply(&json!([migration, broken]), &options).spawn().unwrap();
    wait_for("the job has finished", || {
        (!cluster.record().is_empty() && cluster.ids() == ["web"]).then_some(())
    });
    cluster.write("go", "");
    assert_eq!(deploy.wait().unwrap().code(), Some(1));

    migration["labels"] = json!({"release": "2"});
    for options in [&["--wait"][..], &["--wait", "--set", "shop"]] {
        assert!(cluster.expect(0, &migration, options).contains("1 unchanged"));
    }
    assert!(cluster.expect(1, &migration, &["--set", "other"]).contains("shop"));
    assert_eq!(cluster.record(), "ran\n");
}

#[test]
fn wait_reports_a_failure_with_its_output_and_keeps_the_spec() {
    let cluster = Cluster::start(1);
    for restart in ["temporary", "permanent"] {
        let text = cluster.expect(
            1,
            &job(restart, "echo oops; exit 3"),
            &["--wait", "--healthy-for", "1m"],
        );
        assert!(text.contains(&format!("{restart} failed")) && text.contains("| oops"), "{text}");
    }
    assert!(cluster.ids().contains(&json!("permanent")));
}

#[test]
fn spec_that_cannot_run_is_located_and_prunes_nothing() {
    let cluster = Cluster::start(2);
    cluster.expect(0, &json!({"id": "old", "kind": "idle"}), &[]);
    // The connected agent is not eligible, so it has to query the other member.
    let good =
        "id: new\nkind: command\nrequire: {name: m1}\nargs:\n  program: /bin/sh\n  dir: /tmp\n";
    assert!(
        cluster.expect(0, &json!(good), &["--prune", "--dry-run"]).contains("old would be stopped")
    );
    for (from, to, location) in [
        ("command", "comand", "line 2, key `kind`"),
        ("/bin/sh", "/bin/shh", "line 5, key `args.program`"),
        ("/tmp", "/no/such", "line 6, key `args.dir`"),
        ("dir: /tmp", "user: no-such", "line 6, key `args.user`"),
        ("dir: /tmp", "env_files: [/no/such]", "line 6, key `args.env_files`"),
        ("dir: /tmp", "evn: {}", "line 6, key `args.evn`"),
        ("dir: /tmp", "env:\n    A: [1]", "line 7, key `args.env.A`"),
        ("dir: /tmp", "schedule: '@daily'\nhandover: start-first", "line "),
    ] {
        for mode in [&["--prune", "--dry-run"][..], &["--prune", "--rolling=1"], &["--prune"]] {
            let text = cluster.expect(1, &json!(good.replace(from, to)), mode);
            assert!(text.contains(&format!("specs.yaml: {location}")), "{text}");
            assert!(text.contains("not pruned") && cluster.ids().contains(&json!("old")), "{text}");
        }
    }
}

#[test]
fn pruning_needs_complete_files_and_stays_in_its_set() {
    let cluster = Cluster::start(1);
    let idle = |id| json!({"id": id, "kind": "idle"});
    cluster.expect(0, &json!([idle("a"), idle("other")]), &[]);
    cluster.expect(0, &idle("a"), &["--set", "shop", "--rolling", "1", "--healthy-for", "0s"]);
    cluster.write("empty.yaml", "# The template produced nothing.\n");
    assert!(cluster.expect(2, &idle("b"), &["empty.yaml", "--prune"]).contains("empty.yaml"));
    assert_eq!(cluster.ids(), ["a", "other"]);
    cluster.expect(0, &idle("b"), &["--set", "shop", "--prune"]);
    assert_eq!(cluster.ids(), ["b", "other"]);
}

#[test]
fn dry_run_shows_fields_and_due_times_but_no_secrets() {
    let cluster = Cluster::start(1);
    let spec = |schedule, password| {
        let args = json!({"program": "/bin/sh", "schedule": schedule, "env": {"KEY": password}});
        json!({"id": "s", "kind": "command", "args": args})
    };
    cluster.expect(0, &spec("@yearly", "secret1"), &[]);
    let [text, json] = [&["--dry-run"][..], &["--dry-run", "--json"]]
        .map(|mode| cluster.expect(0, &spec("0 3 * * *", "secret2"), mode));
    assert!(text.contains(r#"~ args.schedule: "@yearly" -> "0 3 * * *""#), "{text}");
    for output in [text, json] {
        assert!(output.contains("args.env.KEY") && !output.contains("secret"), "{output}");
        assert_eq!(output.matches("T03:00:00").count(), 3, "{output}");
    }
    let export = json!([{"id": "a", "kind": "idle"}, spec("@yearly", "<redacted>")]);
    assert!(cluster.expect(2, &export, &[]).contains("redacted"));
    assert_eq!(cluster.ids(), ["s"]);
}

#[test]
fn failed_job_fails_every_wait_until_it_is_restarted_or_stopped() {
    let cluster = Cluster::start(1);
    let migration = job("temporary", "echo ran >>record; test -e fixed || { sleep 3; exit 3; }");
    cluster.expect(1, &migration, &["--wait"]);
    assert!(cluster.expect(1, &migration, &["--wait"]).contains("pogo restart"));
    cluster.write("fixed", "");
    for (command, runs) in [("restart", 2), ("stop", 3)] {
        cluster.agents[0].done(&[command, "temporary"]);
        cluster.expect(0, &migration, &["--wait"]);
        assert_eq!(cluster.record().lines().count(), runs);
    }
}

#[test]
fn pruning_without_a_set_stops_only_the_surplus_replicas_of_a_set() {
    let cluster = Cluster::start(1);
    let idle = |id, replicas: u8| json!({"id": id, "kind": "idle", "replicas": replicas});
    cluster.expect(0, &json!([idle("a", 2), idle("b", 1)]), &["--set", "shop"]);
    cluster.expect(0, &idle("c", 1), &[]);
    cluster.expect(0, &idle("a", 1), &["--prune"]);
    assert_eq!(cluster.ids(), ["a-0", "b-0"]);
}

//! Tests of reloading the allowed programs on SIGHUP.

use std::{fs, path::Path};

use serde_json::json;
use tempfile::TempDir;

use super::{
    command::{lives, shell},
    health_checks::{FOREVER, submit, wait_for_text},
    process::{Agent, pogo, wait_for},
};

pub(super) const ALLOW_SHELL: &str = "allow = ['/bin/sh']";

/// An agent with its own settings file and log.
pub(super) struct Member {
    pub(super) agent: Agent,
    dir: TempDir,
}

impl Member {
    /// Starts an agent whose `[command]` table has the contents `table`.
    pub(super) fn start(name: &str, backend: &str, table: &str, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_settings(dir.path(), table);
        let mut command = pogo(&[
            "agent",
            "--json",
            "--http",
            "127.0.0.1:0",
            "--name",
            name,
            "--backend",
            backend,
        ]);
        command.args(flags).arg("--config").arg(dir.path().join("pogo.toml"));
        command.stderr(fs::File::create(dir.path().join("log")).unwrap());
        Self { agent: Agent::spawn(&mut command), dir }
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Rewrites the `[command]` table, sends SIGHUP and returns whether the reload succeeded.
    pub(super) fn reload(&self, table: &str) -> bool {
        let outcomes =
            || ["configuration reloaded", "cannot reload"].map(|it| self.log().matches(it).count());
        let before = outcomes();
        write_settings(self.dir.path(), table);
        self.agent.signal("HUP");
        wait_for("the reload", || Some(outcomes()).filter(|now| *now != before))[0] > before[0]
    }
}

fn write_settings(dir: &Path, table: &str) {
    fs::write(dir.join("pogo.toml"), format!("[command]\n{table}\n")).unwrap();
}

#[test]
fn placement_on_every_member_follows_a_reloaded_list() {
    let a = Member::start("a", "gossip://127.0.0.1:0?preset=lan", "allow = ['/usr/bin/env']", &[]);
    let b = Member::start(
        "b",
        &format!("gossip://127.0.0.1:0?preset=lan&seeds={}", a.agent.gossip_address()),
        "",
        &[],
    );
    let wait_until_on = |name: &str| {
        let expected = ["plain", "spread"]
            .map(|id| (id.to_owned(), Some(name.to_owned()), "running".to_owned()));
        wait_for(name, || {
            (a.agent.children() == expected && b.agent.children() == expected).then_some(())
        });
    };
    submit(&a.agent, "plain", &json!({"kind": "command", "args": shell(FOREVER)}));
    submit(&a.agent, "spread", &json!({"kind": "command", "args": shell(FOREVER), "spread": "g"}));
    wait_for_text(&b.agent, "plain", "no-member-allows");

    assert!(a.reload(ALLOW_SHELL));
    wait_until_on("a");
    assert!(a.reload("allow = ['/usr/bin/env']") && b.reload(ALLOW_SHELL));
    wait_until_on("b");
    assert!(a.reload(ALLOW_SHELL) && b.reload(""));
    wait_until_on("a");
}

#[test]
fn program_that_no_member_allows_keeps_running_but_is_not_started_again() {
    let member = Member::start("a", "memory://x", ALLOW_SHELL, &[]);
    let agent = &member.agent;
    let pid = member.dir.path().join("pid");
    let args = shell(&format!("echo $$ > {}; {FOREVER}", pid.display()));
    agent.run_child("service", &json!({"kind": "command", "args": args}));
    wait_for("the program", || lives(&pid));
    let mut args = shell("true");
    args["schedule"] = "* * * * * *".into();
    agent.run_child("job", &json!({"kind": "command", "args": args}));

    assert!(member.reload(""));
    wait_for_text(agent, "job", "does not allow");
    assert_eq!(lives(&pid), Some(true));
    let kill =
        std::process::Command::new("kill").arg(fs::read_to_string(&pid).unwrap().trim()).status();
    assert!(kill.unwrap().success());
    wait_for_text(agent, "service", "does not allow");
    assert_eq!(lives(&pid), Some(false));
}

#[test]
fn unusable_paths_are_warnings_at_the_start_and_in_a_reload() {
    let table = "allow = ['/no/such', '/bin', '/bin/sh']\nenv_dirs = ['/no/dir']";
    let member = Member::start("a", "memory://x", table, &[]);
    assert!(member.reload(table));
    for text in ["pogo.toml:2:10", "does not exist", "allows nothing", "is not a directory"] {
        assert_eq!(member.log().matches(text).count(), 2, "{text}: {}", member.log());
    }
    member.agent.run_child("p", &json!({"kind": "command", "args": shell(FOREVER)}));
}

#[test]
fn failed_reload_needs_attention_until_one_succeeds() {
    let member = Member::start("a", "memory://x", ALLOW_SHELL, &[]);
    assert!(!member.reload("alow = []"));
    let output = member.agent.command(&["status"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("reload-failed") && text.contains("`alow`"), "{text}");
    assert_eq!(output.status.code(), Some(1));
    assert!(member.reload(ALLOW_SHELL));
    wait_for("a clean status", || member.agent.command(&["status"]).status.success().then_some(()));
}

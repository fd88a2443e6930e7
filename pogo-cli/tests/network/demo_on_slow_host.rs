//! Tests `pogo demo` under long scheduling delays.

use serde_json::Value;

use crate::namespace::kill_with_parent;

/// Delays the return from `kill`, so that failover completes before the demo reads the clock.
#[test]
fn demo_delayed_after_a_kill_counts_no_duplicates() {
    let output = kill_with_parent("strace")
        .args(["--follow-forks", "--seccomp-bpf", "--trace=kill", "--inject=kill:delay_exit=500ms"])
        .arg(env!("CARGO_BIN_EXE_pogo"))
        .args(["demo", "--nodes", "3", "--children", "30", "--kill-every", "2s", "--for", "3s"])
        .arg("--json")
        .output()
        .expect("failed to run strace");
    let traced = String::from_utf8_lossy(&output.stderr);
    assert!(traced.contains("(DELAYED)"), "strace delayed no system call: {traced}");
    let text = String::from_utf8_lossy(&output.stdout);
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let failovers: Vec<_> = events.filter(|event| event["event"] == "failover").collect();
    assert!(!failovers.is_empty(), "{text}");
    assert!(failovers.iter().all(|it| it["duplicates"] == 0 && it["lost"] == 0), "{text}");
    assert!(output.status.success(), "{text}");
}

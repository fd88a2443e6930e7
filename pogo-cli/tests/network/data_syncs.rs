//! Checks the order of a data directory's syncs, which a test cannot observe by killing a process.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
};

use crate::namespace::kill_with_parent;

/// Starts and stops an agent. Returns its calls of `fsync` and `rename`, one on each line.
fn trace_agent(data: &Path) -> String {
    let trace = data.with_extension("trace");
    let mut agent = kill_with_parent("strace")
        .args(["--follow-forks", "--seccomp-bpf", "--decode-fds=path", "--trace=fsync,/^rename"])
        .arg("--output")
        .arg(&trace)
        .arg(env!("CARGO_BIN_EXE_pogo"))
        .args(["agent", "--json", "--name", "m0", "--http", "127.0.0.1:0", "--until-stdin-closes"])
        .args(["--backend", &format!("gossip://127.0.0.1:0?data={}", data.display())])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("failed to run strace");
    // The agent prints a line once it has started.
    BufReader::new(agent.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    let output = agent.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    fs::read_to_string(trace).unwrap()
}

fn assert_in_order(trace: &str, parts: &[&str]) {
    let mut rest = trace;
    for part in parts {
        (_, rest) = rest.split_once(part).unwrap_or_else(|| panic!("{part} is missing:\n{trace}"));
    }
}

#[test]
fn existing_log_and_its_directory_are_synced_when_they_are_opened() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    trace_agent(&data);
    assert_in_order(&trace_agent(&data), &["/data/records>", "/data>"]);
}

#[test]
fn copy_of_a_damaged_log_is_synced_before_the_original_is_replaced() {
    /// An offset in the frame that has the cluster's name.
    const DAMAGED_BYTE: usize = 16;

    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    trace_agent(&data);
    let mut log = fs::read(data.join("records")).unwrap();
    log[DAMAGED_BYTE] ^= 0xff;
    fs::write(data.join("records"), log).unwrap();

    let trace = trace_agent(&data);
    let (before_rename, _) = trace.split_once("/records.new\"").expect("the log was not replaced");
    assert_in_order(before_rename, &["/data/records.damaged-1>", "/data>"]);
}

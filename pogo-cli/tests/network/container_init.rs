//! Tests an agent that runs as PID 1, where it must reap orphans and forward signals.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    time::Duration,
};

use rustix::process::Signal;

use crate::{
    namespace::kill_with_parent,
    processes::{descendants, send},
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(20);

/// An agent in its own PID namespace.
struct Container {
    outside: Child,
    first: u32,
    agent: u32,
}

impl Container {
    fn start() -> Self {
        let mut command = kill_with_parent("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.arg(env!("CARGO_BIN_EXE_pogo"));
        command.args(["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://x"]);
        let mut outside =
            command.stdout(Stdio::piped()).spawn().expect("failed to run unshare (util-linux)");
        let mut line = String::new();
        let output = outside.stdout.take().expect("piped stdio");
        BufReader::new(output).read_line(&mut line).expect("failed to read agent output");
        assert!(line.contains("ready"), "agent stdout should be forwarded: {line:?}");
        let [first, agent] = descendants(&[outside.id()])[..] else {
            panic!("expected two processes")
        };
        Self { outside, first, agent }
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually("the container ends", WITHIN, || {
            let ended = self.outside.try_wait().expect("try_wait failed");
            ended.ok_or_else(|| descendants(&[self.first]))
        })
        .code()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        drop(self.outside.kill());
        drop(self.outside.wait());
    }
}

#[test]
fn container_init_reaps_orphans_and_forwards_the_exit_code() {
    let mut container = Container::start();
    // A command run in the container, such as a health check, can leave an orphan behind.
    let script = "sleep 1 & echo";
    let target = container.first.to_string();
    let mut visitor = kill_with_parent("nsenter");
    visitor.args(["--target", &target, "--pid", "--mount", "sh", "-c", script]);
    assert!(
        visitor
            .stdout(Stdio::null())
            .status()
            .expect("failed to run nsenter (util-linux)")
            .success()
    );
    let orphans = || {
        let all = descendants(&[container.first]).into_iter().filter(|it| *it != container.agent);
        all.filter_map(|it| fs::read_to_string(format!("/proc/{it}/stat")).ok()).collect::<Vec<_>>()
    };
    assert_eq!(orphans().len(), 1);
    eventually("the orphan is reaped", WITHIN, || {
        let orphans = orphans();
        if orphans.is_empty() { Ok(()) } else { Err(orphans) }
    });
    send(Signal::TERM, &[container.first]);
    assert_eq!(container.exit_code(), Some(0), "the agent should exit cleanly on SIGTERM");

    let mut container = Container::start();
    send(Signal::KILL, &[container.agent]);
    assert_eq!(container.exit_code(), Some(137));
}

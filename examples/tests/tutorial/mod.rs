//! Follows the guide's exercise with real processes. Only the ports differ, and signals replace the keys that send them.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use pogo_conformance::free_address;
use pogo_test_support::wait::blocking::eventually;

use crate::program;

const PAGE: &str = include_str!("../../../docs/guide/wallets.md");
const WITHIN: Duration = Duration::from_secs(60);

/// A terminal in which the tutorial's program runs.
struct Terminal {
    process: Child,
    lines: Receiver<String>,
}

impl Terminal {
    fn start(url: &str, project: &Path) -> Self {
        let mut command = Command::new(program("bank"));
        command.arg(url).current_dir(project).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("`cargo test` has built the example");
        let output = BufReader::new(process.stdout.take().expect("piped output"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        let terminal = Self { process, lines };
        assert!(terminal.next_line().starts_with("commands: "));
        terminal
    }

    fn next_line(&self) -> String {
        self.lines.recv_timeout(WITHIN).expect("the member prints a line")
    }

    /// Types a command. An `expected` reply that ends with "..." is a prefix.
    fn enter(&mut self, command: &str, expected: &str) -> Result<(), String> {
        let input = self.process.stdin.as_mut().expect("piped input");
        writeln!(input, "{command}").expect("the member reads its input");
        let reply = self.next_line();
        let is_expected = match expected.strip_suffix("...") {
            Some(prefix) => reply.starts_with(prefix),
            None => reply == expected,
        };
        if is_expected { Ok(()) } else { Err(reply) }
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().expect("a shell").success());
    }

    fn end_input(&mut self) {
        drop(self.process.stdin.take());
        let exit = eventually("the member exits", WITHIN, || {
            self.process.try_wait().expect("its status").ok_or(())
        });
        assert!(exit.success(), "{exit}");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The process may already have exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Returns the URL of each terminal's `cargo run` command, with free ports.
fn urls() -> BTreeMap<&'static str, String> {
    let page = (7946..=7948).fold(PAGE.to_owned(), |page, port| {
        let free = free_address().expect("a free port");
        page.replace(&format!("127.0.0.1:{port}"), &free.to_string())
    });
    let urls = page.lines().filter_map(|it| it.strip_prefix("cargo run -- '")?.strip_suffix('\''));
    ["a", "b", "c"].into_iter().zip(urls.map(str::to_owned)).collect()
}

/// Returns the rows of the tutorial's tables: the terminal, the input and the result.
fn steps() -> Vec<[&'static str; 3]> {
    let rows = PAGE.lines().filter_map(|it| it.strip_prefix("| ")?.strip_suffix(" |"));
    let cells = |row: &'static str| row.split(" | ").map(|it| it.trim_matches('`')).collect();
    let rows = rows.filter(|it| !it.starts_with("Terminal")).map(cells);
    rows.map(|it: Vec<_>| it.try_into().expect("three columns")).collect()
}

#[test]
fn tutorial_shows_the_tested_program() {
    let (_, code) = include_str!("../../bank.rs").split_once(")]\n\n").expect("a header");
    assert!(PAGE.contains(&format!("```rust,no_run\n{code}```")), "copy examples/bank.rs");
}

#[test]
fn wallets_keep_their_money_through_a_transfer_a_crash_and_a_partition() {
    let project = tempfile::tempdir().expect("a directory");
    let urls = urls();
    let start = |name: &str| Terminal::start(urls.get(name).expect("a URL"), project.path());
    let mut terminals: BTreeMap<_, _> = urls.keys().map(|&name| (name, start(name))).collect();
    let steps = steps();
    assert!(steps.len() > 15, "only {steps:?}");
    for [name, input, expected] in steps {
        let terminal = terminals.get_mut(name).expect("a terminal");
        match input {
            // A test runner may have disabled SIGINT and SIGTSTP. The program handles neither, so these have the same effect.
            "Ctrl-C" => terminal.signal("KILL"),
            "Ctrl-Z" => terminal.signal("STOP"),
            "fg" => terminal.signal("CONT"),
            "Up arrow, Enter" => *terminal = start(name),
            // A reader types more slowly than a message arrives or a wallet moves.
            _ if input.starts_with("balance") && expected.contains(" has ") => {
                eventually(expected, WITHIN, || terminal.enter(input, expected));
            }
            _ => assert_eq!(terminal.enter(input, expected), Ok(()), "{name}: {input}"),
        }
    }
    terminals.values_mut().for_each(Terminal::end_input);
}

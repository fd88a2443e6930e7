//! Parses the command line, runs the command and maps its result to an exit code.
//!
//! This is in the library because a future is compiled in the crate that awaits it. Awaiting the
//! commands in `main.rs` would compile them all twice.

use std::{
    env,
    error::Error,
    future::Future,
    io::{ErrorKind, Write},
    process::ExitCode,
    time::Duration,
};

#[cfg(feature = "bench")]
use crate::lab::bench::{self, BenchArgs};
use crate::{
    agent::{self, AgentArgs, AgentError, Departure},
    client::{self, Answered, ClientCommand, ClientError},
    completions::{self, CompletionsArgs},
    epoch::{self, EpochArgs},
    help,
    init::{self, InitArgs},
    keygen::{self, KeygenArgs, PeerIdArgs},
    kinds::command,
    lab::demo::{self, DemoArgs},
    schema::{self, SchemaArgs},
    text::{is_unset, printable_lines, without_passwords},
    verdict::Verdict,
};
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand, builder::Resettable};
#[cfg(feature = "sim")]
use pogo_lab::SimArgs;

/// A distributed supervisor that keeps each named child running on one member of a cluster.
#[derive(Debug, Parser)]
#[command(name = "pogo", version)]
struct Pogo {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Agent(AgentArgs),
    Demo(DemoArgs),
    Bench(BenchArgs),
    Sim(SimArgs),
    /// Summarizes the cluster, and exits with code 1 if something needs attention
    ///
    /// Lists services that are down or half deployed,
    /// children that are unhealthy, failing or unable to start, failed one-off jobs, forked
    /// state, members that failed in the last hour, a failed reload, and a degraded backend.
    ///
    /// The summary is one member's view, so it omits members that failed before that member started. It lists at most
    /// 100 children and counts the rest. A line that begins with `notice:` does not change the exit code: it says
    /// that entities can fork, or are changing their mode.
    ///
    /// A pending child is listed only if its wait may not end by itself. A starting child is listed only if it failed
    /// recently, a backend error keeps it from getting its lock, or its checkpoint is missing. Paused and idle
    /// children, moves, cordons and drains are not problems by themselves.
    ///
    /// If the command of a deploy was killed, `half-deployed` takes 30 s to appear. It is omitted if the backend is
    /// degraded, or if the deploy records cannot be read within 3 s.
    Status(client::Target),
    /// Prints a link that opens the dashboard in a browser
    ///
    /// The link contains your token, so do not share it.
    Dashboard(client::Target),
    Kinds(client::kinds::KindsArgs),
    Retire(client::retire::RetireArgs),
    Wait(client::wait::WaitArgs),
    State(client::state::StateArgs),
    Export(client::export::ExportArgs),
    Rollback(client::rollback::RollbackArgs),
    #[command(flatten)]
    Client(ClientCommand),
    #[command(subcommand)]
    Snapshot(client::snapshot::SnapshotCommand),
    Keygen(KeygenArgs),
    PeerId(PeerIdArgs),
    Init(InitArgs),
    Schema(SchemaArgs),
    Epoch(EpochArgs),
    Completions(CompletionsArgs),
}

/// Not in this build; needs the Cargo feature `bench`
#[cfg(not(feature = "bench"))]
#[derive(Debug, clap::Args)]
struct BenchArgs {
    #[arg(hide = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Not in this build; needs the Cargo feature `sim`
#[cfg(not(feature = "sim"))]
#[derive(Debug, clap::Args)]
struct SimArgs {
    #[arg(hide = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Exit code for a usage error.
const USAGE: u8 = 2;
/// Exit code for a drain that left children behind.
const LEFT_BEHIND: u8 = 3;

/// Runs the command given on the command line and returns its exit code.
///
/// `commit` is the hash of the source's commit, which the simulator's reports include.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    if let Some(code) = command::run_helper().or_else(agent::stand_in) {
        return code;
    }
    let command = match parse() {
        Ok(parsed) => parsed,
        Err(error) => return report_parse_error(&error),
    };
    match command {
        Command::Agent(args) => match run(agent::run(args)) {
            Ok(Departure::Left) => ExitCode::SUCCESS,
            Ok(Departure::LeftChildrenBehind) => ExitCode::from(LEFT_BEHIND),
            Ok(_) => ExitCode::FAILURE,
            Err(error) => fail_with_hint(&error, error.is_usage(), address_advice(&error)),
        },
        Command::Demo(args) => match run(demo::run(args)) {
            Ok(verdict) => exit_code(verdict),
            Err(error) => fail(&error, error.is_usage()),
        },
        Command::Bench(args) => benchmark(args),
        Command::Sim(args) => simulate(args, commit),
        Command::Status(target) => client_exit_code(run(client::status::run(target))),
        Command::Dashboard(target) => client_exit_code(run(client::dashboard::run(target))),
        Command::Kinds(args) => client_exit_code(run(client::kinds::run(args))),
        Command::Client(command) => client_exit_code(run(client::run(command))),
        Command::Wait(args) => client_exit_code(run(client::wait::run(args))),
        Command::State(args) => client_exit_code(run(client::state::run(args))),
        Command::Export(args) => client_exit_code(run(client::export::run(args))),
        Command::Rollback(args) => client_exit_code(run(client::rollback::run(args))),
        Command::Retire(args) => client_exit_code(run(client::retire::run(args))),
        Command::Snapshot(command) => client_exit_code(run(client::snapshot::run(command))),
        Command::Keygen(args) => match keygen::run(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, error.is_usage()),
        },
        Command::PeerId(args) => match keygen::peer_id(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, error.is_usage()),
        },
        Command::Completions(args) => match completions::run(&args, definition()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, false),
        },
        Command::Init(args) => match run(init::run(args)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, error.is_usage()),
        },
        Command::Schema(args) => print_schema(&args),
        Command::Epoch(args) => match run(epoch::run(args)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, error.is_usage()),
        },
    }
}

fn print_schema(args: &SchemaArgs) -> ExitCode {
    match schema::output(args).map(|sql| std::io::stdout().write_all(sql.as_bytes())) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => fail(&error, false),
        Err(error) => fail(&error, true),
    }
}

#[cfg(feature = "bench")]
fn benchmark(args: BenchArgs) -> ExitCode {
    match run(bench::run(args)) {
        Ok(verdict) => exit_code(verdict),
        Err(error) => fail(&error, error.is_usage()),
    }
}

#[cfg(not(feature = "bench"))]
fn benchmark(_args: BenchArgs) -> ExitCode {
    print_error("this program was built without the benchmarks: build it with --features bench");
    ExitCode::from(USAGE)
}

#[cfg(feature = "sim")]
fn simulate(args: SimArgs, commit: Option<&'static str>) -> ExitCode {
    let listen = || {
        let mut interrupts = crate::interrupts::Interrupts::listen()?;
        Ok(async move { interrupts.next().await })
    };

    match run(pogo_lab::run(args, commit, listen)) {
        Ok(code) => code,
        Err(error) => fail(&error, error.is_usage()),
    }
}

#[cfg(not(feature = "sim"))]
fn simulate(_args: SimArgs, _commit: Option<&'static str>) -> ExitCode {
    print_error("this program was built without the simulator: build it with --features sim");
    ExitCode::from(USAGE)
}

/// Returns the complete definition of the command line.
fn definition() -> clap::Command {
    help::group_commands(Pogo::command())
}

/// Parses the command line and environment. Blank variables count as unset.
fn parse() -> Result<Command, clap::Error> {
    let matches = ignore_blank_variables(definition()).try_get_matches()?;
    Ok(Pogo::from_arg_matches(&matches)?.command)
}

fn ignore_blank_variables(command: clap::Command) -> clap::Command {
    let set = |arg: Arg| {
        if arg.get_env().is_some_and(is_unset) { arg.env(Resettable::Reset) } else { arg }
    };
    command.mut_args(set).mut_subcommands(ignore_blank_variables)
}

fn client_exit_code(result: Result<Answered, ClientError>) -> ExitCode {
    match result {
        Ok(Answered::Done) => ExitCode::SUCCESS,
        Ok(Answered::LeftChildrenBehind) => ExitCode::from(LEFT_BEHIND),
        Ok(_) => ExitCode::FAILURE,
        // A shell reports the same code for a process that the signal has killed.
        Err(ClientError::Interrupted { signal }) => ExitCode::from(128 + signal),
        Err(error) => fail_with_hint(&error, error.is_usage(), token_advice(&error)),
    }
}

/// Prints help or a parse error, with passwords hidden and control characters escaped.
fn report_parse_error(error: &clap::Error) -> ExitCode {
    let text = error.to_string();
    let inputs =
        env::args_os().chain(["POGO_BACKEND", "POGO_HTTP"].into_iter().filter_map(env::var_os));
    let redacted = without_passwords(&text, inputs.map(|it| it.to_string_lossy().into_owned()));
    let shown = printable_lines(&redacted);
    // If nothing needs escaping, let clap print the message with its colours.
    let printed =
        if shown == text { error.print() } else { std::io::stderr().write_all(shown.as_bytes()) };
    drop(printed);
    if error.use_stderr() { ExitCode::from(USAGE) } else { ExitCode::SUCCESS }
}

/// Returns a hint if the agent's HTTP address is already in use.
fn address_advice(error: &AgentError) -> &'static str {
    if let AgentError::Listen { source, .. } = error
        && source.kind() == ErrorKind::AddrInUse
    {
        ". Is another agent running? Choose another address with --http, which overrides \
         POGO_HTTP and the configuration file; port 0 picks a free port"
    } else {
        ""
    }
}

/// Returns a hint if the agent rejected the request as unauthorized.
fn token_advice(error: &ClientError) -> &'static str {
    if matches!(error, ClientError::Refused { code, .. } if code == "unauthorized") {
        ". Set the token with POGO_HTTP_TOKEN or --http-token-file"
    } else {
        ""
    }
}

const fn exit_code(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Kept => ExitCode::SUCCESS,
        Verdict::Broken => ExitCode::FAILURE,
    }
}

/// Runs an async command on a new tokio runtime.
fn run<T, E: From<std::io::Error>>(command: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(command);
    // Drop the remaining tasks. The timeout keeps a hung DNS lookup from blocking the exit.
    runtime.shutdown_timeout(Duration::from_millis(500));
    outcome
}

/// Prints an error. Returns exit code 2 for a usage error and 1 otherwise.
fn fail(error: &dyn Error, is_usage: bool) -> ExitCode {
    fail_with_hint(error, is_usage, "")
}

/// Prints an error with its causes and a hint, and returns the exit code.
fn fail_with_hint(error: &dyn Error, is_usage: bool, advice: &str) -> ExitCode {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Some messages already include their cause.
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    print_error(&(text + advice));
    if is_usage { ExitCode::from(USAGE) } else { ExitCode::FAILURE }
}

fn print_error(text: &str) {
    // If stderr is closed, the exit code still reports the failure.
    drop(writeln!(std::io::stderr(), "pogo: {}", printable_lines(text)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_once() {
        let help = definition().render_help().to_string();
        for command in definition().get_subcommands() {
            let name = command.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "add {name} to help.rs");
        }
    }

    #[test]
    fn every_command_that_changes_children_can_wait() {
        for command in
            ["apply", "rollback", "start --kind k", "replace", "restart", "pause", "resume", "stop"]
        {
            for wait in ["--wait", "--wait 30s"] {
                let line = format!("pogo {command} x {wait}");
                definition().try_get_matches_from(line.split(' ')).unwrap();
            }
        }
        let line = ["pogo", "restart", "x", "--healthy-for", "1s"];
        definition().try_get_matches_from(line).unwrap_err();
    }
}

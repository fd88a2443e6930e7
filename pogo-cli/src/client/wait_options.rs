//! Options that make a command wait for its change.

use std::{num::NonZeroUsize, time::Duration};

use clap::{ArgGroup, ArgMatches, Command, arg};

use crate::text::duration;

/// Default of `--wait`.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// Default of `--healthy-for` without `--rolling`. It catches a program that exits at start-up.
pub(super) const WAIT_HEALTHY_FOR: Duration = Duration::from_secs(2);

/// How a command waits for its change. The variants of the public `ClientCommand` cannot gain fields.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WaitOptions {
    pub(super) wait: Option<Duration>,
    pub(super) rolling: Option<NonZeroUsize>,
    pub(super) healthy_for: Option<Duration>,
}

impl WaitOptions {
    /// Adds the options to the subcommands of `pogo`.
    pub(crate) fn augment(pogo: Command) -> Command {
        let wait = |state: &str| {
            arg!(--wait[DURATION])
                .help(format!("Wait up to this long for the children to {state} [default: 5m]"))
                .value_parser(wait_time)
                .default_missing_value("5m")
        };
        let until_healthy = |command: Command, default: &str| {
            let healthy_for = arg!(--"healthy-for" <DURATION>)
                .help(format!("How long the children must stay healthy [default: {default}]"))
                .value_parser(duration)
                .requires("waiting");
            let waiting = ArgGroup::new("waiting").multiple(true);
            command.group(waiting).arg(wait("become healthy").group("waiting")).arg(healthy_for)
        };
        let rolling = arg!(--rolling <N>)
            .help("Restart up to N children at a time, as far as their groups allow, and stop if one does not become healthy")
            .value_parser(batch_size)
            .group("waiting");

        pogo.mut_subcommand("pause", |pause| pause.arg(wait("stop")))
            .mut_subcommand("resume", |resume| until_healthy(resume, "2s"))
            .mut_subcommand("replace", |replace| until_healthy(replace, "2s"))
            .mut_subcommand("restart", |restart| {
                until_healthy(restart, "2s, or at least 10s with --rolling").arg(rolling)
            })
    }

    /// Reads the options that [`Self::augment`] has added.
    pub(crate) fn of(pogo: &ArgMatches) -> Self {
        let Some(("pause" | "resume" | "replace" | "restart", given)) = pogo.subcommand() else {
            return Self::default();
        };

        let time = |name| given.try_get_one::<Duration>(name).ok().flatten().copied();
        let rolling = given.try_get_one::<NonZeroUsize>("rolling").ok().flatten().copied();
        let wait = time("wait").or_else(|| rolling.map(|_| DEFAULT_TIMEOUT));
        Self { wait, rolling, healthy_for: time("healthy-for") }
    }
}

/// Parses the optional value of `--wait`.
pub(super) fn wait_time(text: &str) -> Result<Duration, String> {
    duration(text).map_err(|error| format!("{error}; without a duration, put --wait last"))
}

pub(super) fn batch_size(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.trim().parse().map_err(|_error| "expected the number of children per batch, at least 1")
}

//! The flags of `pogo sim`.

use std::{
    fmt, num::NonZeroUsize, ops::RangeInclusive, path::PathBuf, str::FromStr, time::Duration,
};

use clap::{Args, ValueEnum, value_parser};
use pogo_sim::{
    plan::{self, BackendKind, Profile},
    runner,
};

/// Simulates clusters in virtual time with injected faults, and checks invariants and promises
///
/// Each seed generates a plan: a schedule of client requests and faults. The plan runs against the
/// real supervisor logic on one thread. All faults are then removed, and the cluster must converge
/// to the state that clients requested. The same seed always produces the same run.
///
/// Without --mode and --backend, the seeds cycle through all modes and backends. Without --nodes
/// and --children, each seed picks its own cluster size. The first plan that violates an invariant
/// is shrunk, saved, and printed with the affected child's history and a replay command. Later
/// violations of that invariant print one line, and their plans are saved without shrinking.
///
/// Examples:
///   pogo sim                                    run 1,000 seeds over all modes and backends
///   pogo sim --minutes 60 --nodes 3..=50        run for an hour with 3 to 50 members
///   pogo sim --profile core                     check what the manual promises for singletons
///   pogo sim --scenario chaos --seeds 0..1000   run one scenario; an unknown name lists them all
///   pogo sim --plan FILE --trace c7             replay a plan and print the events of child c7
///   pogo sim --seeds 7 --print                  print the plan for seed 7
///
/// Exits with 1 if an invariant was violated or, with --coverage, a tracked state was never
/// reached. Exits with 2 on invalid arguments. Ctrl-C stops early and prints the summary.
#[derive(Debug, Clone, Args)]
#[command(verbatim_doc_comment)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent flags")]
pub struct SimArgs {
    /// Seeds to run: N, A..B (excluding B) or A..=B [default: 0..1000; unlimited with --minutes]
    #[arg(long, value_name = "A..B")]
    pub(crate) seeds: Option<Span>,
    /// Stop after this many minutes of real time
    #[arg(long, value_name = "M", value_parser = minutes, allow_hyphen_values = true)]
    pub(crate) minutes: Option<Duration>,
    /// Members per cluster: a number, or a range to pick from at random [default: 2..=7]
    #[arg(long, value_name = "N|A..B")]
    pub(crate) nodes: Option<Span>,
    /// Children per cluster: a number, or a range to pick from at random [default: 5..=40]
    #[arg(long, value_name = "N|A..B")]
    pub(crate) children: Option<Span>,
    /// Virtual seconds of faults and client requests per run, excluding recovery
    #[arg(long, value_name = "S", default_value_t = super::SECONDS, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(crate) seconds: u64,
    /// Exclusivity mode of the children [default: cycle through all modes]
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) mode: Option<Mode>,
    /// Backend to simulate: hub (in-memory), store (a model of etcd or Redis) or gossip [default:
    /// cycle through all backends]
    #[arg(long, value_name = "BACKEND", value_parser = backend)]
    pub(crate) backend: Option<BackendKind>,
    /// Run a named scenario instead of random clusters
    #[arg(long, value_name = "NAME", conflicts_with_all = ["nodes", "children", "mode"])]
    pub(crate) scenario: Option<String>,
    /// Run small plans, and judge them only by what users see: core (singletons), placement (also
    /// groups and limits), available (no locks) or data-loss (the store is wiped or restored)
    #[arg(long, value_name = "NAME", value_parser = profile, conflicts_with_all = ["nodes", "children", "seconds", "mode", "scenario"])]
    pub(crate) profile: Option<Profile>,
    /// Number of worker threads [default: one per CPU]
    #[arg(long, value_name = "N")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Run every seed twice and compare the traces [default: one seed in 100]
    #[arg(long)]
    pub(crate) check_determinism: bool,
    /// Report which tracked states were reached, and what each invariant checked and excused; with 2,000 seeds or more, fail if
    /// a state was missed
    #[arg(long)]
    pub(crate) coverage: bool,
    /// Save failing plans without shrinking them
    #[arg(long)]
    pub(crate) no_shrink: bool,
    /// Shrink failing plans to a minimal reproduction (the default, except with --plan)
    #[arg(long, overrides_with = "no_shrink")]
    pub(crate) shrink: bool,
    /// Directory for failing plans; created on the first failure
    #[arg(long, value_name = "DIR", default_value = "failing-plans")]
    pub(crate) save: PathBuf,
    /// Print the plan for the first seed without running it
    #[arg(long, conflicts_with_all = ["minutes", "json", "coverage"])]
    pub(crate) print: bool,
    /// Replay the plan in this file
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["seeds", "minutes", "nodes", "children", "mode", "backend", "scenario", "profile", "jobs", "print", "coverage"]
    )]
    pub(crate) plan: Option<PathBuf>,
    /// With --plan, print the event trace of one child, or of all children if none is given
    #[arg(long, value_name = "CHILD", num_args = 0..=1, requires = "plan", conflicts_with = "json")]
    #[expect(clippy::option_option, reason = "clap's type for a flag with an optional value")]
    pub(crate) trace: Option<Option<String>>,
    /// Print JSON lines: one object per violation, then a summary
    #[arg(long)]
    pub(crate) json: bool,
}

/// The exclusivity mode of the simulated children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Prefer availability: a child may run twice during a partition
    Available,
    /// Run a child only while a quorum of members is reachable
    Quorum,
    /// Run at most one instance of a child at a time
    Strict,
}

impl From<Mode> for plan::Mode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Available => Self::Available,
            Mode::Quorum => Self::Quorum,
            Mode::Strict => Self::Strict,
        }
    }
}

/// A non-empty inclusive range, parsed from `N`, `A..B` or `A..=B`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    /// The lower bound, inclusive.
    pub first: u64,
    /// The upper bound, inclusive.
    pub last: u64,
}

/// An error from parsing a [`Span`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SpanError {
    /// The string is neither a number nor a range.
    #[error("expected a number, A..B (excluding B) or A..=B")]
    Form,
    /// The range contains no numbers.
    #[error("the range is empty: increase its upper bound")]
    Empty,
}

impl Span {
    /// Converts the span to a standard range.
    pub(crate) const fn range(self) -> RangeInclusive<u64> {
        self.first..=self.last
    }
}

impl FromStr for Span {
    type Err = SpanError;

    fn from_str(text: &str) -> Result<Self, SpanError> {
        let number = |text: &str| text.trim().parse::<u64>().ok().ok_or(SpanError::Form);
        let (first, last) = if let Some((first, last)) = text.split_once("..=") {
            (number(first)?, Some(number(last)?))
        } else if let Some((first, end)) = text.split_once("..") {
            (number(first)?, number(end)?.checked_sub(1))
        } else {
            (number(text)?, Some(number(text)?))
        };
        match last {
            Some(last) if first <= last => Ok(Self { first, last }),
            _ => Err(SpanError::Empty),
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}..={}", self.first, self.last)
        }
    }
}

fn backend(text: &str) -> Result<BackendKind, String> {
    let names = runner::Cases::BACKENDS.map(|backend| backend.to_string());
    text.trim()
        .to_ascii_lowercase()
        .parse()
        .ok()
        .ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

fn profile(text: &str) -> Result<Profile, String> {
    let names = Profile::ALL.map(Profile::name);
    text.parse().ok().ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

fn minutes(text: &str) -> Result<Duration, &'static str> {
    let minutes: f64 = text.trim().parse().ok().ok_or("expected a number of minutes")?;
    let seconds = Duration::try_from_secs_f64(minutes * 60.0);
    seconds.ok().filter(|it| !it.is_zero()).ok_or("must be finite and greater than 0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_use_rust_range_syntax() {
        let span = |text: &str| text.parse::<Span>().map(Span::range);
        assert_eq!(span("3"), Ok(3..=3));
        assert_eq!(span("0..10"), Ok(0..=9));
        assert_eq!(span("3..=50"), Ok(3..=50));
        for text in ["", "..", "3..", "a..b", "-1", "1...2"] {
            assert_eq!(span(text), Err(SpanError::Form), "{text}");
        }
        for text in ["5..5", "5..=4", "0..0"] {
            assert_eq!(span(text), Err(SpanError::Empty), "{text}");
        }
        for text in ["3", "3..=50"] {
            assert_eq!(text.parse::<Span>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn minutes_may_be_fractional() {
        assert_eq!(minutes("0.5"), Ok(Duration::from_secs(30)));
        for text in ["0", "-1", "inf", "NaN", "soon"] {
            assert!(minutes(text).is_err(), "{text}");
        }
    }
}

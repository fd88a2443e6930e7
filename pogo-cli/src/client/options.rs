//! Command-line options of the client commands.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    num::NonZeroUsize,
    path::PathBuf,
    time::Duration,
};

use clap::{ArgGroup, Args, ValueEnum, builder::PossibleValuesParser};
use pogo::{ChildSpec, Restart, Status};

use super::stored_state::StateDeletion;
use crate::text::{duration, label, option_name, target};

/// Default of `--wait`.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// Default of `--healthy-for` without `--rolling`. It catches a program that exits at start-up.
pub(super) const WAIT_HEALTHY_FOR: Duration = Duration::from_secs(2);

/// Connection and output options shared by all client commands.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// Address (HOST:PORT) or URL of the agent's HTTP API, with its path prefix if it has one; a dashboard link also
    /// supplies the token. A public address needs `https://` or `http://`
    #[arg(long, env = "POGO_HTTP", hide_env_values = true, value_name = "ADDR", default_value = pogo::http::DEFAULT_ADDRESS, value_parser = target)]
    pub http: String,
    /// File containing the agent's bearer token; alternatively, put the token in `POGO_HTTP_TOKEN`. Your own members on this
    /// machine need neither
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,
    /// PEM file with the CA certificate used to verify an HTTPS agent
    #[cfg(feature = "tls")]
    #[arg(long, env = "POGO_HTTP_CA", value_name = "FILE")]
    pub http_ca: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Filters for `pogo children`. A child must match all of them.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ChildFilter {
    /// Filter by kind; repeat to match any of several
    #[arg(long = "kind", value_name = "KIND")]
    pub kinds: Vec<String>,
    /// Filter by member; repeat to match any of several
    #[arg(long = "member", value_name = "MEMBER")]
    pub members: Vec<String>,
    /// Filter by status; repeat to match any of several
    #[arg(long = "status", value_name = "STATUS", value_parser = PossibleValuesParser::new(Status::ALL_NAMES.into_iter().chain([pogo_http::status::UNHEALTHY])))]
    pub statuses: Vec<String>,
    /// Filter by label; repeat to require several labels
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
}

/// Options of `pogo start`.
#[derive(Debug, Clone, Args)]
pub(crate) struct StartArgs {
    /// Child id, unique in the cluster
    #[arg(required_unless_present = "file")]
    pub id: Option<String>,
    /// Kind of child, such as `service_monitor`, `idle` or `command`
    #[arg(long, value_name = "KIND", required_unless_present = "file")]
    pub kind: Option<String>,
    /// The remaining spec fields
    #[command(flatten)]
    pub spec: SpecArgs,
    /// JSON file with an array of specs or one spec per line (see docs/agent/settings.md); use -
    /// for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "kind", "cost"])]
    pub file: Option<PathBuf>,
    /// With --file, start no child if any spec is refused
    #[arg(long, requires = "file")]
    pub all_or_nothing: bool,
    /// Wait up to this long for all children to be running or completed [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m")]
    pub wait: Option<Duration>,
}

/// The spec fields of a child, other than its id and kind.
#[derive(Debug, Clone, Args)]
pub(crate) struct SpecArgs {
    /// Arguments for the child, as JSON
    #[arg(long, value_name = "JSON", default_value = "null")]
    pub args: String,
    /// Restart policy
    #[arg(long, value_enum, ignore_case = true, default_value_t = When::Permanent)]
    pub restart: When,
    /// Grace period for the child to stop before it is killed [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub grace: Option<Duration>,
    /// Label to attach to the child; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Run only on members with this label; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub require: Vec<(String, String)>,
    /// Groups, preferences and cost
    #[command(flatten)]
    pub placement: PlacementArgs,
    /// Never run two instances at once, using a lock with a fencing token (needs etcd, PostgreSQL or Redis)
    #[arg(long, conflicts_with = "quorum")]
    pub strict: bool,
    /// Run only while at least N members can reach each other; choose a majority of the cluster
    #[arg(long, value_name = "N")]
    pub quorum: Option<std::num::NonZeroU32>,
    /// Never run two instances at once, in the mode that the backend supports (gossip and libp2p need `quorum=N`)
    #[arg(long, conflicts_with_all = ["strict", "quorum", "file"])]
    pub singleton: bool,
}

/// The spec fields that `pogo replace` can change.
#[derive(Debug, Clone, Args)]
pub(crate) struct ReplaceArgs {
    /// New kind; a child with a stored state also needs --delete-state
    #[arg(long, value_name = "KIND")]
    pub kind: Option<String>,
    /// Whether a new kind may delete the stored state
    #[command(flatten)]
    pub deletion: StateDeletion,
    /// New arguments, as JSON
    #[arg(long, value_name = "JSON")]
    pub args: Option<String>,
    /// New restart policy
    #[arg(long, value_enum)]
    pub restart: Option<When>,
    /// New grace period for the child to stop before it is killed
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub grace: Option<Duration>,
    /// Add or update a label on the child; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Add or update a label that the child's member must have; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub require: Vec<(String, String)>,
    /// Groups, preferences and cost
    #[command(flatten)]
    pub placement: PlacementArgs,
}

/// The soft placement rules of a child.
#[derive(Debug, Clone, Args)]
pub(crate) struct PlacementArgs {
    /// Run on a member with this label if possible; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub prefer: Vec<(String, String)>,
    /// Keep the children of this group on different members
    #[arg(long, value_name = "GROUP", value_parser = option_name, conflicts_with = "colocate")]
    pub spread: Option<String>,
    /// With --spread, use members with different values of this label, e.g. zone
    #[arg(long, value_name = "LABEL", value_parser = option_name, requires = "spread", conflicts_with = "colocate")]
    pub spread_by: Option<String>,
    /// Keep the children of this group on the same member
    #[arg(long, value_name = "GROUP", value_parser = option_name)]
    pub colocate: Option<String>,
    /// What the child adds to its member's load under `max_load`, from 1 (the default) to 65535; a change restarts nothing
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = cost)]
    pub cost: Option<u16>,
}

impl PlacementArgs {
    /// Warns about a key that `--label`, `--require` or `--prefer` gives two different values.
    pub(super) fn warn_of_repeated_labels(
        &self,
        labels: &[(String, String)],
        require: &[(String, String)],
    ) {
        for (option, pairs) in
            [("--label", labels), ("--require", require), ("--prefer", &self.prefer)]
        {
            let mut seen = BTreeMap::new();
            for (key, value) in pairs {
                if let Some(other) = seen.insert(key, value).filter(|other| *other != value) {
                    drop(writeln!(
                        io::stderr(),
                        "pogo: warning: {option} {key}={value} overrides {key}={other}: a label can have only one value"
                    ));
                }
            }
        }
    }

    /// Adds the given rules to `spec`.
    pub(super) fn apply(&self, spec: ChildSpec) -> ChildSpec {
        let spec = self.prefer.iter().fold(spec, |spec, (label, value)| spec.prefer(label, value));
        let spec = self.cost.into_iter().fold(spec, ChildSpec::cost);

        match (&self.spread, &self.spread_by, &self.colocate) {
            (Some(group), Some(label), _) => spec.spread_by(group, label),
            (Some(group), None, _) => spec.spread(group),
            (None, _, Some(group)) => spec.colocate(group),
            (None, _, None) => spec,
        }
    }
}

/// How `pogo replace`, `restart` and `resume` wait for their children to become healthy.
#[derive(Debug, Clone, Copy, Args)]
#[command(group = ArgGroup::new("waiting").multiple(true))]
pub(crate) struct WaitOptions {
    /// Wait up to this long for the children to become healthy [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m", group = "waiting")]
    wait: Option<Duration>,
    /// How long the children must stay healthy [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "waiting")]
    pub(super) healthy_for: Option<Duration>,
    /// The size of a batch. Only `pogo restart` has this option.
    #[arg(skip)]
    pub(super) rolling: Option<NonZeroUsize>,
}

impl WaitOptions {
    pub(super) const fn in_batches_of(self, rolling: Option<NonZeroUsize>) -> Self {
        Self { rolling, ..self }
    }

    /// Returns `None` if the command does not wait.
    pub(super) fn timeout(self) -> Option<Duration> {
        self.wait.or_else(|| self.rolling.map(|_| DEFAULT_TIMEOUT))
    }
}

/// Parses the optional value of `--wait`.
pub(super) fn wait_time(text: &str) -> Result<Duration, String> {
    duration(text).map_err(|error| format!("{error}; without a duration, put --wait last"))
}

pub(super) fn batch_size(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.trim().parse().map_err(|_error| "expected the number of children per batch, at least 1")
}

fn cost(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|&cost| cost > 0).ok_or("must be a whole number from 1 to 65535")
}

/// The restart policy, as a command-line value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum When {
    /// Always restart
    Permanent,
    /// Restart only after a failure
    Transient,
    /// Never restart
    Temporary,
}

impl From<When> for Restart {
    fn from(when: When) -> Self {
        match when {
            When::Permanent => Self::Permanent,
            When::Transient => Self::Transient,
            When::Temporary => Self::Temporary,
        }
    }
}

//! Command-line options of the client commands.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand, ValueEnum, builder::PossibleValuesParser};
use pogo::{ChildSpec, Restart, Status};

use super::control::wait_time;
use crate::text::{duration, label, option_name, target};

/// Commands that use an agent's HTTP API.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Lists cluster members, including those that failed or left in the last hour
    Members {
        /// Include departed members in --json output (the table always includes them)
        #[arg(long)]
        gone: bool,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Lists the children in the cluster
    ///
    /// The limit counts the children that match all filters. If it cuts the list, stderr gives the `--after ID` with
    /// which to continue.
    ///
    /// An unhealthy child has the status `running` in JSON. `--status running` therefore includes it, and
    /// `--status unhealthy` lists only such children.
    Children {
        /// List only children that run on the queried agent
        #[arg(long)]
        local: bool,
        /// Print the children's specs as JSON, in the format that `pogo apply` reads
        #[arg(long)]
        specs: bool,
        /// Filters for the list
        #[command(flatten)]
        filter: ChildFilter,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Starts children; each runs on one member of the cluster
    Start {
        /// The children to start
        #[command(flatten)]
        start: Box<StartArgs>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Updates the spec of an existing child and restarts it, unless only labels change
    ///
    /// Only the given options change. Use `pogo lookup ID --spec` to see the full spec.
    Replace {
        /// Child id
        id: String,
        /// The spec fields to change
        #[command(flatten)]
        change: Box<ReplaceArgs>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Creates or updates children from JSON, YAML or TOML spec files
    ///
    /// Each file contains one or more specs. Directories are read recursively. Applying the same
    /// files again changes nothing. `pogo children --specs` exports the current specs.
    ///
    /// An invalid or redacted file changes nothing, with exit code 2. A file or directory without specs causes a
    /// warning; with --prune, it counts as invalid. If the agent refuses a spec, the others are applied, nothing is
    /// pruned, and the exit code is 1. A spec that no live member can run is applied with a warning. Nothing is
    /// pruned then either, and the exit code is 1 if there was a child to stop.
    ///
    /// --rolling changes nothing and exits with code 1 if a spec is refused, no live member can run a spec, or a
    /// group changes its `spread-by`.
    ///
    /// The check of members covers the kind, required labels, program, directory, user and environment files.
    /// Cordoned and draining members do not count, unless the child is paused or only its labels change. If a member
    /// does not respond within 5 s, only its kinds, labels and allow-list are checked.
    ///
    /// A deploy does not repeat a finished job. If the job failed, `--wait` and `--rolling` keep reporting that.
    ///
    /// --dry-run prints no `env` values, and shows the next three due times of each schedule. With --rolling or
    /// --wait, it makes the same checks as the deploy, and exits with code 1 if the deploy would be refused. It
    /// cannot predict whether a child will be healthy.
    ///
    /// With `--json`, the result lists `created`, `changed`, `stopped`, `unchanged`, `refused`, `unknown`,
    /// `warnings`, `not_pruned` and `rolled_back`. It also has `failed` after a failure, `superseded` after a
    /// concurrent change, `not_rolled_back` with the reason for each child, and `diffs` and `due_times` in a dry run.
    /// `pogo rollback` lists its changes under `created`, `changed` and `stopped`. Progress goes to stderr.
    #[command(name = "apply")]
    Deploy(super::DeployArgs),
    /// `pogo apply` with only its basic options. The command line is parsed as [`Self::Deploy`].
    #[command(skip)]
    Apply {
        /// The spec files and how to apply them
        apply: super::ApplyArgs,
        /// Connection and output options
        target: Target,
    },
    /// Stops children and deletes their specs and state
    ///
    /// To keep the spec and state, use `pogo pause`. Stopping a finished or failed job deletes its
    /// outcome, so the next `pogo apply` that lists the job runs it again.
    Stop {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Wait up to this long for each child to stop [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m")]
        wait: Option<Duration>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Restarts children on their current members, clearing any backoff or quarantine
    ///
    /// A finished or failed job from `pogo apply` runs again.
    Restart {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Stops children until `pogo resume`, keeping their specs and state
    Pause {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Starts paused children again with their stored state
    Resume {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Prints the output of a `command` child (up to the last 1,000 lines) from any member
    ///
    /// The agent merges the lines from all live members by time, and names any member that it cannot reach. `-f`
    /// prints the lines from earlier members first, and then follows the program across moves. It reports the lines
    /// that it skips to keep up.
    ///
    /// An unfinished line appears after 1 s, and its rest follows as a new line. A carriage return ends a line, and a
    /// line over 16 KiB is split. Colours, cursor movements and terminal titles are removed. Other control characters
    /// are displayed escaped.
    ///
    /// An agent that drains or shuts down copies up to 8 MiB of its most recent output to another agent, for at most
    /// 2 s. On etcd and Redis, this needs `calls`. If the output was not copied, for example after a crash, it
    /// remains only in that agent's log. `pogo logs` then names the member, provided that the agent you ask saw the
    /// child there.
    Logs {
        /// Child id, or name of a replica group
        id: String,
        /// Keep printing new output until Ctrl-C
        #[arg(short, long)]
        follow: bool,
        /// Number of most recent lines to print
        #[arg(short = 'n', long, value_name = "N", default_value_t = 1000)]
        lines: usize,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Shows a live view of kinds, members and children; press q to quit
    ///
    /// Type any text to search the children, and press Esc to clear it. During a search, only Ctrl-C quits. Up, Down,
    /// Page Up, Page Down and Home scroll. Tab gives the whole screen to the kinds, or goes back. If the overview is
    /// too small, it omits the handlers with the least traffic.
    Top {
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Shows the status and member of the given children
    ///
    /// If a job has ended, prints its outcome to stderr and exits with code 1.
    Lookup {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Print the child's spec as JSON
        #[arg(long)]
        spec: bool,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Sends a request to a child on any member and prints the reply
    ///
    /// An entity accepts a request such as '{"name": "deposit", "args": 5, "key": "order-17"}'. The exit code is 1 if
    /// the request has an unknown field, if the entity has not applied it, or if its outcome is unknown.
    ///
    /// That request may have only the fields `name`, `args`, `key`, `stale` and `trace`, so that a misspelt `key`
    /// cannot let a retry be applied twice. Over HTTP, the response has `"succeeded": true` if the entity's reply is
    /// `ok` or `"reply_lost"`.
    Call {
        /// Child id
        id: String,
        /// Request as JSON. The format depends on the kind; `service_monitor` accepts '"status"'
        #[arg(value_name = "JSON")]
        request: String,
        /// Timeout for the reply, at most 50s
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
        within: Duration,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Shows the last 20 outcomes of a scheduled job, and the output of its latest failure
    History {
        /// Child id
        id: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Runs a scheduled job now, under its overlap policy
    Trigger(super::TriggerArgs),
    /// Explains a child's placement and shows its recent history
    Explain {
        /// Child id or replica group
        id: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Stops placing new children on a member; its current children keep running
    Cordon {
        /// Member name
        member: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Allows new children on a cordoned member again
    ///
    /// Also ends a member's probation, and readmits a forgotten member that has returned.
    Uncordon {
        /// Member name
        member: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Stops counting a failed member towards quorums, so that another machine can replace it
    ///
    /// A live member is refused. If the member returns, it receives no children and is part of no
    /// quorum until `pogo uncordon` readmits it.
    ///
    /// If the unreachable members are enough for a quorum, first make sure that they are shut down.
    /// Behind a network partition they would keep running their quorum children.
    Forget {
        /// Member name
        member: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Moves a member's children to other members, then makes it leave the cluster
    ///
    /// The command prints the result, and exits with code 3 unless the children are ready on other
    /// members. If the member is not the queried agent, that needs --wait; without it, the command only
    /// requests the drain.
    Drain {
        /// Member name
        member: String,
        /// Timeout for moving the children, including the wait for busy ones such as scheduled runs
        /// [default: the agent's --drain setting]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        within: Option<Duration>,
        /// When draining another member, wait up to this long for it to leave [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m")]
        wait: Option<Duration>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Shows where a member's children would move if it left
    Plan {
        /// Member name
        member: String,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Prints cluster events until Ctrl-C
    Events {
        /// Has no effect: events are always followed
        #[arg(short, long)]
        follow: bool,
        /// Print only events about this child; may be repeated
        #[arg(long = "child", value_name = "ID")]
        children: Vec<String>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
}

/// Connection and output options shared by all client commands.
#[derive(Debug, Clone, Args)]
pub struct Target {
    /// Address (HOST:PORT) or URL of the agent's HTTP API, with its path prefix if it has one
    #[arg(long, env = "POGO_HTTP", value_name = "ADDR", default_value = pogo::http::DEFAULT_ADDRESS, value_parser = target)]
    pub http: String,
    /// File containing the agent's bearer token; alternatively, put the token in `POGO_HTTP_TOKEN`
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
pub struct ChildFilter {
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
pub struct StartArgs {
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
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "kind"])]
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
pub struct SpecArgs {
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
    /// Groups and preferences
    #[command(flatten)]
    pub placement: PlacementArgs,
    /// Never run two instances at once, using a lock with a fencing token (needs etcd or Redis)
    #[arg(long, conflicts_with = "quorum")]
    pub strict: bool,
    /// Run only while at least N members can reach each other; choose a majority of the cluster
    #[arg(long, value_name = "N")]
    pub quorum: Option<std::num::NonZeroU32>,
}

/// The spec fields that `pogo replace` can change.
#[derive(Debug, Clone, Args)]
pub struct ReplaceArgs {
    /// New kind
    #[arg(long, value_name = "KIND")]
    pub kind: Option<String>,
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
    /// Groups and preferences
    #[command(flatten)]
    pub placement: PlacementArgs,
}

/// The soft placement rules of a child.
#[derive(Debug, Clone, Args)]
pub struct PlacementArgs {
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
        match (&self.spread, &self.spread_by, &self.colocate) {
            (Some(group), Some(label), _) => spec.spread_by(group, label),
            (Some(group), None, _) => spec.spread(group),
            (None, _, Some(group)) => spec.colocate(group),
            (None, _, None) => spec,
        }
    }
}

/// The restart policy, as a command-line value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum When {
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

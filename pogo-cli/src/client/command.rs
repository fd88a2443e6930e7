//! The client subcommands and their help.

use std::{num::NonZeroUsize, time::Duration};

use clap::Subcommand;

use super::{
    apply::ApplyArgs,
    jobs::TriggerArgs,
    options::{ChildFilter, ReplaceArgs, StartArgs, Target, WaitOptions, batch_size, wait_time},
    paging::Paging,
    stored_state::StateDeletion,
};
use crate::text::duration;

/// Commands that use an agent's HTTP API.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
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
    /// A sharded kind is one row, `KIND/*`, with each member's share of it. The limit does not count that row or the
    /// kind's unhealthy entities. The poller of `tasks_from` is listed only while it is paused or needs attention.
    /// --internal and --json list all shards and pollers.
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
        /// The part of the list to print
        #[command(flatten)]
        paging: Paging,
        /// Also list Pogo's own children: the shards of sharded kinds, and the pollers of `tasks_from`
        #[arg(long)]
        internal: bool,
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
    /// Updates the spec of an existing child and restarts it, unless only labels or the grace period change
    ///
    /// Only the given options change. Use `pogo lookup ID --spec` to see the full spec.
    Replace {
        /// Child id
        id: String,
        /// The spec fields to change
        #[command(flatten)]
        change: Box<ReplaceArgs>,
        /// Whether and how to wait
        #[command(flatten)]
        waiting: WaitOptions,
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
    /// A lower `replicas` deletes the highest replicas, and a child that changes its kind loses its state. If such a child
    /// has a stored state, the command changes nothing unless it gets --delete-state. For the replicas, --prune is enough.
    /// --delete-state also lets the rollback of --rolling delete the children that it would otherwise only pause.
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
    Apply(ApplyArgs),
    /// Stops children and deletes them
    ///
    /// If any of the children has a stored state, the command changes nothing unless it gets --delete-state. That
    /// includes idle and paused children, and the run history of a scheduled job. To keep the spec and state, use
    /// `pogo pause`.
    ///
    /// Stopping a finished or failed job deletes its outcome, so the next `pogo apply` that lists the job runs it again.
    Stop {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Whether stored states may be deleted
        #[command(flatten)]
        deletion: StateDeletion,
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
    #[command(mut_arg("healthy_for", |arg| {
        arg.help("How long the children must stay healthy [default: 2s, or at least 10s with --rolling]")
    }))]
    Restart {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Whether and how to wait
        #[command(flatten)]
        waiting: WaitOptions,
        /// Restart up to N children at a time, as far as their groups allow, and stop if one does not become healthy
        #[arg(long, value_name = "N", value_parser = batch_size, group = "waiting")]
        rolling: Option<NonZeroUsize>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Stops children until `pogo resume`, keeping their specs and state
    Pause {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Wait up to this long for the children to stop [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m")]
        wait: Option<Duration>,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Starts paused children again with their stored state
    Resume {
        /// Child ids, or names of replica groups
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Whether and how to wait
        #[command(flatten)]
        waiting: WaitOptions,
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
    /// 2 s. With `calls=no`, it copies nothing. If the output was not copied, for example after a crash, it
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
        /// Also list Pogo's own children: the shards of sharded kinds, and the pollers of `tasks_from`
        #[arg(long)]
        internal: bool,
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
    Trigger(TriggerArgs),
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
    /// Behind a network partition they would keep running their quorum children. A write is lost if only
    /// forgotten voters and lost disks have it.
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

//! The flags of `pogo demo`.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{Args, value_parser};

use crate::text::{backend, duration};

/// Demonstrates failover by running service monitors on a local cluster and killing members.
///
/// Each member is a separate agent process. With --backend memory://, all members run in this
/// process.
///
/// Without --services, the demo starts healthy, slow and flaky services on loopback. It
/// periodically kills one member with SIGKILL, shows how long its monitors take to start on the
/// other members, and restarts it.
///
/// With --wallets, the members run entities instead: wallets that transfer money to each other. The
/// demo calls them as a client and counts the failed calls. After each restart and at the end, it
/// lets the transfers settle and adds up all balances.
///
/// Ctrl-C stops the demo and prints a summary. The exit code is 1 if a child was lost or ran twice.
/// With --wallets, it is 1 if a total was wrong or the last one could not be read.
///
/// The demo runs up to 100 members, and a single one needs `--kill-every 0`. A killed member restarts after 3 s or a
/// third of the interval. The JSON event `fallen` means that an agent was ended externally. `memory://demo` also
/// shows the results of probes.
///
/// Each wallet opens with $1,000, has a grace period of 1 s, and becomes idle after 3 s. The demo starts 50 calls a
/// second, most of them to a few wallets, and retries none. Every error counts as a failed call, except the rejection
/// of an overdraft. Without kills, it adds up the balances every 10 s. The last total may take 60 s. A failover lasts
/// until each wallet of the killed member has answered a read, which includes the takeover wait on gossip and libp2p.
///
/// Wallets need at least three members for kills, and do not support `memory://`. On gossip and libp2p, their quorum
/// is half of --nodes, rounded up. Each run uses a new cluster name in a store, or a new subdirectory of `data=DIR`,
/// and leaves its data behind.
///
/// With --wallets, the JSON events `ready`, `audit` and `summary` have `total_cents`, `expected_cents`, `calls` and
/// `calls_failed`. They count acknowledged transfers in `transfers`, and those that the receivers have stored in
/// `transfers_received`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DemoArgs {
    /// Number of cluster members
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pub nodes: u16,
    /// URL of the membership backend; ports and seeds are added automatically
    #[arg(long, value_name = "URL", default_value = "gossip://127.0.0.1:0", value_parser = backend)]
    pub backend: String,
    /// TOML file of services to monitor: one `[[service]]` table each, with `name` and `tcp` or
    /// `http`
    #[arg(long, value_name = "FILE")]
    pub services: Option<PathBuf>,
    /// Number of monitors, spread over the services [default: one per service]; or of wallets,
    /// from 2 to 10000 [default: 100]
    #[arg(long, value_name = "N")]
    pub children: Option<NonZeroUsize>,
    /// Interval between kills, such as 4s or 2m (at least 2s); 0 disables kills
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub kill_every: Duration,
    /// Duration of the demo after all children have started [default: until Ctrl-C]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    pub lasts: Option<Duration>,
    /// Print events as JSON lines: ready, killed, failover, summary, and audit with --wallets
    #[arg(long)]
    pub json: bool,
    /// Run wallets with transfers instead of service monitors, and check their total
    #[arg(long, conflicts_with = "services")]
    pub wallets: bool,
}

impl DemoArgs {
    /// Returns the interval between kills, or `None` if no member is to be killed.
    pub(super) fn kill_interval(&self) -> Option<Duration> {
        Some(self.kill_every).filter(|every| !every.is_zero())
    }
}

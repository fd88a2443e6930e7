//! The flags of `pogo agent`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use pogo::backend::placement::MaxLoad;

use crate::text::{address, backend, duration, label, option_name, parsed};

/// Runs a cluster member with the built-in child kinds, an HTTP API and a dashboard.
///
/// The built-in kinds are `service_monitor`, `idle` and `command`. `command` is available only if
/// the configuration file allows at least one program.
///
/// Signals: SIGTERM or Ctrl-C moves the children to other members and leaves the cluster. A second
/// signal, at least one second later, exits immediately. SIGHUP reloads the HTTP tokens, the
/// certificates and the allowed programs, and logs which changed settings need a restart.
///
/// Exit codes: 0 on success, 2 for a usage error, 3 if children were left behind, 1 otherwise.
///
/// Configuration: flags override environment variables, which override the TOML file. Empty
/// variables count as unset. The file has the tables `[membership]` (backend), `[agent]` (name,
/// http, labels, weight), `[command]` (allow: absolute program paths; `allow_env`: variables that
/// specs may set; `env_dirs`: directories of environment files), `[children]` (path: a file or
/// directory of initial specs; retention), `[placement]` (`max_load`, `rebalance_delay`) and
/// `[restart]` (backoff delays). See docs/agent/settings.md for all keys.
///
/// Authentication: the HTTP API requires a bearer token. On loopback, the agent creates one that
/// the commands of the same user find. On any other address, set `POGO_HTTP_TOKEN`.
///
/// Logging: `POGO_LOG` sets the level (off, error, warn, info, debug or trace). By default, stderr
/// shows warnings, member changes, starts and stops, HTTP change requests and program output. Set
/// `OTEL_EXPORTER_OTLP_ENDPOINT` to export metrics to an OpenTelemetry collector.
///
/// Durations need a unit, as in 500ms, 10s or 2m. The maximum is one year.
///
/// Metrics export: the agent sends OTLP JSON over plain HTTP, so use a local collector for TLS. It appends
/// `/v1/metrics` to `OTEL_EXPORTER_OTLP_ENDPOINT`, such as `http://127.0.0.1:4318`. A complete URL in
/// `OTEL_EXPORTER_OTLP_METRICS_ENDPOINT` takes precedence. `OTEL_METRIC_EXPORT_INTERVAL` is in milliseconds, by
/// default 60000. `OTEL_SERVICE_NAME` sets `service.name`, by default `pogo`. `service.instance.id` is the member's
/// name.
///
/// The export's headers come from `POGO_OTLP_HEADERS`, `OTEL_EXPORTER_OTLP_METRICS_HEADERS` or
/// `OTEL_EXPORTER_OTLP_HEADERS`, in this order of precedence. Write them as `name=value,name=value`, with
/// percent-encoded values. If the URL or a header is invalid, the agent logs a warning and exports nothing. Programs
/// inherit the `OTEL_*` variables for their own telemetry, so put a credential that is only for the agent in
/// `POGO_OTLP_HEADERS`.
#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct AgentArgs {
    /// Member name; keep it stable across restarts [default: from the backend URL, or the host
    /// name]
    #[arg(long, env = "POGO_NAME", value_name = "NAME", value_parser = option_name)]
    pub name: Option<String>,
    /// URL of the membership backend (gossip, etcd, PostgreSQL, Redis or libp2p, depending on build features)
    /// [default: `gossip://127.0.0.1:7946`]
    #[arg(long, env = "POGO_BACKEND", hide_env_values = true, value_name = "URL", value_parser = backend)]
    pub backend: Option<String>,
    /// Listen address of the HTTP API; port 0 picks a free port [env: `POGO_HTTP`, if it is a local
    /// address] [default: 127.0.0.1:7900]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    pub http: Option<String>,
    /// File containing the bearer token that HTTP requests need; alternatively, put the token in
    /// `POGO_HTTP_TOKEN` [default: the token in ~/.local/state/pogo/token, accepted only from loopback]
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,
    /// File containing a read-only bearer token; alternatively, put the token in
    /// `POGO_HTTP_READ_TOKEN`
    #[arg(long, value_name = "FILE")]
    pub http_read_token_file: Option<PathBuf>,
    /// PEM file with the server certificate; enables HTTPS
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE", requires = "http_key")]
    pub http_cert: Option<PathBuf>,
    /// PEM file with the private key for --http-cert
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE", requires = "http_cert")]
    pub http_key: Option<PathBuf>,
    /// PEM file with the CA certificate used to verify other agents [default: the --http-cert file]
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE", requires = "http_cert")]
    pub http_ca: Option<PathBuf>,
    /// Member label that children can require for placement; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// This member's share of children relative to others; 0 runs none [default: 1]
    #[arg(long, value_name = "N", value_parser = parsed::<u16>)]
    pub weight: Option<u16>,
    /// Limit every member to this multiple of its share of children, e.g. 1.25 [default: no limit]
    #[arg(long, value_name = "FACTOR", value_parser = parsed::<MaxLoad>)]
    pub max_load: Option<MaxLoad>,
    /// Namespace for children; scopes in the same cluster are independent
    #[arg(long, value_name = "SCOPE", default_value = "pogo", value_parser = option_name)]
    pub scope: String,
    /// TOML configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Timeout for moving children to other members at shutdown; `auto` is 30s with preset=wan,
    /// otherwise 10s
    #[arg(long, value_name = "DURATION", default_value = "auto", value_parser = drain_timeout)]
    pub drain: Duration,
    /// Print the ready message as JSON
    #[arg(long)]
    pub json: bool,
    /// Shut down gracefully when standard input closes, e.g. because the parent process exited
    #[arg(long, hide = true)]
    pub until_stdin_closes: bool,
    /// Append the start and end time of each run to this file
    #[arg(long, value_name = "FILE", hide = true)]
    pub spans: Option<PathBuf>,
    /// Offer the `counter`, `entity` and `entity_load` kinds, which the benchmarks use
    #[arg(long, hide = true)]
    pub counters: bool,
    /// Offer the `wallet` entity, which the demo and the benchmarks use; gossip and libp2p need a quorum
    #[arg(long, hide = true)]
    pub wallets: bool,
    /// Offer the kinds of the `sharded` benchmark
    #[cfg(feature = "postgres")]
    #[arg(long, hide = true)]
    pub tallies: Option<crate::kinds::tally::Tallies>,
}

/// The value of `--drain auto`. It exceeds every duration that can be written.
const AUTO: Duration = Duration::MAX;

impl AgentArgs {
    /// Returns the drain timeout, or `None` to use the backend's default.
    pub(super) fn drain_timeout(&self) -> Option<Duration> {
        (self.drain != AUTO).then_some(self.drain)
    }
}

fn drain_timeout(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("auto") { Ok(AUTO) } else { duration(text) }
}

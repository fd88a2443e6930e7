//! Merges the agent's flags, environment variables and configuration file, in that order of
//! precedence.
//!
//! File values use the same parsers as flags. `docs/agent/settings.md` lists every key.

use std::{
    collections::BTreeMap,
    net::{TcpListener, ToSocketAddrs},
    path::{Path, PathBuf},
    time::Duration,
};

use pogo::{ChildSpec, backend::placement::MaxLoad};
use serde::{Deserialize, Deserializer, de::Error as _};
use toml::Spanned;

use super::{AgentError, options::AgentArgs};
use crate::{
    kinds::command::{AllowedPrograms, AllowedVariables, Policy},
    text,
};

/// The environment variable for the HTTP address, used by both the agent and client commands.
const HTTP: &str = "POGO_HTTP";

/// The agent's effective configuration.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) name: Option<String>,
    pub(super) backend: String,
    pub(super) accepts_best_effort_claims: bool,
    pub(super) request_timeout: Option<Duration>,
    pub(super) http: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) weight: u16,
    pub(super) command: Policy,
    pub(super) restarts: Restarts,
    pub(super) placement: Placement,
    /// The initial children from the `[children]` table.
    pub(super) children: Vec<ChildSpec>,
    pub(super) retention: Option<Duration>,
}

/// The `[placement]` table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Placement {
    #[serde(deserialize_with = "max_load")]
    pub(super) max_load: Option<MaxLoad>,
    #[serde(deserialize_with = "delay")]
    pub(super) rebalance_delay: Option<Duration>,
}

/// Restart backoff and quarantine timing for failing children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RestartTable")]
pub(super) struct Restarts {
    delays: (Duration, Duration),
    quarantine: (Duration, Duration),
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    membership: MembershipTable,
    agent: AgentTable,
    command: CommandTable,
    restart: Restarts,
    placement: Placement,
    children: ChildrenTable,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ChildrenTable {
    path: Option<PathBuf>,
    #[serde(deserialize_with = "period")]
    retention: Option<Duration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct MembershipTable {
    #[serde(deserialize_with = "backend")]
    backend: Option<String>,
    accept_best_effort_claims: bool,
    #[serde(deserialize_with = "period")]
    request_timeout: Option<Duration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct AgentTable {
    #[serde(deserialize_with = "name")]
    name: Option<String>,
    #[serde(deserialize_with = "http")]
    http: Option<String>,
    #[serde(deserialize_with = "labels")]
    labels: BTreeMap<String, String>,
    weight: Option<u16>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct CommandTable {
    allow: Vec<Spanned<String>>,
    allow_env: AllowedVariables,
    env_dirs: Vec<Spanned<PathBuf>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RestartTable {
    #[serde(deserialize_with = "period")]
    first_delay: Option<Duration>,
    #[serde(deserialize_with = "period")]
    longest_delay: Option<Duration>,
    #[serde(deserialize_with = "period")]
    quarantine_after: Option<Duration>,
    #[serde(deserialize_with = "period")]
    quarantine_retry: Option<Duration>,
}

impl TryFrom<RestartTable> for Restarts {
    type Error = String;

    fn try_from(table: RestartTable) -> Result<Self, String> {
        let default = Self::default();
        let delays = (
            table.first_delay.unwrap_or(default.delays.0),
            table.longest_delay.unwrap_or(default.delays.1),
        );
        if delays.0 > delays.1 {
            let (first, longest) = delays;
            return Err(format!(
                "`first_delay` {first:?} must not exceed `longest_delay` {longest:?}"
            ));
        }
        let quarantine = (
            table.quarantine_after.unwrap_or(default.quarantine.0),
            table.quarantine_retry.unwrap_or(default.quarantine.1),
        );
        Ok(Self { delays, quarantine })
    }
}

impl Default for Restarts {
    /// Returns the same defaults that the supervisor uses.
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            delays: (Duration::from_millis(100), seconds(30)),
            quarantine: (seconds(600), seconds(120)),
        }
    }
}

/// Deserializes a load bound from a number, with or without quotes.
fn max_load<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<MaxLoad>, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    text::parsed(&value.to_string()).map(Some).map_err(D::Error::custom)
}

/// Deserializes a duration that may be zero.
fn delay<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    text::duration(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
}

/// Deserializes a non-zero duration.
fn period<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let period = text::duration(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    if period.is_zero() {
        return Err(D::Error::custom("the duration must be above zero"));
    }
    Ok(Some(period))
}

/// Deserializes a string with the flag parser `read`. An empty value counts as unset.
fn value<'de, D: Deserializer<'de>>(
    deserializer: D,
    read: fn(&str) -> Result<String, String>,
) -> Result<Option<String>, D::Error> {
    let value = read(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    Ok(Some(value).filter(|value| !value.is_empty()))
}

fn backend<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    value(deserializer, text::backend)
}

fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    value(deserializer, |text| text::name(text).map_err(|error| error.to_string()))
}

fn http<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    value(deserializer, |text| {
        if text.trim().is_empty() { Ok(String::new()) } else { text::address(text) }
    })
}

fn labels<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let labels = BTreeMap::<String, String>::deserialize(deserializer)?;
    let name = |text: &str| text::name(text).map_err(D::Error::custom);
    labels.iter().map(|(label, value)| Ok((name(label)?, name(value)?))).collect()
}

impl Settings {
    /// Loads the file and overrides it with `args`. clap has already applied the environment
    /// variables, except `POGO_HTTP`.
    pub(super) fn of(args: &AgentArgs) -> Result<Self, AgentError> {
        text::log_filter("").map_err(|reason| config_error("POGO_LOG", &reason))?;
        let (file, command) = args.config.as_deref().map(read).transpose()?.unwrap_or_default();
        let mut labels = file.agent.labels;
        labels.extend(args.labels.iter().cloned());
        let default = |text: &str| text.to_owned();
        let backend = args.backend.clone().or(file.membership.backend);
        let http = file.agent.http.unwrap_or_else(|| default(pogo::http::DEFAULT_ADDRESS));
        Ok(Self {
            name: args.name.clone().or(file.agent.name),
            accepts_best_effort_claims: file.membership.accept_best_effort_claims,
            request_timeout: file.membership.request_timeout,
            backend: backend.unwrap_or_else(|| default("gossip://127.0.0.1:7946")),
            http: args.http.clone().map_or_else(|| http_from_env(http), Ok)?,
            labels,
            weight: args.weight.or(file.agent.weight).unwrap_or(1),
            command,
            restarts: file.restart,
            placement: Placement {
                max_load: args.max_load.or(file.placement.max_load),
                ..file.placement
            },
            retention: file.children.retention,
            children: file.children.path.as_deref().map_or_else(|| Ok(Vec::new()), children)?,
        })
    }

    /// Applies the backoff and quarantine settings to `builder`.
    pub(super) fn restarts(&self, builder: pogo::Builder) -> pogo::Builder {
        let Restarts { delays: (first, longest), quarantine: (after, retry) } = self.restarts;
        builder.restart_delays(first, longest).quarantine(after, retry)
    }
}

/// Returns the address in `POGO_HTTP` if it is local, and `fallback` otherwise.
///
/// Users often export the variable to point client commands at a remote agent. That must not
/// prevent a local agent from starting.
fn http_from_env(fallback: String) -> Result<String, AgentError> {
    let Some(given) = text::variable(HTTP) else { return Ok(fallback) };
    let address = text::address(&given).map_err(|reason| config_error(HTTP, &reason))?;
    if is_local(&address) {
        return Ok(address);
    }
    tracing::warn!(
        "{HTTP} is {address}, which is not a local address, so the agent ignores it and \
         listens on {fallback}; use --http to choose another address"
    );
    Ok(fallback)
}

/// Returns whether the host in `address` is one that this machine can bind.
fn is_local(address: &str) -> bool {
    let addresses = address.to_socket_addrs().into_iter().flatten();
    addresses.into_iter().any(|address| TcpListener::bind((address.ip(), 0)).is_ok())
}

/// Reads child specs from a file or directory.
fn children(path: &Path) -> Result<Vec<ChildSpec>, AgentError> {
    text::read_folder(path).map_err(|(file, reason)| config_error(file, &reason))
}

/// Builds a configuration error for a file or environment variable.
fn config_error(place: impl AsRef<Path>, reason: &str) -> AgentError {
    AgentError::Settings { path: place.as_ref().to_owned(), reason: format!(": {reason}") }
}

fn read(path: &Path) -> Result<(File, Policy), AgentError> {
    let text = text::read(path, text::limits::SETTINGS)
        .map_err(|error| config_error(path, &error.to_string()))?;
    if text.trim().is_empty() {
        // A failed script may have left the file empty, and the defaults may join the wrong
        // cluster.
        tracing::warn!("{} is empty: using the default settings", path.display());
    }
    let at = |(offset, message): (usize, String)| {
        let (line, column) = text::position(&text, offset);
        AgentError::Settings {
            path: path.to_owned(),
            reason: format!(":{line}:{column}: {message}"),
        }
    };
    let mut file: File = text::from_toml(&text).map_err(at)?;
    let CommandTable { allow, allow_env, env_dirs } = std::mem::take(&mut file.command);
    let warn = |offset, problem: String| {
        tracing::warn!(target: super::log::TARGET, "{}", at((offset, problem)));
    };
    let programs = programs(allow, warn).map_err(at)?;
    let env_dirs = env_dirs.into_iter().map(|dir| env_dir(dir, warn));
    let env_dirs = env_dirs.collect::<Result<_, _>>().map_err(at)?;
    Ok((file, Policy { programs, variables: allow_env, env_dirs }))
}

/// Validates an entry of `env_dirs`. A missing directory is only a warning, like a missing program.
fn env_dir(
    dir: Spanned<PathBuf>,
    warn: impl Fn(usize, String),
) -> Result<PathBuf, (usize, String)> {
    let start = dir.span().start;
    let dir = dir.into_inner();
    if !dir.is_absolute() {
        return Err((start, format!("\"{}\" is not an absolute path", dir.display())));
    }
    if !dir.is_dir() {
        warn(start, format!("\"{}\" is not a directory on this machine", dir.display()));
    }
    Ok(dir)
}

/// Validates the allowed programs. One that cannot run is only a warning: releases come and go while the settings stay
/// the same, and every start checks its program again.
fn programs(
    allow: Vec<Spanned<String>>,
    warn: impl Fn(usize, String),
) -> Result<AllowedPrograms, (usize, String)> {
    let mut programs = Vec::new();
    for program in allow {
        let start = program.span().start;
        let path = program.into_inner().trim().to_owned();
        // Check the path's syntax before checking the file system.
        AllowedPrograms::try_from(vec![path.clone()])
            .map_err(|error| (start, error.to_string()))?;
        if let Some(fault) = text::program_fault(&path) {
            warn(start, format!("{fault}; this member rejects the children that need it"));
        } else if Path::new(&path).is_dir() {
            warn(
                start,
                format!("{path:?} is a directory, which allows nothing: list each program"),
            );
        }
        programs.push(path);
    }
    AllowedPrograms::try_from(programs).map_err(|error| (0, error.to_string()))
}

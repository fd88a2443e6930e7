//! Reloads the configuration and token files on SIGHUP.
//!
//! If any file is invalid, nothing changes. Changed settings that need a restart are logged but not
//! applied.

use std::{fs, path::Path};

use pogo::http::{Interface, Tokens};
use tokio::task::spawn_blocking;

use super::{AgentArgs, AgentError, log::TARGET, settings::Settings};
use crate::interrupts::Hangups;

/// The active configuration, and the HTTP API whose tokens can be reloaded.
#[derive(Debug)]
pub(super) struct Reload {
    pub(super) args: AgentArgs,
    pub(super) settings: Settings,
    pub(super) interface: Interface,
}

impl Reload {
    /// Reloads the files on each SIGHUP.
    pub(super) async fn run(self, mut hangups: Hangups) {
        loop {
            hangups.next().await;
            let args = self.args.clone();
            match spawn_blocking(move || read_again(&args)).await {
                Ok(Ok((settings, tokens))) => self.apply(settings, tokens),
                Ok(Err(reason)) => {
                    tracing::warn!(target: TARGET, reason, "cannot reload; no setting was changed");
                }
                // The runtime is shutting down.
                Err(_) => return,
            }
        }
    }

    fn apply(&self, settings: Settings, tokens: Tokens) {
        let changed = if self.interface.change_tokens(tokens) { "HTTP token" } else { "nothing" };
        // Destructure exhaustively, so that a new setting must be handled here.
        let Settings {
            name,
            backend,
            accepts_best_effort_claims: accepts,
            request_timeout,
            http,
            labels,
            weight,
            programs,
            restarts,
            placement,
            children: _,
            retention,
        } = settings;
        let known = &self.settings;
        let waiting: Vec<_> = [
            ("name", name != known.name),
            ("backend", backend != known.backend),
            ("accept_best_effort_claims", accepts != known.accepts_best_effort_claims),
            ("request_timeout", request_timeout != known.request_timeout),
            ("http", http != known.http),
            ("labels", labels != known.labels),
            ("weight", weight != known.weight),
            ("retention", retention != known.retention),
            ("restart", restarts != known.restarts),
            ("placement", placement != known.placement),
            // Peers place children using the allow-list that this member advertised at startup.
            ("allowed programs", programs != known.programs),
        ]
        .into_iter()
        .filter_map(|(setting, differs)| differs.then_some(setting))
        .collect();
        tracing::info!(target: TARGET, changed, "configuration reloaded");
        if !waiting.is_empty() {
            let settings = waiting.join(", ");
            tracing::warn!(target: TARGET, settings, "these changed settings require a restart");
        }
    }
}

fn read_again(args: &AgentArgs) -> Result<(Settings, Tokens), String> {
    let files = [&args.config, &args.http_token_file, &args.http_read_token_file];
    let files = files.map(Option::as_deref);
    for file in files.into_iter().flatten() {
        check_file(file)?;
    }
    let settings = Settings::of(args).map_err(|error| error.to_string())?;
    let tokens = super::tokens(args).map_err(|error| AgentError::from(error).to_string())?;
    Ok((settings, tokens))
}

/// Checks that `path` is a regular file. Reading a pipe again would yield an empty configuration.
fn check_file(path: &Path) -> Result<(), String> {
    match fs::metadata(path) {
        Ok(file) if file.is_file() => Ok(()),
        Ok(_) => Err(format!("{} is not a regular file and cannot be reloaded", path.display())),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

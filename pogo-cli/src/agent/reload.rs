//! Reloads the tokens, the certificates and the `[command]` settings on SIGHUP.
//!
//! If any file is invalid, nothing changes. Changed settings that need a restart are logged but not
//! applied.

use std::{fs, path::Path};

use pogo::{
    Supervisor,
    http::{self, Interface},
};
use tokio::task::spawn_blocking;

use super::{AgentArgs, log::TARGET, settings::Settings};
use crate::{interrupts::Hangups, kinds::command::SharedPolicy};

/// The configuration at start-up, and handles to the parts that can be reloaded.
#[derive(Debug)]
pub(super) struct Reload {
    pub(super) args: AgentArgs,
    pub(super) settings: Settings,
    pub(super) http: http::Settings,
    pub(super) interface: Interface,
    pub(super) policy: SharedPolicy,
    pub(super) supervisor: Supervisor,
}

impl Reload {
    /// Reloads the files on each SIGHUP.
    pub(super) async fn run(self, mut hangups: Hangups) {
        loop {
            hangups.next().await;
            let error = self.reload().await.err();
            self.interface.set_reload_error(error.clone());
            if let Some(reason) = error {
                tracing::warn!(target: TARGET, reason, "cannot reload; no setting was changed");
            }
        }
    }

    async fn reload(&self) -> Result<(), String> {
        let args = self.args.clone();
        let (settings, http) =
            spawn_blocking(move || read_again(&args)).await.map_err(|it| it.to_string())??;
        let old = self.policy.current();
        // This is the only change that can fail, so it comes first.
        self.policy.set(settings.command.clone());
        if let Err(error) = self.supervisor.refresh_allow_lists().await {
            self.policy.set(old);
            return Err(error.to_string());
        }
        let new = self.policy.current();
        let changed = names(&[
            ("certificates", replace_certificates(&self.http, &http)),
            ("HTTP token", self.interface.change_tokens(http.tokens)),
            ("allow", new.programs != old.programs),
            ("allow_env", new.variables != old.variables),
            ("env_dirs", new.env_dirs != old.env_dirs),
        ]);
        let changed = changed.as_deref().unwrap_or("nothing");
        tracing::info!(target: TARGET, changed, "configuration reloaded");
        if let Some(settings) = self.needing_restart(settings) {
            tracing::warn!(target: TARGET, settings, "these changed settings require a restart");
        }
        Ok(())
    }

    /// Returns the names of the settings that differ from those in effect.
    fn needing_restart(&self, settings: Settings) -> Option<String> {
        // Destructure exhaustively, so that a new setting must be handled here.
        let Settings {
            name,
            backend,
            accepts_best_effort_claims: accepts,
            request_timeout,
            http,
            labels,
            weight,
            command,
            restarts,
            placement,
            children: _,
            retention,
        } = settings;
        let known = &self.settings;
        names(&[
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
            ("allowed programs", command.programs != self.policy.current().programs),
        ])
    }
}

/// Lists the settings that are marked as changed, if there are any.
fn names(settings: &[(&str, bool)]) -> Option<String> {
    let names: Vec<_> =
        settings.iter().filter_map(|(name, differs)| differs.then_some(*name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Returns whether the certificates changed.
#[cfg(feature = "tls")]
fn replace_certificates(active: &http::Settings, new: &http::Settings) -> bool {
    active
        .certificates
        .as_ref()
        .zip(new.certificates.as_ref())
        .is_some_and(|(active, new)| active.replace(new))
}

#[cfg(not(feature = "tls"))]
const fn replace_certificates(_: &http::Settings, _: &http::Settings) -> bool {
    false
}

/// Leaves out certificates that came from a pipe, which can be read only once.
#[cfg(feature = "tls")]
fn without_piped_certificates(args: &AgentArgs) -> AgentArgs {
    let mut files = [&args.http_cert, &args.http_key, &args.http_ca].into_iter().flatten();
    if files.any(|file| file.exists() && !file.is_file() && !file.is_dir()) {
        tracing::warn!(target: TARGET, "certificates from a pipe cannot be reloaded");
        return AgentArgs { http_cert: None, ..args.clone() };
    }
    args.clone()
}

fn read_again(args: &AgentArgs) -> Result<(Settings, http::Settings), String> {
    #[cfg(feature = "tls")]
    let args = &without_piped_certificates(args);
    let files = [&args.config, &args.http_token_file, &args.http_read_token_file];
    let files = files.map(Option::as_deref);
    for file in files.into_iter().flatten() {
        check_file(file)?;
    }
    let settings = Settings::of(args).map_err(|error| error.to_string())?;
    let http = super::interface_settings(args).map_err(|error| error.to_string())?;
    Ok((settings, http))
}

/// Checks that `path` is a regular file. Reading a pipe again would yield an empty configuration.
fn check_file(path: &Path) -> Result<(), String> {
    match fs::metadata(path) {
        Ok(file) if file.is_file() => Ok(()),
        Ok(_) => Err(format!("{} is not a regular file and cannot be reloaded", path.display())),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

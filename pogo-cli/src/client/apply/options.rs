//! Command-line options of `pogo apply`.

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{ArgGroup, Args};

use crate::{
    client::{
        options::{DEFAULT_TIMEOUT, Target, batch_size},
        stored_state::StateDeletion,
    },
    text::{duration, option_name},
};

/// Options of `pogo apply`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("waiting").args(["rolling", "wait"]).multiple(true))]
pub(crate) struct ApplyArgs {
    /// Spec files or directories; use - for standard input
    #[arg(required_unless_present = "wait", value_name = "FILE|DIR")]
    paths: Vec<PathBuf>,
    /// Stop the children that the files do not define, except on-demand children and those of other sets.
    /// Finished jobs are remembered, so that they do not run again
    #[arg(long)]
    pub(super) prune: bool,
    #[command(flatten)]
    pub(super) deletion: StateDeletion,
    /// Print the planned changes, field by field, without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Put the children into this set, and limit --prune to it
    #[arg(long, value_name = "NAME", value_parser = option_name)]
    pub(super) set: Option<String>,
    /// Replace up to N children at a time, as far as their groups allow, and restore the previous specs if one fails
    #[arg(long, value_name = "N", value_parser = batch_size)]
    pub(super) rolling: Option<NonZeroUsize>,
    /// Wait up to this long for the children, or each batch of --rolling, to become healthy
    /// [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = wait, num_args = 0..=1, default_missing_value = "5m")]
    pub(super) wait: Option<Wait>,
    /// How long the children must stay healthy [default: 10s with --rolling, or longer to cover a
    /// second health check; with only --wait, 2s or until a temporary job finishes]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "waiting")]
    pub(super) healthy_for: Option<Duration>,
    #[command(flatten)]
    pub(super) target: Target,
}

/// The argument after `--wait`. The duration is optional, so it may be a spec file instead.
#[derive(Debug, Clone)]
pub(super) enum Wait {
    Timeout(Duration),
    Path(PathBuf),
}

impl ApplyArgs {
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let mut paths = self.paths.clone();
        if let Some(Wait::Path(path)) = &self.wait {
            paths.insert(0, path.clone());
        }
        paths
    }

    /// Returns whether the children that the files no longer define may be stopped although they have a stored state.
    pub(super) fn may_prune_states(&self) -> bool {
        self.prune || self.deletion.is_allowed()
    }

    pub(super) const fn timeout(&self) -> Duration {
        if let Some(Wait::Timeout(timeout)) = self.wait { timeout } else { DEFAULT_TIMEOUT }
    }
}

fn wait(text: &str) -> Result<Wait, String> {
    match duration(text) {
        Ok(timeout) => Ok(Wait::Timeout(timeout)),
        Err(_) if text == "-" || Path::new(text).exists() => Ok(Wait::Path(text.into())),
        Err(error) => Err(format!("there is no such file, and {error}")),
    }
}

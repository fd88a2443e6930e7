//! The directory for the files that Pogo keeps for a user.

use std::{env, path::PathBuf};

/// Returns `$XDG_STATE_HOME/pogo`, which defaults to `~/.local/state/pogo`. Returns `None` if the user has no home directory.
pub fn user_state_directory() -> Option<PathBuf> {
    let configured = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let default = env::home_dir().map(|home| home.join(".local/state"));
    let state = configured.into_iter().chain(default).find(|path| path.is_absolute())?;
    Some(state.join("pogo"))
}

//! Builds a program's environment.

use std::ffi::OsString;

use pogo::FencingToken;

use super::{Settings, user};

/// Environment variable that holds the fencing token of a strict program, in decimal.
const FENCING_TOKEN: &str = "POGO_FENCING_TOKEN";

/// Sets a program's environment: the agent's without `POGO_*` (which may hold the HTTP token), then
/// the user's variables, the child's `env` and the fencing token.
pub(super) fn set_environment(
    command: &mut tokio::process::Command,
    settings: &Settings,
    token: Option<FencingToken>,
) {
    let is_ours = |name: &OsString| name.to_string_lossy().starts_with("POGO_");
    command
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| !is_ours(name)))
        .envs(settings.user.as_deref().map(user::variables).unwrap_or_default())
        .envs(&settings.env)
        .envs(token.map(|token| (FENCING_TOKEN, token.get().to_string())));
}

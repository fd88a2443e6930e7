//! Builds a program's environment.

use std::{collections::BTreeMap, io};

use pogo::{ChildContext, ChildSpec};
use tokio::{process::Command, task::spawn_blocking};

use super::{
    Process, ScheduleState, Settings, SharedPolicy, inheritance::is_inherited,
    output_capture::OutputCapture,
};

/// Environment variable that holds the fencing token of a strict program, in decimal.
const FENCING_TOKEN: &str = "POGO_FENCING_TOKEN";
/// Environment variable that holds the index of a replica.
pub(super) const REPLICA_INDEX: &str = "POGO_REPLICA_INDEX";

/// The variables that one run of a program gets in addition to the agent's. They may be secrets,
/// so this type does not implement `Debug`.
#[cfg_attr(test, derive(Default))]
pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Checks that the member still allows the program, and reads its environment files. Warnings
    /// about them go to `capture`.
    pub(super) async fn load<S>(
        capture: &OutputCapture,
        settings: &Settings,
        cx: &ChildContext<S>,
        policy: &SharedPolicy,
    ) -> io::Result<Self> {
        let settings = settings.clone();
        let policy = policy.current();
        let load = spawn_blocking(move || -> io::Result<_> {
            policy.check(&settings).map_err(io::Error::other)?;
            let (mut variables, warnings) =
                policy.read_env_files(&settings).map_err(io::Error::other)?;
            variables.extend(settings.env);
            Ok((variables, warnings))
        });
        let (mut variables, warnings) = load.await??;
        for warning in &warnings {
            capture.warn(warning);
        }
        variables
            .extend(replica_index(cx.spec()).map(|it| (REPLICA_INDEX.to_owned(), it.to_string())));
        variables.extend(cx.token().map(|it| (FENCING_TOKEN.to_owned(), it.get().to_string())));
        Ok(Self(variables))
    }

    /// Gives `command` these variables and those that it inherits from the agent.
    pub(super) fn apply(&self, command: &mut Command) {
        command
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| is_inherited(&name.to_string_lossy())))
            .envs(&self.0);
    }
}

impl Process {
    /// Starts the program in a freshly loaded environment, and captures its output.
    pub(super) async fn start(
        capture: &OutputCapture,
        settings: &Settings,
        cx: &ChildContext<ScheduleState>,
        policy: &SharedPolicy,
    ) -> io::Result<Self> {
        let environment = Environment::load(capture, settings, cx, policy).await?;
        let mut process = Self::spawn(settings, &environment, cx).await?;
        process.capture(capture);
        Ok(process)
    }
}

/// Returns the child's index if it is a replica.
pub(super) fn replica_index(spec: &ChildSpec) -> Option<u32> {
    spec.labels.get(crate::text::REPLICA_INDEX)?.parse().ok()
}

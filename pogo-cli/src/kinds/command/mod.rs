//! The `command` kind: runs a program as an operating system process.
//!
//! Each member's settings list the programs that it allows. A spec cannot extend that list, because
//! anyone with access to the cluster can write specs. A member that allows no programs does not
//! offer the kind.
//!
//! A run ends only when all of the program's processes have exited; otherwise they could overlap
//! with a successor. On Linux, a shim process enforces this even if the agent is killed.

mod args;
#[cfg(target_os = "linux")]
mod cgroup;
mod continuous;
#[cfg(target_os = "linux")]
mod control_socket;
mod dotenv;
mod env_file;
mod environment;
mod error;
mod health;
mod inheritance;
#[cfg(target_os = "linux")]
mod orphans;
mod output_capture;
mod output_lines;
mod policy;
#[cfg(target_os = "linux")]
mod process;
#[cfg(not(target_os = "linux"))]
mod process_portable;
#[cfg(target_os = "linux")]
mod process_tree;
mod reexec;
#[cfg(target_os = "linux")]
mod run_lock;
mod schedule;
#[cfg(target_os = "linux")]
mod shim;
#[cfg(target_os = "linux")]
mod shim_protocol;
mod stop;
mod termination;
mod user;
mod variables;
#[cfg(target_os = "linux")]
mod watchdog;

pub(crate) use pogo::schedule::{Missed, Overlap, ScheduleState};
use pogo::{Child, ChildContext, ChildError, Exit, child::AllowList, http::Output};

pub(crate) use self::inheritance::withhold_credentials;
pub(crate) use self::output_capture::OUTPUT;
pub(crate) use self::policy::{AllowedVariables, Policy, SharedPolicy};
#[cfg(target_os = "linux")]
use self::process::Process;
#[cfg(not(target_os = "linux"))]
use self::process_portable::Process;
pub(crate) use self::reexec::run_helper;
pub(crate) use self::schedule::next_due_times;
pub use self::{args::Program, error::CommandError, policy::AllowedPrograms};
use self::{
    args::Settings,
    continuous::{DESCENDANTS_TIMEOUT, finish_expired, has_expired},
    environment::Environment,
    error::DeadlineExpired,
};

/// The `command` kind, configured with the programs that this member allows.
#[derive(Debug, Clone)]
pub struct Command {
    policy: SharedPolicy,
    /// The buffer that captures program output.
    output: Output,
}

impl Command {
    /// Creates the kind. Returns `None` if no programs are allowed.
    pub fn new(allowed: AllowedPrograms, output: Output) -> Option<Self> {
        let is_offered = !allowed.0.is_empty();
        let policy = SharedPolicy::new(Policy { programs: allowed, ..Policy::default() });
        is_offered.then(|| Self::with_policy(policy, output))
    }

    /// Creates the kind with a policy that can be replaced later.
    pub(crate) const fn with_policy(policy: SharedPolicy, output: Output) -> Self {
        Self { policy, output }
    }
}

impl Child for Command {
    const KIND: &'static str = "command";
    type Args = Program;
    type State = ScheduleState;

    fn allow_list(&self) -> Option<AllowList> {
        Some(
            AllowList::new("program", self.policy.current().programs.0.iter().cloned())
                .hide_kind_if_empty(),
        )
    }

    fn accepts(&self, Program(settings): &Program) -> Result<(), ChildError> {
        let policy = self.policy.current();
        policy.check(settings)?;
        Ok(policy.read_env_files(settings).map(drop)?)
    }

    #[expect(clippy::renamed_function_params, reason = "the name is more specific")]
    async fn run(&self, program: Program, cx: ChildContext<ScheduleState>) -> Exit {
        let Program(settings) = program;
        if let Some(schedule) = schedule::parse(&settings)? {
            return schedule::run(self, schedule, &settings, &cx).await;
        }
        continuous::run(&settings, &self.output, &cx, &self.policy).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn program_that_cannot_be_run_here_is_refused_with_the_reason() {
        let programs = ["/bin/sh", "/no/such/program", "/"].map(str::to_owned);
        let command =
            Command::new(AllowedPrograms::try_from(programs.to_vec()).unwrap(), Output::default())
                .unwrap();
        let accepts = |program: &str| {
            let program = serde_json::from_value(json!({"program": program})).unwrap();
            command.accepts(&program).map_err(|error| error.to_string())
        };
        assert_eq!(accepts("/bin/sh"), Ok(()));
        assert!(accepts("/no/such/program").unwrap_err().contains("No such file"));
        assert!(accepts("/").unwrap_err().contains("not an executable file"));
        assert!(accepts("/bin/other").unwrap_err().contains("[command]"));
    }

    #[test]
    fn kind_is_offered_only_if_a_program_is_allowed() {
        assert!(Command::new(AllowedPrograms::default(), Output::default()).is_none());
        let allowed = AllowedPrograms::try_from(vec!["/bin/true".to_owned()]).unwrap();
        assert!(Command::new(allowed, Output::default()).is_some());
        assert!(AllowedPrograms::try_from(vec!["true".to_owned()]).is_err());
    }
}

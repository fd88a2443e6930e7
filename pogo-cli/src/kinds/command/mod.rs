//! The `command` kind: runs a program as an operating system process.
//!
//! Each member's settings list the programs that it allows. A spec cannot extend that list, because
//! anyone with access to the cluster can write specs. A member that allows no programs does not
//! offer the kind.
//!
//! A run ends only when all of the program's processes have exited; otherwise they could overlap
//! with a successor. On Linux, a shim process enforces this even if the agent is killed.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod control_socket;
mod cron;
#[cfg(target_os = "linux")]
mod orphans;
mod output_capture;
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
mod schedule_state;
#[cfg(target_os = "linux")]
mod shim;
#[cfg(target_os = "linux")]
mod shim_protocol;
mod user;
#[cfg(target_os = "linux")]
mod watchdog;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    path::Path,
    time::Duration,
};

use pogo::{
    Child, ChildContext, ChildError, Exit, FencingToken, Only, Shutdown,
    http::{Output, Pen},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

pub(crate) use self::output_capture::OUTPUT;
#[cfg(target_os = "linux")]
use self::process::Process;
#[cfg(not(target_os = "linux"))]
use self::process_portable::Process;
use self::{
    output_capture::OutputCapture,
    schedule::{ScheduleOptions, Scheduler},
};
pub use self::{
    reexec::run_helper,
    schedule::{Missed, Overlap, ScheduleMetrics, Tally},
    schedule_state::ScheduleState,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `ScheduleState`")]
pub type Memory = ScheduleState;
#[doc(hidden)]
#[deprecated(note = "renamed to `ScheduleMetrics`")]
pub type Punctuality = ScheduleMetrics;
#[doc(hidden)]
pub use self::reexec::run_helper as play_part;

/// How long descendants may take to exit after the program itself has exited.
const DESCENDANTS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a run whose deadline has expired waits for the supervisor's own stop request.
const STOP_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Environment variable that holds the fencing token of a strict program, in decimal.
const FENCING_TOKEN: &str = "POGO_FENCING_TOKEN";

/// The shim stopped the program at its deadline. The exit status then says nothing about whether the work is complete.
#[derive(Debug, thiserror::Error)]
#[error("stopped because the agent did not renew its lease or quorum in time")]
struct DeadlineExpired;

/// The `command` kind, configured with the programs that this member allows.
#[derive(Debug, Clone)]
pub struct Command {
    allowed: AllowedPrograms,
    /// The buffer that captures program output.
    output: Output,
    punctuality: ScheduleMetrics,
}

/// Programs that a member may run, by absolute path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct AllowedPrograms(BTreeSet<String>);

/// The validated arguments of a `command` child: the program and how to run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Settings", into = "Settings")]
pub struct Program(Settings);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    program: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    env: BTreeMap<String, String>,
    /// Working directory. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dir: Option<String>,
    /// User to run as. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timezone: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missed: Option<Missed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    overlap: Option<Overlap>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_limit: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry: Option<bool>,
}

impl Settings {
    /// Returns the schedule settings, or `None` for a program that runs continuously.
    fn plan(&self) -> Option<ScheduleOptions> {
        Some(ScheduleOptions {
            schedule: self.schedule.clone()?,
            timezone: self.timezone.clone(),
            missed: self.missed.unwrap_or_default(),
            overlap: self.overlap.unwrap_or_default(),
            time_limit: self.time_limit.clone(),
            retry: self.retry.unwrap_or_default(),
        })
    }

    /// Returns the name of a setting that requires `schedule` but was given without it.
    fn stray(&self) -> Option<&'static str> {
        let given = [
            ("timezone", self.timezone.is_some()),
            ("missed", self.missed.is_some()),
            ("overlap", self.overlap.is_some()),
            ("time_limit", self.time_limit.is_some()),
            ("retry", self.retry.is_some()),
        ];
        let stray = given.into_iter().find_map(|(name, is_given)| is_given.then_some(name));
        stray.filter(|_| self.schedule.is_none())
    }
}

/// The reason why a `command` child's arguments are invalid or cannot be used on this member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The program path is not absolute.
    #[error("program {0:?} is not an absolute path: use a path such as \"/usr/bin/env\"")]
    Relative(String),
    /// A string contains a NUL character, which cannot be passed to a process.
    #[error("{0:?} contains a NUL character, which cannot be passed to a process")]
    Nul(String),
    /// An environment variable has an invalid name or controls the dynamic loader.
    #[error(
        "variable {0:?} cannot be set (invalid name or dynamic loader variable): remove it from `env`"
    )]
    Variable(String),
    /// The schedule, time zone or time limit is invalid.
    #[error("{0}")]
    Schedule(String),
    /// A setting that requires `schedule` was given without it.
    #[error("`{0}` requires `schedule`: add a schedule or remove `{0}`")]
    Stray(&'static str),
    /// The working directory is not an absolute path.
    #[error("`dir` {0:?} is not an absolute path: use a path such as \"/var/tmp\"")]
    Folder(String),
    /// This member does not allow the program.
    #[error("this member does not allow {0:?}: add it to `allow` in [command] of its settings")]
    NotAllowed(String),
    /// This member allows the program but cannot run it.
    #[error("this member cannot run {program:?}: {reason}")]
    NotThere {
        /// The program's path.
        program: String,
        /// The reason, such as a missing file, directory or user.
        reason: String,
    },
}

impl Command {
    /// Creates the kind. Returns `None` if no programs are allowed.
    pub fn new(allowed: AllowedPrograms, output: Output) -> Option<Self> {
        let punctuality = ScheduleMetrics::default();
        (!allowed.0.is_empty()).then_some(Self { allowed, output, punctuality })
    }

    /// Returns a handle to the metrics of scheduled runs.
    pub fn punctuality(&self) -> ScheduleMetrics {
        self.punctuality.clone()
    }
}

impl Child for Command {
    const KIND: &'static str = "command";
    type Args = Program;
    type State = ScheduleState;

    fn only(&self) -> Option<Only> {
        Some(Only::new("program", self.allowed.0.iter().cloned()))
    }

    fn accepts(&self, Program(settings): &Program) -> Result<(), ChildError> {
        let program = settings.program.clone();
        if !self.allowed.0.contains(&program) {
            return Err(CommandError::NotAllowed(program).into());
        }
        let refuse = |reason: String| {
            let program = program.clone();
            CommandError::NotThere { program, reason }
        };
        find(&program).map_err(|error| refuse(error.to_string()))?;
        if let Some(dir) = settings.dir.as_ref().filter(|dir| !Path::new(dir).is_dir()) {
            return Err(refuse(format!("`dir` {dir:?} is not a directory")).into());
        }
        Ok(settings.user.as_deref().map_or(Ok(()), user::check).map_err(refuse)?)
    }

    #[expect(clippy::renamed_function_params, reason = "the name is more specific")]
    async fn run(&self, program: Program, cx: ChildContext<ScheduleState>) -> Exit {
        self.accepts(&program)?;
        let Program(settings) = program;
        if let Some(plan) = &settings.plan() {
            let (output, punctuality) = (&self.output, &self.punctuality);
            return Scheduler { settings: &settings, plan, output, punctuality, cx }.run().await;
        }
        let capture = OutputCapture::new(&self.output, &cx);
        let mut process = Process::start(&capture, &settings, &cx).await?;
        capture.write(Pen::Pogo, "started".to_owned());
        cx.ready();
        let ended = tokio::select! {
            exit = process.exit() => Some(exit),
            _ = cx.stopping() => None,
        };
        if ended.as_ref().is_some_and(has_expired) {
            return finish_expired(process, &capture, &cx).await;
        }
        process.terminate();
        if let Some(exit) = ended {
            // Processes that take longer are killed when `process` is dropped.
            drop(timeout(DESCENDANTS_TIMEOUT, process.gone()).await);
            let how =
                exit.as_ref().map_or_else(ToString::to_string, |()| "exit status: 0".to_owned());
            capture.write(Pen::Pogo, format!("ended: {how}"));
            return exit;
        }
        // The stop was requested, so any exit status is a success. If the grace period ends first,
        // this future is dropped, which kills all remaining processes.
        process.gone().await;
        capture.write(Pen::Pogo, "stopped on request".to_owned());
        Ok(())
    }
}

/// Returns true if the shim is stopping the program because its deadline has passed.
fn has_expired(exit: &Exit) -> bool {
    exit.as_ref().is_err_and(|error| error.is::<DeadlineExpired>())
}

/// Ends a run whose program is being stopped by its shim.
///
/// The supervisor normally notices the same expiry and stops the run, which is not a failure. If the lease or quorum
/// was renewed at the last moment, the run fails instead, so that its restart policy applies.
async fn finish_expired(
    mut process: Process,
    capture: &OutputCapture,
    cx: &ChildContext<ScheduleState>,
) -> Exit {
    capture.write(Pen::Pogo, DeadlineExpired.to_string());
    let grace =
        if let Shutdown::Grace(grace) = cx.spec().shutdown { grace } else { DESCENDANTS_TIMEOUT };
    drop(timeout(grace, process.gone()).await);
    drop(process);
    timeout(STOP_REQUEST_TIMEOUT, cx.stopping()).await.map_err(|_elapsed| DeadlineExpired)?;
    Ok(())
}

impl TryFrom<Settings> for Program {
    type Error = CommandError;

    fn try_from(settings: Settings) -> Result<Self, CommandError> {
        check_program(&settings.program)?;
        if let Some(setting) = settings.stray() {
            return Err(CommandError::Stray(setting));
        }
        if let Some(plan) = settings.plan() {
            plan.check().map_err(CommandError::Schedule)?;
        }
        if let Some(dir) = settings.dir.as_ref().filter(|dir| !Path::new(dir).is_absolute()) {
            return Err(CommandError::Folder(dir.clone()));
        }
        let others = settings.dir.iter().chain(&settings.user);
        let values = settings.args.iter().chain(settings.env.values()).chain(others);
        if let Some(text) = values.into_iter().find(|text| text.contains('\0')) {
            return Err(CommandError::Nul(text.clone()));
        }
        // Dynamic loader variables could inject arbitrary code into an allowed program.
        let is_loader_variable = |name: &str| name.starts_with("LD_") || name.starts_with("DYLD_");
        let is_bad = |name: &&String| {
            name.is_empty() || name.contains(['=', '\0']) || is_loader_variable(name)
        };
        match settings.env.keys().find(is_bad) {
            Some(name) => Err(CommandError::Variable(name.clone())),
            None => Ok(Self(settings)),
        }
    }
}

impl From<Program> for Settings {
    fn from(Program(settings): Program) -> Self {
        settings
    }
}

impl TryFrom<Vec<String>> for AllowedPrograms {
    type Error = CommandError;

    fn try_from(programs: Vec<String>) -> Result<Self, CommandError> {
        programs.iter().try_for_each(|program| check_program(program))?;
        Ok(Self(programs.into_iter().collect()))
    }
}

/// Checks that `program` is an executable file.
fn find(program: &str) -> io::Result<()> {
    let file = fs::metadata(program)?;
    #[cfg(unix)]
    let can_run = std::os::unix::fs::MetadataExt::mode(&file) & 0o111 != 0;
    #[cfg(not(unix))]
    let can_run = true;
    if file.is_file() && can_run { Ok(()) } else { Err(io::Error::other("not an executable file")) }
}

/// Sets a program's environment: the agent's without `POGO_*` (which may hold the HTTP token), then
/// the user's variables, the child's `env` and the fencing token.
fn set_environment(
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

fn check_program(program: &str) -> Result<(), CommandError> {
    if program.contains('\0') {
        return Err(CommandError::Nul(program.to_owned()));
    }
    if Path::new(program).is_absolute() {
        Ok(())
    } else {
        Err(CommandError::Relative(program.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn refusal(args: Value) -> String {
        serde_json::from_value::<Program>(args).unwrap_err().to_string()
    }

    #[test]
    fn args_are_read_as_they_are_written() {
        let args = json!({"program": "/bin/x", "args": ["-a", ""], "env": {"LANG": "C"}});
        let program: Program = serde_json::from_value(args.clone()).unwrap();
        assert_eq!(serde_json::to_value(program).unwrap(), args);
        let least = json!({"program": "/bin/x"});
        let program: Program = serde_json::from_value(least.clone()).unwrap();
        assert_eq!(serde_json::to_value(program).unwrap(), least);
    }

    #[test]
    fn invalid_args_are_rejected() {
        assert!(refusal(json!({"program": "env"})).contains("not an absolute path"));
        assert!(refusal(json!({"args": []})).contains("program"));
        assert!(refusal(json!({"program": "/b", "cwd": "/"})).contains("unknown field `cwd`"));
        assert!(refusal(json!({"program": "/b", "args": ["a\0"]})).contains("NUL"));
        let text = refusal(json!({"program": "/b", "overlap": "wait"}));
        assert!(text.contains("`overlap` requires `schedule`"), "{text}");
        assert!(refusal(json!({"program": "/b", "schedule": "soon"})).contains("0 3 * * *"));
        assert!(refusal(json!({"program": "/b", "dir": "tmp"})).contains("/var/tmp"));
        let text = refusal(json!({"program": "/b", "schedule": "@daily", "time_limit": "5"}));
        assert!(text.contains("`time_limit`"), "{text}");
        for name in ["LD_PRELOAD", "DYLD_INSERT_LIBRARIES", "", "A=B"] {
            let text = refusal(json!({"program": "/b", "env": {name: "x"}}));
            assert!(text.contains("cannot be set"), "{text}");
        }
    }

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
    fn kind_is_offered_only_where_a_program_is_allowed() {
        assert!(Command::new(AllowedPrograms::default(), Output::default()).is_none());
        let allowed = AllowedPrograms::try_from(vec!["/bin/true".to_owned()]).unwrap();
        assert!(Command::new(allowed, Output::default()).is_some());
        assert!(AllowedPrograms::try_from(vec!["true".to_owned()]).is_err());
    }
}

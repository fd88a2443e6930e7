//! Errors of the `command` kind.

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
    /// An environment variable has an invalid name or can inject code into a program.
    #[error("variable {:?} cannot be set, because {}", .0, super::variables::why_forbidden(.0, "`env`"))]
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
    /// This member does not allow specs to set the variable.
    #[error(
        "this member does not allow the variable {0:?}: add it to `allow_env` in [command] of its settings, or set it in an environment file"
    )]
    VariableNotAllowed(String),
    /// The variable's value loads code, and this member does not list the variable.
    #[error(
        "the value of {0:?} can load other code: set it in an environment file, or allow it in [command] of this member's settings, as in `allow_env = [\"*\", {0:?}]`"
    )]
    VariableLoadsCode(String),
    /// An environment file is not allowed, unreadable or invalid.
    #[error("cannot use the environment file {file:?}: {reason}")]
    EnvFile {
        /// The file's path.
        file: String,
        /// The reason, which never contains a value from the file.
        reason: String,
    },
    /// The health check is invalid.
    #[error("invalid `health`: {0}")]
    Health(String),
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

/// The shim stopped the program at its deadline. The exit status then says nothing about whether the work is complete.
#[derive(Debug, thiserror::Error)]
#[error("stopped because the agent did not renew its lease or quorum in time")]
pub(super) struct DeadlineExpired;

//! The programs, variables and environment files that this member allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use serde::Deserialize;

use super::{
    CommandError, Settings, args::check_program, env_file, environment::REPLICA_INDEX,
    schedule::DUE, user, variables,
};

/// The `[command]` table of a member's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) programs: AllowedPrograms,
    pub(crate) variables: AllowedVariables,
    pub(crate) env_dirs: Vec<PathBuf>,
}

impl Policy {
    /// Checks that this member allows and can run the program and its health check.
    pub(super) fn check(&self, settings: &Settings) -> Result<(), CommandError> {
        let refuse =
            |program: &str, reason| CommandError::NotThere { program: program.to_owned(), reason };
        let health = settings.health.as_ref().and_then(|health| health.program.as_ref());
        for program in std::iter::once(&settings.program).chain(health) {
            if !self.programs.0.contains(program) {
                return Err(CommandError::NotAllowed(program.clone()));
            }
            find(program).map_err(|error| refuse(program, error.to_string()))?;
        }
        settings.env.iter().try_for_each(|(name, value)| self.variables.check(name, value))?;
        if let Some(dir) = settings.dir.as_ref().filter(|dir| !Path::new(dir).is_dir()) {
            return Err(refuse(&settings.program, format!("`dir` {dir:?} is not a directory")));
        }
        settings
            .user
            .as_deref()
            .map_or(Ok(()), user::check)
            .map_err(|it| refuse(&settings.program, it))
    }

    /// Returns the variables of the program's user and environment files, and warnings about the
    /// files. Later files override earlier ones.
    pub(super) fn read_env_files(
        &self,
        settings: &Settings,
    ) -> Result<(BTreeMap<String, String>, Vec<String>), CommandError> {
        let of_user = settings.user.iter().flat_map(|name| user::variables(name));
        let mut variables = of_user.map(|(name, value)| (name.to_owned(), value)).collect();
        let mut warnings = Vec::new();
        for file in &settings.env_files {
            let doubts = env_file::read(Path::new(file), &self.env_dirs)
                .and_then(|text| env_file::parse(&text, settings.env_file_syntax, &mut variables))
                .map_err(|reason| CommandError::EnvFile { file: file.clone(), reason })?;
            warnings.extend(doubts.iter().map(|doubt| {
                format!(
                    "{file}: {doubt}; correct the file, or set `env_file_syntax` to `dotenv` or `literal`"
                )
            }));
        }
        Ok((variables, warnings))
    }
}

/// A handle to the member's current policy, which a reload replaces.
#[derive(Debug, Clone)]
pub(crate) struct SharedPolicy(Arc<RwLock<Arc<Policy>>>);

impl SharedPolicy {
    pub(crate) fn new(policy: Policy) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(policy))))
    }

    pub(crate) fn current(&self) -> Arc<Policy> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set(&self, policy: impl Into<Arc<Policy>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = policy.into();
    }
}

/// The variables that specs may set on this member.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "BTreeSet<String>")]
pub(crate) struct AllowedVariables(BTreeSet<String>);

impl AllowedVariables {
    /// The entry that stands for every variable that is not restricted.
    const ORDINARY: &str = "*";

    fn check(&self, name: &str, value: &str) -> Result<(), CommandError> {
        if matches!(name, DUE | REPLICA_INDEX) || self.0.contains(name) {
            return Ok(());
        }
        if variables::is_restricted(name, value) {
            return Err(CommandError::VariableLoadsCode(name.to_owned()));
        }
        if !self.0.contains(Self::ORDINARY) {
            return Err(CommandError::VariableNotAllowed(name.to_owned()));
        }
        Ok(())
    }
}

impl Default for AllowedVariables {
    fn default() -> Self {
        Self([Self::ORDINARY.to_owned()].into())
    }
}

impl TryFrom<BTreeSet<String>> for AllowedVariables {
    type Error = String;

    fn try_from(names: BTreeSet<String>) -> Result<Self, String> {
        for name in &names {
            if variables::is_forbidden(name) {
                return Err(format!(
                    "{name:?} cannot be allowed, because {}",
                    variables::why_forbidden(name, "`allow_env`")
                ));
            }
            if name.contains('*') && name != Self::ORDINARY {
                return Err(format!("{name:?} is a pattern: list each name in `allow_env`"));
            }
        }
        Ok(Self(names))
    }
}

/// Programs that a member may run, by absolute path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct AllowedPrograms(pub(super) BTreeSet<String>);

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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn restricted_variables_must_be_listed_by_name() {
        let allows = |list: AllowedVariables| {
            ["PORT", "OTHER", "NODE_OPTIONS", REPLICA_INDEX]
                .map(|it| list.check(it, "-r x").is_ok())
        };
        assert_eq!(allows(AllowedVariables::default()), [true, true, false, true]);
        assert_eq!(allows(from_value(json!([])).unwrap()), [false, false, false, true]);
        assert_eq!(allows(from_value(json!(["PORT"])).unwrap()), [true, false, false, true]);
        assert_eq!(allows(from_value(json!(["*", "NODE_OPTIONS"])).unwrap()), [true; 4]);
        for name in ["BASH_ENV", "APP_*", ""] {
            from_value::<AllowedVariables>(json!([name])).unwrap_err();
        }
    }

    #[test]
    fn health_check_program_must_be_allowed() {
        let policy =
            Policy { programs: from_value(json!(["/bin/sh"])).unwrap(), ..Policy::default() };
        let settings =
            from_value(json!({"program": "/bin/sh", "health": {"program": "/bin/ls"}})).unwrap();
        assert_eq!(policy.check(&settings), Err(CommandError::NotAllowed("/bin/ls".to_owned())));
    }
}

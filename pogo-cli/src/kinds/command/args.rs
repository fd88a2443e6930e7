//! The arguments of a `command` child, and the checks that do not depend on the member.

use std::{collections::BTreeMap, path::Path};

use serde::{Deserialize, Serialize};

use super::{CommandError, Missed, Overlap, schedule};

/// The validated arguments of a `command` child: the program and how to run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Settings", into = "Settings")]
pub struct Program(pub(super) Settings);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) program: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) args: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) env: BTreeMap<String, String>,
    /// Working directory. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) dir: Option<String>,
    /// User to run as. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) schedule: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) timezone: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missed: Option<Missed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) overlap: Option<Overlap>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) time_limit: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) retry: Option<bool>,
}

impl Settings {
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

impl TryFrom<Settings> for Program {
    type Error = CommandError;

    fn try_from(settings: Settings) -> Result<Self, CommandError> {
        check_program(&settings.program)?;
        if let Some(setting) = settings.stray() {
            return Err(CommandError::Stray(setting));
        }
        schedule::parse(&settings).map_err(CommandError::Schedule)?;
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

pub(super) fn check_program(program: &str) -> Result<(), CommandError> {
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
}

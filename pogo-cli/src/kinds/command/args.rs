//! The arguments of a `command` child, and the checks that do not depend on the member.

use std::{
    collections::BTreeMap,
    path::{Component, Path},
};

use pogo_http::redaction::REDACTED;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;

use super::{
    CommandError, Missed, Overlap,
    env_file::Syntax,
    health::HealthCheck,
    schedule,
    stop::{Stop, StopSignal, StopTarget},
    variables,
};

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
    #[serde(default, deserialize_with = "env", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) env: BTreeMap<String, String>,
    /// Files on the member that contain further variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) env_files: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) env_file_syntax: Option<Syntax>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) health: Option<Box<HealthCheck>>,
    /// Working directory. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) dir: Option<String>,
    /// User to run as. Defaults to the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stop_signal: Option<StopSignal>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stop_target: Option<StopTarget>,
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
    pub(super) fn stop(&self) -> Stop {
        Stop {
            signal: self.stop_signal.unwrap_or_default(),
            target: self.stop_target.unwrap_or_default(),
        }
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
        let values = settings.args.iter().chain(&settings.env_files).chain(others);
        if let Some(text) = values.into_iter().find(|text| text.contains('\0')) {
            return Err(CommandError::Nul(text.clone()));
        }
        settings.env_files.iter().try_for_each(|file| check_env_file(file))?;
        if let Some(health) = &settings.health {
            if settings.schedule.is_some() {
                let reason = "a scheduled program cannot have a health check: use `time_limit`";
                return Err(CommandError::Health(reason.to_owned()));
            }
            health.resolve(0)?;
        }
        match settings.env.keys().find(|name| variables::is_forbidden(name)) {
            Some(name) => Err(CommandError::Variable(name.clone())),
            None => Ok(Self(settings)),
        }
    }
}

/// Deserializes `env`. Errors never quote a value, because they appear in a child's status.
fn env<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let Value::Object(variables) = Value::deserialize(deserializer)? else {
        return Err(D::Error::custom("`env` must be a map from names to strings"));
    };
    let variable = |(name, value): (String, Value)| {
        let problem = match value.as_str() {
            _ if name.contains('=') => {
                return Err(D::Error::custom("a variable with `=` in its name cannot be set"));
            }
            None => "must be a string: put it in quotes",
            Some(REDACTED) => "is redacted: export the spec again with the full-access token",
            Some(text) if text.contains('\0') => "contains a NUL character",
            Some(text) => return Ok((name, text.to_owned())),
        };
        Err(D::Error::custom(format_args!("the value of {name:?} in `env` {problem}")))
    };
    variables.into_iter().map(variable).collect()
}

fn check_env_file(file: &str) -> Result<(), CommandError> {
    let path = Path::new(file);
    if path.is_absolute() && path.components().all(|it| it != Component::ParentDir) {
        return Ok(());
    }
    Err(CommandError::EnvFile {
        file: file.to_owned(),
        reason: "use an absolute path without `..`".to_owned(),
    })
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
    use serde_json::json;

    use super::*;

    fn refusal(args: Value) -> String {
        serde_json::from_value::<Program>(args).unwrap_err().to_string()
    }

    #[test]
    fn args_round_trip_through_json() {
        let args = json!({"program": "/bin/x", "args": ["-a", ""], "env": {"LANG": "C"}});
        let program: Program = serde_json::from_value(args.clone()).unwrap();
        assert_eq!(serde_json::to_value(program).unwrap(), args);
        let least = json!({"program": "/bin/x"});
        let program: Program = serde_json::from_value(least.clone()).unwrap();
        assert_eq!(serde_json::to_value(program).unwrap(), least);
    }

    #[test]
    fn errors_never_quote_a_value_of_env() {
        for env in
            [json!({"A": 4711}), json!({"A": "4711\0"}), json!("A=4711"), json!({"A=4711": ""})]
        {
            let text = refusal(json!({"program": "/b", "env": env}));
            assert!(!text.contains("4711"), "{text}");
        }
        assert!(refusal(json!({"program": "/b", "env": {"A": REDACTED}})).contains("redacted"));
    }

    #[test]
    fn invalid_health_checks_and_environment_files_are_rejected() {
        for file in ["a.env", "/etc/pogo/../a.env"] {
            assert!(refusal(json!({"program": "/b", "env_files": [file]})).contains("absolute"));
        }
        for (health, reason) in [
            (json!({}), "exactly one"),
            (json!({"tcp": "a:1", "program": "/c"}), "exactly one"),
            (json!({"tcp": "a"}), "host:port"),
            (json!({"http": "https://a"}), "HTTPS"),
            (json!({"program": "c"}), "absolute"),
            (json!({"program": "/c", "port_step": 1}), "`port_step` requires"),
            (json!({"tcp": "a:1", "args": ["x"]}), "`args` requires"),
            (json!({"tcp": "a:1", "expect_status": 200}), "`expect_status` requires"),
            (json!({"tcp": "a:1", "interval": "0s"}), "zero"),
            (json!({"tcp": "a:1", "start_period": "25h"}), "24h"),
            (json!({"tcp": "a:1", "failure_threshold": 0}), "1 to 100"),
            (json!({"tcp": "a:1", "retries": 3}), "`failure_threshold`"),
        ] {
            let text = refusal(json!({"program": "/b", "health": health}));
            assert!(text.contains(reason), "{text}");
        }
        let text =
            refusal(json!({"program": "/b", "schedule": "@daily", "health": {"tcp": "a:1"}}));
        assert!(text.contains("`time_limit`"), "{text}");
    }

    #[test]
    fn stop_signal_is_parsed_with_or_without_the_sig_prefix() {
        for name in ["SIGQUIT", "QUIT", "quit"] {
            let args = json!({"program": "/b", "stop_signal": name});
            let Program(settings) = serde_json::from_value(args).unwrap();
            assert_eq!(settings.stop(), Stop { signal: StopSignal::Quit, target: StopTarget::All });
        }
        for signal in [json!("SIGSTOP"), json!(3)] {
            assert!(refusal(json!({"program": "/b", "stop_signal": signal})).contains("SIGTERM"));
        }
        assert!(refusal(json!({"program": "/b", "stop_target": "first"})).contains("`main`"));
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
        for name in ["LD_PRELOAD", "DYLD_INSERT_LIBRARIES", "BASH_ENV", "BASH_FUNC_ls%%", "", "A=B"]
        {
            let text = refusal(json!({"program": "/b", "env": {name: "x"}}));
            assert!(text.contains("cannot be set"), "{text}");
        }
    }

    #[test]
    fn forbidden_variable_is_refused_with_one_cause_and_its_remedy() {
        for (name, expected, other) in
            [("LD_LIBRARY_PATH", "wrapper script", "invalid"), ("", "invalid", "inject")]
        {
            let args = json!({"program": "/b", "env": {name: "x"}});
            let text = refusal(args);
            assert!(text.contains(expected) && !text.contains(other), "{text}");
        }
    }
}

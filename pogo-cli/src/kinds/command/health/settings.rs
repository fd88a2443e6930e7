//! The `health` table of a program's arguments.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::timing::Timing;
use crate::{
    kinds::{
        command::{CommandError, args::check_program},
        service_monitor::{Period, Service, ServiceError, Target, check_status},
    },
    text,
};

/// The text that is replaced with a replica's index.
const INDEX_PLACEHOLDER: &str = "${POGO_REPLICA_INDEX}";
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);
const START_PERIOD: Duration = Duration::from_secs(20);
const FAILURE_THRESHOLD: u32 = 3;
const MAX_DURATION: Duration = Duration::from_hours(24);

/// A health check as written in a spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with the key `http`, `tcp` or `program`")]
pub(in crate::kinds::command) struct HealthCheck {
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expect_status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tcp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port_step: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::kinds::command) program: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<Period>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<Period>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_threshold: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_period: Option<String>,
}

/// A valid health check for one replica.
#[derive(Debug)]
pub(in crate::kinds::command) struct Check {
    pub(super) method: Method,
    pub(super) timing: Timing,
}

#[derive(Debug)]
pub(super) enum Method {
    Probe(Service),
    Program { program: String, args: Vec<String> },
}

impl HealthCheck {
    /// Validates the settings, and returns the check for the replica with this index.
    pub(in crate::kinds::command) fn resolve(&self, index: u32) -> Result<Check, CommandError> {
        let timing = self.timing().map_err(CommandError::Health)?;
        let method = self
            .method(index, timing.timeout)
            .map_err(|it| CommandError::Health(it.to_string()))?;
        Ok(Check { method, timing })
    }

    fn timing(&self) -> Result<Timing, String> {
        let start_period = self.start_period.as_deref().map_or(Ok(START_PERIOD), text::duration);
        let timing = Timing {
            interval: self.interval.map_or(INTERVAL, |it| it.0),
            timeout: self.timeout.map_or(TIMEOUT, |it| it.0),
            failure_threshold: self.failure_threshold.unwrap_or(FAILURE_THRESHOLD),
            start_period: start_period.map_err(|error| format!("`start_period`: {error}"))?,
        };
        if timing.interval.max(timing.timeout).max(timing.start_period) > MAX_DURATION {
            return Err("`interval`, `timeout` and `start_period` must not exceed 24h".to_owned());
        }
        if !(1..=100).contains(&timing.failure_threshold) {
            return Err("`failure_threshold` must be from 1 to 100".to_owned());
        }
        Ok(timing)
    }

    fn method(&self, index: u32, timeout: Duration) -> Result<Method, Box<dyn std::error::Error>> {
        let expand = |text: &String| text.replace(INDEX_PLACEHOLDER, &index.to_string());
        let target = match (&self.http, &self.tcp, &self.program) {
            (None, ..) if self.expect_status.is_some() => {
                return Err("`expect_status` requires `http`".into());
            }
            (.., None) if !self.args.is_empty() => return Err("`args` requires `program`".into()),
            (None, None, _) if self.port_step.is_some() => {
                return Err("`port_step` requires `http` or `tcp`".into());
            }
            (Some(url), None, None) => {
                Target::http(&expand(url), self.expect_status.map(check_status).transpose()?)?
            }
            (None, Some(address), None) => Target::tcp(&expand(address))?,
            (None, None, Some(program)) => {
                check_program(program)?;
                if let Some(text) = self.args.iter().find(|text| text.contains('\0')) {
                    return Err(CommandError::Nul(text.clone()).into());
                }
                return Ok(Method::Program {
                    program: program.clone(),
                    args: self.args.iter().map(expand).collect(),
                });
            }
            _ => return Err("set exactly one of `http`, `tcp` and `program`".into()),
        };
        let target = match self.port_step {
            Some(step) => add_to_port(&target, u64::from(step) * u64::from(index))?,
            None => target,
        };
        Ok(Method::Probe(Service::new("health", target)?.timeout(timeout)))
    }
}

fn add_to_port(target: &Target, offset: u64) -> Result<Target, ServiceError> {
    match target {
        Target::Tcp(address) => {
            let (host, port) = address.rsplit_once(':').unwrap_or_default();
            Target::tcp(&format!("{host}:{}", port.parse::<u64>().unwrap_or_default() + offset))
        }
        Target::Http { url, expect_status } => {
            let host = url.host().unwrap_or_default();
            let port = u64::from(url.port_u16().unwrap_or(80)) + offset;
            let path = url.path_and_query().map_or("/", |it| it.as_str());
            Target::http(&format!("http://{host}:{port}{path}"), *expect_status)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of_replica_12(health: Value) -> Result<String, CommandError> {
        Ok(match serde_json::from_value::<HealthCheck>(health).unwrap().resolve(12)?.method {
            Method::Probe(service) => service.target().to_string(),
            Method::Program { args, .. } => args.concat(),
        })
    }

    #[test]
    fn each_replica_has_its_own_target() {
        for (health, target) in [
            (json!({"tcp": "[::1]:8000", "port_step": 1}), "tcp [::1]:8012"),
            (json!({"http": "http://[::1]:8000/a?b", "port_step": 10}), "http://[::1]:8120/a?b"),
            (json!({"http": "http://a:80${POGO_REPLICA_INDEX}/"}), "http://a:8012/"),
            (json!({"program": "/c", "args": ["${POGO_REPLICA_INDEX}.sock"]}), "12.sock"),
        ] {
            assert_eq!(of_replica_12(health).unwrap(), target);
        }
        of_replica_12(json!({"tcp": "a:65530", "port_step": 1})).unwrap_err();
        of_replica_12(json!({"http": "http://a:65530", "port_step": 1})).unwrap_err();
    }
}

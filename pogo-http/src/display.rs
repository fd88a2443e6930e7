//! Short, human-readable formatting of child statuses and times.

use std::time::{Duration, SystemTime};

use pogo_core::{
    node::{ChildInfo, Status},
    spec::AppStatus,
};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of characters of an application status shown next to a status.
const SHORT: usize = 80;

/// The status that a service monitor publishes.
#[derive(Debug, Deserialize)]
struct ServiceStatus {
    up: bool,
    #[serde(default)]
    latency_ms: Option<f64>,
    #[serde(default)]
    since: Option<String>,
    #[serde(default)]
    last_error: Option<String>,
}

/// The status that a scheduled command publishes.
#[derive(Debug, Deserialize)]
struct ScheduleStatus {
    next: Option<String>,
    #[serde(default)]
    last: Option<LastRun>,
}

#[derive(Debug, Deserialize)]
struct LastRun {
    outcome: String,
}

/// Summarizes a child's application-defined status in one line.
pub fn app_status(app_status: &AppStatus) -> String {
    built_in(app_status)
        .unwrap_or_else(|| shorten(&fields(&app_status.decode().unwrap_or_default())))
}

/// Summarizes the status of a monitor or schedule.
fn built_in(app_status: &AppStatus) -> Option<String> {
    // Decode only objects: serde would also accept an array as positional struct fields.
    if !app_status.as_json().starts_with('{') {
        return None;
    }
    if let Ok(service) = app_status.decode::<ServiceStatus>() {
        let latency = service.latency_ms.map_or_default(|it| format!(", {it} ms"));
        let since = service.since.map_or_default(|it| format!(" since {it}"));
        let error = service.last_error.map_or_default(|it| format!(": {it}"));
        return Some(if service.up {
            format!("up{latency}")
        } else {
            format!("DOWN{since}{error}")
        });
    }
    if let Ok(ScheduleStatus { next: Some(next), last }) = app_status.decode::<ScheduleStatus>() {
        let last = last.map_or_default(|it| format!(", last: {}", it.outcome));
        return Some(format!("next {next}{last}"));
    }
    None
}

/// Formats a JSON value as a list of fields, such as `done: 3, queue: (depth: 2)`.
pub fn fields(value: &Value) -> String {
    let nested = |it: &Value| {
        if it.is_object() || it.is_array() { format!("({})", fields(it)) } else { fields(it) }
    };
    let parts: Vec<_> = match value {
        Value::Object(map) => {
            map.iter().map(|(key, it)| format!("{key}: {}", nested(it))).collect()
        }
        Value::Array(items) => items.iter().map(nested).collect(),
        Value::String(text) => return text.clone(),
        Value::Null | Value::Bool(_) | Value::Number(_) => return value.to_string(),
    };
    parts.join(", ")
}

/// Returns the detail to show next to a child's status, such as its last error. May be empty.
pub fn note(child: &ChildInfo) -> String {
    let last = match &child.status {
        Status::Pending { .. } => child.wait_reason().unwrap_or_default(),
        Status::Moving { to } => format!("to {to}"),
        Status::Backoff { last } | Status::Quarantined { last } => last.clone(),
        Status::Starting
        | Status::Running
        | Status::Stopping
        | Status::Stuck
        | Status::Idle
        | Status::Paused
        | _ => String::new(),
    };
    let waits = child.waits_for.clone();
    let found = child.app_status.as_ref().map(app_status);
    let failure = || child.last_failure.as_ref().map(|it| format!("last failure: {}", it.reason));
    if last.is_empty() { waits.or(found).or_else(failure).unwrap_or_default() } else { last }
}

/// Formats a time in milliseconds since the Unix epoch as RFC 3339 in UTC. Returns `None` after the year 9999.
pub fn unix_millis(millis: u64) -> Option<String> {
    const YEAR_10000: u64 = 253_402_300_800_000;
    let time = || SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
    (millis < YEAR_10000).then(|| humantime::format_rfc3339_seconds(time()).to_string())
}

/// Formats a time as RFC 3339 in UTC, with millisecond precision.
pub fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

/// Formats `then` relative to `now`, such as "5 s ago" or "in 2 h".
pub fn distance(now: SystemTime, then: SystemTime) -> String {
    match now.duration_since(then) {
        Ok(past) => format!("{} ago", length(past)),
        Err(future) => format!("in {}", length(future.duration())),
    }
}

fn length(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn shorten(text: &str) -> String {
    let short: String = text.chars().take(SHORT).collect();
    if short.len() < text.len() { short + "…" } else { short }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn application_status_is_summarized() {
        for (published, expected) in [
            (json!({"up": true, "latency_ms": 3}), "up, 3 ms"),
            (json!({"up": true, "latency_ms": 12.0}), "up, 12 ms"),
            (json!({"up": false, "since": "T", "last_error": "refused"}), "DOWN since T: refused"),
            (json!({"next": "T", "last": {"outcome": "ok"}}), "next T, last: ok"),
            (json!(["else"]), "else"),
        ] {
            assert_eq!(app_status(&AppStatus::new(&published).unwrap()), expected);
        }
        assert!(app_status(&AppStatus::new(&"x".repeat(500)).unwrap()).ends_with('…'));
    }

    #[test]
    fn other_status_is_listed_as_fields() {
        let status = json!({"done": 3, "queue": {"names": ["a", "b"]}});
        assert_eq!(fields(&status), "done: 3, queue: (names: (a, b))");
    }

    #[test]
    fn relative_times_use_one_unit() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        for (seconds, expected) in
            [(5, "5 s ago"), (61, "1 min ago"), (7_200, "2 h ago"), (180_000, "2 days ago")]
        {
            assert_eq!(distance(now, now - Duration::from_secs(seconds)), expected);
        }
        assert_eq!(distance(now, now + Duration::from_secs(90)), "in 1 min");
    }
}

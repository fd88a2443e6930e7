//! Formats the application-defined status (`AppStatus`) that a child publishes.

use std::time::SystemTime;

use pogo::child::AppStatus;
use pogo_http::display::{distance, fields};
use serde::Deserialize;
use serde_json::Value;

use crate::{kinds::service_monitor::ServiceStatus, text::printable};

/// The status that a scheduled command publishes.
#[derive(Debug, Deserialize)]
struct ScheduleStatus {
    next: Option<String>,
    running_since: Option<String>,
    last: Option<LastRun>,
}

#[derive(Debug, Deserialize)]
struct LastRun {
    due: String,
    took_ms: u64,
    outcome: String,
}

impl ScheduleStatus {
    /// Decodes a schedule status. Requires `next` or `running_since`, because other children may
    /// publish arbitrary JSON.
    fn of(app_status: &AppStatus) -> Option<Self> {
        let is_schedule = |status: &Self| status.next.is_some() || status.running_since.is_some();
        app_status.decode().ok().filter(is_schedule)
    }

    fn summary(&self, now: SystemTime) -> String {
        let when = |time: &String| until(now, time).unwrap_or_else(|| time.clone());
        let runs = self.running_since.as_ref().map(|since| format!("run started {}", when(since)));
        let next = self.next.as_ref().map(|next| format!("next {}", when(next)));
        let last = self.last.as_ref().map(|last| format!("last: {}", last.outcome));
        runs.into_iter().chain(next).chain(last).collect::<Vec<_>>().join(", ")
    }

    fn details(&self, now: SystemTime) -> String {
        let when = |time: &String| {
            until(now, time).map_or_else(|| time.clone(), |until| format!("{time} ({until})"))
        };
        let runs = self
            .running_since
            .as_ref()
            .map(|since| format!("current run: started {}", when(since)));
        let next = self.next.as_ref().map(|next| format!("next run: {}", when(next)));
        let last = self.last.as_ref().map(|LastRun { due, took_ms, outcome }| {
            format!("last run: due {}, took {took_ms} ms, {outcome}", when(due))
        });

        let lines = runs.into_iter().chain(next).chain(last);
        lines.map(|line| printable(&line)).collect::<Vec<_>>().join("\n")
    }
}

/// Formats a timestamp relative to `now`, such as "in 4 min" or "2 h ago".
fn until(now: SystemTime, time: &str) -> Option<String> {
    let time: jiff::Timestamp = time.parse().ok()?;
    Some(distance(now, SystemTime::try_from(time).ok()?))
}

/// Returns a one-line summary for the status column.
pub(super) fn summary(app_status: &AppStatus) -> String {
    ScheduleStatus::of(app_status).map_or_else(
        || printable(&pogo_http::display::app_status(app_status)),
        |schedule| schedule.summary(SystemTime::now()),
    )
}

/// Returns a detailed description to print below the table.
pub(super) fn details(app_status: &AppStatus) -> String {
    let text = match app_status.decode::<ServiceStatus>() {
        Ok(service) => {
            let state = if service.up { "up" } else { "down" };
            let error = service.last_error.map(|error| format!(", last error: {error}"));
            let error = error.unwrap_or_default();
            let ServiceStatus { since, latency_ms, .. } = service;
            printable(&format!("the service is {state} since {since}, {latency_ms} ms{error}"))
        }
        Err(_) => ScheduleStatus::of(app_status).map_or_else(
            || custom(&app_status.decode().unwrap_or_default()),
            |schedule| schedule.details(SystemTime::now()),
        ),
    };
    format!("\n{text}\n")
}

/// Formats a custom status with one line per field.
fn custom(status: &Value) -> String {
    let Some(map) = status.as_object() else {
        return printable(&format!("application status: {}", fields(status)));
    };
    let lines = map.iter().map(|(name, value)| printable(&format!("  {name}: {}", fields(value))));
    format!("application status\n{}", lines.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scheduled_runs_show_relative_times() {
        let published = json!({"next": "2026-12-21T03:00:00+01:00",
            "last": {"due": "2026-12-20T02:00:00.000Z", "began": "T", "took_ms": 7, "outcome": "ok"}});
        let table = ScheduleStatus::of(&AppStatus::new(&published).unwrap()).unwrap();
        let now = humantime::parse_rfc3339("2026-12-21T01:56:00Z").unwrap();
        assert_eq!(table.summary(now), "next in 4 min, last: ok");
        assert_eq!(
            table.details(now),
            "next run: 2026-12-21T03:00:00+01:00 (in 4 min)\n\
             last run: due 2026-12-20T02:00:00.000Z (23 h ago), took 7 ms, ok"
        );
        assert!(ScheduleStatus::of(&AppStatus::new(&json!({"done": 3})).unwrap()).is_none());
    }

    #[test]
    fn monitor_status_is_formatted_and_other_status_is_listed_as_fields() {
        let of = |value| AppStatus::new(&value).unwrap();
        let down = json!({"up": false, "since": "T", "latency_ms": 1.5, "last_error": "refused"});
        assert_eq!(summary(&of(down.clone())), "DOWN since T: refused");
        assert_eq!(
            details(&of(down)),
            "\nthe service is down since T, 1.5 ms, last error: refused\n"
        );
        let up = json!({"up": true, "since": "T", "latency_ms": 12.0});
        assert_eq!(summary(&of(up)), "up, 12 ms");
        assert_eq!(summary(&of(json!({"done": 3}))), "done: 3");
        let nested = of(json!({"done": 3, "queue": {"depth": 2}}));
        assert_eq!(details(&nested), "\napplication status\n  done: 3\n  queue: depth: 2\n");
        let coloured = of(json!({"\u{1b}[31m": "\u{1b}[0m"}));
        assert!(!(summary(&coloured) + &details(&coloured)).contains('\u{1b}'));
        assert_eq!(summary(&of(json!("ü".repeat(90)))).chars().count(), 81);
    }
}

//! Computes due times from a cron expression and a time zone.
//!
//! If daylight saving time skips a fixed time, the run is due at the next valid time. If it repeats
//! a fixed time, the run is due once. Interval schedules such as `*/10 * * * *` follow elapsed
//! time.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use pogo_http::display::rfc3339;

/// A parsed cron expression with its time zone.
#[derive(Clone)]
pub(super) struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
}

impl CronSchedule {
    /// Parses five cron fields, six with leading seconds, or an alias such as `@daily`. `zone` is a
    /// name such as `Europe/Berlin`. It defaults to UTC so that all members agree.
    pub(super) fn new(schedule: &str, zone: Option<&str>) -> Result<Self, String> {
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let cron = parser.parse(schedule).map_err(|error| {
            format!(
                "invalid schedule {schedule:?} ({error}): use cron syntax such as \"0 3 * * *\""
            )
        })?;
        let zone = zone.unwrap_or("UTC");
        let zone = TimeZone::get(zone).map_err(|_unknown| {
            format!("unknown time zone {zone:?}: use a name such as \"Europe/Berlin\"")
        })?;
        let table = Self { cron, zone };
        if table.after(SystemTime::now()).is_none() {
            return Err(format!("schedule {schedule:?} is never due: check its day and month"));
        }
        Ok(table)
    }

    /// Returns the first due time after `time`.
    pub(super) fn after(&self, time: SystemTime) -> Option<SystemTime> {
        let next = self.cron.find_next_occurrence(&self.local(time)?, false).ok()?;
        SystemTime::try_from(next.timestamp()).ok()
    }

    /// Returns the last due time at or before `time`.
    pub(super) fn before(&self, time: SystemTime) -> Option<SystemTime> {
        let last = self.cron.find_previous_occurrence(&self.local(time)?, true).ok()?;
        SystemTime::try_from(last.timestamp()).ok()
    }

    /// Formats a time in the schedule's time zone.
    pub(super) fn show(&self, time: SystemTime) -> String {
        let local = self.local(time).map(|it| it.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string());
        local.unwrap_or_else(|| rfc3339(time))
    }

    /// Converts a time to the schedule's time zone, rounded down to cron's resolution of one
    /// second.
    fn local(&self, time: SystemTime) -> Option<ZonedDateTime> {
        let seconds = time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        Some(Timestamp::try_from(time).ok()?.to_zoned_datetime(self.zone.clone()))
    }
}

impl fmt::Debug for CronSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Timetable").field(&self.cron.as_str()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> SystemTime {
        humantime::parse_rfc3339(text).unwrap()
    }

    #[test]
    fn due_times_are_shown_in_their_time_zone() {
        let table = CronSchedule::new("0 3 * * *", Some("Europe/Berlin")).unwrap();
        let next = table.after(time("2026-12-20T11:00:00Z")).unwrap();
        assert_eq!(table.show(next), "2026-12-21T03:00:00+01:00");
    }

    /// Returns the first `count` due times after `after`, in UTC.
    fn dues(schedule: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let table = CronSchedule::new(schedule, Some(zone)).unwrap();
        let first = table.after(time(after));
        let all = std::iter::successors(first, |last| table.after(*last)).take(count);
        all.map(|due| humantime::format_rfc3339(due).to_string()).collect()
    }

    #[test]
    fn day_of_23_hours_has_each_daily_time_once() {
        // Clocks jump from 02:00 to 03:00.
        let berlin = |schedule| dues(schedule, "Europe/Berlin", "2026-03-28T12:00:00Z", 2);
        assert_eq!(berlin("30 2 * * *"), ["2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"]);
        assert_eq!(berlin("0 3 * * *"), ["2026-03-29T01:00:00Z", "2026-03-30T01:00:00Z"]);
    }

    #[test]
    fn day_of_25_hours_has_each_daily_time_once() {
        // Clocks go back from 03:00 to 02:00.
        let berlin = |schedule| dues(schedule, "Europe/Berlin", "2026-10-24T12:00:00Z", 2);
        assert_eq!(berlin("30 2 * * *"), ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]);
        assert_eq!(berlin("0 3 * * *"), ["2026-10-25T02:00:00Z", "2026-10-26T02:00:00Z"]);
    }

    #[test]
    fn intervals_follow_elapsed_time() {
        let hours = dues("0 * * * *", "Europe/Berlin", "2026-10-24T23:30:00Z", 4);
        let wanted = ["2026-10-25T00:00:00Z", "2026-10-25T01:00:00Z", "2026-10-25T02:00:00Z"];
        assert_eq!(hours[..3], wanted);
        let seconds = dues("* * * * * *", "UTC", "2026-01-01T00:00:00Z", 2);
        assert_eq!(seconds, ["2026-01-01T00:00:01Z", "2026-01-01T00:00:02Z"]);
    }

    #[test]
    fn last_due_time_is_found_from_any_moment() {
        let table = CronSchedule::new("0 3 * * *", None).unwrap();
        let before = |at| humantime::format_rfc3339(table.before(time(at)).unwrap()).to_string();
        assert_eq!(before("2026-06-02T03:00:00Z"), "2026-06-02T03:00:00Z");
        assert_eq!(before("2026-06-02T02:59:59.5Z"), "2026-06-01T03:00:00Z");
    }

    #[test]
    fn invalid_schedule_is_rejected_with_an_example() {
        for (schedule, zone, said) in [
            ("soon", None, "0 3 * * *"),
            ("61 * * * *", None, "invalid schedule"),
            ("0 0 30 2 *", None, "never due"),
            ("@daily", Some("Berlin"), "Europe/Berlin"),
        ] {
            let error = CronSchedule::new(schedule, zone).unwrap_err();
            assert!(error.contains(said), "{schedule}: {error}");
        }
        assert!(CronSchedule::new("@daily", Some("Europe/Berlin")).is_ok());
    }
}

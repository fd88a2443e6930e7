//! Computes due times from an expression and a time zone.
//!
//! If daylight saving time skips a fixed time, the run is due at the next valid time. If it repeats
//! a fixed time, the run is due once. Interval schedules such as `*/10 * * * *` follow elapsed
//! time. An interval within named hours, such as `*/30 2 * * *`, is also due once after a skipped hour.

use std::time::{Duration, SystemTime};

use croner::{
    Cron, JobType,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{
    Timestamp, ZonedDateTime,
    tz::{TimeZone, TimeZoneDatabase},
};

use crate::{ScheduleError, pitfalls, record::rfc3339};

const MAX_INTERVAL_SECONDS: u64 = 366 * 24 * 60 * 60;

/// A parsed expression with its time zone.
#[derive(Clone)]
pub(crate) struct CronSchedule {
    rule: Rule,
    zone: TimeZone,
    /// Why the expression is refused, unless it is already stored.
    pub(crate) pitfall: Option<ScheduleError>,
}

#[derive(Clone)]
enum Rule {
    /// The due times of one or two readings of an expression, which differ only in daylight saving time.
    Cron(Vec<Cron>),
    /// Multiples of this many seconds since the Unix epoch.
    Every(u64),
}

impl CronSchedule {
    /// Parses an expression. The time zone defaults to UTC, so that all members agree.
    pub(crate) fn new(schedule: &str, zone: Option<&str>) -> Result<Self, String> {
        let mut fields: Vec<_> = schedule.split_whitespace().collect();
        let (zone, zone_pitfall) = find_zone(take_zone_name(&mut fields, zone)?)?;
        let rule = match fields.as_slice() {
            [first, rest @ ..] if first.eq_ignore_ascii_case("@every") => parse_interval(rest),
            fields => parse_cron(fields),
        };
        let rule = rule.map_err(|error| {
            format!("invalid schedule {schedule:?} ({error}): use a form such as \"0 3 * * *\" or \"@every 90s\"")
        })?;

        let pitfall = pitfalls::find(schedule, &fields).or(zone_pitfall);
        let parsed = Self { rule, zone, pitfall };
        if parsed.after(SystemTime::UNIX_EPOCH).is_none() {
            return Err(format!("schedule {schedule:?} is never due: check its day and month"));
        }
        Ok(parsed)
    }

    /// Returns the first due time after `time`.
    pub(crate) fn after(&self, time: SystemTime) -> Option<SystemTime> {
        match &self.rule {
            Rule::Cron(readings) => {
                let local = self.local(time)?;
                let next = readings.iter().flat_map(|it| it.find_next_occurrence(&local, false));
                SystemTime::try_from(next.map(|it| it.timestamp()).min()?).ok()
            }
            Rule::Every(seconds) => self.before(time)?.checked_add(Duration::from_secs(*seconds)),
        }
    }

    /// Returns the last due time at or before `time`.
    pub(crate) fn before(&self, time: SystemTime) -> Option<SystemTime> {
        match &self.rule {
            Rule::Cron(readings) => {
                let local = self.local(time)?;
                let last = readings.iter().flat_map(|it| it.find_previous_occurrence(&local, true));
                SystemTime::try_from(last.map(|it| it.timestamp()).max()?).ok()
            }
            Rule::Every(seconds) => round_down(time, *seconds),
        }
    }

    /// Iterates over the due times after `time`.
    pub(crate) fn all_after(&self, time: SystemTime) -> impl Iterator<Item = SystemTime> {
        std::iter::successors(self.after(time), |due| self.after(*due))
    }

    /// Returns whether `time` is a due time.
    pub(crate) fn names(&self, time: SystemTime) -> bool {
        self.before(time) == Some(time)
    }

    /// Returns the zone's offset from UTC at `time` in seconds, if the expression names fixed times of the day.
    pub(crate) fn utc_offset(&self, time: SystemTime) -> Option<i32> {
        let Rule::Cron(readings) = &self.rule else { return None };
        readings.first().filter(|cron| cron.determine_job_type() == JobType::FixedTime)?;

        Some(self.zone.to_offset(Timestamp::try_from(time).ok()?).seconds())
    }

    /// Returns the time up to which no run is owed, if a scheduler whose zone had `former_offset` has handled the due times up to `cursor`.
    ///
    /// If that zone was ahead, the same local times come again. As after daylight saving time, they are due only once.
    pub(crate) fn handled_until(
        &self,
        cursor: SystemTime,
        former_offset: Option<i32>,
    ) -> SystemTime {
        let offsets = former_offset.zip(self.utc_offset(cursor));
        let lead = offsets.and_then(|(former, own)| u64::try_from(former.saturating_sub(own)).ok());
        cursor + Duration::from_secs(lead.unwrap_or_default())
    }

    /// Formats a time in the schedule's time zone.
    pub(crate) fn show(&self, time: SystemTime) -> String {
        let local = self.local(time).map(|it| it.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string());
        local.unwrap_or_else(|| rfc3339(time))
    }

    /// Converts a time to the schedule's time zone, at cron's resolution of one second.
    fn local(&self, time: SystemTime) -> Option<ZonedDateTime> {
        Some(Timestamp::try_from(round_down(time, 1)?).ok()?.to_zoned_datetime(self.zone.clone()))
    }
}

fn round_down(time: SystemTime, step_seconds: u64) -> Option<SystemTime> {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds - seconds % step_seconds))
}

/// Removes a leading `CRON_TZ=` or `TZ=` field, and returns the name of the schedule's time zone.
fn take_zone_name<'a>(
    fields: &mut Vec<&'a str>,
    setting: Option<&'a str>,
) -> Result<&'a str, String> {
    let mut name = setting.unwrap_or("UTC");
    if let Some(("CRON_TZ" | "TZ", inline)) =
        fields.first().copied().and_then(|it| it.split_once('='))
    {
        let inline = inline.trim_matches(['"', '\'']);
        if setting.is_some_and(|it| !it.eq_ignore_ascii_case(inline)) {
            return Err(format!(
                "the schedule has two time zones, {inline:?} and {name:?}: remove one"
            ));
        }
        name = inline;
        fields.remove(0);
    }
    Ok(name)
}

/// Returns the rules that the program bundles for the zone `name`, because those of the machines may differ.
///
/// A stored schedule can name a zone that only the machine has, such as `posix/Europe/Berlin`. That zone comes with a pitfall.
fn find_zone(name: &str) -> Result<(TimeZone, Option<ScheduleError>), String> {
    if let Ok(zone) = TimeZoneDatabase::bundled().get(name) {
        return Ok((zone, None));
    }

    let unknown = format!("unknown time zone {name:?}: use a name such as \"Europe/Berlin\"");
    match TimeZone::get(name) {
        Ok(zone) => Ok((zone, Some(ScheduleError::Invalid(unknown)))),
        Err(_not_found) => Err(unknown),
    }
}

fn parse_interval(words: &[&str]) -> Result<Rule, String> {
    let interval = humantime::parse_duration(&words.join(" ")).map_err(|it| it.to_string())?;
    if interval.subsec_nanos() > 0 || !(1..=MAX_INTERVAL_SECONDS).contains(&interval.as_secs()) {
        return Err("the interval must be whole seconds between 1s and 366d".to_owned());
    }
    Ok(Rule::Every(interval.as_secs()))
}

fn parse_cron(fields: &[&str]) -> Result<Rule, String> {
    // In Vixie cron, one matching day field is enough only if neither begins with `*`.
    let needs_both_days =
        matches!(fields, [.., day, _, weekday] if day.starts_with('*') || weekday.starts_with('*'));
    let parse = |rule| {
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .fixed_time_rule(rule)
            .sloppy_ranges(true)
            .dom_and_dow(needs_both_days)
            .build();
        parser.parse(&fields.join(" ")).map_err(|error| error.to_string())
    };
    let cron = parse(FixedTimeRule::NoWildcard)?;
    let names_hours = matches!(fields, [.., hour, _, _, _] if !hour.starts_with('*'));
    if names_hours && cron.determine_job_type() != JobType::FixedTime {
        // As an interval alone, the expression could have no due time on the day that skips its hour.
        return Ok(Rule::Cron(vec![cron, parse(FixedTimeRule::All)?]));
    }
    Ok(Rule::Cron(vec![cron]))
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process::Command};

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

    /// The test repeats itself in a process whose machine has only a wrong Berlin and a zone of its own.
    #[test]
    fn zones_of_the_machine_change_no_due_time() {
        const NAME: &str = "cron::tests::zones_of_the_machine_change_no_due_time";
        const MARKER: &str = "POGO_TEST_HAS_WRONG_ZONES";

        if env::var_os(MARKER).is_none() {
            let zones = tempfile::tempdir().unwrap();
            fs::create_dir(zones.path().join("Europe")).unwrap();
            for name in ["Europe/Berlin", "Europe/Private"] {
                fs::write(zones.path().join(name), zone_without_offset()).unwrap();
            }

            let mut test = Command::new(env::current_exe().unwrap());
            let output = test
                .args([NAME, "--exact"])
                .env(MARKER, "yes")
                .env("TZDIR", zones.path())
                .output()
                .unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }

        let first = |zone| dues("0 3 * * *", zone, "2026-01-20T00:00:00Z", 1);
        assert_eq!(first("Europe/Berlin"), ["2026-01-20T02:00:00Z"]);
        assert_eq!(first("US/Eastern"), ["2026-01-20T08:00:00Z"]);

        // Only a schedule that is already stored can use the machine's own zone.
        assert_eq!(first("Europe/Private"), ["2026-01-20T03:00:00Z"]);
        assert!(crate::Schedule::new("CRON_TZ=Europe/Private 0 3 * * *").is_err());
    }

    /// Returns a `TZif` file with one type of local time, and no transitions.
    fn zone_without_offset() -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes);
        [b"TZif".as_slice(), &[0; 16], counts.as_flattened(), &[0; 6], b"UTC\0"].concat()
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
    fn interval_within_a_skipped_hour_is_due_once_after_it() {
        for schedule in ["0 */30 2 * * *", "*/30 2 * * *", "*/20 0 2 * * *", "0 2/23 * * *"] {
            let found = dues(schedule, "Europe/Berlin", "2026-03-28T12:00:00Z", 2);
            assert_eq!(found, ["2026-03-29T01:00:00Z", "2026-03-30T00:00:00Z"], "{schedule}");
        }
        let found = dues("0 */2 * * *", "Europe/Berlin", "2026-03-28T23:30:00Z", 1);
        assert_eq!(found, ["2026-03-29T02:00:00Z"]);
    }

    #[test]
    fn both_directions_agree_around_daylight_saving_changes() {
        for schedule in ["0 */30 2 * * *", "*/20 1-3 * * *", "30 2 * * *"] {
            let cron = CronSchedule::new(schedule, Some("Europe/Berlin")).unwrap();
            for start in ["2026-03-28T23:00:00Z", "2026-10-24T23:00:00Z"].map(time) {
                for now in (0..24).map(|step| start + Duration::from_secs(600 * step)) {
                    let last = cron.before(now).unwrap();
                    let context = format!("{schedule} at {}", cron.show(now));
                    assert!(last <= now && cron.after(last) > Some(now), "{context}");
                    assert_eq!(cron.after(last), cron.after(now), "{context}");
                    assert_eq!(cron.after(last - Duration::from_secs(1)), Some(last), "{context}");
                }
            }
        }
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
            ("@every 90", None, "@every 90s"),
            ("@every 0s", None, "between 1s"),
            ("@every 1500ms", None, "whole seconds"),
            ("0/0 * * * *", None, "invalid schedule"),
            ("CRON_TZ=UTC", None, "invalid schedule"),
            ("CRON_TZ=UTC @daily", Some("Asia/Tokyo"), "two time zones"),
            ("@daily", Some("Berlin"), "Europe/Berlin"),
        ] {
            let error = CronSchedule::new(schedule, zone).err().unwrap();
            assert!(error.contains(said), "{schedule}: {error}");
        }
        assert!(CronSchedule::new("@daily", Some("Europe/Berlin")).is_ok());
    }

    #[test]
    fn usual_forms_have_their_usual_meaning() {
        for (schedule, expected) in [
            ("0 3 */1 * 0", ["2026-06-07T03:00", "2026-06-14T03:00"]),
            ("0 0 3 */1 * 0", ["2026-06-07T03:00", "2026-06-14T03:00"]),
            ("0 3 1 * */1", ["2026-07-01T03:00", "2026-08-01T03:00"]),
            ("0 0 1-7 * */7", ["2026-06-07T00:00", "2026-07-05T00:00"]),
            ("0 0 */2 * 1", ["2026-06-15T00:00", "2026-06-29T00:00"]),
            ("0 0 3 * 5", ["2026-06-03T00:00", "2026-06-05T00:00"]),
            ("0 15 10 ? * FRIL", ["2026-06-26T10:15", "2026-07-31T10:15"]),
            ("0/5 * * * *", ["2026-06-01T12:05", "2026-06-01T12:10"]),
            ("@every 90s", ["2026-06-01T12:01:30", "2026-06-01T12:03:00"]),
            ("@every 1h30m", ["2026-06-01T13:30", "2026-06-01T15:00"]),
            ("CRON_TZ=Asia/Tokyo @daily", ["2026-06-02T00:00:00+09:00", "2026-06-03T00:00"]),
        ] {
            let cron = CronSchedule::new(schedule, None).unwrap();
            let mut due = time("2026-06-01T12:00:00Z");
            for expected in expected {
                due = cron.after(due).unwrap();
                assert!(cron.show(due).starts_with(expected), "{schedule}: {}", cron.show(due));
            }
        }
    }
}

//! Finds expressions that are valid, but do not mean what their author is likely to expect.

use crate::ScheduleError;

/// The unit of each cron field and the number of its values, beginning with the optional seconds.
const FIELDS: [(&str, u64); 6] = [
    ("seconds", 60),
    ("minutes", 60),
    ("hours", 24),
    ("days", 31),
    ("months", 12),
    ("weekdays", 7),
];

/// Returns why `expression` must be refused, unless it is already stored. `fields` are its words without the time zone.
pub(crate) fn find(expression: &str, fields: &[&str]) -> Option<ScheduleError> {
    let reason = match fields {
        [first, interval @ ..] if first.eq_ignore_ascii_case("@every") => capital_m(interval),
        _ if differs_in_quartz(fields) => {
            return Some(ScheduleError::Ambiguous(expression.to_owned()));
        }
        _ => oversized_step(fields),
    };
    reason.map(|reason| ScheduleError::Misleading { expression: expression.to_owned(), reason })
}

fn capital_m(interval: &[&str]) -> Option<String> {
    let mut units =
        interval.iter().flat_map(|word| word.split(|letter: char| !letter.is_alphabetic()));
    units
        .any(|unit| unit == "M")
        .then(|| "`M` means months: write `m` for minutes, or `d` for days".to_owned())
}

/// A step begins again with each cycle of its field, so a larger step selects only the first value of each cycle.
fn oversized_step(fields: &[&str]) -> Option<String> {
    fields.iter().rev().zip(FIELDS.iter().rev()).find_map(|(field, (unit, size))| {
        let step = field.split(',').filter_map(step_of).find(|step| step > size)?;
        Some(format!(
            "its step of {step} {unit} has the same effect as {size}: for a longer interval, use a form such as \"@every 90m\""
        ))
    })
}

fn step_of(entry: &str) -> Option<u64> {
    let (_, step) = entry.split_once('/')?;
    step.split(['#', 'L', 'l']).next()?.parse().ok()
}

/// Returns whether an expression looks like Quartz and depends on how weekdays are numbered.
///
/// Other dialects have adopted seconds, `?`, `L` and `#` with cron's numbering, so one of these
/// traits alone does not indicate Quartz.
fn differs_in_quartz(fields: &[&str]) -> bool {
    let [_, _, .., day, _, weekday] = fields else { return false };
    let traits = [fields.len() == 6, *day == "?", weekday.contains(['L', 'l', '#'])];
    let depends_on_numbering = weekday.split(',').any(|entry| {
        let days = entry.split(['/', '#']).next().unwrap_or_default();
        // `MON/2` ends on Saturday in Quartz, and on Sunday here.
        let is_open_range = entry.contains('/') && !days.contains(['*', '-']);
        is_open_range
            || days.eq_ignore_ascii_case("L")
            || days.contains(|it: char| it.is_ascii_digit())
    });
    depends_on_numbering && traits.into_iter().filter(|it| *it).count() >= 2
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use crate::{Schedule, ScheduleError};

    #[test]
    fn step_beyond_its_field_and_capital_m_are_refused_unless_they_are_stored() {
        for (expression, said) in [
            ("*/300 * * * * *", "300 seconds has the same effect as 60"),
            ("*/61 * * * *", "61 minutes has the same effect as 60"),
            ("CRON_TZ=Asia/Tokyo 7,0/120 * * * *", "120 minutes"),
            ("0 0 0-23/48 * * *", "48 hours"),
            ("0 0 */90 * *", "90 days"),
            ("0 0 1 */18 *", "18 months"),
            ("0 0 * * */14", "14 weekdays"),
            ("@every 5M", "months"),
            ("@every 1h5M", "months"),
            ("TZ=UTC @EVERY 5 M", "months"),
        ] {
            let error = Schedule::new(expression).unwrap_err();
            assert_matches!(error, ScheduleError::Misleading { .. });
            assert!(error.to_string().contains(said), "{error}");
            assert!(Schedule::lenient(expression, None).unwrap().upcoming().next().is_some());
        }
    }

    #[test]
    fn step_up_to_the_size_of_its_field_is_accepted() {
        for expression in
            ["*/60 */60 */24 */31 */12 */7", "*/45 * * * *", "@every 90m", "@every 1month"]
        {
            assert!(Schedule::new(expression).is_ok(), "{expression}");
        }
    }

    #[test]
    fn numbered_weekdays_in_quartz_forms_are_ambiguous() {
        for expression in
            ["0 0 9 ? * 6L", "0 9 ? * 6L", "0 0 9 ? * 2-6", "0 0 9 * * 6#3", "0 0 9 ? * MON/2"]
        {
            assert_matches!(Schedule::new(expression), Err(ScheduleError::Ambiguous(_)));
        }
        for expression in
            ["0 0 9 ? * FRI#3", "0 0 9 * * 1-5", "0 0 9 L * ?", "0 9 * * 5L", "0 9 ? * 1"]
        {
            assert!(Schedule::new(expression).is_ok(), "{expression}");
        }
    }
}

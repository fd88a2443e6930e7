//! Terminal colours for status text.

use std::{
    io::{self, IsTerminal as _},
    sync::OnceLock,
};

/// The category of a status, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    Healthy,
    Changing,
    Failing,
}

/// Returns whether to use colour: stdout is a capable terminal and `NO_COLOR` is not set.
fn is_on() -> bool {
    static ON: OnceLock<bool> = OnceLock::new();
    *ON.get_or_init(|| {
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb
    })
}

/// Classifies a status by its first word. Returns `None` if `text` is not a status.
pub(super) fn severity(text: &str) -> Option<Severity> {
    if text.contains("(DOWN") {
        return Some(Severity::Failing);
    }
    let word = text.split([' ', ':', ',']).next()?;
    match word {
        "running" | "active" => Some(Severity::Healthy),
        "pending" | "starting" | "stopping" | "moving" | "joining" | "draining" => {
            Some(Severity::Changing)
        }
        "unhealthy" | "backoff" | "quarantined" | "stuck" | "FAILED" | "failed" | "degraded" => {
            Some(Severity::Failing)
        }
        _ => None,
    }
}

/// Colours `text` by its severity, if colour is enabled.
pub(super) fn paint(text: &str) -> String {
    let code = match severity(text).filter(|_| is_on()) {
        None => return text.to_owned(),
        Some(Severity::Healthy) => 32,
        Some(Severity::Changing) => 33,
        Some(Severity::Failing) => 31,
    };
    format!("\u{1b}[{code}m{text}\u{1b}[0m")
}

/// Dims `text`, if colour is enabled.
pub(super) fn faint(text: &str) -> String {
    if is_on() { format!("\u{1b}[2m{text}\u{1b}[0m") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_classified_by_first_word() {
        for (text, found) in [
            ("running", Some(Severity::Healthy)),
            ("running (DOWN since 5 s ago)", Some(Severity::Failing)),
            ("unhealthy: disk full", Some(Severity::Failing)),
            ("active, cordoned", Some(Severity::Healthy)),
            ("backoff: no route", Some(Severity::Failing)),
            ("moving to b", Some(Severity::Changing)),
            ("runner/1", None),
        ] {
            assert_eq!(severity(text), found, "{text}");
        }
        assert_eq!(paint("running"), "running", "output should be plain without a terminal");
    }
}

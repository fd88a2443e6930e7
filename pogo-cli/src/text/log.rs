//! Parses log filters and escapes log lines.

use tracing_subscriber::EnvFilter;

use super::{printable, variable};

/// The log levels and their aliases.
const LEVELS: [(&str, &[&str]); 6] = [
    ("off", &["none"]),
    ("error", &["err"]),
    ("warn", &["warning"]),
    ("info", &[]),
    ("debug", &[]),
    ("trace", &[]),
];

/// Builds the log filter from `POGO_LOG`, `RUST_LOG` or `default`, in that order of precedence.
///
/// # Errors
/// Fails if `POGO_LOG` has an unknown level, which would otherwise be read as a target and hide all
/// other messages. `RUST_LOG` is never rejected, because other programs share it.
pub(crate) fn log_filter(default: &str) -> Result<EnvFilter, String> {
    match (variable("POGO_LOG"), variable("RUST_LOG")) {
        (Some(wanted), _) => filter(&wanted),
        (None, Some(wanted)) => Ok(EnvFilter::new(wanted)),
        (None, None) => Ok(EnvFilter::new(default)),
    }
}

fn filter(wanted: &str) -> Result<EnvFilter, String> {
    let parts = wanted.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts = parts.map(directive).collect::<Result<Vec<_>, _>>()?;
    EnvFilter::try_new(parts.join(",")).map_err(|error| error.to_string())
}

fn directive(part: &str) -> Result<String, String> {
    let (target, level) = part.rsplit_once('=').map_or(("", part), |(target, it)| (target, it));
    let named = LEVELS.iter().find(|(name, others)| {
        let same = |word: &&str| word.eq_ignore_ascii_case(level.trim());
        same(name) || others.iter().any(same)
    });
    let is_number = level.len() == 1 && level.bytes().all(|byte| byte.is_ascii_digit());
    // Bare targets and span filters are also valid.
    let is_part = target.is_empty() && (part.starts_with("pogo") || part.contains("::"));
    match named {
        Some((level, _)) if target.is_empty() => Ok((*level).to_owned()),
        Some((level, _)) => Ok(format!("{}={level}", target.trim())),
        None if is_number || is_part || part.contains('[') => Ok(part.to_owned()),
        None => {
            let levels = LEVELS.map(|(level, _)| level).join(", ");
            Err(format!(
                "{level:?} is not a log level: use one of {levels}, or TARGET=LEVEL as in hyper=info"
            ))
        }
    }
}

/// Converts a log event to a single line with control characters escaped.
pub(crate) fn log_line(event: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(event);
    let mut line = printable(text.trim_end_matches('\n')).into_bytes();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_event_is_escaped_to_one_line() {
        let line = log_line("WARN a\nERROR b\u{9b}2J\n".as_bytes());
        assert_eq!(line, b"WARN a ERROR b\\u{9b}2J\n");
    }

    #[test]
    fn common_log_level_spellings_are_accepted() {
        for (wanted, read) in [
            ("INFO", "info"),
            ("warning", "warn"),
            (" debug, hyper = Info ,", "hyper=info,debug"),
            ("pogo::gossip=debug", "pogo::gossip=debug"),
            ("off", "off"),
        ] {
            assert_eq!(filter(wanted).unwrap().to_string(), read, "{wanted}");
        }
        for wanted in ["verbose", "info,lots", "hyper=loud", "hyper"] {
            let error = filter(wanted).unwrap_err();
            assert!(error.contains("error, warn, info"), "{error}");
        }
    }
}

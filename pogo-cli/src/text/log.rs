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

/// Maps crate names, which older filters use, to the current log targets.
const LEGACY_TARGETS: [(&str, &str); 5] = [
    ("pogo_core", "pogo::supervisor"),
    ("pogo_membership_gossip", "pogo::gossip"),
    ("pogo_membership_etcd", "pogo::etcd"),
    ("pogo_membership_libp2p", "pogo::libp2p"),
    ("pogo_membership_redis", "pogo::redis"),
];

/// Builds the log filter from `POGO_LOG`, `RUST_LOG` or `default`, in that order of precedence.
///
/// # Errors
/// Fails if `POGO_LOG` has an unknown level, which would otherwise be read as a target and hide all
/// other messages. `RUST_LOG` is never rejected, because other programs share it.
pub fn log_filter(default: &str) -> Result<EnvFilter, String> {
    match (variable("POGO_LOG"), variable("RUST_LOG")) {
        (Some(wanted), _) => filter(&wanted),
        (None, Some(wanted)) => Ok(EnvFilter::new(expand_legacy_targets(wanted))),
        (None, None) => Ok(EnvFilter::new(default)),
    }
}

fn filter(wanted: &str) -> Result<EnvFilter, String> {
    let parts = wanted.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts = parts.map(directive).collect::<Result<Vec<_>, _>>()?;
    EnvFilter::try_new(expand_legacy_targets(parts.join(","))).map_err(|error| error.to_string())
}

/// Appends a directive with the current log target for each directive that uses a crate name.
fn expand_legacy_targets(wanted: String) -> String {
    let named = |directive: &str| {
        let directive = directive.trim();
        let (target, level) = directive.split_once('=').unwrap_or((directive, "trace"));
        let module = target.split("::").next()?;
        let (_, part) = LEGACY_TARGETS.iter().find(|(former, _)| *former == module)?;
        Some(format!(",{part}={level}"))
    };
    let more: String = wanted.split(',').filter_map(named).collect();
    wanted + &more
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
pub fn log_line(event: &[u8]) -> Vec<u8> {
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
            ("pogo_core=trace", "pogo::supervisor=trace,pogo_core=trace"),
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

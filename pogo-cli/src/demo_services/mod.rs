//! The services that the demo monitors: read from a TOML file or started locally.
//!
//! Any invalid entry rejects the whole file, because a silently skipped monitor would go unnoticed.

mod samples;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use toml::Spanned;

pub(crate) use self::samples::LocalServices;
use crate::{
    kinds::service_monitor::{Service, Settings},
    text::{from_toml, limits, name, position, read as read_text},
};

/// An error from reading a services file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServicesError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file's contents are invalid.
    #[error("{}:{line}:{column}: {message}", path.display())]
    Invalid {
        /// The path of the file.
        path: PathBuf,
        /// The 1-based line number.
        line: usize,
        /// The 1-based column, in characters.
        column: usize,
        /// A description of the error and how to fix it.
        message: String,
    },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    service: Vec<Spanned<Settings>>,
}

/// Reads the services from a TOML file.
///
/// # Errors
/// Returns the first [`ServicesError`] found.
pub fn read(path: &Path) -> Result<Vec<Service>, ServicesError> {
    let text = read_text(path, limits::SERVICES)
        .map_err(|source| ServicesError::Unreadable { path: path.to_owned(), source })?;
    parse(&text).map_err(|(offset, message)| {
        let (line, column) = position(&text, offset);
        ServicesError::Invalid { path: path.to_owned(), line, column, message }
    })
}

/// Parses a services file. An error has a byte offset and a message.
fn parse(text: &str) -> Result<Vec<Service>, (usize, String)> {
    let file: File = from_toml(text)?;
    if file.service.is_empty() {
        let message = "no services: write `[[service]]`, `name = \"web\"` and `http = \"http://..\"` or `tcp = \"host:port\"`";
        return Err((0, message.to_owned()));
    }
    let mut services = Vec::new();
    let mut first_lines = BTreeMap::new();
    let mut line = 1;
    let mut counted = 0;
    for settings in file.service {
        let start = settings.span().start;
        let service =
            Service::try_from(settings.into_inner()).map_err(|error| (start, error.to_string()))?;
        name(service.name()).map_err(|error| (start, error.to_string()))?;
        // Count lines incrementally, because a file may have 100,000 services.
        line += text.get(counted..start).unwrap_or_default().matches('\n').count();
        counted = start;
        if let Some(first) = first_lines.insert(service.name().to_owned(), line) {
            let name = service.name();
            let message = format!(
                "the name {name:?} is taken by the service in line {first}: use a unique name"
            );
            return Err((start, message));
        }
        services.push(service);
    }
    Ok(services)
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;
    use crate::kinds::service_monitor::Target;

    const GOOD: &str = r#"
[[service]]
name = "web"
http = "http://127.0.0.1:8080/health"
expect_status = 204
interval = "2s"
timeout = "300ms"

[[service]]
name = "database"
tcp = "127.0.0.1:5432"
"#;

    /// Returns the line, column and message of the error for an invalid file.
    fn refusal(text: &str) -> (usize, usize, String) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("services.toml");
        fs::write(&file, text).unwrap();
        match read(&file).unwrap_err() {
            ServicesError::Invalid { path, line, column, message } => {
                assert_eq!(path, file);
                (line, column, message)
            }
            ServicesError::Unreadable { source, .. } => panic!("{source}"),
        }
    }

    fn assert_refused(text: &str, place: (usize, usize), words: &[&str]) {
        let (line, column, message) = refusal(text);
        assert_eq!((line, column), place, "{message}");
        for word in words {
            assert!(message.contains(word), "{word:?} is missing in {message:?}");
        }
    }

    #[test]
    fn services_are_read_with_their_settings() {
        let services = parse(GOOD).unwrap();
        let [web, database] = services.as_slice() else { panic!("{services:?}") };
        assert_eq!(web.name(), "web");
        assert_eq!(web.probe_interval(), Duration::from_secs(2));
        assert_eq!(web.probe_timeout(), Duration::from_millis(300));
        assert!(
            matches!(web.target(), Target::Http { expect_status: Some(status), .. } if *status == 204)
        );
        assert_eq!(database.target(), &Target::tcp("127.0.0.1:5432").unwrap());
    }

    #[test]
    fn unknown_key_error_lists_valid_keys() {
        let text = "[[service]]\nname = \"a\"\ntcp = \"a:1\"\n  intervall = \"5s\"\n";
        assert_refused(
            text,
            (4, 3),
            &["`intervall`", "`interval`", "`timeout`", "`expect_status`"],
        );
        assert_refused("[[services]]\nname = \"a\"\n", (1, 3), &["`services`", "`service`"]);
    }

    #[test]
    fn service_with_both_targets_or_none_is_refused() {
        let both = "# mine\n\n[[service]]\nname = \"a\"\ntcp = \"a:1\"\nhttp = \"http://a\"\n";
        assert_refused(both, (3, 1), &["both `tcp` and `http`", "define a separate service"]);
        let none = "[[service]]\nname = \"a\"\ntcp = \"a:1\"\n[[service]]\nname = \"b\"\n";
        assert_refused(none, (4, 1), &["\"b\"", "nothing to probe", "tcp = \"host:port\""]);
    }

    #[test]
    fn invalid_duration_error_has_an_example() {
        for bad in ["\"5 parsecs\"", "\"fast\"", "5", "\"\"", "\"-1s\""] {
            let text = format!("[[service]]\nname = \"a\"\ntcp = \"a:1\"\ninterval = {bad}\n");
            assert_refused(&text, (4, 12), &["\"500ms\", \"5s\" or \"2m\""]);
        }
        let zero = "[[service]]\nname = \"a\"\ntcp = \"a:1\"\ntimeout = \"0s\"\n";
        assert_refused(zero, (4, 11), &["above zero"]);
    }

    #[test]
    fn zero_interval_is_refused() {
        let zero = "[[service]]\nname = \"a\"\ntcp = \"a:1\"\ninterval = \"0ms\"\n";
        assert_refused(zero, (4, 12), &["\"0ms\" is zero", "\"5s\""]);
    }

    #[test]
    fn duplicate_name_error_gives_the_line_of_the_first_use() {
        let twice = format!("{GOOD}\n[[service]]\nname = \"web\"\ntcp = \"a:1\"\n");
        assert_refused(&twice, (13, 1), &["\"web\" is taken", "line 2"]);
    }

    #[test]
    fn file_with_a_bom_crlf_or_utf16_is_parsed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("services.toml");
        let wide = format!("\u{feff}{GOOD}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [format!("\u{feff}{}", GOOD.replace('\n', "\r\n")).into_bytes(), wide] {
            fs::write(&file, &content).unwrap();
            assert_eq!(read(&file).unwrap(), parse(GOOD).unwrap());
        }
        fs::write(&file, b"[[service]]\nname = \"caf\xe9\"\n").unwrap();
        let error = read(&file).unwrap_err().to_string();
        assert!(error.contains("line 2") && error.contains("save the file as UTF-8"), "{error}");
        fs::File::create(&file).unwrap().set_len(100_000_000).unwrap();
        let error = read(&file).unwrap_err().to_string();
        assert!(error.contains("100000000 bytes, and at most 16777216"), "{error}");
    }

    #[test]
    fn name_with_invisible_character_is_rejected() {
        let text = "[[service]]\nname = \"a\u{202e}b\"\ntcp = \"a:1\"\n";
        assert_refused(text, (1, 1), &["U+202E"]);
    }

    #[test]
    fn empty_file_error_says_what_to_add() {
        for empty in ["", "# nothing yet\n", "service = []\n"] {
            assert_refused(empty, (1, 1), &["no services", "[[service]]"]);
        }
    }

    #[test]
    fn syntax_error_has_a_position() {
        let (line, _, message) = refusal("[[service]]\nname = web\n");
        assert_eq!(line, 2, "{message}");
    }

    #[test]
    fn invalid_value_error_has_a_position() {
        let service = |line: &str| format!("[[service]]\nname = \"a\"\n{line}\n");
        assert_refused(&service("tcp = \"a\""), (3, 7), &["write `host:port`"]);
        assert_refused(&service("http = \"a:80\""), (3, 8), &["write `http://host:port/path`"]);
        assert_refused(&service("http = \"https://a\""), (3, 8), &["https", "tcp = \"host:443\""]);
        assert_refused(&service("expect_status = 20"), (3, 17), &["100 to 599"]);
        assert_refused("[[service]]\nname = \"\"\ntcp = \"a:1\"\n", (2, 8), &["`name`"]);
    }

    #[test]
    fn missing_file_error_names_the_path() {
        let error = read(Path::new("no/such/file.toml")).unwrap_err();
        assert!(error.to_string().starts_with("no/such/file.toml: "), "{error}");
    }
}

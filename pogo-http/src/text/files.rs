//! Reads user-provided files: settings, services, tokens and specs.

use std::{fs, io, path::Path};

use pogo_runtime::BackendUrl;

/// File size limits, in bytes. They are far above normal sizes, but low enough that reading the
/// wrong file is harmless.
pub mod limits {
    /// Maximum size of an agent's configuration file.
    pub const SETTINGS: u64 = 1024 * 1024;
    /// Maximum size of a services file, enough for about 100,000 services.
    pub const SERVICES: u64 = 16 * 1024 * 1024;
    /// Maximum size of a bearer token file.
    pub const TOKEN: u64 = 16 * 1024;
    /// Maximum size of a spec file, enough for about 100,000 specs with arguments.
    pub const SPECS: u64 = 64 * 1024 * 1024;
}

/// Reads a text file of at most `limit` bytes. The path `-` means standard input.
///
/// # Errors
/// Fails if the file is unreadable, too large or in an unsupported encoding.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    if path == Path::new("-") {
        return BackendUrl::read_text_from(io::stdin(), limit);
    }
    BackendUrl::read_text(path, limit)
}

/// Returns a hint if `line` contains copy-and-paste artifacts, and an empty string otherwise. The
/// hint starts with a semicolon so that it can be appended to a parse error.
pub fn advice(line: &str) -> &'static str {
    if line.contains("```") {
        "; remove the Markdown code fences (```)"
    } else if line.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        "; the line contains curly quotes: replace them with straight ones, \"\""
    } else if line.contains(['\u{a0}', '\u{200b}', '\u{feff}']) {
        "; the line contains a non-breaking or zero-width space: retype it"
    } else {
        ""
    }
}

/// Returns an error message unless `path` is an executable file or a directory.
pub fn program_fault(path: &str) -> Option<String> {
    let about = match fs::metadata(path) {
        Ok(about) => about,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Some(format!("{path:?} does not exist on this machine"));
        }
        Err(error) => return Some(format!("{path:?}: {error}")),
    };
    let is_program = about.is_file() && is_executable(&about);
    (!about.is_dir() && !is_program)
        .then(|| format!("{path:?} is not executable: check its permissions"))
}

#[cfg(unix)]
fn is_executable(about: &fs::Metadata) -> bool {
    std::os::unix::fs::PermissionsExt::mode(&about.permissions()) & 0o111 != 0
}

#[cfg(not(unix))]
const fn is_executable(_: &fs::Metadata) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn program_must_exist_and_be_executable() {
        assert_eq!((program_fault("/bin/sh"), program_fault("/bin")), (None, None));
        assert!(program_fault("/no/such").unwrap().contains("does not exist"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let fault = program_fault(file.path().to_str().unwrap()).unwrap();
        assert!(fault.contains("not executable"), "{fault}");
    }
}

//! Reads environment files. Their values are secrets, so errors give a line number and never a value.
//!
//! Values are literal. The usual dotenv parsers expand `$NAME`, which would corrupt passwords and
//! could copy the agent's own variables.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use super::variables::{is_forbidden, why_forbidden};
use crate::text;

/// Maximum size of a file, in bytes. It is also Linux's limit for a single variable.
const MAX_BYTES: u64 = 128 * 1024;
const BLANKS: [char; 2] = [' ', '\t'];

/// Reads the variables in `file`, which must be inside one of the `allowed` directories.
pub(super) fn read(file: &Path, allowed: &[PathBuf]) -> Result<BTreeMap<String, String>, String> {
    // Check the path as written first, so that errors do not reveal which other files exist.
    if !allowed.iter().any(|dir| file.starts_with(dir)) {
        return Err("its directory is not in `env_dirs` in [command] of the settings".to_owned());
    }
    let target = fs::canonicalize(file).map_err(|error| error.to_string())?;
    if !allowed.iter().flat_map(fs::canonicalize).any(|dir| target.starts_with(dir)) {
        return Err("it links to a file outside `env_dirs`".to_owned());
    }
    if !target.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    parse(&text::read(&target, MAX_BYTES).map_err(|error| error.to_string())?)
}

fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    let mut lines = text.lines().zip(1_u32..);
    while let Some((line, number)) = lines.next() {
        if !is_blank_or_comment(line) {
            let following = lines.by_ref().map(|(line, _)| line);
            let (name, value) =
                assignment(line, following).map_err(|it| format!("line {number}: {it}"))?;
            variables.insert(name.to_owned(), value);
        }
    }
    Ok(variables)
}

fn is_blank_or_comment(text: &str) -> bool {
    text.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Parses `NAME=value`. A quoted value may continue on the `following` lines.
fn assignment<'a>(
    line: &'a str,
    following: impl Iterator<Item = &'a str>,
) -> Result<(&'a str, String), String> {
    let (name, value) = line.split_once('=').ok_or("expected NAME=value")?;
    let name = name.trim();
    let name = name.strip_prefix("export ").unwrap_or(name).trim_start();
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it)) {
        return Err("a name must consist of letters, digits, `_`, `.` and `-`".to_owned());
    }
    if is_forbidden(name) {
        return Err(format!("{name} cannot be set, because {}", why_forbidden(name, "the file")));
    }
    let value = match value.trim_start_matches(BLANKS).split_at_checked(1) {
        Some((quote @ ("\"" | "'"), rest)) => {
            quoted(quote, std::iter::once(rest).chain(following))?
        }
        Some(_) | None => value.trim_matches(BLANKS).to_owned(),
    };
    if value.contains('\0') {
        return Err("the value contains a NUL character".to_owned());
    }
    Ok((name, value))
}

/// Returns the text up to the closing `quote`.
fn quoted<'a>(quote: &str, lines: impl Iterator<Item = &'a str>) -> Result<String, &'static str> {
    let mut value = String::new();
    for line in lines {
        match line.split_once(quote) {
            Some((last, rest)) if is_blank_or_comment(rest) => return Ok(value + last),
            Some(_) => {
                return Err(
                    "text follows the closing quote: use the other kind of quotes, or none",
                );
            }
            None => value.extend([line, "\n"]),
        }
    }
    Err("the closing quote is missing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal() {
        for (text, value) in [
            ("# comment\r\n\r\nexport A = b c \r\n", "b c"),
            ("A=p$HOME#=\\n'", "p$HOME#=\\n'"),
            ("A=\" b \" # comment", " b "),
            ("A='one\n# \"two\"\n'", "one\n# \"two\"\n"),
            ("A=1\nA=", ""),
            ("A=é", "é"),
        ] {
            assert_eq!(parse(text).unwrap(), BTreeMap::from([("A".to_owned(), value.to_owned())]));
        }
    }

    #[test]
    fn errors_give_the_line_but_not_its_value() {
        for line in [
            "hunter2",
            "A: hunter2=",
            "A='hunter2",
            "A='a'hunter2",
            "A=hunter2\0",
            "BASH_ENV=hunter2",
        ] {
            let error = parse(&format!("OK='a\nb'\n{line}")).unwrap_err();
            assert!(error.starts_with("line 3: ") && !error.contains("hunter2"), "{error}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn only_small_regular_files_in_allowed_directories_are_read() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir(path("env")).unwrap();
        for file in ["env/a", "env-other"] {
            fs::write(path(file), "A=1").unwrap();
        }
        fs::write(path("env/large"), "A=1\n".repeat(40_000)).unwrap();
        std::os::unix::fs::symlink("a", path("env/inside")).unwrap();
        std::os::unix::fs::symlink("../env-other", path("env/outside")).unwrap();
        let read = |name| read(&path(name), &[path("env")]);
        assert_eq!(read("env/inside").unwrap()["A"], "1");
        for name in ["env-other", "missing", "env/outside", "env/../env-other"] {
            assert!(read(name).unwrap_err().contains("`env_dirs`"), "{name}");
        }
        for name in ["env", "env/missing", "env/large"] {
            read(name).unwrap_err();
        }
    }
}

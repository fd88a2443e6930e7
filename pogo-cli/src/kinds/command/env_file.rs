//! Reads environment files. Their values are secrets, so messages give a line number and never a value.
//!
//! Values are literal by default, because expanding `$NAME` would corrupt passwords.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    dotenv,
    inheritance::is_inherited,
    variables::{is_forbidden, why_forbidden},
};
use crate::text;

/// Maximum size of a file, in bytes. It is also Linux's limit for a single variable.
const MAX_BYTES: u64 = 128 * 1024;
/// Maximum size of a file's values after substitution, in bytes.
const MAX_EXPANDED_BYTES: usize = 1024 * 1024;
const BLANKS: [char; 2] = [' ', '\t'];

/// How the values in environment files are interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Syntax {
    Literal,
    Dotenv,
}

/// Reads `file`, which must be inside one of the `allowed` directories.
pub(super) fn read(file: &Path, allowed: &[PathBuf]) -> Result<String, String> {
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
    text::read(&target, MAX_BYTES).map_err(|error| error.to_string())
}

/// Adds the assignments in `text` to `variables`.
///
/// Without a `syntax`, values are literal. The result then has a warning for each kind of value that
/// was probably meant differently.
pub(super) fn parse(
    text: &str,
    syntax: Option<Syntax>,
    variables: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, String> {
    let text = if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") };
    let mut doubts = BTreeMap::<_, Vec<String>>::new();
    let mut bytes = 0;
    let mut lines = text.lines().zip(1_u32..);
    while let Some((line, number)) = lines.next() {
        // Concatenated files may each begin with a byte-order mark.
        let line = line.trim_start_matches('\u{feff}');
        if is_blank_or_comment(line) {
            continue;
        }
        let at_line = |reason: &str| format!("line {number}: {reason}");
        let following = lines.by_ref().map(|(line, _)| line);
        let (name, written) = assignment(line, following, syntax).map_err(|it| at_line(&it))?;
        let value = if syntax == Some(Syntax::Dotenv) {
            let lookup = |name: &str| variables.get(name).cloned().or_else(|| inherited(name));
            written.as_dotenv(lookup).map_err(at_line)?
        } else {
            written.as_literal().to_owned()
        };
        if value.contains('\0') {
            return Err(at_line("the value contains a NUL character"));
        }
        bytes += value.len();
        if bytes > MAX_EXPANDED_BYTES {
            return Err(at_line("the values have more than 1 MiB after substitution"));
        }
        if let Some(doubt) = written.doubt().filter(|_| syntax.is_none()) {
            doubts.entry(doubt).or_default().push(number.to_string());
        }
        variables.insert(name.to_owned(), value);
    }
    let warning = |(doubt, numbers): (&str, Vec<String>)| {
        let noun = if numbers.len() == 1 { "line" } else { "lines" };
        format!("{noun} {}: {doubt}", numbers.join(", "))
    };
    Ok(doubts.into_iter().map(warning).collect())
}

/// Returns a variable of the agent, if programs inherit it.
pub(super) fn inherited(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|_| is_inherited(name))
}

fn is_blank_or_comment(text: &str) -> bool {
    text.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// A value as it is written, without its quotes.
enum Written<'a> {
    Unquoted(&'a str),
    SingleQuoted(String),
    DoubleQuoted(String),
}

impl Written<'_> {
    fn as_literal(&self) -> &str {
        match self {
            Self::Unquoted(text) => text.trim_matches(BLANKS),
            Self::SingleQuoted(text) | Self::DoubleQuoted(text) => text,
        }
    }

    fn as_dotenv(&self, lookup: impl Fn(&str) -> Option<String>) -> Result<String, &'static str> {
        match self {
            Self::Unquoted(text) => {
                dotenv::expand(dotenv::without_comment(text).trim_matches(BLANKS), false, lookup)
            }
            Self::SingleQuoted(text) => Ok(text.clone()),
            Self::DoubleQuoted(text) => dotenv::expand(text, true, lookup),
        }
    }

    /// Returns the reason why the literal value may not be the intended one.
    fn doubt(&self) -> Option<&'static str> {
        let literal = self.as_literal();
        if let Self::Unquoted(text) = self {
            if dotenv::without_comment(text) != *text {
                return Some("the text after ` #` is part of the value, not a comment");
            }
            if literal.contains('\r') || pogo_backend::BackendUrl::plain(literal) != literal {
                return Some("curly quotes, backticks and invisible characters stay in the value");
            }
        }
        match self.as_dotenv(|_| None) {
            Ok(value) if value == literal => None,
            _ if literal.contains('$') => Some("`$` is part of the value, not a substitution"),
            _ => Some("a backslash is part of the value, not an escape"),
        }
    }
}

/// Parses `NAME=value`. A quoted value may continue on the `following` lines.
fn assignment<'a>(
    line: &'a str,
    following: impl Iterator<Item = &'a str>,
    syntax: Option<Syntax>,
) -> Result<(&'a str, Written<'a>), String> {
    let (name, value) = line.split_once('=').ok_or("expected NAME=value")?;
    let name = name.trim();
    let exported = name.strip_prefix("export").filter(|it| it.starts_with(char::is_whitespace));
    let name = exported.unwrap_or(name).trim_start();
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it)) {
        return Err("a name must consist of letters, digits, `_`, `.` and `-`".to_owned());
    }
    if is_forbidden(name) {
        return Err(format!("{name} cannot be set, because {}", why_forbidden(name, "the file")));
    }
    let lines = |first| std::iter::once(first).chain(following);
    let value = match value.trim_start_matches(BLANKS).split_at_checked(1) {
        Some(("'", rest)) => Written::SingleQuoted(quoted(lines(rest), |it| it.split_once('\''))?),
        Some(("\"", rest)) if syntax == Some(Syntax::Dotenv) => {
            Written::DoubleQuoted(quoted(lines(rest), dotenv::split_at_quote)?)
        }
        Some(("\"", rest)) => Written::DoubleQuoted(quoted(lines(rest), |it| it.split_once('"'))?),
        Some(_) | None => Written::Unquoted(value),
    };
    Ok((name, value))
}

/// Returns the text up to the closing quote.
fn quoted<'a>(
    lines: impl Iterator<Item = &'a str>,
    split_at_quote: fn(&str) -> Option<(&str, &str)>,
) -> Result<String, &'static str> {
    let mut value = String::new();
    for line in lines {
        match split_at_quote(line) {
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

    const DOTENV: Option<Syntax> = Some(Syntax::Dotenv);

    /// Returns the value of `A` and the warnings.
    fn parsed(text: &str, syntax: Option<Syntax>) -> Result<(String, Vec<String>), String> {
        let mut variables = BTreeMap::new();
        let warnings = parse(text, syntax, &mut variables)?;
        Ok((variables.remove("A").unwrap(), warnings))
    }

    #[test]
    fn literal_value_that_looks_like_dotenv_is_reported_without_the_value() {
        for (value, doubt) in [
            ("hunter2 # comment", "not a comment"),
            (" # hunter2", "not a comment"),
            ("${hunter2}", "not a substitution"),
            ("\"a$hunter2\"", "not a substitution"),
            ("\"hunter2\\n\"", "not an escape"),
            ("\u{201c}hunter2\u{201d}", "curly quotes"),
            ("hunter2\u{a0}", "invisible"),
            ("hunter2\rB=1", "invisible"),
        ] {
            let text = format!("B=1\nA={value}");
            let (value, warnings) = parsed(&text, None).unwrap();
            let [warning] = &warnings[..] else { panic!("{text}: {warnings:?}") };
            assert!(warning.starts_with("line 2: ") && warning.contains(doubt), "{warning}");
            assert!(!warning.contains("hunter2"), "{warning}");
            assert_eq!(parsed(&text, Some(Syntax::Literal)), Ok((value, Vec::new())));
        }
        for text in ["A=a#b", "A='$B # \\n'", "A=\"a # b\" # c", "A=5$", "A=C:\\new", "A="] {
            assert_eq!(parsed(text, None), parsed(text, DOTENV), "{text}");
        }
    }

    #[test]
    fn dotenv_has_comments_escapes_and_substitutions() {
        for (written, value) in [
            ("8080 # the port", "8080"),
            (" # nothing", ""),
            ("$B/${B}c", "b/bc"),
            ("\"${B} # \\\"\\n\\\\\" # comment", "b # \"\n\\"),
            ("${EMPTY:-x}${EMPTY-y}${NEVER_SET-z}", "xz"),
            ("$$B \\$B", "$B $B"),
            ("'$B'", "$B"),
        ] {
            let text = format!("B=b\nEMPTY=\nA={written}");
            assert_eq!(parsed(&text, DOTENV), Ok((value.to_owned(), Vec::new())), "{written}");
        }
        assert_eq!(parsed("A=$PATH", DOTENV).unwrap().0, std::env::var("PATH").unwrap());
    }

    #[test]
    fn unresolved_substitution_is_an_error_without_the_value() {
        for value in ["a$hunter2", "${hunter2", "${hunter2:?}", "${B:-$hunter2}", "$(hunter2)"] {
            let error = parsed(&format!("B=1\nA={value}"), DOTENV).unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("hunter2"), "{error}");
        }
        let doubling = |times| format!("A=x\n{}", "A=$A$A\n".repeat(times));
        assert!(parsed(&doubling(40), DOTENV).unwrap_err().contains("128 KiB"));
        assert!(
            parsed(&(doubling(16) + &"B=$A\n".repeat(20)), DOTENV).unwrap_err().contains("MiB")
        );
    }

    #[test]
    fn file_with_a_bom_crlf_or_utf16_is_parsed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.env");
        for end in ["\n", "\r\n", "\r"] {
            let text = "\u{feff}B=1\n\u{feff}# comment\nexport\tA='é\nb'\n".replace('\n', end);
            let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.into_bytes(), utf16] {
                fs::write(&file, bytes).unwrap();
                let text = read(&file, &[dir.path().to_owned()]).unwrap();
                assert_eq!(parsed(&text, None), Ok(("é\nb".to_owned(), Vec::new())), "{end:?}");
            }
        }
    }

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
            let mut variables = BTreeMap::new();
            parse(text, None, &mut variables).unwrap();
            assert_eq!(variables, BTreeMap::from([("A".to_owned(), value.to_owned())]));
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
            let error = parsed(&format!("OK='a\nb'\n{line}"), None).unwrap_err();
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
        assert_eq!(read("env/inside").unwrap(), "A=1");
        for name in ["env-other", "missing", "env/outside", "env/../env-other"] {
            assert!(read(name).unwrap_err().contains("`env_dirs`"), "{name}");
        }
        for name in ["env", "env/missing", "env/large"] {
            read(name).unwrap_err();
        }
    }
}

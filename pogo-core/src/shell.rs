//! Quotes the arguments of the commands that messages advise.

use std::fmt;

/// Displays a string so that a POSIX shell reads it as one word, and expands nothing in it.
#[derive(Debug)]
pub struct ShellWord<'a>(pub &'a str);

impl fmt::Display for ShellWord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
        if !self.0.is_empty() && self.0.chars().all(is_plain) {
            return f.write_str(self.0);
        }
        write!(f, "'{}'", self.0.replace('\'', r"'\''"))
    }
}

/// Returns the `pogo retire` command for `kind`, which deletes up to `confirmed` children or entities.
pub(crate) fn retire_command(kind: &str, confirmed: Option<u64>) -> String {
    let word = ShellWord(kind);
    let option = confirmed.map(|count| format!(" --confirm {count}")).unwrap_or_default();

    // Quotes do not keep the program from reading a leading hyphen as an option.
    if kind.starts_with('-') {
        format!("pogo retire{option} -- {word}")
    } else {
        format!("pogo retire {word}{option}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_one_word_and_never_an_option() {
        for (kind, command) in [
            ("feed.list", "pogo retire feed.list --confirm 2"),
            ("a $(touch b)", "pogo retire 'a $(touch b)' --confirm 2"),
            ("it's;*", r"pogo retire 'it'\''s;*' --confirm 2"),
            ("--help", "pogo retire --confirm 2 -- --help"),
        ] {
            assert_eq!(retire_command(kind, Some(2)), command);
        }
    }
}

//! Builds the commands that messages advise.
//!
//! Clients choose the names of entities, and an operator pastes these commands into a shell. Every argument that is not a
//! constant must therefore pass through [`ShellWord`].

use std::fmt::{self, Write as _};

/// Displays a string so that a POSIX shell or fish reads it as one word, and expands nothing in it.
#[derive(Debug)]
pub struct ShellWord<'a>(pub &'a str);

impl fmt::Display for ShellWord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
        if !self.0.is_empty() && self.0.chars().all(is_plain) {
            return f.write_str(self.0);
        }

        f.write_char('\'')?;
        let mut characters = self.0.chars().peekable();
        while let Some(character) = characters.next() {
            // In fish, a quoted backslash escapes a following quote or backslash.
            let would_escape =
                character == '\\' && matches!(characters.peek(), None | Some('\'' | '\\'));
            if character == '\'' || would_escape {
                write!(f, "'\\{character}'")?;
            } else {
                f.write_char(character)?;
            }
        }
        f.write_char('\'')
    }
}

/// A `pogo` command whose arguments are quoted when it is displayed.
#[derive(Debug)]
#[must_use]
pub struct Advice {
    subcommand: &'static str,
    operand: Option<String>,
    /// The quoted options, each with a leading space.
    options: String,
}

impl Advice {
    /// Begins the command `pogo SUBCOMMAND`.
    pub const fn new(subcommand: &'static str) -> Self {
        Self { subcommand, operand: None, options: String::new() }
    }

    /// Sets the positional argument, such as an id or a file.
    pub fn operand(mut self, operand: impl fmt::Display) -> Self {
        self.operand = Some(operand.to_string());
        self
    }

    /// Adds an option without a value. `name` includes the hyphens.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.options.extend([" ", name]);
        self
    }

    /// Adds an option with a value. `name` includes the hyphens.
    pub fn option(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        let value = value.to_string();
        let separator = if looks_like_option(&value) { "=" } else { " " };
        self.options.extend([" ", name, separator, &ShellWord(&value).to_string()]);
        self
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subcommand, operand, options } = self;
        write!(f, "pogo {subcommand}")?;

        match operand {
            None => f.write_str(options),
            Some(operand) if looks_like_option(operand) => {
                write!(f, "{options} -- {}", ShellWord(operand))
            }
            Some(operand) => write!(f, " {}{options}", ShellWord(operand)),
        }
    }
}

/// Quotes do not keep the program from reading a leading hyphen as an option.
fn looks_like_option(argument: &str) -> bool {
    argument.starts_with('-')
}

/// Returns the `pogo retire` command for `kind`, which deletes up to `confirmed` children or entities.
pub fn retire_command(kind: &str, confirmed: Option<u64>) -> String {
    let command = Advice::new("retire").operand(kind);
    match confirmed {
        Some(count) => command.option("--confirm", count).to_string(),
        None => command.to_string(),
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
            (r"a\';\u{20}", r"pogo retire 'a'\\''\'';\u{20}' --confirm 2"),
            ("--help", "pogo retire --confirm 2 -- --help"),
        ] {
            assert_eq!(retire_command(kind, Some(2)), command);
        }
    }

    #[test]
    fn value_of_an_option_is_one_word_and_never_an_option() {
        let advice = Advice::new("schema").option("--schema", "-a").option("--cluster", "b;c");
        let command = advice.flag("--no-epoch").to_string();
        assert_eq!(command, "pogo schema --schema=-a --cluster 'b;c' --no-epoch");
    }
}

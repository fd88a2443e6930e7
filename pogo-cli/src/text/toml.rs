//! Parses TOML, with error positions and hints.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

use super::advice;

/// Deserializes a TOML document.
///
/// # Errors
/// Returns the byte offset and a description of the error.
pub(crate) fn from_toml<T: DeserializeOwned>(text: &str) -> Result<T, (usize, String)> {
    let text = &*with_line_feeds(text);
    toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        let line = text.lines().nth(position(text, at).0 - 1).unwrap_or_default();
        (at, error.message().replace('\n', ", ") + advice(line))
    })
}

/// Replaces each CR that ends a line on its own with LF. Byte offsets stay the same.
pub(super) fn with_line_feeds(text: &str) -> Cow<'_, str> {
    if !text.contains('\r') {
        return text.into();
    }
    text.split("\r\n").map(|it| it.replace('\r', "\n")).collect::<Vec<_>>().join("\r\n").into()
}

/// Returns the 1-based line and column of the byte at `offset`.
pub(crate) fn position(text: &str, offset: usize) -> (usize, usize) {
    let text = &*with_line_feeds(text);
    let before = text.get(..offset).unwrap_or(text);
    let line = before.rsplit_once('\n').map_or(before, |(_, line)| line);
    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_errors_explain_copy_and_paste_mistakes() {
        for (text, expected) in [
            ("```toml\n[a]\n```\n", "code fences (```)"),
            ("a = \u{201c}b\u{201d}\n", "straight ones"),
            ("a\u{a0}= 1\n", "retype it"),
        ] {
            let (at, message) = from_toml::<toml::Table>(text).unwrap_err();
            assert!(at < text.len() && message.contains(expected), "{at}: {message}");
        }
        let plain = from_toml::<toml::Table>("a = b\n").unwrap_err().1;
        assert!(!plain.contains(';'), "{plain}");
    }

    #[test]
    fn any_line_ending_is_accepted_and_counted() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# note", "a = 1", "b = 2", ""].join(end);
            assert_eq!(from_toml::<toml::Table>(&text).unwrap().len(), 2);
            let text = text + "c = d";
            assert_eq!(position(&text, from_toml::<toml::Table>(&text).unwrap_err().0), (4, 5));
        }
    }
}

//! Normalizes user-entered ids, kinds, names and labels.
//!
//! Names that look the same should be equal. Normalization trims whitespace and invisible
//! characters, converts to Unicode NFC, and rejects invisible characters inside a name. The
//! library's types accept more, so [`may_mean`] also finds stored names that are not normalized.
//! A request that changes something must not guess, and uses [`exact_name`].

use std::collections::BTreeSet;

use pogo_core::invisible::{classify_chars, describe_invisible};
use pogo_runtime::BackendUrl;
use unicode_normalization::UnicodeNormalization;

use super::printable::{printable, printable_name};

/// The error for a name that contains an invisible character.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{shown}\" contains the character U+{code:04X}, which {does}: remove it")]
pub struct NameError {
    shown: String,
    code: u32,
    does: &'static str,
}

/// Normalizes a new name. Empty names are left for the id types to reject.
///
/// # Errors
/// Returns [`NameError`] if the name contains an invisible character.
pub fn name(text: &str) -> Result<String, NameError> {
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text.to_owned());
    }
    let name = normalize(text);
    // The id types reject control characters and report their position.
    let hidden =
        classify_chars(&name).find_map(|(c, mark)| Some((c, mark.filter(|_| !c.is_control())?)));
    match hidden {
        Some((c, does)) => Err(NameError { shown: printable(&name), code: c.into(), does }),
        None => Ok(name),
    }
}

/// Normalizes a name from an option or environment variable, removing surrounding quotes.
///
/// # Errors
/// See [`name`].
pub fn option_name(text: &str) -> Result<String, NameError> {
    name(BackendUrl::plain(text))
}

/// Parses a `key=value` label.
///
/// # Errors
/// Fails if the key or `=` is missing, or if the label contains an invisible character.
pub fn label(text: &str) -> Result<(String, String), String> {
    let form = || "expected a label as KEY=VALUE, such as `disk=ssd`".to_owned();
    let (key, value) = BackendUrl::plain(text).split_once('=').ok_or_else(form)?;
    let part = |text: &str| option_name(text).map_err(|error| error.to_string());
    match (part(key)?, part(value)?) {
        (key, _) if key.is_empty() => Err(form()),
        label => Ok(label),
    }
}

/// Returns the stored names that `text` may refer to, most likely first: the exact text, its
/// normalized forms, and the text with [`printable_name`] escapes decoded.
pub fn may_mean(text: &str) -> Vec<String> {
    let mut names = vec![text.to_owned()];
    for other in [normalize(text), normalize(BackendUrl::plain(text)), unescape(text)] {
        if !other.is_empty() && !names.contains(&other) {
            names.push(other);
        }
    }
    names
}

/// Returns the one stored name that `text` refers to in a change: the name that [`printable_name`] shows as
/// `text`, or else `text` itself.
pub fn exact_name(text: &str) -> String {
    let name = unescape(text);
    if printable_name(&name).eq_ignore_ascii_case(text) { name } else { text.to_owned() }
}

/// Returns a warning if `kind` is not among the `offered` kinds. A child of that kind is accepted,
/// but stays pending until a member offers the kind.
pub fn unoffered<'a>(kind: &str, offered: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let offered: BTreeSet<&str> = offered.into_iter().collect();
    if offered.contains(kind) {
        return None;
    }
    let kinds = offered.into_iter().map(printable).collect::<Vec<_>>().join(", ");
    let kind = printable(kind);
    Some(format!(
        "no member offers the kind {kind}, so the child stays pending; available kinds: {kinds}"
    ))
}

fn normalize(text: &str) -> String {
    // Do not trim joiners: they may be part of the last letter.
    let is_mark =
        |c| !matches!(c, '\u{200c}' | '\u{200d}') && describe_invisible(None, c).is_some();
    let is_around = |c: char| c.is_whitespace() || (is_mark(c) && !c.is_control());
    // Text copied from web pages often contains non-ASCII spaces.
    let blank = |c: char| if c.is_whitespace() && !c.is_control() { ' ' } else { c };
    text.trim_matches(is_around).nfc().map(blank).collect()
}

/// Decodes the `\u{..}` escapes in `text`.
fn unescape(text: &str) -> String {
    let mut parts = text.split("\\u{");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let read = part.split_once('}').and_then(|(code, rest)| {
            Some((char::from_u32(u32::from_str_radix(code, 16).ok()?)?, rest))
        });
        if let Some((c, rest)) = read {
            out.push(c);
            out.push_str(rest);
        } else {
            out.push_str("\\u{");
            out.push_str(part);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visually_identical_names_are_normalized_to_the_same_name() {
        for text in [" café ", "cafe\u{301}", "\u{feff}café\r\n", "\u{202a}café\u{202c}"] {
            assert_eq!(name(text).unwrap(), "café", "{text:?}");
        }
        assert_eq!(name("a\u{a0}b").unwrap(), "a b");
        assert_eq!(name("\"a\"").unwrap(), "\"a\"");
        assert_eq!(option_name("\"a\"").unwrap(), "a");
    }

    #[test]
    fn invisible_character_error_names_the_code_point() {
        for (text, expected) in [
            (
                "a\u{202e}b",
                "\"a\\u{202e}b\" contains the character U+202E, which changes the text direction",
            ),
            ("a\u{200b}b", "U+200B, which is invisible"),
            ("we\u{200d}b", "U+200D"),
            ("w\u{2066}eb\u{2069}", "U+2066"),
        ] {
            let error = name(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        for text in ["می\u{200c}خواهم", "👩\u{200d}🔬", "a\nb", ""] {
            assert_eq!(name(text).unwrap(), text);
        }
    }

    #[test]
    fn stored_name_matches_both_its_raw_and_its_escaped_form() {
        assert_eq!(may_mean("web"), ["web"]);
        assert_eq!(may_mean(" web "), [" web ", "web"]);
        for stored in [" web ", "a\u{202e}b", "\u{200b}", "\u{202e}a", "cafe\u{301}", "\"a\""] {
            assert!(may_mean(stored).iter().any(|it| it == stored));
            let shown = printable_name(stored);
            assert!(may_mean(&shown).iter().any(|it| it == stored), "{shown}");
        }
        assert_eq!(may_mean("\\u{zz}\\u{"), ["\\u{zz}\\u{"]);
    }

    #[test]
    fn exact_name_decodes_only_the_escapes_that_a_listing_shows() {
        for stored in ["web ", "a\u{202e}b", "cafe\u{301}", "\"a\"", "\\u{62}ob"] {
            assert_eq!(exact_name(stored), stored);
            assert_eq!(exact_name(&printable_name(stored)), stored);
        }
        assert_eq!(exact_name("a\\u{202E}b"), "a\u{202e}b");
        assert_eq!(exact_name(&printable_name("web\\u{20}")), "web\\u{20}");
    }

    #[test]
    fn unknown_kind_warning_lists_available_kinds() {
        assert_eq!(unoffered("idle", ["idle", "command"]), None);
        let warning = unoffered("idel", ["idle", "command", "idle"]).unwrap();
        assert!(
            warning.contains("the kind idel") && warning.ends_with("command, idle"),
            "{warning}"
        );
    }

    #[test]
    fn label_ignores_surrounding_whitespace_and_quotes() {
        for text in ["disk=ssd", " disk = ssd ", "'disk=ssd'", "disk=\"ssd\""] {
            assert_eq!(label(text).unwrap(), ("disk".to_owned(), "ssd".to_owned()), "{text}");
        }
        assert_eq!(label("a=").unwrap(), ("a".to_owned(), String::new()));
        assert!(label("a").is_err() && label(" =b").is_err());
        assert!(label("a=b\u{202e}c").unwrap_err().contains("U+202E"));
    }
}

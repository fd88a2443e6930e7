//! Ids, kinds, names and labels as people type them.
//!
//! What looks the same is the same: blanks and unseen marks around a name do not count, letters that can
//! be written in two ways are written in one (NFC), and marks that nobody sees within it are refused. The types of the library
//! take more, and what is stored stays: [`may_mean`] finds it.

use std::collections::BTreeSet;

use pogo_core::runtime::BackendUrl;
use unicode_normalization::UnicodeNormalization;

use super::{
    marks::{marked, unseen},
    printable::printable,
};

/// A name that nobody could type again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{shown}\" has the character U+{code:04X}, which {does}: leave it out")]
pub struct NameError {
    shown: String,
    code: u32,
    does: &'static str,
}

/// What something new is called that was given as `text`. An empty one is left to the type of the id.
///
/// # Errors
/// [`NameError`], which names the character.
pub fn name(text: &str) -> Result<String, NameError> {
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text.to_owned());
    }
    let name = written_once(text);
    // Control characters are refused by the type, which says where they are.
    let hidden = marked(&name).find_map(|(c, mark)| Some((c, mark.filter(|_| !c.is_control())?)));
    match hidden {
        Some((c, does)) => Err(NameError { shown: printable(&name), code: c.into(), does }),
        None => Ok(name),
    }
}

/// A name from an option or a variable: there quotes may be left around it.
///
/// # Errors
/// As [`name`].
pub fn option_name(text: &str) -> Result<String, NameError> {
    name(BackendUrl::plain(text))
}

/// Reads `key=value`.
///
/// # Errors
/// What to write, or which character nobody sees.
pub fn label(text: &str) -> Result<(String, String), String> {
    let form = || "write it as in `disk=ssd`".to_owned();
    let (key, value) = BackendUrl::plain(text).split_once('=').ok_or_else(form)?;
    let part = |text: &str| option_name(text).map_err(|error| error.to_string());
    match (part(key)?, part(value)?) {
        (key, _) if key.is_empty() => Err(form()),
        label => Ok(label),
    }
}

/// What something present may be called that a person calls `text`, the most likely first: exactly so;
/// as it would be called were it new; as [`printable_name`](super::printable_name) shows it.
pub fn may_mean(text: &str) -> Vec<String> {
    let mut names = vec![text.to_owned()];
    for other in [written_once(text), written_once(BackendUrl::plain(text)), read_back(text)] {
        if !other.is_empty() && !names.contains(&other) {
            names.push(other);
        }
    }
    names
}

/// A warning for the start of a child whose `kind` none of those is that members offer: it is accepted,
/// as a member that offers the kind may come, and waits until then.
pub fn unoffered<'a>(kind: &str, offered: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let offered: BTreeSet<&str> = offered.into_iter().collect();
    if offered.contains(kind) {
        return None;
    }
    let kinds = offered.into_iter().map(printable).collect::<Vec<_>>().join(", ");
    let kind = printable(kind);
    Some(format!("no member offers the kind {kind}, so it waits for one; there are: {kinds}"))
}

fn written_once(text: &str) -> String {
    // Joiners may be a part of the last letter.
    let is_mark = |c| !matches!(c, '\u{200c}' | '\u{200d}') && unseen(None, c).is_some();
    let is_around = |c: char| c.is_whitespace() || (is_mark(c) && !c.is_control());
    // Text that is copied from a page has blanks of other kinds.
    let blank = |c: char| if c.is_whitespace() && !c.is_control() { ' ' } else { c };
    text.trim_matches(is_around).nfc().map(blank).collect()
}

/// `text` with each `\u{..}` as the character that it stands for.
fn read_back(text: &str) -> String {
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
    use crate::text::printable_name;

    #[test]
    fn names_that_look_the_same_are_the_same() {
        for text in [" café ", "cafe\u{301}", "\u{feff}café\r\n", "\u{202a}café\u{202c}"] {
            assert_eq!(name(text).unwrap(), "café", "{text:?}");
        }
        assert_eq!(name("a\u{a0}b").unwrap(), "a b");
        assert_eq!(name("\"a\"").unwrap(), "\"a\"");
        assert_eq!(option_name("\"a\"").unwrap(), "a");
    }

    #[test]
    fn mark_that_nobody_sees_is_refused_by_its_number() {
        for (text, said) in [
            ("a\u{202e}b", "\"a\\u{202e}b\" has the character U+202E, which turns the direction"),
            ("a\u{200b}b", "U+200B, which cannot be seen"),
            ("we\u{200d}b", "U+200D"),
            ("w\u{2066}eb\u{2069}", "U+2066"),
        ] {
            let error = name(text).unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
        }
        for text in ["می\u{200c}خواهم", "👩\u{200d}🔬", "a\nb", ""] {
            assert_eq!(name(text).unwrap(), text);
        }
    }

    #[test]
    fn name_that_is_present_is_found_as_typed_and_as_shown() {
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
    fn kind_that_nobody_offers_is_told_with_those_that_there_are() {
        assert_eq!(unoffered("idle", ["idle", "command"]), None);
        let warning = unoffered("idel", ["idle", "command", "idle"]).unwrap();
        assert!(
            warning.contains("the kind idel") && warning.ends_with("command, idle"),
            "{warning}"
        );
    }

    #[test]
    fn label_is_read_with_what_surrounds_it() {
        for text in ["disk=ssd", " disk = ssd ", "'disk=ssd'", "disk=\"ssd\""] {
            assert_eq!(label(text).unwrap(), ("disk".to_owned(), "ssd".to_owned()), "{text}");
        }
        assert_eq!(label("a=").unwrap(), ("a".to_owned(), String::new()));
        assert!(label("a").is_err() && label(" =b").is_err());
        assert!(label("a=b\u{202e}c").unwrap_err().contains("U+202E"));
    }
}

//! Lenient parsing of user-supplied values and small text files.
//!
//! Strips stray white space and quotes, and detects a file's encoding from its first bytes. All
//! user input goes through this module, so the same forms are accepted everywhere.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

/// Pairs of quotes that may surround a value.
const QUOTES: [(char, char); 7] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('\u{201c}', '\u{201d}'),
    ('\u{201e}', '\u{201c}'),
    ('\u{2018}', '\u{2019}'),
    ('\u{ab}', '\u{bb}'),
];

/// Strips surrounding white space and invisible characters.
pub(super) fn trimmed(text: &str) -> &str {
    // Pasted text often includes byte-order marks, zero-width spaces or direction marks. Joiners
    // are kept because they may belong to the last character.
    let is_padding = |c: char| {
        c.is_whitespace()
            || matches!(c, '\u{feff}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}')
            || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.trim_matches(is_padding)
}

/// Strips surrounding white space, invisible characters and quotes.
pub(super) fn plain(text: &str) -> &str {
    let mut text = trimmed(text);
    while let Some(inner) =
        QUOTES.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close))
    {
        text = trimmed(inner);
    }
    text
}

/// Returns an error message if the port of `address` is numeric but out of range.
pub(super) fn port_fault(address: &str) -> Option<String> {
    let (host, port) = address.trim_end_matches('/').rsplit_once(':')?;
    let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    // An IPv6 address without brackets has colons, and no port.
    let is_host = !host.contains(':') || host.ends_with(']');
    let is_too_high = is_number && is_host && port.parse::<u16>().is_err();
    is_too_high.then(|| format!("{address:?} has port {port}, but the maximum is 65535"))
}

/// Reads a text file of at most `limit` bytes.
pub(super) fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::Error::new(
            io::ErrorKind::IsADirectory,
            "expected a file, found a directory",
        ));
    }
    // A pipe reports no length, so `read_from` enforces the limit again.
    if metadata.len() > limit {
        return Err(too_large(&format!("{} bytes", metadata.len()), limit));
    }
    read_from(file, limit)
}

/// Reads at most `limit` bytes of text from `source`, and fails if there are more.
pub(super) fn read_from(source: impl Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(too_large(&format!("more than {limit} bytes"), limit));
    }
    decode(bytes)
}

fn too_large(size: &str, limit: u64) -> io::Error {
    let text = format!("file too large: {size}, and at most {limit} are allowed; check the path");
    io::Error::new(io::ErrorKind::FileTooLarge, text)
}

/// Decodes UTF-8 or UTF-16, with or without a byte-order mark.
fn decode(mut bytes: Vec<u8>) -> io::Result<String> {
    if bytes.starts_with(&[0xef, 0xbb, 0xbf]) {
        bytes.drain(..3);
    }
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Valid input starts with an ASCII character and has no NUL, so a zero byte indicates
        // UTF-16.
        [first, 0, ..] if *first != 0 => utf16(&bytes, u16::from_le_bytes),
        [0, first, ..] if *first != 0 => utf16(&bytes, u16::from_be_bytes),
        _ => return String::from_utf8(bytes).map_err(|error| not_utf8(&error)),
    };
    text.ok_or_else(|| {
        invalid("the file starts as UTF-16 but is not valid UTF-16: save it as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    String::from_utf16(&units).ok().filter(|_| rest.is_empty())
}

fn not_utf8(error: &std::string::FromUtf8Error) -> io::Error {
    let good = error.utf8_error().valid_up_to();
    let before = error.as_bytes().get(..good).unwrap_or_default();
    let line = before.split(|byte| *byte == b'\n').count();
    invalid(&format!("line {line} has a character that is not UTF-8: save the file as UTF-8"))
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        read_from(bytes, 64).map_err(|error| error.to_string())
    }

    #[test]
    fn surrounding_space_and_quotes_are_stripped() {
        for text in [
            "a b",
            " a b\r\n",
            "\"a b\"",
            " 'a b' ",
            "\u{feff}a b",
            "\u{201c}a b\u{201d}",
            "\"' a b '\"",
            "\u{202a}a b\u{202c}",
            "\u{a0}a b",
        ] {
            assert_eq!(plain(text), "a b", "{text:?}");
        }
        for text in ["\"a", "a\"b\"", "'", "a\u{200d}"] {
            assert_eq!(plain(text), text);
        }
        assert_eq!(plain(" \"\" "), "");
    }

    #[test]
    fn only_out_of_range_ports_are_reported() {
        for address in ["a:65536", "127.0.0.1:99999", "[::1]:70000/"] {
            assert!(port_fault(address).unwrap().contains("the maximum is 65535"), "{address}");
        }
        for address in ["a", "a:1", "a:b", "a:", "::99999", "[::1]"] {
            assert_eq!(port_fault(address), None, "{address}");
        }
    }

    #[test]
    fn text_is_read_in_common_editor_formats() {
        let units: Vec<u16> = "ä=1\n".encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        assert_eq!(read("\u{feff}ä=1\n".as_bytes()).unwrap(), "ä=1\n");
        assert_eq!(read(&[&[0xff, 0xfe], &little[..]].concat()).unwrap(), "ä=1\n");
        assert_eq!(read(&[&[0xfe, 0xff], &big[..]].concat()).unwrap(), "ä=1\n");
        assert_eq!(read(b"a\0b\0").unwrap(), "ab");
        assert_eq!(read(b"\0a\0b").unwrap(), "ab");
        assert_eq!(read(b"").unwrap(), "");
    }

    #[test]
    fn text_in_another_encoding_is_refused_with_its_line() {
        assert!(read(b"a\nb\xe4\n").unwrap_err().starts_with("line 2 has a character"));
        assert!(read(&[0xff, 0xfe, b'a']).unwrap_err().contains("as UTF-16"));
    }

    #[test]
    fn oversized_input_error_states_size_and_limit() {
        assert_eq!(read(&[b'a'; 64]).unwrap().len(), 64);
        let error = read(&[b'a'; 65]).unwrap_err();
        assert!(error.contains("more than 64 bytes"), "{error}");
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        let len = std::fs::metadata(&manifest).unwrap().len();
        let error = read_text(&manifest, 9).unwrap_err().to_string();
        assert!(error.contains(&format!("{len} bytes, and at most 9 ")), "{error}");
        assert!(read_text(&manifest, len).is_ok());
        assert!(read_text(Path::new("."), 1).unwrap_err().to_string().contains("directory"));
    }
}

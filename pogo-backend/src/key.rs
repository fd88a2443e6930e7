//! The cluster's 32-byte pre-shared key.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use data_encoding::{BASE64_NOPAD, HEXLOWER_PERMISSIVE};

pub use super::key_ring::KeyRing;
use super::{BackendUrl, random};

/// A cluster's pre-shared key. Any process with the key can join. Without it, peer traffic can be
/// neither read nor forged. `Debug` redacts it.
///
/// # Examples
/// ```
/// use pogo_backend::key::Key;
///
/// let key = Key::generate()?;
/// assert_eq!(Key::from_text(&key.to_text())?, key);
/// # Ok::<(), pogo_backend::key::KeyError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; Self::BYTES]);

/// A key could not be read or generated. Messages never include key material.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The string is not a valid key.
    #[error("no valid key: expected {} hex digits or 32 bytes in base64, found {found}", Key::BYTES * 2)]
    Malformed {
        /// A description of the input, without its content.
        found: String,
    },
    /// The file cannot be read.
    #[error("cannot read the key file {}: {source}", path.display())]
    Unreadable {
        /// The path of the key file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file does not contain a valid key.
    #[error("the key file {} contains {source}", path.display())]
    NoKey {
        /// The path of the key file.
        path: PathBuf,
        /// The parse error.
        source: Box<Self>,
    },
    /// The file has more than [`KeyRing::MAX_KEYS`] keys.
    #[error("{count} keys, but at most {} are allowed: remove the unused ones", KeyRing::MAX_KEYS)]
    TooMany {
        /// The number of keys in the file.
        count: usize,
    },
    /// The key itself was given instead of the path of a key file.
    #[error(
        "expected the path of a key file, not the key itself: put it into a file and pass its path"
    )]
    InPlace,
    /// The operating system's random number generator failed.
    #[error("cannot get random bytes from the operating system: {0}")]
    NoRandomness(String),
}

impl Key {
    /// The length of a key in bytes.
    pub const BYTES: usize = 32;

    /// Maximum size of a key file in bytes, including white space.
    const FILE_BYTES: u64 = 1024;

    /// Makes a key from its bytes.
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Generates a random key.
    ///
    /// # Errors
    /// Returns [`KeyError::NoRandomness`] if the system's random number generator fails.
    pub fn generate() -> Result<Self, KeyError> {
        random().map(Self).map_err(|error| KeyError::NoRandomness(error.to_string()))
    }

    /// Parses a key from 64 hex digits or base64. White space, line breaks and surrounding quotes
    /// are ignored.
    ///
    /// # Errors
    /// Returns [`KeyError::Malformed`] for any other input.
    pub fn from_text(text: &str) -> Result<Self, KeyError> {
        // Hex dump tools wrap their output.
        let text: String = BackendUrl::plain(text).split_whitespace().collect();
        decode(&text).map(Self).ok_or_else(|| KeyError::Malformed {
            found: match text.len() {
                0 => "nothing".to_owned(),
                len => format!("{len} bytes of other text"),
            },
        })
    }

    /// Reads a file with a single key, once. Use [`KeyRing::watch`] to support key rotation.
    ///
    /// # Errors
    /// Returns [`KeyError`] if the file is unreadable or invalid. The error never includes its
    /// content.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        read_key_file(path, Self::FILE_BYTES, Self::from_text)
    }

    /// Encodes the key as 64 hex digits, the format of a key file.
    pub fn to_text(&self) -> String {
        HEXLOWER_PERMISSIVE.encode(&self.0)
    }

    /// Returns the raw secret, for deriving encryption keys.
    pub const fn bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Reads and parses a key file of at most `limit` bytes.
pub(super) fn read_key_file<T>(
    path: &Path,
    limit: u64,
    parse: fn(&str) -> Result<T, KeyError>,
) -> Result<T, KeyError> {
    if path.to_str().is_some_and(|text| parse(text).is_ok()) && !path.exists() {
        return Err(KeyError::InPlace);
    }
    let no_key = |source| KeyError::NoKey { path: path.to_owned(), source: Box::new(source) };
    match BackendUrl::read_text(path, limit) {
        Ok(text) => parse(&text).map_err(no_key),
        // The file probably contains raw bytes.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(no_key(KeyError::Malformed { found: "binary data".to_owned() }))
        }
        Err(source) => Err(KeyError::Unreadable { path: path.to_owned(), source }),
    }
}

/// Decodes a key from hex, or from standard base64 with or without padding.
fn decode(text: &str) -> Option<[u8; Key::BYTES]> {
    let key = |bytes: Vec<u8>| bytes.try_into().ok();
    let unpadded = text.strip_suffix('=').unwrap_or(text);
    let hex = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok().and_then(key);
    hex.or_else(|| BASE64_NOPAD.decode(unpadded.as_bytes()).ok().and_then(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
    const BASE64: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    fn counting() -> Key {
        Key::from_bytes(std::array::from_fn(|at| u8::try_from(at).unwrap()))
    }

    #[test]
    fn key_is_read_from_hex_and_from_base64() {
        let unpadded = BASE64.trim_end_matches('=');
        let lines = HEX.replace("1d", "1d\n");
        let quoted = format!("\u{feff}\"{HEX}\"\n");
        for text in
            [HEX, &HEX.to_uppercase(), &format!("  {HEX}\r\n"), &lines, &quoted, BASE64, unpadded]
        {
            assert_eq!(Key::from_text(text).unwrap(), counting(), "{text}");
        }
        assert_eq!(counting().to_text(), HEX);
    }

    #[test]
    fn base64_that_has_only_hex_digits_is_read_as_base64() {
        assert_eq!(Key::from_text(&"A".repeat(43)).unwrap(), Key::from_bytes([0; Key::BYTES]));
    }

    #[test]
    fn other_lengths_alphabets_and_paddings_are_rejected() {
        let zeros = |count: usize| "A".repeat(count);
        for text in [
            format!("{HEX}="),
            format!("{HEX}0"),
            format!("0x{HEX}"),
            HEX.replacen('0', "+", 1),
            // 31 and 33 bytes.
            format!("{}==", zeros(42)),
            zeros(42),
            zeros(44),
            // The URL-safe alphabet.
            format!("-_{}=", zeros(41)),
            // Two padded blocks that add up to 32 bytes.
            format!("AAA={}", zeros(40)),
            // Trailing bits that are not zero.
            format!("{}B", zeros(42)),
        ] {
            assert!(matches!(Key::from_text(&text), Err(KeyError::Malformed { .. })), "{text}");
        }
    }

    #[test]
    fn generated_keys_differ_and_round_trip() {
        let one = Key::generate().unwrap();
        let other = Key::generate().unwrap();
        assert_ne!(one, other);
        assert_eq!(Key::from_text(&one.to_text()).unwrap(), one);
    }

    #[test]
    fn invalid_key_is_rejected_without_being_printed() {
        let long = format!("{HEX}00");
        let dirty = BASE64.replace("h8=", "h9=");
        for text in
            ["", "s3cret", HEX.trim_start_matches('0'), &long, &dirty, &format!("{BASE64}="), "ä"]
        {
            let error = Key::from_text(text).unwrap_err().to_string();
            assert!(error.contains("64 hex digits"), "{error}");
            assert!(text.is_empty() || !error.contains(text), "{error}");
        }
    }

    #[test]
    fn key_file_errors_name_the_file_and_the_form() {
        let missing = Path::new("no/such/pogo.key");
        let error = Key::read(missing).unwrap_err().to_string();
        assert!(error.starts_with("cannot read the key file no/such/pogo.key: "), "{error}");

        let in_place = Key::read(Path::new(HEX)).unwrap_err().to_string();
        assert!(in_place.contains("put it into a file") && !in_place.contains(HEX), "{in_place}");

        let file = tempfile::NamedTempFile::new().unwrap();
        let refusal = |content: &[u8]| {
            std::fs::write(&file, content).unwrap();
            let error = Key::read(file.path()).unwrap_err().to_string();
            assert!(error.contains(&file.path().display().to_string()), "{error}");
            error
        };
        assert!(refusal(b"no key").contains("contains no valid key: expected 64 hex digits"));
        assert!(refusal(&[0xb7; 32]).contains("found binary data"));
        assert!(refusal(&[b'a'; 2000]).contains("2000 bytes, and at most 1024"));
    }

    #[test]
    fn key_file_is_read_in_common_editor_formats() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let wide: Vec<u8> =
            format!("\u{feff}{HEX}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [format!("\u{feff}{HEX}\r\n").as_bytes(), &wide] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(Key::read(file.path()).unwrap(), counting());
        }
    }

    #[test]
    fn debug_shows_no_secret() {
        assert_eq!(format!("{:?}", counting()), "Key(..)");
    }
}

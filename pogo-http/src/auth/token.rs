//! Bearer tokens for the HTTP API. Tokens are never printed or logged.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use data_encoding::BASE32_DNSSEC;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use pogo_runtime::BackendUrl;

use crate::text::{limits, read, segment, variable};

/// The prefix of a bearer token in an `Authorization` header.
const SCHEME: &str = "Bearer ";
/// The environment variable for the full-access token.
const VARIABLE: &str = "POGO_HTTP_TOKEN";

/// The environment variable for the read-only token.
const READ_VARIABLE: &str = "POGO_HTTP_READ_TOKEN";

/// The part of a dashboard link that precedes the token. A browser sends no fragment to the server.
const LINK_FRAGMENT: &str = "#token=";

/// The accepted bearer tokens. A token that is `None` is read from its environment variable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    /// The token that grants full access. The default is `POGO_HTTP_TOKEN`, or else the [local token](Token::local).
    pub all: Option<Token>,
    /// The token that grants read-only access. The default is `POGO_HTTP_READ_TOKEN`.
    pub read: Option<Token>,
}

impl Tokens {
    /// Reads the tokens that are not set from their environment variables.
    pub(crate) fn or_from_environment(mut self) -> Result<Self, TokenError> {
        if self.all.is_none() {
            self.all = Token::find(None)?;
        }
        if self.read.is_none() {
            self.read = Token::find_for_readers(None)?;
        }
        Ok(self)
    }
}

/// A secret bearer token. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

/// An error from loading a token. The message never contains the token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The token file cannot be read.
    #[error("cannot read the HTTP token from {}: {source}", path.display())]
    Unreadable {
        /// The path of the token file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The token is empty or contains characters other than visible ASCII.
    #[error(
        "the HTTP token in {place} must have at least one character, all visible ASCII (no spaces)"
    )]
    Text {
        /// The file or environment variable that contained the token.
        place: String,
    },
    /// The user has no directory for the local token.
    #[error("cannot store the local HTTP token, because neither HOME nor XDG_STATE_HOME is set")]
    NoHome,
    /// The file of the local token cannot be created.
    #[error("cannot create the local HTTP token in {}: {source}", path.display())]
    Unwritable {
        /// The path of the token file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file of the local token belongs to another user, or other users have access to it.
    #[error(
        "another user has access to the local HTTP token in {}: delete that file, or set \
         XDG_STATE_HOME to a directory of this user",
        path.display()
    )]
    Exposed {
        /// The path of the token file.
        path: PathBuf,
    },
}

impl Token {
    /// Creates a token. Returns `None` unless `text` is non-empty, visible ASCII.
    pub fn new(text: String) -> Option<Self> {
        let is_good = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_good.then_some(Self(text))
    }

    /// Generates a token with 128 random bits.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn generate() -> io::Result<Self> {
        Ok(Self(BASE32_DNSSEC.encode(&pogo_backend::random::<16>()?)))
    }

    /// Loads the token from `file` if given, and otherwise from `POGO_HTTP_TOKEN` if set.
    ///
    /// Surrounding whitespace, quotes and a `Bearer` prefix are removed.
    ///
    /// # Errors
    /// Returns [`TokenError`] if the file is unreadable or the token is invalid.
    pub fn find(file: Option<&Path>) -> Result<Option<Self>, TokenError> {
        Self::find_at(file, VARIABLE)
    }

    /// Like [`find`](Self::find), for the read-only token and `POGO_HTTP_READ_TOKEN`.
    ///
    /// # Errors
    /// Returns [`TokenError`] if the file is unreadable or the token is invalid.
    pub fn find_for_readers(file: Option<&Path>) -> Result<Option<Self>, TokenError> {
        Self::find_at(file, READ_VARIABLE)
    }

    fn find_at(file: Option<&Path>, name: &str) -> Result<Option<Self>, TokenError> {
        match file {
            Some(path) => Self::read_file(path).map(Some),
            None => variable(name).map(|text| Self::parse(&text, name)).transpose(),
        }
    }

    pub(super) fn read_file(path: &Path) -> Result<Self, TokenError> {
        let text = read(path, limits::TOKEN)
            .map_err(|source| TokenError::Unreadable { path: path.to_owned(), source })?;
        Self::parse(&text, path.display())
    }

    fn parse(text: &str, place: impl fmt::Display) -> Result<Self, TokenError> {
        let text = BackendUrl::plain(text);
        Self::new(after_scheme(text).unwrap_or(text).to_owned())
            .ok_or_else(|| TokenError::Text { place: place.to_string() })
    }

    /// Returns the secret itself. Do not log it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns a link that opens the dashboard at `url` with this token.
    pub fn dashboard_link(&self, url: &str) -> String {
        format!("{url}{LINK_FRAGMENT}{}", segment(&self.0))
    }

    /// Returns whether an `Authorization` header contains this token.
    pub fn is_in(&self, header: Option<&HeaderValue>) -> bool {
        let given = header.and_then(|header| after_scheme(header.to_str().ok()?));
        given.is_some_and(|given| self.equals(given.as_bytes()))
    }

    /// Compares in constant time, to prevent timing attacks.
    fn equals(&self, given: &[u8]) -> bool {
        let token = self.0.as_bytes();
        let difference = token.iter().zip(given).fold(0, |all, (a, b)| all | (a ^ b));
        std::hint::black_box(difference) == 0 && token.len() == given.len()
    }

    /// Returns the `Authorization` header value for this token, marked as sensitive.
    pub fn to_header(&self) -> Option<HeaderValue> {
        let mut header = HeaderValue::try_from(format!("Bearer {}", self.0)).ok()?;
        header.set_sensitive(true);
        Some(header)
    }
}

/// Splits a [dashboard link](Token::dashboard_link) into its URL and its token. Any other URL has no token.
pub fn split_link(link: &str) -> (&str, Option<Token>) {
    let Some((url, encoded)) = link.split_once(LINK_FRAGMENT) else { return (link, None) };
    (url, Token::new(percent_decode_str(encoded).decode_utf8_lossy().into_owned()))
}

/// Strips the `Bearer` prefix, which is case-insensitive (RFC 9110).
fn after_scheme(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_at_checked(SCHEME.len())?;
    scheme.eq_ignore_ascii_case(SCHEME).then(|| BackendUrl::plain(token))
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn token_is_redacted_and_round_trips_through_a_header() {
        let token = Token::new("abc".to_owned()).unwrap();
        assert!(!format!("{token:?}").contains("abc"));
        let header = token.to_header().unwrap();
        assert!(!format!("{header:?}").contains("abc"));
        assert!(token.is_in(Some(&header)));
        assert!(!token.is_in(None));
        for header in ["bearer abc", "BEARER  abc ", "Bearer \"abc\""] {
            assert!(token.is_in(Some(&HeaderValue::from_static(header))), "{header}");
        }
        for header in ["Bearerabc", "Basic abc", "Bearer", "Bearer ab", "Bearer abcd"] {
            assert!(!token.is_in(Some(&HeaderValue::from_static(header))), "{header}");
        }
    }

    #[test]
    fn any_token_round_trips_through_a_link() {
        for token in [Token::generate().unwrap(), Token::new("a+/=#%&".to_owned()).unwrap()] {
            let link = token.dashboard_link("http://localhost:3000/pogo");
            assert_eq!(split_link(&link), ("http://localhost:3000/pogo", Some(token)));
        }
        assert_eq!(split_link("localhost:7900"), ("localhost:7900", None));
    }

    #[test]
    fn token_file_with_a_bom_crlf_or_utf16_is_parsed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let wide: Vec<u8> = "\u{feff}abc\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let typed =
            ["abc\n", "\u{feff}abc\r\n", " \"abc\" \n\n", "Bearer abc\n"].map(str::as_bytes);
        for content in typed.into_iter().chain([&wide[..]]) {
            fs::write(&path, content).unwrap();
            assert_eq!(
                Token::find(Some(&path)).unwrap(),
                Token::new("abc".to_owned()),
                "{content:?}"
            );
        }
        fs::write(&path, "\n").unwrap();
        let error = Token::find(Some(&path)).unwrap_err().to_string();
        assert!(error.contains("at least one"), "{error}");
        fs::write(&path, "a secret").unwrap();
        let error = Token::find(Some(&path)).unwrap_err().to_string();
        assert!(!error.contains("a secret"), "{error}");
        assert!(Token::find(Some(&dir.path().join("none"))).is_err());
    }
}

//! Parsing of backend URLs: `SCHEME://REST?PARAMETER=VALUE&...`.
//!
//! No parameter is dropped silently: unknown and duplicate ones are rejected, and so are those
//! behind a wrong separator. Unlike in a web URL, `REST` may be a list of hosts or a multiaddress.
//! White space and quotes around the URL or a value are ignored.

use std::{collections::BTreeMap, fmt, io, path::Path, time::Duration};

use percent_encoding::percent_decode_str;
use pogo_core::id::MemberName;

use super::{BackendError, Naming, user_input};

const FRAGMENT: &str =
    "a fragment (`#...`) is not supported: remove it, or write `%23` for a `#` in a name";

/// A parsed backend URL. `Debug` omits the address and parameter values, which may contain secrets.
///
/// # Examples
/// ```
/// use pogo_backend::BackendUrl;
///
/// let mut url = BackendUrl::parse("etcd://a,b/prod?ttl=5s")?;
/// assert_eq!((url.scheme(), url.rest()), ("etcd", "a,b/prod"));
/// assert_eq!(url.seconds("ttl")?.map(|ttl| ttl.as_secs()), Some(5));
/// url.finish()?; // Fails if the URL has other parameters.
/// # Ok::<(), pogo_backend::BackendError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct BackendUrl {
    scheme: String,
    rest: String,
    parameters: BTreeMap<String, String>,
    known: Vec<&'static str>,
    /// Whether an `@` follows the `?`. The parameters may then be part of a password.
    may_split_password: bool,
    /// A parameter whose path begins with a `~` that no shell has expanded.
    unexpanded_path: Option<&'static str>,
}

impl BackendUrl {
    /// Parses `url`. Only parameter names and values are percent-decoded.
    ///
    /// The scheme is case-insensitive. White space and quotes around the URL or a value are
    /// ignored, unless they are percent-encoded.
    ///
    /// # Errors
    /// Returns [`BackendError::Malformed`] on a syntax error. That includes a fragment, and a
    /// parameter behind a wrong separator, such as a second `?`.
    pub fn parse(url: &str) -> Result<Self, BackendError> {
        let (scheme, tail) = Self::plain(url)
            .split_once("://")
            .ok_or_else(|| malformed("`://` is missing; expected a URL such as `memory://pogo`"))?;
        let is_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        if scheme.is_empty() || !scheme.chars().all(is_scheme) {
            return Err(malformed(
                "invalid scheme before `://`; expected a URL such as `memory://pogo`",
            ));
        }
        let (rest, query) = tail.split_once('?').unwrap_or((tail, ""));
        if has_password_option(rest) {
            return Err(malformed(
                "`password=` belongs to a connection string; expected a URL such as \
                 `rediss://HOST:PORT?password_file=FILE`",
            ));
        }
        // A Redis client would skip the verification of certificates.
        if tail.ends_with("#insecure") {
            return Err(malformed(
                "a fragment is not supported: on Redis, write `verify=no` instead of `#insecure`",
            ));
        }
        check_location(rest)?;

        let may_split_password = query.contains('@');
        let mut parameters = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.trim().is_empty()) {
            let (name, value) =
                pair.split_once('=').ok_or_else(|| malformed("a parameter has no `=`"))?;
            let name = percent_decode(Self::plain(name))?;
            let shown = if may_split_password { "***" } else { &name };
            check_value(shown, value)?;
            if name == "cluster" && value.contains('#') {
                return Err(malformed(FRAGMENT));
            }

            if parameters.insert(name.clone(), percent_decode(Self::plain(value))?).is_some() {
                return Err(malformed(&format!("parameter {shown:?} is given twice")));
            }
        }

        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.trim().to_owned();
        let known = Vec::new();
        Ok(Self { scheme, rest, parameters, known, may_split_password, unexpanded_path: None })
    }

    /// Like [`parse`](Self::parse), for a backend that has a single scheme.
    ///
    /// # Errors
    /// Also returns [`BackendError::UnknownScheme`] if the scheme is not `expected`.
    pub fn parse_with_scheme(url: &str, expected: &str) -> Result<Self, BackendError> {
        let url = Self::parse(url)?;
        if url.scheme != expected {
            return Err(BackendError::UnknownScheme {
                scheme: url.scheme,
                known: expected.to_owned(),
            });
        }
        Ok(url)
    }

    /// Strips surrounding white space, quotes and invisible characters from `text`.
    pub fn plain(text: &str) -> &str {
        user_input::plain(text)
    }

    /// Returns an error message if the port in `HOST:PORT` is numeric but out of range.
    pub fn port_fault(address: &str) -> Option<String> {
        user_input::port_fault(address)
    }

    /// Shortens an invalid address for an error message. Anything after the host name and the next
    /// character is replaced with `***`, because it may be a misplaced password.
    pub fn redact_address(address: &str) -> String {
        if let Some((_, host)) = address.rsplit_once('@') {
            return format!("***@{}", Self::redact_address(host));
        }
        let mut parts =
            address.split_inclusive(|c: char| !c.is_alphanumeric() && !"-._".contains(c));
        let host = parts.next().unwrap_or_default();
        format!("{host}{}", if parts.next().is_some() { "***" } else { "" })
    }

    /// Reads a user-supplied text file in UTF-8 or UTF-16, with or without a byte-order mark.
    ///
    /// # Errors
    /// Fails on an I/O error, if the file is larger than `limit` bytes, or if it uses another
    /// encoding. The size is checked before reading.
    pub fn read_text(path: &Path, limit: u64) -> io::Result<String> {
        user_input::read_text(path, limit)
    }

    /// Like [`read_text`](Self::read_text), but reads from `source`.
    ///
    /// # Errors
    /// Fails in the same cases. Reading stops as soon as the input exceeds `limit`.
    pub fn read_text_from(source: impl io::Read, limit: u64) -> io::Result<String> {
        user_input::read_from(source, limit)
    }

    /// Returns the scheme, in lower case.
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// Returns the part between `://` and `?`, without decoding it.
    pub fn rest(&self) -> &str {
        &self.rest
    }

    /// Removes and returns a parameter, and registers its name as supported for
    /// [`finish`](Self::finish).
    pub fn take(&mut self, parameter: &'static str) -> Option<String> {
        self.known.push(parameter);
        self.parameters.remove(parameter)
    }

    /// Like [`take`](Self::take), for the path of a file or directory.
    ///
    /// A shell does not expand `~` inside a URL. If the path begins with one, [`finish`](Self::finish) therefore fails, unless
    /// something is already stored under that literal path.
    pub fn take_path(&mut self, parameter: &'static str) -> Option<String> {
        let path = self.take(parameter)?;
        if path.starts_with('~') && !is_in_use(Path::new(&path)) {
            self.unexpanded_path = Some(parameter);
        }
        Some(path)
    }

    /// Extracts `name=NAME` and returns the member name and conflict policy. `name=auto` selects
    /// the host name, with a suffix if that name is in use.
    ///
    /// # Errors
    /// Returns [`BackendError::Id`] if the name is invalid.
    pub fn member(&mut self) -> Result<(Option<MemberName>, Naming), BackendError> {
        match self.take("name") {
            None => Ok((None, Naming::Exact)),
            Some(name) if name == "auto" => Ok((None, Naming::Suffixed)),
            Some(name) => Ok((Some(MemberName::new(name)?), Naming::Exact)),
        }
    }

    /// Extracts `accept_loss`. The value `yes` lifts the refusals that protect stored state, and `no` keeps them even if
    /// `POGO_ACCEPT_LOSS` is set.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] unless the value is `yes`, `no`, `true` or `false`.
    pub fn accepts_loss(&mut self) -> Result<Option<bool>, BackendError> {
        let values = [("yes", true), ("true", true), ("no", false), ("false", false)];
        self.choice("accept_loss", &values)
    }

    /// Extracts a parameter that must match one of `values`, ignoring case.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`], listing the allowed values, if none matches.
    pub fn choice<T: Clone>(
        &mut self,
        parameter: &'static str,
        values: &[(&str, T)],
    ) -> Result<Option<T>, BackendError> {
        let Some(given) = self.take(parameter) else { return Ok(None) };
        if let Some((_, value)) = values.iter().find(|(name, _)| name.eq_ignore_ascii_case(&given))
        {
            return Ok(Some(value.clone()));
        }
        let known: Vec<_> = values.iter().map(|(name, _)| *name).collect();
        let known = known.join(", ");
        let why = format!("invalid `{parameter}` {given:?}; expected one of: {known}");
        Err(BackendError::setting(&self.scheme, &why))
    }

    /// Extracts a duration in whole seconds, such as `5s`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] for any other format.
    pub fn seconds(&mut self, parameter: &'static str) -> Result<Option<Duration>, BackendError> {
        let Some(given) = self.take(parameter) else { return Ok(None) };
        let seconds = given.strip_suffix(['s', 'S']).and_then(|it| it.trim_end().parse().ok());
        let why = || format!("invalid `{parameter}` {given:?}: expected whole seconds, as in `5s`");
        let otherwise = || BackendError::setting(&self.scheme, &why());
        seconds.map(Duration::from_secs).map(Some).ok_or_else(otherwise)
    }

    /// Extracts the parameter `failover`, which is a duration from `least` to 60 s.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] for any other value.
    pub fn failover(&mut self, least: Duration) -> Result<Option<Duration>, BackendError> {
        const LONGEST: Duration = Duration::from_secs(60);

        let failover = self.seconds("failover")?;
        if let Some(given) = failover.filter(|given| !(least..=LONGEST).contains(given)) {
            let why =
                format!("invalid `failover` {given:?}: must be between {least:?} and {LONGEST:?}");
            return Err(BackendError::setting(&self.scheme, &why));
        }

        Ok(failover)
    }

    /// Extracts a whole number from 1 to `max`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] for any other value.
    pub fn positive(
        &mut self,
        parameter: &'static str,
        max: u32,
    ) -> Result<Option<std::num::NonZeroU32>, BackendError> {
        let Some(given) = self.take(parameter) else { return Ok(None) };
        let number = given.parse().ok().filter(|it: &std::num::NonZeroU32| it.get() <= max);
        let why =
            || format!("invalid `{parameter}` {given:?}: expected a whole number from 1 to {max}");
        number.map(Some).ok_or_else(|| BackendError::setting(&self.scheme, &why()))
    }

    /// Splits a comma-separated host list, allowing spaces and a trailing comma.
    ///
    /// # Errors
    /// Returns a message if a port is out of range.
    pub fn hosts(text: &str) -> Result<Vec<&str>, String> {
        let hosts: Vec<_> =
            text.split(',').map(Self::plain).filter(|host| !host.is_empty()).collect();
        match hosts.iter().find_map(|host| Self::port_fault(host)) {
            None => Ok(hosts),
            Some(fault) => Err(fault),
        }
    }

    /// Checks that every parameter has been extracted.
    ///
    /// # Errors
    /// Returns [`BackendError::UnknownParameter`], which lists the supported parameters. If the
    /// unknown name may be part of a password, returns [`BackendError::Malformed`] without it.
    /// Returns [`BackendError::Setting`] if [`take_path`](Self::take_path) has found an unexpanded `~`.
    pub fn finish(self) -> Result<(), BackendError> {
        // The message omits the value, because a user may have given a key instead of its file.
        if let Some(parameter) = self.unexpanded_path {
            let why = format!(
                "`{parameter}` begins with `~`, which is not expanded in a URL: write the full path, or `$HOME` in a shell"
            );
            return Err(BackendError::setting(&self.scheme, &why));
        }

        match self.parameters.into_keys().next() {
            None => Ok(()),
            Some(_) if self.may_split_password => Err(malformed(&format!(
                "a parameter is unknown, or a password contains `?` (write it as `%3F`); the \
                 parameters are: {}",
                self.known.join(", ")
            ))),
            Some(parameter) => Err(BackendError::UnknownParameter {
                scheme: self.scheme,
                parameter,
                known: self.known.join(", "),
            }),
        }
    }
}

impl fmt::Debug for BackendUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackendUrl")
            .field("scheme", &self.scheme)
            .field("parameters", &self.parameters.keys())
            .finish_non_exhaustive()
    }
}

/// Decodes the `%XX` escapes in `text`.
///
/// # Errors
/// Returns [`BackendError::Malformed`] if an escape is incomplete or the result is not valid UTF-8.
pub fn percent_decode(text: &str) -> Result<String, BackendError> {
    // The decoder would pass an invalid escape through unchanged.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(malformed("`%` is not followed by two hex digits"));
    }
    String::from_utf8(percent_decode_str(text).collect())
        .map_err(|_bytes| malformed("a percent-encoded value is not UTF-8"))
}

/// Returns whether `path` is a file, or a directory with an entry.
fn is_in_use(path: &Path) -> bool {
    path.read_dir().map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

/// Fails if a parameter or a fragment would become part of the address or the path. A password may contain any separator.
fn check_location(rest: &str) -> Result<(), BackendError> {
    let location = rest.rsplit_once('@').map_or(rest, |(_, location)| location);
    if location.contains('#') {
        return Err(malformed(FRAGMENT));
    }

    separator_before_parameter(location, &['&', ';']).map_or(Ok(()), |separator| {
        Err(malformed(&format!(
            "the first parameter follows `{separator}`: write `?` there, or `%{:02X}` if it is part of a name",
            u32::from(separator)
        )))
    })
}

/// Fails if the value of the parameter `name` would swallow another parameter.
///
/// The separator is not corrected, because that could move the member to another cluster than its running peers.
fn check_value(name: &str, value: &str) -> Result<(), BackendError> {
    separator_before_parameter(value, &['?', ';', '#']).map_or(Ok(()), |separator| {
        Err(malformed(&format!(
            "the parameter after {name:?} follows `{separator}`, so it would have no effect: write `&` there, or \
             `%{:02X}` if it is part of the value",
            u32::from(separator)
        )))
    })
}

/// Returns the last of `separators` in `text` that precedes a `=`.
fn separator_before_parameter(text: &str, separators: &[char]) -> Option<char> {
    let (before, _) = text.rsplit_once('=')?;
    before.chars().rfind(|character| separators.contains(character))
}

/// Returns whether `rest` looks like `HOST:PORT,password=...`.
fn has_password_option(rest: &str) -> bool {
    let mut options = rest.split([',', ';', '&', ' ']).skip(1).filter_map(|it| it.split_once('='));
    options.any(|(name, _)| name.eq_ignore_ascii_case("password"))
}

fn malformed(reason: &str) -> BackendError {
    BackendError::Malformed { reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_backend_url_is_split_the_same_way() {
        for (url, scheme, rest) in [
            ("memory://pogo", "memory", "pogo"),
            ("gossip://0.0.0.0:7946?seeds=a:1,b:2", "gossip", "0.0.0.0:7946"),
            ("etcd://h1,h2:2379/cluster?ttl=5s", "etcd", "h1,h2:2379/cluster"),
            ("redis+sentinel://h:1/0", "redis+sentinel", "h:1/0"),
            ("libp2p:///ip4/0.0.0.0/tcp/0?psk=f", "libp2p", "/ip4/0.0.0.0/tcp/0"),
        ] {
            let url = BackendUrl::parse(url).unwrap();
            assert_eq!((url.scheme(), url.rest()), (scheme, rest));
        }
    }

    #[test]
    fn values_are_percent_decoded_and_the_rest_is_not() {
        let mut url = BackendUrl::parse("x://a%2Fb?name=a%26b%C3%BC+c").unwrap();
        assert_eq!(url.rest(), "a%2Fb");
        assert_eq!(url.take("name").as_deref(), Some("a&bü+c"));
        assert_eq!(url.finish(), Ok(()));
    }

    #[test]
    fn escapes_of_either_case_are_decoded_once() {
        assert_eq!(percent_decode("%2f%2F%2541ü%00").unwrap(), "//%41ü\0");
    }

    #[test]
    fn invalid_escape_is_rejected_before_invalid_utf8() {
        let invalid = Err(malformed("`%` is not followed by two hex digits"));
        for text in ["%", "a%4", "%4g", "%g4", "%%41", "%4%41", "%+1", "%ü", "%ff%"] {
            assert_eq!(percent_decode(text), invalid, "{text}");
        }
        assert_eq!(percent_decode("%ff"), Err(malformed("a percent-encoded value is not UTF-8")));
    }

    #[test]
    fn space_and_quotes_around_url_and_values_are_ignored() {
        let url = " \"Gossip://0.0.0.0:7946 ? seeds = a:1, b & key='my key' &x=%20\"\n";
        let mut url = BackendUrl::parse(url).unwrap();
        assert_eq!((url.scheme(), url.rest()), ("gossip", "0.0.0.0:7946"));
        assert_eq!(url.take("seeds").as_deref(), Some("a:1, b"));
        assert_eq!(url.take("key").as_deref(), Some("my key"));
        assert_eq!(url.take("x").as_deref(), Some(" "));
    }

    #[test]
    fn unknown_parameter_is_refused_with_the_known_ones() {
        let mut url = BackendUrl::parse("x://?nmae=a").unwrap();
        assert_eq!(url.take("name"), None);
        assert_eq!(url.take("cluster"), None);
        let error = url.finish().unwrap_err().to_string();
        assert_eq!(
            error,
            "x has no parameter \"nmae\"; did you mean \"name\"? expected one of: name, cluster"
        );
    }

    #[test]
    fn malformed_urls_are_rejected() {
        for url in
            ["", "memory", "://a", "m m://a", "x://?a", "x://?a=1&a=2", "x://?a=%2", "x://?a=%ff"]
        {
            assert!(matches!(BackendUrl::parse(url), Err(BackendError::Malformed { .. })), "{url}");
        }
    }

    #[test]
    fn parameter_behind_a_wrong_separator_is_refused_with_the_remedy() {
        for (url, remedy) in [
            ("x://a?pool=1?cluster=staging&name=b", "after \"pool\" follows `?`"),
            ("x://a?b=1&pool=?cluster=staging", "write `&` there, or `%3F`"),
            ("x://a?options=-c a=b?cluster=staging", "write `&`"),
            ("x://a?pool=1;cluster=staging", "write `&` there, or `%3B`"),
            ("x://a?pool=1#cluster=staging", "write `&` there, or `%23`"),
            ("x://a/shop&ttl=5s", "write `?` there, or `%26`"),
            ("x://u:s3cret@a/shop;ttl=5s?name=b", "write `?`"),
            ("x://a/shop # staging", "`%23`"),
            ("x://a?cluster=shop#1", "`%23`"),
            ("x://u:?s3cret=1?s3cret=2@a", "after \"***\""),
            ("x://a?password=?s3cret=", "after \"password\""),
        ] {
            let error = BackendUrl::parse(url).unwrap_err().to_string();
            assert!(error.contains(remedy) && !error.contains("s3cret"), "{url}: {error}");
        }
    }

    #[test]
    fn separators_are_allowed_if_they_hide_no_parameter() {
        let url = "x://u:a&b=c;d=#@h/s%231?file=a=b?.pem&name=b#1;2&value=a%3Fb=c";
        let mut url = BackendUrl::parse(url).unwrap();

        assert_eq!(url.rest(), "u:a&b=c;d=#@h/s%231");
        assert_eq!(url.take("file").as_deref(), Some("a=b?.pem"));
        assert_eq!(url.take("name").as_deref(), Some("b#1;2"));
        assert_eq!(url.take("value").as_deref(), Some("a?b=c"));
    }

    #[test]
    fn debug_shows_no_secret() {
        let url = BackendUrl::parse("x://user:s3cret@host?key=s3cret").unwrap();
        assert!(!format!("{url:?}").contains("s3cret"));
    }
}

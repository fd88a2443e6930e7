//! Carries a member's call settings in its registration, so that both reach other members together.
//!
//! They are a suffix of the application version. Labels and kinds cannot carry them, because those are part of the digests of views.

use data_encoding::BASE64URL_NOPAD;

use crate::wire::noise::key_pair::PublicKey;

const KEY: &str = " x25519:";
const ON_RING: &str = " expel:yes";
/// 0.8.0 expels no member while one has neither this nor [`ON_RING`].
const OFF_RING: &str = " expel:no";

/// What a member appends to its application version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VersionSuffix {
    pub(super) key: Option<PublicKey>,
    /// Whether the member takes part in expulsion.
    pub(super) is_on_ring: bool,
}

impl VersionSuffix {
    pub(super) fn append_to(self, version: &mut String) {
        if let Some(key) = self.key {
            version.push_str(KEY);
            BASE64URL_NOPAD.encode_append(&key, version);
        }
        version.push_str(if self.is_on_ring { ON_RING } else { OFF_RING });
    }

    /// Splits a stored version into the application's version and the suffix. Any part of the suffix may be absent.
    pub(super) fn parse(stored: &str) -> (&str, Self) {
        let on_ring = stored.strip_suffix(ON_RING);
        let rest = on_ring.or_else(|| stored.strip_suffix(OFF_RING)).unwrap_or(stored);
        let (version, key) = split_key(rest).unzip();

        (version.unwrap_or(rest), Self { key, is_on_ring: on_ring.is_some() })
    }
}

fn split_key(text: &str) -> Option<(&str, PublicKey)> {
    let (version, encoded) = text.rsplit_once(KEY)?;
    let key = BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?.try_into().ok()?;
    Some((version, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_that_of_0_8_0() {
        let key = Some([0xfb; 32]);

        for (key, is_on_ring, expected) in [
            (None, false, "1.2 expel:no"),
            (None, true, "1.2 expel:yes"),
            (key, false, "1.2 x25519:-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_s expel:no"),
            (key, true, "1.2 x25519:-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_s expel:yes"),
        ] {
            let suffix = VersionSuffix { key, is_on_ring };
            let mut version = "1.2".to_owned();
            suffix.append_to(&mut version);

            assert_eq!(version, expected);
            assert_eq!(VersionSuffix::parse(expected), ("1.2", suffix));
        }
    }

    #[test]
    fn other_text_stays_in_the_version() {
        let absent = VersionSuffix { key: None, is_on_ring: false };

        for version in ["", "1.2", "1.2 x25519:short", "1.2 expel:maybe"] {
            assert_eq!(VersionSuffix::parse(version), (version, absent));
        }
    }
}

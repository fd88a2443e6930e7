//! Identifier types.
//!
//! Each id is a newtype, so that a child id cannot be passed as a member name. String ids are
//! validated on construction and are cheap to clone.

use std::{borrow::Borrow, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{id_string::Text, spec::limits, time::WallTime};

/// A string id is empty, exceeds the [`limits`], or contains a control character.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The text is empty.
    #[error("{what} is empty")]
    Empty {
        /// The type of id, such as "child id".
        what: &'static str,
    },
    /// The text has more bytes than the limit.
    #[error("{what} has {len} bytes, at most {max} are allowed")]
    TooLong {
        /// The type of id, such as "child id".
        what: &'static str,
        /// The actual length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The text has a control character.
    #[error("{what} has a control character at byte {at}")]
    ControlCharacter {
        /// The type of id, such as "child id".
        what: &'static str,
        /// The byte offset of the first control character.
        at: usize,
    },
}

// The rule is R26.
/// Checks that `text` is non-empty, has at most `max` bytes and has no control characters.
#[doc(hidden)]
pub fn check_text(what: &'static str, text: &str, max: usize) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty { what });
    }
    if text.len() > max {
        return Err(IdError::TooLong { what, len: text.len(), max });
    }
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(());
    }
    match text.char_indices().find(|(_, c)| c.is_control()) {
        Some((at, _)) => Err(IdError::ControlCharacter { what, at }),
        None => Ok(()),
    }
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(Text);

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::checked(Text::deserialize(deserializer)?).map_err(serde::de::Error::custom)
            }
        }

        impl $name {
            /// The longest accepted text, in bytes.
            pub const MAX_BYTES: usize = $max;

            /// Validates `text` and creates the id.
            ///
            /// # Errors
            /// Returns [`IdError`] if the string is empty, too long or contains a control
            /// character.
            pub fn new(text: impl Into<Arc<str>>) -> Result<Self, IdError> {
                Self::checked(Text::from(text.into()))
            }

            fn checked(text: Text) -> Result<Self, IdError> {
                check_text($what, &text, Self::MAX_BYTES)?;
                Ok(Self(text))
            }

            /// Returns the id as a string.
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                Self::checked(text.into())
            }
        }

        impl TryFrom<&str> for $name {
            type Error = IdError;
            fn try_from(text: &str) -> Result<Self, IdError> {
                text.parse()
            }
        }

        impl TryFrom<String> for $name {
            type Error = IdError;
            fn try_from(text: String) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.as_str().to_owned()
            }
        }
    };
}

text_id!(
    /// The unique name of a child in its scope.
    ChildId,
    "child id",
    limits::ID_BYTES
);
text_id!(
    /// The name under which a child implementation is registered.
    Kind,
    "kind",
    limits::KIND_BYTES
);
text_id!(
    /// The name of a member. It is stable across restarts and determines placement.
    MemberName,
    "member name",
    limits::MEMBER_BYTES
);
text_id!(
    /// The name of a cluster. It separates clusters that share a backend.
    ClusterName,
    "cluster name",
    limits::CLUSTER_BYTES
);
text_id!(
    /// An independent namespace of children in a cluster.
    Scope,
    "scope",
    limits::SCOPE_BYTES
);
text_id!(
    /// The name of a declared set of children.
    SetName,
    "set name",
    limits::SET_BYTES
);

/// A random 128-bit id that identifies one start of a member's process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootId {
    // Stored as two halves, because a `u128` would force 16-byte alignment on enclosing types.
    high: u64,
    low: u64,
}

impl BootId {
    /// Makes a boot id from random bits given by the caller.
    #[expect(clippy::cast_possible_truncation, reason = "the halves are meant")]
    pub const fn from_random(bits: u128) -> Self {
        Self { high: (bits >> 64) as u64, low: bits as u64 }
    }

    /// Returns the id as an integer.
    pub const fn bits(self) -> u128 {
        (self.high as u128) << 64 | self.low as u128
    }
}

impl fmt::Display for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.bits())
    }
}

impl fmt::Debug for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "boot:{:08x}", self.high >> 32)
    }
}

/// Serializes as a string in human-readable formats, because few JSON parsers support 128-bit
/// numbers.
impl Serialize for BootId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u128(self.bits())
        }
    }
}

impl<'de> Deserialize<'de> for BootId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            u128::from_str_radix(&text, 16).map(Self::from_random).map_err(serde::de::Error::custom)
        } else {
            u128::deserialize(deserializer).map(Self::from_random)
        }
    }
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// Creates the id from an integer.
            pub const fn new(number: u64) -> Self {
                Self(number)
            }

            /// Returns the id as an integer.
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the next id, saturating at `u64::MAX`.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number_id!(
    /// A number that increases each time a member joins or rejoins under the same name.
    Incarnation
);

impl Incarnation {
    /// Returns the next incarnation for this member name: `wall` in milliseconds or `self + 1`,
    /// whichever is greater.
    #[must_use]
    pub fn at_start(self, wall: WallTime) -> Self {
        Self(wall.as_millis()).max(self.next())
    }
}

number_id!(
    /// Identifies one execution of a child. It is unique only within the member's process.
    RunId
);
number_id!(
    /// Matches a request to or from the node with its single response.
    RequestId
);
number_id!(
    /// The sequence number of a child's handed-over state. Higher is newer.
    StateSequence
);
number_id!(
    /// Counts the changes to a spec. It is for display only and never used for ordering.
    Generation
);

/// A number that increases each time a strict child's lock is acquired. Resources that the child
/// writes to must reject tokens lower than the highest they have seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// Makes a token from its number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Combines an epoch (the upper 16 bits) and a store revision (below 2^48) into a token. Every
    /// token of a later epoch is greater than all tokens of earlier epochs.
    pub const fn of(epoch: u64, revision: u64) -> Self {
        Self(epoch << 48 | revision)
    }

    /// Returns the token as an integer.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Tokens are strings in human-readable formats: JSON numbers lose bits above 2^53.
impl Serialize for FencingToken {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(&self.0)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for FencingToken {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            text.parse().map(Self).map_err(serde::de::Error::custom)
        } else {
            u64::deserialize(deserializer).map(Self)
        }
    }
}

/// A member's full identity: its name, incarnation and boot id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The member name, stable across restarts.
    pub name: MemberName,
    /// Increases with each join under this name.
    pub incarnation: Incarnation,
    /// The random id of this process start.
    pub boot: BootId,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.name, f)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}@{:?}", self.name, self.incarnation, self.boot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_sort_like_their_strings() {
        let ends = ["a", "b", "ab", "ba", "é", "abcdefgh", "bacdefgg"];
        let texts = (0..18).flat_map(|len| ends.map(|end| "a".repeat(len) + end));
        let ids: Vec<ChildId> = texts.map(|text| ChildId::new(text).unwrap()).collect();
        for one in &ids {
            for other in &ids {
                assert_eq!(one.cmp(other), one.as_str().cmp(other.as_str()), "{one}, {other}");
            }
        }
    }

    #[test]
    fn empty_long_and_control_character_ids_are_rejected() {
        assert_eq!(ChildId::new(""), Err(IdError::Empty { what: "child id" }));
        assert_eq!(
            ChildId::new("x".repeat(257)),
            Err(IdError::TooLong { what: "child id", len: 257, max: 256 })
        );
        assert_eq!(
            ChildId::new("a\nb"),
            Err(IdError::ControlCharacter { what: "child id", at: 1 })
        );
        assert!(ChildId::new("x".repeat(256)).is_ok());
        assert!(Kind::new("k".repeat(65)).is_err());
    }

    #[test]
    fn deserializing_a_string_id_validates_it() {
        assert!(serde_json::from_str::<ChildId>("\"\"").is_err());
        assert_eq!(serde_json::from_str::<ChildId>("\"a\"").unwrap().as_str(), "a");
    }

    #[test]
    fn tokens_are_strings_in_json_and_numbers_on_the_wire() {
        let token = FencingToken::new(u64::MAX);
        assert_eq!(serde_json::to_string(&token).unwrap(), "\"18446744073709551615\"");
        let wire = postcard::to_vec(&token).unwrap();
        assert_eq!(postcard::from_bytes::<FencingToken>(&wire).unwrap(), token);
    }

    #[test]
    fn boot_ids_are_strings_in_json_and_numbers_on_the_wire() {
        let boot = BootId::from_random(0x0123_4567_89ab_cdef);
        let text = serde_json::to_string(&boot).unwrap();
        assert_eq!(text, "\"00000000000000000123456789abcdef\"");
        assert_eq!(serde_json::from_str::<BootId>(&text).unwrap(), boot);
        assert!(serde_json::from_str::<BootId>("\"boot\"").is_err());
        let wire = postcard::to_vec(&boot).unwrap();
        assert_eq!(postcard::from_bytes::<BootId>(&wire).unwrap(), boot);
    }
}

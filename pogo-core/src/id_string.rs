//! The string type behind ids and keys.
//!
//! These are cloned and compared very often, so short strings are stored inline, without allocation
//! or reference counting. Long strings are reference-counted.

use std::{cmp::Ordering, fmt, ops::Deref, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, SmolStrBuilder};

/// A string that is cheap to clone. It compares, hashes and serializes like `str`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Text(SmolStr);

impl Text {
    pub(crate) fn joined(first: &str, second: &str) -> Self {
        let mut text = SmolStrBuilder::new();
        text.push_str(first);
        text.push_str(second);
        Self(text.finish())
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<Arc<str>> for Text {
    fn from(text: Arc<str>) -> Self {
        Self(text.into())
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Ord for Text {
    /// Compares eight bytes at a time, which is faster than calling `memcmp` for short strings.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let mut one = self.as_bytes();
        let mut other = other.as_bytes();
        while let (Some(a), Some(b)) = (one.split_first_chunk(), other.split_first_chunk()) {
            if a.0 != b.0 {
                return u64::from_be_bytes(*a.0).cmp(&u64::from_be_bytes(*b.0));
            }
            one = a.1;
            other = b.1;
        }
        let differs = one.iter().zip(other).find(|(a, b)| a != b);
        differs.map_or_else(|| one.len().cmp(&other.len()), |(a, b)| a.cmp(b))
    }
}

impl PartialOrd for Text {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn short_and_long_ids_sort_and_serialize_like_strings(
            head in "[aä/]{0,30}",
            one in "[abä]{0,10}",
            other in "[abä]{0,10}",
        ) {
            let texts = (Text::joined(&head, &one), Text::joined(&head, &other));
            assert_eq!(texts.0.cmp(&texts.1), one.cmp(&other));
            let bytes = postcard::to_vec(&(head + &one)).unwrap();
            assert_eq!(postcard::to_vec(&texts.0).unwrap(), bytes);
            assert_eq!(postcard::from_bytes::<Text>(&bytes).unwrap(), texts.0);
        }
    }
}

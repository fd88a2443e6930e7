//! Allow-lists, which restrict the children of a kind that a member runs (R28).
//!
//! Allow-lists are published in the member's metadata record, as hashes of the values.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::Kind,
    membership::Role,
    node::wire::{AllowListRecord, MetadataRecord},
    spec::ChildSpec,
};

/// Length of an encoded hash, in hex digits.
const HASH_DIGITS: usize = 12;

/// An allow-list on one argument. The member runs a child only if that field of its JSON arguments
/// is one of the listed strings.
///
/// The list is published, so that placement chooses members that allow the child. A member's lists
/// may have 50,000 values in total.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "Only")]
pub struct AllowList {
    field: &'static str,
    values: BTreeSet<String>,
    hides_if_empty: bool,
}

/// The reason why a member cannot publish new allow-lists. The previous lists stay in effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AllowListError {
    /// The lists have more than 50,000 values.
    #[error("allow-lists must not have more than 50,000 values in total")]
    TooLong,
    /// The supervisor has stopped.
    #[error("the supervisor has stopped")]
    Stopped,
}

impl AllowList {
    /// Allows only children whose argument `field` is one of `values`. An empty list allows none.
    pub fn new(field: &'static str, values: impl IntoIterator<Item = String>) -> Self {
        Self { field, values: values.into_iter().collect(), hides_if_empty: false }
    }

    /// If the list is empty at start-up, the member offers the kind only while a later list allows a
    /// value. Reserved for the agent, which always registers `command`.
    #[doc(hidden)]
    #[must_use]
    pub const fn hide_kind_if_empty(mut self) -> Self {
        self.hides_if_empty = true;
        self
    }

    /// Returns whether the kind is omitted from the kinds that the member announces when it joins.
    #[doc(hidden)]
    pub fn hides_kind(&self) -> bool {
        self.hides_if_empty && self.values.is_empty()
    }

    /// Returns whether `lists` fit the metadata record. It takes 15 bytes per value, and backends
    /// store about 1 MiB.
    #[doc(hidden)]
    pub fn fit(lists: &BTreeMap<Kind, Self>) -> bool {
        lists.values().map(|list| list.values.len()).sum::<usize>() <= 50_000
    }

    pub(in crate::node) fn to_record(&self, kind: &Kind) -> AllowListRecord {
        let hashes = self.values.iter().map(|value| hash(value)).collect();
        AllowListRecord { kind: kind.clone(), field: self.field.to_owned(), hashes }
    }
}

/// A member's allow-lists: the hashes of the allowed values, by kind and field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Allowed(BTreeMap<(Kind, String), BTreeSet<String>>);

impl Allowed {
    /// Replaces the lists of the kinds that `record` restricts. Returns whether any changed.
    pub(super) fn apply(&mut self, record: &MetadataRecord) -> bool {
        let before = self.clone();
        self.0.retain(|(kind, _), _| record.allow.iter().all(|list| list.kind != *kind));
        let lists = record.allow.iter().cloned();
        self.0.extend(lists.map(|list| ((list.kind, list.field), list.hashes)));
        *self != before
    }

    /// Returns whether `kind` has a list that is not empty.
    pub(super) fn allows_any(&self, kind: &Kind) -> bool {
        self.of_kind(kind).any(|(_, hashes)| !hashes.is_empty())
    }

    /// Iterates over the kinds that have a list.
    pub(super) fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.0.keys().map(|(kind, _)| kind)
    }

    /// Returns the field and value of `spec` that are not allowed, if any.
    pub(super) fn refuses(&self, spec: &ChildSpec) -> Option<(String, String)> {
        self.of_kind(&spec.kind).find_map(|(field, allowed)| {
            let value = spec.args.text(field);
            let is_allowed = value.as_ref().is_some_and(|value| allowed.contains(&hash(value)));
            (!is_allowed).then(|| (field.to_owned(), value.unwrap_or_default()))
        })
    }

    fn of_kind(&self, kind: &Kind) -> impl Iterator<Item = (&str, &BTreeSet<String>)> {
        let all = self.0.range((kind.clone(), String::new())..);
        let all = all.take_while(move |((of, _), _)| of == kind);
        all.map(|((_, field), hashes)| (field.as_str(), hashes))
    }

    /// Merges `other` into these lists and returns the kinds that changed.
    pub(super) fn extend(&mut self, other: &Self) -> BTreeSet<Kind> {
        let mut changed = BTreeSet::new();
        for ((kind, field), hashes) in &other.0 {
            let key = (kind.clone(), field.clone());
            let is_new = !self.0.contains_key(&key);
            let known = self.0.entry(key).or_default();
            let before = known.len();
            known.extend(hashes.iter().cloned());
            if is_new || known.len() > before {
                changed.insert(kind.clone());
            }
        }
        changed
    }

    /// Returns the key by which children of one kind are grouped into pools. It has the hashed
    /// value of each restricted field, or `None` if no member lists that value.
    pub(super) fn class(&self, spec: &ChildSpec) -> Vec<Option<String>> {
        self.of_kind(&spec.kind)
            .map(|(field, known)| {
                let value = spec.args.text(field).map(|value| hash(&value));
                value.filter(|hash| known.contains(hash))
            })
            .collect()
    }
}

/// Returns a member's real kind names.
///
/// One other entry marks its role. A member of 0.8.0 also repeats its URL and its allow-lists there.
pub(super) fn names(kinds: &BTreeSet<Kind>) -> BTreeSet<Kind> {
    let is_kind = |text: &&Kind| {
        Role::of_marker(text).is_none()
            && !text.as_str().strip_prefix('@').is_some_and(is_http_url)
            && !kind_of_encoded_list(text.as_str()).is_some_and(|kind| kinds.contains(kind))
    };
    kinds.iter().filter(is_kind).cloned().collect()
}

/// Returns the kind in a string of the form `KIND FIELD=HASHES`.
fn kind_of_encoded_list(text: &str) -> Option<&str> {
    let (head, hashes) = text.rsplit_once('=')?;
    let (kind, field) = head.rsplit_once(' ')?;

    let is_digit = |letter: u8| matches!(letter, b'0'..=b'9' | b'a'..=b'f');
    let has_hashes = hashes.len() % HASH_DIGITS == 0 && hashes.bytes().all(is_digit);
    (has_hashes && !field.is_empty()).then_some(kind)
}

pub(super) fn is_http_url(url: &str) -> bool {
    url.starts_with("http") && url.contains("://")
}

/// Returns a 48-bit hash in hex. One in 500 million lists of 1,000 values has a collision, and the
/// member then still rejects a disallowed child when it starts.
fn hash(value: &str) -> String {
    format!("{:012x}", xxh3_64(value.as_bytes()) >> 16)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::id::ChildId;
    use crate::spec::Args;

    fn kind(text: &str) -> Kind {
        Kind::new(text).unwrap()
    }

    #[test]
    fn url_and_allow_lists_of_0_8_0_are_not_listed_as_kinds() {
        let real = ["command", "@home", "other program=0123456789ab"].map(kind);
        let encoded =
            ["@http://127.0.0.1:7900", "command program=", "command program=0123456789ab"];

        let kinds = real.iter().cloned().chain(encoded.map(kind)).collect();
        assert_eq!(names(&kinds), real.into());
    }

    #[test]
    fn arguments_without_the_field_are_refused() {
        let list = AllowList::new("program", ["/bin/a".to_owned()]).to_record(&kind("command"));
        let mut allowed = Allowed::default();
        allowed.apply(&MetadataRecord { allow: vec![list], ..MetadataRecord::default() });

        for args in [json!({}), json!("/bin/a"), json!({"program": 7}), json!(null)] {
            let spec = ChildSpec::of_kind(
                ChildId::new("x").unwrap(),
                kind("command"),
                Args::from_value(&args),
            );
            assert!(allowed.refuses(&spec).is_some(), "{args}");
        }
    }
}

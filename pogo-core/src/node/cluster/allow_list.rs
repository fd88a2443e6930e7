//! Allow-lists, which restrict the children of a kind that a member runs (R28).
//!
//! Allow-lists are published in the member's metadata record. Release 0.1.0 reads them only from
//! extra kind names, such as `command program=` followed by hashes of the values. Lists and HTTP
//! URLs that fit that encoding are therefore published in both forms. Kind names are fixed at
//! start-up, so the record takes precedence.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::{Kind, MemberName},
    membership::Role,
    node::wire::{AllowListRecord, MetadataRecord},
    spec::{Args, ChildSpec},
};

/// Length of an encoded hash, in hex digits.
const HASH_DIGITS: usize = 12;

/// Maximum number of encoded entries per kind, which keeps member metadata below about 4 KiB.
const MAX_ENTRIES: usize = 64;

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
    /// A live member runs a release that would keep using the previous lists.
    #[error(
        "member {member:?} cannot follow changes to allow-lists: upgrade it, or restart this member"
    )]
    NeedsUpgrade {
        /// One of the members that need an upgrade.
        member: MemberName,
    },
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
    #[cfg(feature = "runtime")]
    pub(crate) fn hides_kind(&self) -> bool {
        self.hides_if_empty && self.values.is_empty()
    }

    /// Returns whether `lists` fit the metadata record. It takes 15 bytes per value, and backends
    /// store about 1 MiB.
    #[cfg(any(feature = "runtime", test))]
    pub(crate) fn fit(lists: &BTreeMap<Kind, Self>) -> bool {
        lists.values().map(|list| list.values.len()).sum::<usize>() <= 50_000
    }

    pub(in crate::node) fn to_record(&self, kind: &Kind) -> AllowListRecord {
        let hashes = self.values.iter().map(|value| hash(value)).collect();
        AllowListRecord { kind: kind.clone(), field: self.field.to_owned(), hashes }
    }

    /// Encodes the list as extra kind names, for members of release 0.1.0.
    ///
    /// Returns an empty vector if the list does not fit. The limit is 256 values if the kind and
    /// field names total up to 14 bytes. Longer names allow fewer values, and none above 50 bytes.
    pub fn to_kinds(&self, kind: &Kind) -> Vec<Kind> {
        let head = format!("{kind} {}=", self.field);
        let hashes: BTreeSet<_> = self.values.iter().map(|value| hash(value)).collect();
        let hashes: Vec<_> = hashes.into_iter().collect();
        let each = Kind::MAX_BYTES.saturating_sub(head.len()) / HASH_DIGITS;
        if each == 0 || hashes.len().div_ceil(each) > MAX_ENTRIES {
            return Vec::new();
        }
        let mut texts: Vec<_> =
            hashes.chunks(each).map(|some| format!("{head}{}", some.concat())).collect();
        if texts.is_empty() {
            texts.push(head);
        }
        // Do not publish a field name that would be parsed differently.
        let is_read = |text: &String| {
            parse(text).is_some_and(|it| it.kind == kind.as_str() && it.field == self.field)
        };
        if !texts.iter().all(is_read) {
            return Vec::new();
        }
        texts.into_iter().filter_map(|text| Kind::new(text).ok()).collect()
    }
}

/// A member's allow-lists: the hashes of the allowed values, by kind and field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Allowed(BTreeMap<(Kind, String), BTreeSet<String>>);

impl Allowed {
    /// Decodes the allow-lists from a member's kind names.
    pub(super) fn of(kinds: &BTreeSet<Kind>) -> Self {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for text in kinds {
            let Some((kind, entry)) = read(text, kinds) else { continue };
            let hashes = all.entry((kind.clone(), entry.field.to_owned())).or_default();
            hashes.extend(entry.hashes().map(str::to_owned));
        }
        Self(all)
    }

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
            let value = text_in(&spec.args, field);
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
                let value = text_in(&spec.args, field).map(|value| hash(&value));
                value.filter(|hash| known.contains(hash))
            })
            .collect()
    }
}

/// Returns a member's real kind names, without the encoded metadata entries.
pub(super) fn names(kinds: &BTreeSet<Kind>) -> BTreeSet<Kind> {
    let is_kind = |text: &&Kind| {
        read(text, kinds).is_none() && url_in(text).is_none() && Role::of_marker(text).is_none()
    };
    kinds.iter().filter(is_kind).cloned().collect()
}

/// Encodes a member's HTTP URL as an extra kind name.
#[cfg(any(feature = "runtime", test))]
pub(crate) fn http_text(url: &str) -> Result<Kind, crate::id::IdError> {
    Kind::new(format!("@{url}"))
}

/// Decodes a member's HTTP URL from its kind names.
pub(super) fn http_url(kinds: &BTreeSet<Kind>) -> Option<String> {
    kinds.iter().find_map(url_in).map(str::to_owned)
}

fn url_in(text: &Kind) -> Option<&str> {
    text.as_str().strip_prefix('@').filter(|url| is_http_url(url))
}

pub(super) fn is_http_url(url: &str) -> bool {
    url.starts_with("http") && url.contains("://")
}

/// Parses `text` as an allow-list entry for one of `kinds`. Returns `None` for an ordinary kind
/// name.
fn read<'a>(text: &'a Kind, kinds: &'a BTreeSet<Kind>) -> Option<(&'a Kind, Entry<'a>)> {
    let entry = parse(text.as_str())?;
    kinds.get(entry.kind).map(|kind| (kind, entry))
}

/// A parsed allow-list entry.
#[derive(Debug, Clone, Copy)]
struct Entry<'a> {
    kind: &'a str,
    field: &'a str,
    hashes: &'a str,
}

impl<'a> Entry<'a> {
    fn hashes(self) -> impl Iterator<Item = &'a str> {
        let starts = (0..self.hashes.len()).step_by(HASH_DIGITS);
        starts.filter_map(move |at| self.hashes.get(at..at + HASH_DIGITS))
    }
}

fn parse(text: &str) -> Option<Entry<'_>> {
    let (head, hashes) = text.rsplit_once('=')?;
    let (kind, field) = head.rsplit_once(' ')?;
    let is_hash = |letter: u8| matches!(letter, b'0'..=b'9' | b'a'..=b'f');
    let fits = hashes.len() % HASH_DIGITS == 0 && hashes.bytes().all(is_hash);
    (fits && !field.is_empty()).then_some(Entry { kind, field, hashes })
}

/// Returns a 48-bit hash in hex. One in 500 million lists of 1,000 values has a collision, and the
/// member then still rejects a disallowed child when it starts.
fn hash(value: &str) -> String {
    format!("{:012x}", xxh3_64(value.as_bytes()) >> 16)
}

/// Returns the string value of a top-level field of the JSON arguments.
fn text_in(args: &Args, field: &str) -> Option<String> {
    let args: serde_json::Value = args.decode().ok()?;
    args.get(field)?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::id::ChildId;

    fn kind(text: &str) -> Kind {
        Kind::new(text).unwrap()
    }

    fn runs(program: &str) -> ChildSpec {
        let args = Args::from_value(&json!({ "program": program }));
        ChildSpec::of_kind(ChildId::new("x").unwrap(), kind("command"), args)
    }

    fn offers(only: &AllowList) -> BTreeSet<Kind> {
        let mut kinds = BTreeSet::from([kind("command"), kind("idle")]);
        kinds.extend(only.to_kinds(&kind("command")));
        kinds
    }

    #[test]
    fn http_url_is_encoded_but_not_listed_as_a_kind() {
        let text = http_text("http://127.0.0.1:7900").unwrap();
        let kinds = BTreeSet::from([text, kind("idle"), kind("@home")]);
        assert_eq!(http_url(&kinds).as_deref(), Some("http://127.0.0.1:7900"));
        assert_eq!(names(&kinds), BTreeSet::from([kind("idle"), kind("@home")]));
    }

    #[test]
    fn allow_lists_round_trip() {
        for count in [0, 1, 4, 5, 256] {
            let kinds = offers(&AllowList::new("program", (0..count).map(|n| format!("/bin/{n}"))));
            assert_eq!(names(&kinds), [kind("command"), kind("idle")].into());
            let allowed = Allowed::of(&kinds);
            for n in 0..count {
                assert_eq!(allowed.refuses(&runs(&format!("/bin/{n}"))), None);
            }
            let refused = allowed.refuses(&runs("/bin/other"));
            assert_eq!(refused, Some(("program".to_owned(), "/bin/other".to_owned())));
        }
    }

    #[test]
    fn unencodable_list_is_omitted_and_allows_everything() {
        let many = AllowList::new("program", (0..257).map(|n| n.to_string()));
        assert!(many.to_kinds(&kind("command")).is_empty());
        let long = kind(&"k".repeat(64));
        assert!(AllowList::new("program", ["a".to_owned()]).to_kinds(&long).is_empty());
        for field in ["", "two words", "a\n"] {
            let only = AllowList::new(field, ["a".to_owned()]);
            assert!(only.to_kinds(&kind("command")).is_empty(), "{field:?}");
        }
        assert_eq!(Allowed::of(&[kind("command")].into()).refuses(&runs("/bin/x")), None);
    }

    #[test]
    fn entry_without_its_kind_is_an_ordinary_kind() {
        let text = AllowList::new("a", ["b".to_owned()]).to_kinds(&kind("k")).pop().unwrap();
        assert_eq!(names(&[text.clone()].into()), [text].into());
    }

    #[test]
    fn arguments_without_the_field_are_refused() {
        let allowed = Allowed::of(&offers(&AllowList::new("program", ["/bin/a".to_owned()])));
        for args in [json!({}), json!("/bin/a"), json!({"program": 7}), json!(null)] {
            let spec = ChildSpec { args: Args::from_value(&args), ..runs("") };
            assert!(allowed.refuses(&spec).is_some(), "{args}");
        }
    }
}

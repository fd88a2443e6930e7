//! The structure of a JSON text. Each value keeps its place in that text, so an edit changes no other number or order.

use std::{collections::BTreeMap, ops::Range};

use serde_json::value::RawValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The depth at which `serde_json` refuses to decode. Deeper values are not split into parts.
const MAX_DEPTH: usize = 128;

pub(super) struct Node<'a> {
    pub(super) text: &'a str,
    /// The position of `text` in the whole JSON.
    pub(super) start: usize,
    /// Ignores the order within objects and lists, because that of a `HashMap` or `HashSet` differs between equal values.
    pub(super) digest: u64,
    pub(super) fields: BTreeMap<String, Self>,
    pub(super) elements: Vec<Self>,
}

impl<'a> Node<'a> {
    /// Takes valid JSON.
    pub(super) fn parse(json: &'a str) -> Self {
        Self::parse_part(json, json.trim(), 0)
    }

    fn parse_part(json: &'a str, text: &'a str, depth: usize) -> Self {
        let start = text.as_ptr().addr() - json.as_ptr().addr();
        let mut node =
            Self { text, start, digest: 0, fields: BTreeMap::new(), elements: Vec::new() };
        let part = |value: &'a RawValue| Self::parse_part(json, value.get(), depth + 1);

        node.digest = if depth < MAX_DEPTH && node.is_object() {
            let fields: BTreeMap<String, _> = serde_json::from_str(text).unwrap_or_default();
            node.fields = fields.into_iter().map(|(name, value)| (name, part(value))).collect();
            let fields = node.fields.iter();
            combine(b"{", fields.map(|(name, it)| xxh3_64_with_seed(name.as_bytes(), it.digest)))
        } else if depth < MAX_DEPTH && node.is_list() {
            let elements: Vec<_> = serde_json::from_str(text).unwrap_or_default();
            node.elements = elements.into_iter().map(part).collect();
            combine(b"[", node.elements.iter().map(|it| it.digest))
        } else {
            xxh3_64(text.as_bytes())
        };
        node
    }

    pub(super) fn is_object(&self) -> bool {
        self.text.starts_with('{')
    }

    fn is_list(&self) -> bool {
        self.text.starts_with('[')
    }

    pub(super) const fn range(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    /// Returns whether this value is an object, or has one inside it.
    pub(super) fn has_object(&self) -> bool {
        self.is_object() || self.elements.iter().any(Self::has_object)
    }

    /// Calls `visit` with each field at any depth.
    pub(super) fn visit_fields<'n>(&'n self, visit: &mut impl FnMut(&'n str, &'n Self)) {
        for (name, value) in &self.fields {
            visit(name, value);
            value.visit_fields(visit);
        }
        for element in &self.elements {
            element.visit_fields(visit);
        }
    }

    /// Returns whether both can be the same value in two releases: the fields that they share have matching values.
    pub(super) fn matches(&self, other: &Self) -> bool {
        if self.digest == other.digest {
            return true;
        }
        if self.is_object() && other.is_object() {
            let mut fields = self.fields.iter();
            return fields.all(|(name, it)| other.fields.get(name).is_none_or(|to| it.matches(to)));
        }

        self.is_list()
            && self.has_object()
            && self.elements.len() == other.elements.len()
            && self.pair_elements(other).iter().all(|(_, _, is_match)| *is_match)
    }

    /// Pairs the elements of two lists, and tells for each pair whether it [matches](Self::matches).
    ///
    /// A set may have changed its order. The elements without a match are paired in their order.
    pub(super) fn pair_elements<'n>(&'n self, other: &'n Self) -> Vec<(&'n Self, &'n Self, bool)> {
        let mut free: Vec<_> = other.elements.iter().rev().collect();
        let mut unmatched = Vec::new();
        let mut pairs = Vec::new();

        for element in &self.elements {
            match free.iter().rposition(|it| element.matches(it)) {
                Some(index) => pairs.push((element, free.remove(index), true)),
                None => unmatched.push(element),
            }
        }

        let rest = unmatched.into_iter().zip(free.into_iter().rev());
        pairs.extend(rest.map(|(one, other)| (one, other, false)));
        pairs
    }
}

fn combine(kind: &[u8], digests: impl Iterator<Item = u64>) -> u64 {
    xxh3_64_with_seed(kind, digests.fold(0, u64::wrapping_add))
}

/// Replaces ranges of `json` that do not overlap.
pub(super) fn edit(json: &str, mut edits: Vec<(Range<usize>, impl AsRef<str>)>) -> String {
    edits.sort_by_key(|(range, _)| range.start);

    let mut edited = String::with_capacity(json.len());
    let mut position = 0;
    for (range, text) in edits {
        edited.push_str(json.get(position..range.start).unwrap_or_default());
        edited.push_str(text.as_ref());
        position = range.end;
    }
    edited + json.get(position..).unwrap_or_default()
}

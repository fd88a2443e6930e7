//! The fields that another release has stored or sent, and that this release's type does not know.

mod merge;
mod search;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};

use self::{
    merge::Merge,
    search::{Experiment, Findings, search},
    tree::{Node, edit},
};

/// Decodes JSON as some type, and encodes the value again. Returns `None` if either fails.
pub type Rewrite = fn(&str) -> Option<String>;

/// The [`Rewrite`] of the type `T`.
pub fn rewrite<T: Serialize + DeserializeOwned>(json: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<T>(json).ok()?).ok()
}

/// A field of a JSON object.
#[derive(Debug, Clone)]
pub struct Field {
    /// The field's name.
    pub name: String,
    json: String,
}

impl Field {
    fn new(name: &str, value: &Node<'_>) -> Self {
        Self { name: name.to_owned(), json: value.text.to_owned() }
    }

    /// Returns whether the value is `null`.
    pub fn is_null(&self) -> bool {
        self.json == "null"
    }

    /// Returns the JSON of the value, or `None` if that is the default of its type.
    pub fn content(&self) -> Option<&str> {
        let json = self.json.as_str();
        (!["null", "false", "0", "0.0", r#""""#, "[]", "{}"].contains(&json)).then_some(json)
    }
}

/// The fields that a type ignores in some JSON.
#[derive(Debug)]
pub struct UnknownFields {
    /// What the type writes for that JSON.
    known: String,
    findings: Findings,
    rewrite: Rewrite,
}

/// The result of [`UnknownFields::put_back`].
#[derive(Debug)]
pub struct Merged {
    /// The new JSON, with the unknown fields that have a place in it.
    pub json: String,
    /// The names of those fields.
    pub kept: BTreeSet<String>,
    /// The names of the fields without a place, unless they have clearly been deleted together with their object.
    pub lost: BTreeSet<String>,
}

impl UnknownFields {
    /// Takes the `value` that has been decoded from `json`. Returns `None` if its type has ignored no field.
    pub fn of<T: Serialize + DeserializeOwned>(json: &str, value: &T) -> Option<Self> {
        let known = json.contains('{').then(|| serde_json::to_string(value).ok())??;
        Self::compare(json, known, rewrite::<T>)
    }

    /// Like [`of`](Self::of), for JSON that has not been decoded.
    pub fn find(json: &str, rewrite: Rewrite) -> Option<Self> {
        Self::compare(json, rewrite(json)?, rewrite)
    }

    fn compare(json: &str, known: String, rewrite: Rewrite) -> Option<Self> {
        let findings = (json != known).then(|| search(json, &known, rewrite))?;
        (!findings.unknown.is_empty()).then_some(Self { known, findings, rewrite })
    }

    /// Leaves out the fields with these names. Returns `None` if no other field remains.
    pub fn without(mut self, names: &[&str]) -> Option<Self> {
        self.findings.unknown.retain(|_, fields| {
            fields.retain(|field| !names.contains(&field.name.as_str()));
            !fields.is_empty()
        });
        (!self.findings.unknown.is_empty()).then_some(self)
    }

    /// Iterates over the unknown fields.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.findings.unknown.values().flatten()
    }

    /// Returns the fields of the type that the JSON lacks, with their defaults. A field that the type omits is not among them.
    pub fn missing(&self) -> &[Field] {
        &self.findings.added
    }

    /// Returns the fields of the type that have one of these names.
    pub fn known_with_names(&self, names: &BTreeSet<String>) -> Vec<Field> {
        let mut fields = Vec::new();
        Node::parse(&self.known).visit_fields(&mut |name, value| {
            fields.extend(names.contains(name).then(|| Field::new(name, value)));
        });
        fields
    }

    /// Adds the unknown fields to `changed`, which the type has written for a later form of the same value.
    pub fn put_back(&self, changed: &str) -> Merged {
        let names = |fields: &[&Field]| fields.iter().map(|it| it.name.clone()).collect();
        let merge = Merge::of(&self.findings.unknown, &self.known, changed);
        let kept: BTreeSet<_> = names(&merge.kept);
        let mut lost: BTreeSet<_> = names(merge.lost());

        // An object may have become another variant of its enum, which gives such a name a meaning.
        let json = edit(changed, merge.insertions);
        if Experiment::new(changed, changed, self.rewrite).has_same_meaning(&json) {
            return Merged { json, kept, lost };
        }
        lost.extend(kept);
        Merged { json: changed.to_owned(), kept: BTreeSet::new(), lost }
    }
}

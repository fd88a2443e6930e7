//! Puts unknown fields back into the JSON of a changed value.
//!
//! A field of a struct or of a map's entry stays in its place. The elements of a list have no names, so they are recognized by
//! their known contents.

use std::{collections::BTreeMap, ops::Range};

use super::{Field, tree::Node};

pub(super) struct Merge<'a> {
    /// The unknown fields, by the position of their object in the old JSON.
    unknown: &'a BTreeMap<usize, Vec<Field>>,
    pub(super) insertions: Vec<(Range<usize>, String)>,
    pub(super) kept: Vec<&'a Field>,
    /// The fields whose objects are gone.
    orphaned: Vec<&'a Field>,
    /// Whether an orphaned field may belong to an object of the new JSON.
    is_ambiguous: bool,
}

impl<'a> Merge<'a> {
    pub(super) fn of(unknown: &'a BTreeMap<usize, Vec<Field>>, old: &str, new: &str) -> Self {
        let mut merge = Self {
            unknown,
            insertions: Vec::new(),
            kept: Vec::new(),
            orphaned: Vec::new(),
            is_ambiguous: false,
        };
        merge.visit(&Node::parse(old), &Node::parse(new));
        merge
    }

    /// Returns the fields whose objects may have been moved or changed, instead of deleted.
    pub(super) fn lost(&self) -> &[&'a Field] {
        if self.is_ambiguous { &self.orphaned } else { &[] }
    }

    fn visit(&mut self, old: &Node<'_>, new: &Node<'_>) {
        if old.is_object() && new.is_object() {
            self.visit_objects(old, new);
        } else if old.is_object() || new.is_object() {
            self.note_removed(old);
            self.is_ambiguous |= new.has_object();
        } else {
            self.visit_lists(old, new);
        }
    }

    fn visit_objects(&mut self, old: &Node<'_>, new: &Node<'_>) {
        let end = new.range().end - 1;
        let mut separator = if new.fields.is_empty() { "" } else { "," };
        for field in self.unknown.get(&old.start).into_iter().flatten() {
            if !new.fields.contains_key(&field.name) {
                let name = serde_json::Value::from(field.name.as_str());
                self.insertions.push((end..end, format!("{separator}{name}:{}", field.json)));
                self.kept.push(field);
                separator = ",";
            }
        }

        for (name, value) in &old.fields {
            match new.fields.get(name) {
                Some(changed) => self.visit(value, changed),
                None => self.note_removed(value),
            }
        }
        let mut added = new.fields.iter().filter(|(name, _)| !old.fields.contains_key(*name));
        self.is_ambiguous |= added.any(|(_, value)| value.has_object());
    }

    fn visit_lists(&mut self, old: &Node<'_>, new: &Node<'_>) {
        let pairs = || old.elements.iter().zip(&new.elements);
        let (kept, appended) = new.elements.split_at(old.elements.len().min(new.elements.len()));
        if kept.len() == old.elements.len() && pairs().all(|(old, new)| old.digest == new.digest) {
            self.is_ambiguous |= appended.iter().any(Node::has_object);
            return pairs().for_each(|(old, new)| self.visit(old, new));
        }

        let mut equals = BTreeMap::<u64, [Vec<&Node<'_>>; 2]>::new();
        for element in old.elements.iter().filter(|it| it.has_object()) {
            equals.entry(element.digest).or_default()[0].push(element);
        }
        for element in new.elements.iter().filter(|it| it.has_object()) {
            equals.entry(element.digest).or_default()[1].push(element);
        }

        for [before, after] in equals.into_values() {
            if before.len() == after.len() {
                for (old, new) in before.into_iter().zip(after) {
                    self.visit(old, new);
                }
            } else {
                // Nothing shows which of several equal elements are the old ones.
                self.is_ambiguous |= !after.is_empty();
                for old in before {
                    self.note_removed(old);
                }
            }
        }
    }

    fn note_removed(&mut self, old: &Node<'_>) {
        self.orphaned.extend(self.unknown.range(old.range()).flat_map(|(_, fields)| fields));
    }
}

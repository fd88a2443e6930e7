//! Finds the fields that a type ignores.
//!
//! The stored JSON is compared with the JSON that the type writes for it. A field that only the former has may still be known:
//! it can be an alias, or be omitted by `skip_serializing_if`. An experiment decides. The type ignores a field if nonsense in
//! its place changes nothing. Unlike a wrapper of the deserializer, this also sees into flattened fields and tagged enums.

use std::{collections::BTreeMap, mem};

use super::{
    Field, Rewrite,
    tree::{Node, edit},
};

/// A value that almost no type accepts.
const NONSENSE: &str = r#"[["$pogo"],0.5,{"$pogo":null}]"#;
/// Limits the work for a type that reads many entries of a map and does not write them again.
const MAX_EXPERIMENTS: usize = 256;

/// A stored field that the type does not write.
struct Candidate<'n> {
    name: &'n str,
    value: &'n Node<'n>,
    /// The object that the type writes without this field.
    holder: &'n Node<'n>,
}

/// The result of [`search`].
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The ignored fields, by the position of their object in the rewritten JSON.
    pub(super) unknown: BTreeMap<usize, Vec<Field>>,
    /// The fields that the type writes, and that are not stored.
    pub(super) added: Vec<Field>,
}

/// Compares `stored` with `known`, which is the result of `rewrite` for it.
pub(super) fn search(stored: &str, known: &str, rewrite: Rewrite) -> Findings {
    let stored_root = Node::parse(stored);
    let known_root = Node::parse(known);
    if stored_root.digest == known_root.digest {
        return Findings::default();
    }

    let mut search = Search {
        stored,
        experiment: Experiment::new(stored, known, rewrite),
        experiments: 0,
        candidates: Vec::new(),
        added: BTreeMap::new(),
        unknown: BTreeMap::new(),
    };
    search.compare(&stored_root, &known_root);
    // The value of an alias can have further candidates.
    while !search.candidates.is_empty() {
        search.test_candidates();
    }

    let added = search.added.into_values().flatten().map(|(name, it)| Field::new(name, it));
    Findings { unknown: search.unknown, added: added.collect() }
}

struct Search<'n> {
    stored: &'n str,
    experiment: Experiment,
    experiments: usize,
    candidates: Vec<Candidate<'n>>,
    /// The fields that only the rewritten JSON has, by the position of their object.
    added: BTreeMap<usize, Vec<(&'n str, &'n Node<'n>)>>,
    unknown: BTreeMap<usize, Vec<Field>>,
}

impl<'n> Search<'n> {
    fn compare(&mut self, stored: &'n Node<'n>, known: &'n Node<'n>) {
        if stored.digest == known.digest || !stored.has_object() {
            return;
        }
        if !(stored.is_object() && known.is_object()) {
            for (stored, known, _) in stored.pair_elements(known) {
                self.compare(stored, known);
            }
            return;
        }

        for (name, value) in &stored.fields {
            match known.fields.get(name) {
                Some(written) => self.compare(value, written),
                None => self.candidates.push(Candidate { name, value, holder: known }),
            }
        }
        for (name, value) in &known.fields {
            if !stored.fields.contains_key(name) {
                self.added.entry(known.start).or_default().push((name, value));
            }
        }
    }

    /// Runs one experiment for each name in each shape of object, so that the elements of a list share it.
    fn test_candidates(&mut self) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for candidate in mem::take(&mut self.candidates) {
            let shape: Vec<_> = candidate.holder.fields.keys().collect();
            groups.entry((candidate.name, shape)).or_default().push(candidate);
        }

        let groups: Vec<_> = groups.into_values().collect();
        self.test_groups(&groups);
    }

    /// Usually all groups are ignored, which one experiment shows.
    fn test_groups(&mut self, groups: &[Vec<Candidate<'n>>]) {
        if self.experiments == MAX_EXPERIMENTS {
            return;
        }
        self.experiments += 1;
        let edits = groups.iter().flatten().map(|it| (it.value.range(), NONSENSE)).collect();

        if self.experiment.has_same_meaning(&edit(self.stored, edits)) {
            for Candidate { name, value, holder } in groups.iter().flatten() {
                self.unknown.entry(holder.start).or_default().push(Field::new(name, value));
            }
        } else if let [group] = groups {
            for candidate in group {
                self.follow_alias(candidate);
            }
        } else {
            let (first, second) = groups.split_at(groups.len() / 2);
            self.test_groups(first);
            self.test_groups(second);
        }
    }

    /// Finds the name under which the type writes a field that it has read.
    fn follow_alias(&mut self, candidate: &Candidate<'n>) {
        let Some(added) = self.added.get_mut(&candidate.holder.start) else { return };
        let matching = added.iter().enumerate().filter(|(_, (_, it))| candidate.value.matches(it));
        let shared_fields = |node: &Node<'_>| {
            node.fields.keys().filter(|name| candidate.value.fields.contains_key(*name)).count()
        };

        if let Some((index, _)) = matching.max_by_key(|(_, (_, it))| shared_fields(it)) {
            let (_, written) = added.remove(index);
            self.compare(candidate.value, written);
        }
    }
}

/// Tells whether other JSON decodes to the same value as some given JSON.
pub(super) struct Experiment {
    rewrite: Rewrite,
    /// `None` if the value is different each time, for example because of a random nonce.
    digest: Option<u64>,
}

impl Experiment {
    /// The type has `written` the value of `json`.
    pub(super) fn new(json: &str, written: &str, rewrite: Rewrite) -> Self {
        let digest = Node::parse(written).digest;
        let is_stable = rewrite(json).is_some_and(|it| Node::parse(&it).digest == digest);
        Self { rewrite, digest: is_stable.then_some(digest) }
    }

    pub(super) fn has_same_meaning(&self, json: &str) -> bool {
        (self.rewrite)(json).is_some_and(|written| match self.digest {
            Some(digest) => Node::parse(&written).digest == digest,
            None => !written.contains(NONSENSE),
        })
    }
}

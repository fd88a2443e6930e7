//! The rules for the fields of a state that another release of the application has stored.
//!
//! A write keeps the fields that its release does not know. A state in which a field seems to have been renamed does not decode.

use std::collections::BTreeSet;

use pogo_core::json::fields::{Field, UnknownFields};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Cause, error::Failure, json::Raw, space};

/// What the last writer of a state knew about its fields. Each name stands for all fields of that name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct FieldNotes {
    /// The fields that the writer has kept without knowing them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    carried: BTreeSet<String>,
    /// Those among them that come from a state without notes. They may have been removed long ago, so they refuse no write.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    expendable: BTreeSet<String>,
    /// The writer's [`REMOVED_FIELDS`](crate::Entity::REMOVED_FIELDS).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    removed: BTreeSet<String>,
}

impl FieldNotes {
    /// Returns the notes for a state without unknown fields.
    pub(crate) fn new(removed: &[&str]) -> Self {
        Self { removed: removed.iter().map(|name| (*name).to_owned()).collect(), ..Self::default() }
    }

    /// Returns an upper bound on the stored size of the lists.
    pub(crate) fn bytes(&self) -> usize {
        let lists = [&self.carried, &self.expendable, &self.removed];
        // An escape has up to six bytes.
        let list_bytes = |names: &BTreeSet<String>| -> usize {
            16 + names.iter().map(|name| 3 + 6 * name.len()).sum::<usize>()
        };
        lists.into_iter().filter(|names| !names.is_empty()).map(list_bytes).sum()
    }

    /// Fails if the type lacks a field that the writer knew, and has one that the writer did not know.
    ///
    /// That is harmless only if both have the same value.
    pub(crate) fn check_for_renaming(&self, unknown: &UnknownFields) -> Result<(), String> {
        let carried = unknown.known_with_names(&self.carried);
        let missing = unknown.missing().iter().filter(|field| !self.removed.contains(&field.name));
        let new: Vec<&Field> = missing.chain(&carried).collect();

        for old in unknown.fields().filter(|field| !self.carried.contains(&field.name)) {
            if let Some(new) = new.iter().find(|field| field.content() != old.content()) {
                let old = &old.name;
                let new = &new.name;
                // A health message is cut at 256 bytes, and its prefix takes almost half of them.
                return Err(format!(
                    "stored field {old:?} is unknown, and {new:?} is new: add \
                     #[serde(rename = {old:?})] or removed = [{old:?}]"
                ));
            }
        }
        Ok(())
    }

    /// Adds the `unknown` fields of the previous state to `changed`, and notes their names.
    pub(crate) fn carry(
        &mut self,
        unknown: &UnknownFields,
        previous: Option<&Self>,
        changed: &RawValue,
    ) -> Result<Raw, Failure> {
        let is_expendable =
            |name: &String| previous.is_none_or(|notes| notes.expendable.contains(name));
        let merged = unknown.put_back(changed.get());

        if let Some(name) = merged.lost.iter().find(|name| !is_expendable(name)) {
            let reason = format!(
                "the write would lose the field {name:?}, which another release has stored: retry after the rolling update, \
                 or add `removed = [{name:?}]` to the entity's attribute"
            );
            return Err(Failure::temporary(Cause::UnknownField, reason));
        }
        if merged.json.len() > space::STATE_BYTES {
            return Err(Failure::too_large("the state", merged.json.len(), space::STATE_BYTES));
        }

        self.expendable = merged.kept.iter().filter(|name| is_expendable(name)).cloned().collect();
        self.carried = merged.kept;
        Ok(RawValue::from_string(merged.json).map_err(Failure::invalid_value)?.into())
    }
}

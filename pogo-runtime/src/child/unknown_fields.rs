//! Keeps the fields of an inherited state that this release does not know.

use bytes::Bytes;
use pogo_core::json::fields::{Rewrite, UnknownFields};
use serde::{Serialize, de::DeserializeOwned};

use super::run::Run;
use crate::messages::problem::Topic;

impl Run {
    /// Takes the `state` that has been decoded from the inherited `json`.
    pub(super) fn note_unknown_fields<S: Serialize + DeserializeOwned>(
        &self,
        json: &Bytes,
        state: &S,
    ) {
        let Ok(json) = str::from_utf8(json) else { return };
        let Some(unknown) = UnknownFields::of(json, state) else { return };

        self.control().states().with_unknown_fields.get_or_insert_with(|| json.into());
        if let Some(field) = unknown.fields().find(|it| !it.is_null()) {
            let reason = format!("the field {:?} is kept", field.name);
            self.report(Topic::UnknownField, 1, reason);
        }
    }

    /// Adds the unknown fields of the previous state to the JSON of a new one.
    pub(super) fn keep_unknown_fields(&self, json: String, rewrite: Rewrite) -> Bytes {
        let previous = self.control().states().with_unknown_fields.clone();
        let Some(unknown) = previous.and_then(|it| UnknownFields::find(&it, rewrite)) else {
            return json.into();
        };

        let merged = unknown.put_back(&json);
        if let Some(name) = merged.lost.first() {
            let reason = format!("the field {name:?} is lost, because its place has changed");
            self.report(Topic::UnknownField, 1, reason);
        }
        self.control().states().with_unknown_fields = Some(merged.json.as_str().into());
        merged.json.into()
    }
}

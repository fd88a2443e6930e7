//! Compares two specs field by field.

use std::{collections::BTreeSet, fmt};

use pogo::{ChildSpec, Shutdown};
use serde::Serialize;
use serde_json::{Map, Value, json};

/// The values below this key may be secrets, and are never shown.
const ENVIRONMENT: &str = "env";

/// The change of one field. An absent field is null.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Change {
    field: String,
    from: Value,
    to: Value,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.field, &self.from, &self.to) {
            (field, Value::Null, to) => write!(f, "+ {field}: {to}"),
            (field, from, Value::Null) => write!(f, "- {field}: {from}"),
            (field, from, to) if from == to => write!(f, "~ {field}: {to}"),
            (field, from, to) => write!(f, "~ {field}: {from} -> {to}"),
        }
    }
}

pub(super) fn between(old: &ChildSpec, new: &ChildSpec) -> Vec<Change> {
    let mut changes = Vec::new();
    compare(&[], &as_written(old), &as_written(new), &mut changes);
    changes
}

/// Returns a spec as JSON, with its grace period in the form that files use.
fn as_written(spec: &ChildSpec) -> Value {
    let mut value = json!(spec);
    if let (Shutdown::Grace(grace), Value::Object(fields)) = (spec.shutdown, &mut value) {
        fields.remove("shutdown");
        fields.insert("grace".to_owned(), humantime::format_duration(grace).to_string().into());
    }
    value
}

fn compare(path: &[&str], old: &Value, new: &Value, changes: &mut Vec<Change>) {
    if old == new {
        return;
    }

    let keys: BTreeSet<_> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    // The entries of a map are listed separately, also if it replaces another type of value.
    let [from, to] = [old, new].map(|value| {
        if value.is_null() || value.is_object() && !keys.is_empty() {
            Value::Null
        } else if path.first() == Some(&"args") && path.contains(&ENVIRONMENT) {
            pogo_http::redaction::REDACTED.into()
        } else {
            value.clone()
        }
    });
    if !(from.is_null() && to.is_null()) {
        changes.push(Change { field: path.join("."), from, to });
    }

    for key in keys {
        let [old, new] = [old, new].map(|value| value.get(key).unwrap_or(&Value::Null));
        compare(&[path, &[key.as_str()]].concat(), old, new, changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(old: Value, new: Value) -> Vec<String> {
        let [old, new] = [old, new].map(|mut spec| {
            spec["id"] = json!("a");
            spec["kind"] = json!("command");
            crate::text::spec(spec).unwrap()
        });
        between(&old, &new).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn added_removed_and_changed_fields_are_listed() {
        let old = json!({"args": {"program": "/a", "dir": "/d"}});
        let new = json!({"args": {"program": "/a"}, "grace": "1m", "labels": {"env": "test"}});
        let expected =
            [r#"- args.dir: "/d""#, r#"~ grace: "5s" -> "1m""#, r#"+ labels.env: "test""#];
        assert_eq!(lines(old, new), expected);
    }

    #[test]
    fn environment_values_are_hidden_however_they_change() {
        let secret = json!({"args": {"env": {"KEY": "secret"}}});
        for args in [
            json!(null),
            json!(1),
            json!({}),
            json!({"env": ["KEY=secret"]}),
            json!({"env": {"KEY": "secret2"}}),
        ] {
            let other = json!({"args": args});
            for text in [
                lines(secret.clone(), other.clone()).concat(),
                lines(other, secret.clone()).concat(),
            ] {
                assert!(text.contains("args.env.KEY") && !text.contains("secret"), "{text}");
            }
        }
    }
}

//! Hides a child's arguments from read-only clients.
//!
//! Any argument can be a secret, such as an API key in the row of a worker. Only the program and the schedule of a
//! `command` stay visible.

use std::sync::Arc;

use pogo_core::{
    id::ChildId,
    spec::{Args, ChildSpec},
};
use serde_json::{Map, Value};

use super::auth::Access;

/// The string that replaces each hidden value.
pub const REDACTED: &str = "<redacted>";

/// The kind that runs programs.
const COMMAND: &str = "command";
/// The arguments of a `command` that a read-only client may see.
const VISIBLE: [&str; 2] = ["program", "schedule"];

/// The error for a spec that was exported with the read-only token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the arguments of {id:?} are redacted: export the spec again with the full-access token, or \
     replace each {REDACTED:?}"
)]
pub struct RedactedSpec {
    id: ChildId,
}

/// Checks that storing `spec` would not replace real values with [`REDACTED`].
///
/// # Errors
/// Returns [`RedactedSpec`] if an argument is redacted.
pub fn check(spec: &ChildSpec) -> Result<(), RedactedSpec> {
    if spec.args.as_json().contains(REDACTED)
        && let Ok(args) = spec.args.decode()
        && is_redacted(spec, &args)
    {
        return Err(RedactedSpec { id: spec.id.clone() });
    }
    Ok(())
}

fn is_redacted(spec: &ChildSpec, args: &Value) -> bool {
    let is_hidden = |value: &Value| value.as_str() == Some(REDACTED);
    let has_hidden_item = |value: &Value| match value {
        Value::Object(fields) => fields.values().any(is_hidden),
        Value::Array(items) => items.iter().any(is_hidden),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => is_hidden(value),
    };

    // An export through 0.8.0 hides the single values of `env`, in every kind.
    is_hidden(args)
        || (spec.kind.as_str() == COMMAND && has_hidden_item(args))
        || args.get("env").is_some_and(has_hidden_item)
}

impl Access {
    /// Returns `spec` as a client with this access may see it. Every `GET` of a spec uses this.
    pub(super) fn redact(self, spec: Arc<ChildSpec>) -> Arc<ChildSpec> {
        if self == Self::All || spec.args.as_json() == "null" {
            return spec;
        }

        let fields = (spec.kind.as_str() == COMMAND).then(|| spec.args.decode().ok()).flatten();
        let args = fields.map_or_else(|| REDACTED.into(), redact_command);

        let mut spec = Arc::unwrap_or_clone(spec);
        spec.args = Args::from_value(&args);
        Arc::new(spec)
    }
}

fn redact_command(mut fields: Map<String, Value>) -> Value {
    for (name, value) in &mut fields {
        if !VISIBLE.contains(&name.as_str()) {
            *value = REDACTED.into();
        }
    }
    fields.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(kind: &str, args: &Value) -> Arc<ChildSpec> {
        Arc::new(crate::text::spec(json!({"id": "a", "kind": kind, "args": args})).unwrap())
    }

    #[test]
    fn arguments_of_any_shape_are_redacted_and_redacted_specs_are_rejected() {
        let shapes = [
            json!({"env": {"A": "1234"}}),
            json!({"env": ["A=1234"]}),
            json!({"args": ["--password", "1234"]}),
            json!({"row": {"key": 1234}}),
            json!([1234]),
            json!("1234"),
        ];
        for kind in ["tenant", COMMAND] {
            for args in &shapes {
                let original = spec(kind, args);
                assert_eq!(Access::All.redact(Arc::clone(&original)), original);
                assert_eq!(check(&original), Ok(()));

                let redacted = Access::Read.redact(original);
                assert!(!redacted.args.as_json().contains("1234"), "{redacted:?}");
                assert!(check(&redacted).is_err(), "{redacted:?}");
            }
        }
    }

    #[test]
    fn only_a_command_shows_its_program_and_schedule() {
        let args = json!({"program": "/bin/report", "schedule": "@daily", "dir": "/srv"});
        let shown = json!({"program": "/bin/report", "schedule": "@daily", "dir": REDACTED});

        assert_eq!(Access::Read.redact(spec(COMMAND, &args)), spec(COMMAND, &shown));
        assert_eq!(Access::Read.redact(spec("tenant", &args)), spec("tenant", &json!(REDACTED)));
        assert_eq!(Access::Read.redact(spec("idle", &json!(null))), spec("idle", &json!(null)));
    }

    #[test]
    fn placeholder_is_rejected_only_where_an_export_puts_it() {
        for env in [json!({"A": REDACTED}), json!([REDACTED]), json!(REDACTED)] {
            assert!(check(&spec("tenant", &json!({"env": env}))).is_err(), "{env}");
        }
        assert_eq!(check(&spec("tenant", &json!({"note": REDACTED}))), Ok(()));
        assert_eq!(check(&spec(COMMAND, &json!({"args": ["echo", REDACTED]}))), Ok(()));
    }
}

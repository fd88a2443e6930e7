//! Hides the values of `env` in a child's arguments from read-only clients.
//!
//! This applies to every kind, so that a spec with a misspelled kind does not reveal its values.

use std::sync::Arc;

use pogo_core::{
    id::ChildId,
    spec::{Args, ChildSpec},
};
use serde_json::Value;

use super::auth::Access;

/// The string that replaces each hidden value.
pub const REDACTED: &str = "<redacted>";

/// The error for a spec that was exported with the read-only token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the `env` values of {id:?} are redacted: export the spec again with the full-access token, or \
     replace each {REDACTED:?}"
)]
pub struct RedactedSpec {
    id: ChildId,
}

/// Checks that storing `spec` would not replace real values with [`REDACTED`].
///
/// # Errors
/// Returns [`RedactedSpec`] if any value of `env` is redacted.
pub fn check(spec: &ChildSpec) -> Result<(), RedactedSpec> {
    if spec.args.as_json().contains(REDACTED)
        && let Ok(mut args) = spec.args.decode()
        && env_values(&mut args).iter().any(|value| value.as_str() == Some(REDACTED))
    {
        return Err(RedactedSpec { id: spec.id.clone() });
    }
    Ok(())
}

impl Access {
    /// Returns `spec` as a client with this access may see it. Every `GET` of a spec uses this.
    pub(super) fn redact(self, spec: Arc<ChildSpec>) -> Arc<ChildSpec> {
        // Arguments are canonical JSON, so the key has no other spelling.
        if self == Self::All || !spec.args.as_json().contains("\"env\"") {
            return spec;
        }
        let mut args = spec.args.decode().unwrap_or_default();
        for value in env_values(&mut args) {
            *value = REDACTED.into();
        }
        let mut spec = Arc::unwrap_or_clone(spec);
        spec.args = Args::from_value(&args);
        Arc::new(spec)
    }
}

/// Returns the values of `env`, which may also have been written as a list of `NAME=value`.
fn env_values(args: &mut Value) -> Vec<&mut Value> {
    match args.get_mut("env") {
        Some(Value::Object(variables)) => variables.values_mut().collect(),
        Some(Value::Array(assignments)) => assignments.iter_mut().collect(),
        Some(value)
            if value.as_str().is_some_and(|text| text.contains('=') || text == REDACTED) =>
        {
            vec![value]
        }
        Some(_) | None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(args: &Value) -> Arc<ChildSpec> {
        Arc::new(crate::text::spec(json!({"id": "a", "kind": "k", "args": args})).unwrap())
    }

    #[test]
    fn env_values_are_redacted_in_every_form_and_redacted_specs_are_rejected() {
        for env in [json!({"A": "1234"}), json!({"A": 1234}), json!(["A=1234"]), json!("A=1234")] {
            let original = spec(&json!({"env": env}));
            assert_eq!(Access::All.redact(Arc::clone(&original)), original);
            assert_eq!(check(&original), Ok(()));
            let redacted = Access::Read.redact(original);
            assert!(!redacted.args.as_json().contains("1234"), "{redacted:?}");
            assert!(check(&redacted).is_err(), "{redacted:?}");
        }
    }

    #[test]
    fn other_arguments_are_not_redacted() {
        for args in [json!({"env": "staging"}), json!({"args": ["env", REDACTED]}), json!(null)] {
            assert_eq!(Access::Read.redact(spec(&args)), spec(&args));
            assert_eq!(check(&spec(&args)), Ok(()));
        }
    }
}

//! Parses child specs from JSON, with the same defaults and shorthands as the command line.

use std::{num::NonZeroU16, time::Duration};

use pogo_core::{
    placement::COST_LABEL,
    spec::{ChildSpec, Restart, Shutdown},
};
use serde_json::{Map, Value};

use super::{names::name, values::duration};

/// Maximum size of a request body, in bytes.
pub const BODY_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of specs in one request.
pub const BODY_SPECS: usize = 100_000;
/// The keys of `placement`, which may also be given at the top level of a spec.
const PLACEMENT_KEYS: [&str; 6] =
    ["require", "prefer", "spread", "spread-by", "spread_by", "colocate"];

/// Parses one child spec and normalizes its names.
///
/// `args` is optional. `"grace": "5s"` is shorthand for `shutdown`, and
/// `"require": {"disk": "ssd"}` is shorthand for `placement`, as are the other placement rules.
/// `"cost": 5` is shorthand for the label that holds the cost.
/// A scheduled program with `"restart": "temporary"` becomes permanent, so that it outlives its member.
///
/// # Errors
/// Returns a message that names the invalid field.
pub fn spec(mut spec: Value) -> Result<ChildSpec, String> {
    if let Value::Object(fields) = &mut spec {
        complete(fields)?;
    }
    serde_json::from_value(spec).map(make_schedule_permanent).map_err(|error| {
        let error = error.to_string();
        // serde does not know the shorthands, so add them to its list of expected fields.
        let is_of_spec = error.starts_with("unknown field") && error.contains("`shutdown`");
        if is_of_spec {
            error + ", `grace`, `require`, `prefer`, `spread`, `spread-by`, `colocate`, `cost`"
        } else {
            error
        }
    })
}

/// Removes `restart: temporary` from a scheduled program. Users write it to prevent retries, but
/// failed runs are never repeated, and the policy would end the whole schedule.
pub(crate) fn make_schedule_permanent(spec: ChildSpec) -> ChildSpec {
    let is_temporary_schedule = spec.restart == Restart::Temporary
        && spec.kind.as_str() == "command"
        && spec
            .args
            .decode::<Value>()
            .is_ok_and(|args| args.get("schedule").is_some_and(Value::is_string));
    if is_temporary_schedule { spec.restart(Restart::Permanent) } else { spec }
}

fn complete(fields: &mut Map<String, Value>) -> Result<(), String> {
    fields.entry("args").or_insert(Value::Null);
    for field in ["id", "kind"] {
        if let Some(Value::String(text)) = fields.get_mut(field) {
            *text = name(text).map_err(|error| format!("{field} {error}"))?;
        }
    }
    if let Some(grace) = fields.remove("grace") {
        let grace = grace.as_str().ok_or("`grace` must be a duration string, such as \"5s\"")?;
        let grace = duration(grace).map_err(|error| format!("`grace`: {error}"))?;
        put_once(fields, "shutdown", "grace", &shutdown(grace))?;
    }
    if let Some(Value::Object(shutdown)) = fields.get_mut("shutdown")
        && let Some(Value::String(grace)) = shutdown.get("grace")
    {
        let grace = duration(grace).map_err(|error| format!("`shutdown`: {error}"))?;
        fields.insert("shutdown".to_owned(), json(&self::shutdown(grace))?);
    }
    let rules: Map<_, _> =
        PLACEMENT_KEYS.iter().filter_map(|key| fields.remove_entry(*key)).collect();
    if let Some(first) = rules.keys().next() {
        put_once(fields, "placement", first, &rules)?;
    }
    if let Some(labels) = fields.get_mut("labels") {
        name_labels(labels)?;
    }
    if let Some(cost) = fields.remove("cost") {
        put_cost(fields, &cost)?;
    }
    for (key, rule) in
        fields.get_mut("placement").and_then(Value::as_object_mut).into_iter().flatten()
    {
        match (key.as_str(), rule) {
            ("require" | "prefer", labels) => name_labels(labels)?,
            (_, Value::String(text)) => {
                *text = name(text).map_err(|error| format!("`{key}` {error}"))?;
            }
            (key, rule) if PLACEMENT_KEYS.contains(&key) && !rule.is_null() => {
                return Err(format!("`{key}` must be a name in quotes, not {rule}"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Stores a cost as its label. Like `ChildSpec::cost`, it omits the default.
fn put_cost(fields: &mut Map<String, Value>, given: &Value) -> Result<(), String> {
    let text = given.as_str().map_or_else(|| given.to_string(), str::to_owned);
    let cost: NonZeroU16 = text.trim().parse().map_err(|_invalid| {
        format!("`cost` must be a whole number from 1 to 65535, not {given}")
    })?;

    // If `labels` has another type, the spec is refused later.
    let labels = fields.entry("labels").or_insert_with(|| Map::new().into());
    let Some(labels) = labels.as_object_mut() else { return Ok(()) };
    if labels.contains_key(COST_LABEL) {
        return Err(format!(
            "`cost` is shorthand for the label `{COST_LABEL}`: set only one of them"
        ));
    }

    if cost.get() > 1 {
        labels.insert(COST_LABEL.to_owned(), cost.to_string().into());
    }
    Ok(())
}

const fn shutdown(grace: Duration) -> Shutdown {
    if grace.is_zero() { Shutdown::Immediate } else { Shutdown::Grace(grace) }
}

/// Inserts an expanded shorthand under the field name `long`. Fails if that field is already set.
fn put_once(
    fields: &mut Map<String, Value>,
    long: &str,
    short: &str,
    value: &impl serde::Serialize,
) -> Result<(), String> {
    match fields.insert(long.to_owned(), json(value)?) {
        None => Ok(()),
        Some(_) => Err(format!("`{short}` is shorthand for `{long}`: set only one of them")),
    }
}

fn json(value: &impl serde::Serialize) -> Result<Value, String> {
    serde_json::to_value(value).map_err(|error| error.to_string())
}

fn name_labels(labels: &mut Value) -> Result<(), String> {
    let Value::Object(given) = labels else { return Ok(()) };
    let mut named = Map::new();
    for (label, mut value) in std::mem::take(given) {
        let Value::String(text) = &mut value else {
            return Err(format!(
                "label {label:?} must be a string: put the value in quotes, as in \"{value}\""
            ));
        };
        *text = name(text).map_err(|error| format!("label {error}"))?;
        named.insert(name(&label).map_err(|error| format!("label {error}"))?, value);
    }
    *given = named;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spec_has_the_defaults_and_short_forms_of_the_command_line() {
        let short =
            spec(json!({"id": " a ", "kind": "idle", "grace": "2s", "require": {" disk": "ssd"}}));
        let long = spec(json!({
            "id": "a", "kind": "idle", "args": null, "shutdown": {"grace": {"secs": 2, "nanos": 0}},
            "placement": {"require": {"disk": "ssd"}}
        }));
        assert_eq!(short.unwrap(), long.clone().unwrap());
        let between = spec(json!({
            "id": "a", "kind": "idle", "shutdown": {"grace": "2s"}, "placement": {"require": {"disk": "ssd"}}
        }));
        assert_eq!(between, long);
        let try_acquire = spec(json!({"id": "a", "kind": "idle", "grace": "0"})).unwrap();
        assert_eq!(try_acquire.shutdown, Shutdown::Immediate);
    }

    #[test]
    fn cost_is_a_number_or_its_text() {
        let plain = spec(json!({"id": "a", "kind": "idle"})).unwrap();
        for (given, cost) in [(json!(1), 1), (json!(40), 40), (json!("40"), 40)] {
            let parsed = spec(json!({"id": "a", "kind": "idle", "cost": given}));
            assert_eq!(parsed.unwrap(), plain.clone().cost(cost));
        }
    }

    #[test]
    fn temporary_becomes_permanent_only_for_scheduled_programs() {
        for (kind, schedule, expected) in [
            ("command", Some("@daily"), Restart::Permanent),
            ("command", None, Restart::Temporary),
            ("other", Some("@daily"), Restart::Temporary),
        ] {
            let written = json!({"id": "a", "kind": kind, "args": {"schedule": schedule}, "restart": "temporary"});
            assert_eq!(spec(written).unwrap().restart, expected);
        }
    }

    #[test]
    fn invalid_spec_error_names_the_field() {
        for (value, expected) in [
            (
                json!({"id": "a\u{202e}b", "kind": "idle"}),
                "id \"a\\u{202e}b\" contains the character U+202E",
            ),
            (json!({"id": "", "kind": "idle"}), "child id is empty"),
            (json!({"id": "a"}), "kind"),
            (json!({"id": "a", "kind": "idle", "grace": 5}), "\"5s\""),
            (json!({"id": "a", "kind": "idle", "grace": "5"}), "`grace`: \"5\" has no unit"),
            (
                json!({"id": "a", "kind": "idle", "grace": "5s", "shutdown": "immediate"}),
                "set only one of them",
            ),
            (json!({"id": "a", "kind": "idle", "labels": {"a": "x\u{200b}y"}}), "label"),
            (json!({"id": "a", "kind": "idle", "arg": 1}), "unknown field `arg`"),
            (json!({"id": "a", "kind": "idle", "graze": "5s"}), "`grace`"),
            (json!({"id": "a", "kind": "idle", "labels": {"rack": 7}}), "as in \"7\""),
            (json!({"id": "a", "kind": "idle", "spread": true}), "`spread` must be a name"),
            (json!({"id": "a", "kind": "idle", "cost": 0}), "from 1 to 65535, not 0"),
            (json!({"id": "a", "kind": "idle", "cost": 2.5}), "from 1 to 65535, not 2.5"),
            (
                json!({"id": "a", "kind": "idle", "cost": 2, "labels": {"pogo.cost": "3"}}),
                "only one",
            ),
            (json!(1), "expected struct"),
        ] {
            let error = spec(value).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}

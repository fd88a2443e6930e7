//! Reads JSON spec files and splits specs into request batches.

use std::path::Path;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

use super::{
    BODY_BYTES, BODY_SPECS, advice, limits, read,
    replicas::{ReplicaTotal, Template},
};

/// Reads a JSON array, a single spec or JSON lines. The path `-` means standard input. Specs with
/// `replicas` are expanded. The agent validates the others.
///
/// # Errors
/// Fails if the file is unreadable or has none of these formats.
pub fn read_specs(path: &Path) -> Result<Vec<Value>, String> {
    let text = read(path, limits::SPECS).map_err(|error| error.to_string())?;
    let written = specs_of(&text)?;
    let mut total = ReplicaTotal::default();
    for spec in written.iter().filter(|spec| spec.get("replicas").is_some()) {
        total.add(&Template::parse(spec.clone())?)?;
    }
    let mut specs = Vec::new();
    for spec in written {
        if spec.get("replicas").is_none() {
            specs.push(spec);
            continue;
        }
        for replica in Template::parse(spec)?.expand()? {
            specs.push(serde_json::to_value(replica).map_err(|error| error.to_string())?);
        }
    }
    Ok(specs)
}

pub(super) fn specs_of(text: &str) -> Result<Vec<Value>, String> {
    const FORM: &str = "an array of specs, a single spec, or one spec per line";
    let mut specs = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        let value = value.map_err(|error| {
            let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
            let comment = line.trim_start().starts_with(['/', '#']);
            let advice = if comment { "; JSON has no comments" } else { advice(line) };
            format!("expected {FORM} as JSON: {error}{advice}")
        })?;
        if let Value::Array(more) = value {
            specs.extend(more);
        } else if value.get("id").is_some() {
            specs.push(value);
        } else {
            let found: String = value.to_string().chars().take(60).collect();
            return Err(format!("expected {FORM}, but found {found} without an `id`"));
        }
    }
    if specs.is_empty() && text.trim().is_empty() {
        return Err(format!("the file is empty: expected {FORM}"));
    }
    Ok(specs)
}

/// Splits `specs` into request bodies for `POST /v1/children`, preserving their order.
///
/// # Errors
/// Fails if `together` is set and the specs do not fit into one request.
pub(crate) fn in_bodies(specs: &[impl Serialize], together: bool) -> Result<Vec<Bytes>, String> {
    in_bodies_of(BODY_BYTES, specs, together)
}

/// Like [`in_bodies`], with a limit of `max_bytes` per body.
pub(crate) fn in_bodies_of(
    max_bytes: usize,
    specs: &[impl Serialize],
    together: bool,
) -> Result<Vec<Bytes>, String> {
    let mut bodies = Vec::new();
    let mut body = vec![b'['];
    let mut count = 0;
    for spec in specs {
        let spec = serde_json::to_vec(spec).map_err(|error| error.to_string())?;
        // An oversized spec is sent alone, and the agent rejects it.
        let is_full = body.len() + spec.len() + 2 > max_bytes || count == BODY_SPECS;
        if count > 0 && is_full {
            body.push(b']');
            bodies.push(Bytes::from(std::mem::replace(&mut body, vec![b'['])));
            count = 0;
        }
        if count > 0 {
            body.push(b',');
        }
        body.extend(spec);
        count += 1;
    }
    body.push(b']');
    bodies.push(body.into());
    if together && bodies.len() > 1 {
        let bytes: usize = bodies.iter().map(Bytes::len).sum();
        return Err(format!(
            "the {} specs have {bytes} bytes, but one request holds at most {BODY_SPECS} specs \
             and a total of {max_bytes} bytes: omit --all-or-nothing, or split the file",
            specs.len()
        ));
    }
    Ok(bodies)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spec_file_may_contain_json_arrays_or_json_lines() {
        let two = vec![json!({"id": "a"}), json!({"id": "b"})];
        for text in [
            r#"[{"id": "a"}, {"id": "b"}]"#,
            "{\"id\": \"a\"}\r\n{\"id\": \"b\"}\r\n",
            r#"{"id": "a"}[{"id": "b"}]"#,
        ] {
            assert_eq!(specs_of(text).unwrap(), two, "{text}");
        }
        assert_eq!(specs_of("[]").unwrap(), Vec::<Value>::new());
        for (text, expected) in [
            ("", "the file is empty"),
            ("{}", "array of specs"),
            ("[{},\n]", "trailing comma at line 2"),
            ("// mine\n[]", "JSON has no comments"),
            ("```json\n[]\n```", "code fences"),
            ("a,b\n", "array of specs"),
        ] {
            let error = specs_of(text).unwrap_err();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn specs_are_split_into_as_many_batches_as_needed() {
        let specs: Vec<Value> = (0..10).map(|n| json!({"id": n})).collect();
        assert_eq!(in_bodies(&specs, true).unwrap().len(), 1);
        assert_eq!(in_bodies(&specs[..0], false).unwrap(), [Bytes::from("[]")]);
        let bodies = in_bodies_of(32, &specs, false).unwrap();
        assert!(bodies.len() > 1 && bodies.iter().all(|body| body.len() <= 32));
        let sent =
            bodies.iter().flat_map(|body| serde_json::from_slice::<Vec<Value>>(body).unwrap());
        assert_eq!(sent.collect::<Vec<_>>(), specs);
        let error = in_bodies_of(32, &specs, true).unwrap_err();
        assert!(error.contains("10 specs") && error.contains("of 32 bytes"), "{error}");
    }
}

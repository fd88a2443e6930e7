//! Parses a batch of specs or ids from a request body.
//!
//! The array is split before any spec is decoded, so a rejected body uses little more memory than
//! its own size.

use std::fmt;

use axum::http::StatusCode;
use pogo_core::spec::ChildSpec;
use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, IgnoredAny, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{error::ApiError, limits, text};

/// Splits a JSON array into raw specs. Rejects the whole body if an item is not an object or if
/// there are too many items.
pub(super) fn split(body: &[u8]) -> Result<Vec<&RawValue>, ApiError> {
    let mut refusal = None;
    let mut reader = serde_json::Deserializer::from_slice(body);
    let specs = Split { refusal: &mut refusal }.deserialize(&mut reader);
    let specs = specs.and_then(|specs| reader.end().map(|()| specs));
    specs.map_err(|error| {
        refusal.unwrap_or_else(|| ApiError::bad_request("bad_json", error.to_string()))
    })
}

/// Parses a JSON array of child ids. The items are counted before any is allocated.
pub(super) fn split_ids(body: &[u8]) -> Result<Vec<String>, ApiError> {
    let bad = |error: serde_json::Error| {
        ApiError::bad_request("bad_json", format!("expected an array of child ids: {error}"))
    };
    if serde_json::from_slice::<Vec<IgnoredAny>>(body).map_err(bad)?.len() > limits::BODY_SPECS {
        let error =
            format!("more than {} ids in one request: send smaller batches", limits::BODY_SPECS);
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error));
    }
    serde_json::from_slice(body).map_err(bad)
}

/// Decodes one spec. The flag is `true` if its names, including its id, needed no normalization.
pub(super) fn read(spec: &RawValue) -> Result<(ChildSpec, bool), ApiError> {
    let bad = |error| ApiError::bad_request("bad_spec", error);
    let len = spec.get().len();
    if len > limits::SPEC_BYTES {
        return Err(bad(format!(
            "the spec is too large: {len} bytes, limit {}",
            limits::SPEC_BYTES
        )));
    }
    let punctuation = || spec.get().bytes().filter(|byte| b",:[]{}".contains(byte)).count();
    if len > limits::SPEC_PUNCTUATION && punctuation() > limits::SPEC_PUNCTUATION {
        return Err(bad(format!(
            "the spec is too large ({len} bytes): `args` is limited to 65536 bytes of JSON"
        )));
    }
    if let Some(spec) = parse_canonical(spec) {
        return Ok((text::make_schedule_permanent(spec), true));
    }
    let spec = serde_json::from_str(spec.get()).map_err(|error| bad(error.to_string()))?;
    Ok((text::spec(spec).map_err(bad)?, false))
}

/// Decodes a spec that is already in canonical form. This fast path builds no `Value` tree.
fn parse_canonical(spec: &RawValue) -> Option<ChildSpec> {
    let spec: ChildSpec = serde_json::from_str(spec.get()).ok()?;
    let rules = &spec.placement;
    let labels = spec.labels.iter().chain(&rules.require).chain(rules.prefer());
    let names = [rules.spread(), rules.spread_by(), rules.colocate()];
    let is_normalized = |name: &str| text::name(name).is_ok_and(|normalized| normalized == name);
    let are_normalized = labels.flat_map(<[_; 2]>::from).all(|name| is_normalized(name))
        && names.into_iter().flatten().all(is_normalized);
    (are_normalized && is_normalized(spec.id.as_str()) && is_normalized(spec.kind.as_str()))
        .then_some(spec)
}

/// Returns the raw `id` field of a spec.
pub(super) fn id(spec: &RawValue) -> Option<&RawValue> {
    #[derive(Deserialize)]
    struct Named<'a> {
        #[serde(borrow)]
        id: Option<&'a RawValue>,
    }
    serde_json::from_str::<Named<'_>>(spec.get()).ok().and_then(|named| named.id)
}

struct Split<'r> {
    /// The error to report if the body is valid JSON but is rejected.
    refusal: &'r mut Option<ApiError>,
}

impl<'de> DeserializeSeed<'de> for Split<'_> {
    type Value = Vec<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Split<'_> {
    type Value = Vec<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of specs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut specs = Vec::new();
        while let Some(spec) = seq.next_element::<&RawValue>()? {
            let refusal = if specs.len() == limits::BODY_SPECS {
                let error = format!(
                    "more than {} specs in one request: send smaller batches",
                    limits::BODY_SPECS
                );
                ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error)
            } else if spec.get().starts_with('{') {
                specs.push(spec);
                continue;
            } else {
                let error = format!(
                    "item {} of the array is not a JSON object: nothing was started",
                    specs.len() + 1
                );
                ApiError::bad_request("bad_spec", error)
            };
            *self.refusal = Some(refusal);
            return Err(serde::de::Error::custom("refused"));
        }
        Ok(specs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(body: &str) -> (u16, &'static str, String) {
        let error = split(body.as_bytes()).unwrap_err();
        (error.status.as_u16(), error.code, error.error)
    }

    #[test]
    fn batch_is_split_and_specs_are_parsed_separately() {
        let body = br#" [ {"id": "h/3", "kind": "idle", "args": 1}, {"id":""}, {"id": 7}, {} ] "#;
        let specs = split(body).unwrap();
        let ids: Vec<_> = specs.iter().map(|spec| id(spec).map(RawValue::get)).collect();
        assert_eq!(ids, [Some("\"h/3\""), Some("\"\""), Some("7"), None]);
        assert_eq!(read(specs[0]).unwrap().0.id.as_str(), "h/3");
        assert!(specs[1..].iter().all(|spec| read(spec).unwrap_err().code == "bad_spec"));
        assert_eq!(split(b"[]").unwrap().len(), 0);
    }

    #[test]
    fn non_object_item_rejects_the_batch() {
        let (status, code, text) = refusal("[{}, 0, {");
        assert_eq!((status, code), (400, "bad_spec"));
        assert!(text.contains("item 2"), "{text}");
        assert_eq!(refusal("{}").1, "bad_json");
        assert_eq!(refusal("[{}] 1").1, "bad_json");
        assert_eq!(refusal("[{}").1, "bad_json");
    }

    #[test]
    fn oversized_batch_error_states_the_limit() {
        let max = format!("[{}{{}}", "{},".repeat(limits::BODY_SPECS - 1));
        assert_eq!(split(format!("{max}]").as_bytes()).unwrap().len(), limits::BODY_SPECS);
        let (status, code, text) = refusal(&format!("{max},{{}}]"));
        assert_eq!((status, code), (413, "too_large"));
        assert!(text.contains("100000"), "{text}");
    }

    #[test]
    fn deeply_nested_and_oversized_specs_are_rejected() {
        let deep = "[".repeat(1_000_000);
        assert_eq!(refusal(&deep).1, "bad_json");
        let body = format!(
            r#"[{{"id": "a", "kind": "idle", "args": {}{}}}]"#,
            "[".repeat(5_000),
            "]".repeat(5_000)
        );
        let specs = split(body.as_bytes()).unwrap();
        assert!(read(specs[0]).unwrap_err().error.contains("recursion"));
        let wide = format!(r#"[{{"id": "a", "args": [{}0]}}]"#, r#"{"":0},"#.repeat(70_000));
        let error = read(split(wide.as_bytes()).unwrap()[0]).unwrap_err();
        assert!(error.error.contains("65536"), "{}", error.error);
        let long = format!(r#"[{{"id": "a", "args": "{}"}}]"#, "x".repeat(limits::SPEC_BYTES));
        let error = read(split(long.as_bytes()).unwrap()[0]).unwrap_err();
        assert!(error.error.contains("524288"), "{}", error.error);
    }
}

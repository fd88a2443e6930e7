//! Specs in the body of a request. They are told apart without being read, so that a body that is
//! refused takes no more memory than it has bytes.

use std::fmt;

use axum::http::StatusCode;
use pogo_core::spec::ChildSpec;
use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{error::ApiError, limits};
use crate::text;

/// The specs of an array, each as it was written. The first that is no object refuses the whole, as
/// does one too many.
pub(super) fn split(body: &[u8]) -> Result<Vec<&RawValue>, ApiError> {
    let mut refusal = None;
    let mut reader = serde_json::Deserializer::from_slice(body);
    let specs = Split { refusal: &mut refusal }.deserialize(&mut reader);
    let specs = specs.and_then(|specs| reader.end().map(|()| specs));
    specs.map_err(|error| {
        refusal.unwrap_or_else(|| ApiError::bad_request("bad_json", error.to_string()))
    })
}

/// Reads one of them; says also whether its id is as it was written.
pub(super) fn read(spec: &RawValue) -> Result<(ChildSpec, bool), ApiError> {
    let bad = |error| ApiError::bad_request("bad_spec", error);
    let len = spec.get().len();
    if len > limits::SPEC_BYTES {
        return Err(bad(format!(
            "the spec has {len} bytes, at most {} are read",
            limits::SPEC_BYTES
        )));
    }
    let marks = || spec.get().bytes().filter(|byte| b",:[]{}".contains(byte)).count();
    if len > limits::SPEC_MARKS && marks() > limits::SPEC_MARKS {
        return Err(bad(format!(
            "the spec has {len} bytes, of which its args may have 65536 as JSON"
        )));
    }
    if let Some(spec) = as_written(spec) {
        return Ok((spec, true));
    }
    let spec = serde_json::from_str(spec.get()).map_err(|error| bad(error.to_string()))?;
    Ok((text::spec(spec).map_err(bad)?, false))
}

/// A spec of which nothing has to be completed or spelt otherwise, as programs write them: it needs no tree of values.
fn as_written(spec: &RawValue) -> Option<ChildSpec> {
    let spec: ChildSpec = serde_json::from_str(spec.get()).ok()?;
    let labels = spec.labels.iter().chain(&spec.placement.require);
    let is_spelt = |name: &str| text::name(name).is_ok_and(|spelt| spelt == name);
    let are_spelt = labels.flat_map(<[_; 2]>::from).all(|name| is_spelt(name));
    (are_spelt && is_spelt(spec.id.as_str()) && is_spelt(spec.kind.as_str())).then_some(spec)
}

/// The id of one of them, as it was written.
pub(super) fn id(spec: &RawValue) -> Option<&RawValue> {
    #[derive(Deserialize)]
    struct Named<'a> {
        #[serde(borrow)]
        id: Option<&'a RawValue>,
    }
    serde_json::from_str::<Named<'_>>(spec.get()).ok().and_then(|named| named.id)
}

struct Split<'r> {
    /// Why the whole is refused, where it is good JSON.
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
                let error =
                    format!("there are more than {} specs: send them in parts", limits::BODY_SPECS);
                ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error)
            } else if spec.get().starts_with('{') {
                specs.push(spec);
                continue;
            } else {
                let error = format!(
                    "item {} of the array is no object: nothing was started",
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
    fn specs_are_told_apart_and_read_one_by_one() {
        let body = br#" [ {"id": "h/3", "kind": "idle", "args": 1}, {"id":""}, {"id": 7}, {} ] "#;
        let specs = split(body).unwrap();
        let ids: Vec<_> = specs.iter().map(|spec| id(spec).map(RawValue::get)).collect();
        assert_eq!(ids, [Some("\"h/3\""), Some("\"\""), Some("7"), None]);
        assert_eq!(read(specs[0]).unwrap().0.id.as_str(), "h/3");
        assert!(specs[1..].iter().all(|spec| read(spec).unwrap_err().code == "bad_spec"));
        assert_eq!(split(b"[]").unwrap().len(), 0);
    }

    #[test]
    fn first_item_that_is_no_object_refuses_all() {
        let (status, code, text) = refusal("[{}, 0, {");
        assert_eq!((status, code), (400, "bad_spec"));
        assert!(text.contains("item 2"), "{text}");
        assert_eq!(refusal("{}").1, "bad_json");
        assert_eq!(refusal("[{}] 1").1, "bad_json");
        assert_eq!(refusal("[{}").1, "bad_json");
    }

    #[test]
    fn one_spec_too_many_is_refused_with_the_number() {
        let most = format!("[{}{{}}", "{},".repeat(limits::BODY_SPECS - 1));
        assert_eq!(split(format!("{most}]").as_bytes()).unwrap().len(), limits::BODY_SPECS);
        let (status, code, text) = refusal(&format!("{most},{{}}]"));
        assert_eq!((status, code), (413, "too_large"));
        assert!(text.contains("100000"), "{text}");
    }

    #[test]
    fn deep_nesting_is_refused_where_it_stands() {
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

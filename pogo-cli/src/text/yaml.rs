//! Parses YAML 1.2, in which `NO`, `y` and `off` are strings.

use std::{fmt, ops::Range};

use pogo_core::spec::limits::ARGS_DEPTH;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::{
    Budget, Location, NonFiniteFloatPolicy, Options, Spanned, UserMessageFormatter,
};

use super::{
    advice,
    document::{Content, Node},
};

/// Returns the documents in `text`.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, String> {
    let documents = serde_saphyr::from_multiple_with_options(text, options()).map_err(|error| {
        let number = error.location().and_then(|at| usize::try_from(at.line()).ok());
        // The parser may notice a mistake only on the next line.
        let lines: String =
            text.lines().skip(number.unwrap_or_default().saturating_sub(2)).take(2).collect();
        error.render_with_formatter(&UserMessageFormatter) + advice(&lines)
    })?;
    Ok(documents.into_iter().map(|document| node(document, text)).collect())
}

fn options() -> Options {
    // The file size limit bounds these counts, and the parser limits alias expansion separately.
    let mut budget = Budget::default();
    budget.max_events = usize::MAX;
    budget.max_nodes = usize::MAX;
    budget.max_documents = usize::MAX;
    budget.max_aliases = usize::MAX;
    budget.max_anchors = usize::MAX;
    budget.max_merge_keys = usize::MAX;
    budget.enforce_alias_anchor_ratio = false;
    // The arguments are in a spec, in a list, under `children`.
    budget.max_depth = ARGS_DEPTH + 3;
    let mut options = Options::default();
    options.budget = Some(budget);
    options.with_snippet = false;
    options.strict_booleans = true;
    options.leading_zero_numbers_as_strings = true;
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;
    options
}

fn node(yaml: Spanned<Yaml>, text: &str) -> Node {
    let span = byte_range(&yaml.defined);
    let offset = span.start;
    let content = match yaml.value {
        Yaml::Scalar(value) => Content::Scalar(value, span),
        Yaml::OutOfRange => Content::Scalar(text.get(span.clone()).into(), span),
        Yaml::List(items) => Content::List(items.into_iter().map(|it| node(it, text)).collect()),
        Yaml::Map(entries) => {
            let entries = entries.into_iter().map(|(key, value)| {
                (key.value, Node { offset: byte_range(&key.defined).start, ..node(value, text) })
            });
            Content::Map(entries.collect())
        }
    };
    Node { offset, content }
}

fn byte_range(location: &Location) -> Range<usize> {
    let [start, len] = [location.span().byte_offset(), location.span().byte_len()]
        .map(|bytes| bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default());
    start..start + len
}

enum Yaml {
    Scalar(Value),
    /// A number that JSON cannot hold, such as the commit hash `12e4567`. It is read as a string.
    OutOfRange,
    List(Vec<Spanned<Self>>),
    Map(Vec<(Spanned<String>, Spanned<Self>)>),
}

impl<'de> Deserialize<'de> for Yaml {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(YamlVisitor)
    }
}

struct YamlVisitor;

impl<'de> Visitor<'de> for YamlVisitor {
    type Value = Yaml;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a scalar, list or map")
    }

    fn visit_unit<E: Error>(self) -> Result<Yaml, E> {
        Ok(Yaml::Scalar(Value::Null))
    }

    fn visit_bool<E: Error>(self, v: bool) -> Result<Yaml, E> {
        Ok(Yaml::Scalar(v.into()))
    }

    fn visit_i64<E: Error>(self, v: i64) -> Result<Yaml, E> {
        Ok(Yaml::Scalar(v.into()))
    }

    fn visit_u64<E: Error>(self, v: u64) -> Result<Yaml, E> {
        Ok(Yaml::Scalar(v.into()))
    }

    fn visit_i128<E: Error>(self, _: i128) -> Result<Yaml, E> {
        Ok(Yaml::OutOfRange)
    }

    fn visit_u128<E: Error>(self, _: u128) -> Result<Yaml, E> {
        Ok(Yaml::OutOfRange)
    }

    fn visit_f64<E: Error>(self, v: f64) -> Result<Yaml, E> {
        Ok(if v.is_finite() { Yaml::Scalar(v.into()) } else { Yaml::OutOfRange })
    }

    fn visit_str<E: Error>(self, v: &str) -> Result<Yaml, E> {
        Ok(Yaml::Scalar(v.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Yaml, A::Error> {
        let items = std::iter::from_fn(|| seq.next_element().transpose());
        items.collect::<Result<_, _>>().map(Yaml::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Yaml, A::Error> {
        let entries = std::iter::from_fn(|| map.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Yaml::Map)
    }
}

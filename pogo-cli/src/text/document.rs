//! Parses JSON, YAML and TOML into one tree that keeps source positions.
//!
//! The positions give errors a line, and recover a value as it was written: `1.10`, not `1.1`.

use std::{collections::BTreeMap, ops::Range, path::Path};

use serde_json::{Value, value::RawValue};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{from_toml, position, spec_files::specs_of};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Yaml,
    Toml,
}

impl Format {
    pub(super) fn from_extension(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" | "jsonl" | "ndjson" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            _ => None,
        }
    }

    /// Guesses the format from the contents, for input without a known file extension.
    pub(super) fn guess(text: &str) -> Self {
        let text = text.trim_start();
        let is_table = |line: &str| line.starts_with("[[") && line.ends_with("]]");
        if text.lines().any(|line| is_table(line.trim())) {
            Self::Toml
        } else if text.starts_with(['[', '{']) {
            Self::Json
        } else {
            Self::Yaml
        }
    }

    /// Returns the top-level values of `text`.
    pub(super) fn parse(self, text: &str) -> Result<Vec<Node>, String> {
        match self {
            Self::Json => {
                // This check also limits the depth, which parsing raw values does not.
                specs_of(text)?;
                let values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
                let nodes = values.map(|raw| json_node(raw?.get(), text));
                nodes.collect::<Result<_, _>>().map_err(|error| error.to_string())
            }
            #[cfg(feature = "yaml")]
            Self::Yaml => super::yaml::parse(text),
            #[cfg(not(feature = "yaml"))]
            Self::Yaml => {
                Err("this program was built without YAML: use JSON or TOML, or build it \
                               with --features yaml"
                    .to_owned())
            }
            Self::Toml => {
                let value = from_toml(text).map_err(|(at, reason)| {
                    let (line, column) = position(text, at);
                    format!("{line}:{column}: {reason}")
                })?;
                let table = DeTable::parse(text).map_err(|error| error.message().to_owned())?;
                let spans = Spanned::new(table.span(), DeValue::Table(table.into_inner()));
                Ok(vec![toml_node(value, &spans)])
            }
        }
    }
}

/// A value and its position in the file.
#[derive(Debug)]
pub(super) struct Node {
    /// A byte offset on the line to report in errors.
    pub(super) offset: usize,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// A scalar and the byte range of its source text.
    Scalar(Value, Range<usize>),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// Returns the entries of a map, or none for any other value.
    pub(super) fn entries(&self) -> &[(String, Self)] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    /// Returns a map's value by key, or a list's item by index.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        if let Content::List(items) = &self.content {
            return items.get(key.parse::<usize>().ok()?);
        }
        self.entries().iter().find_map(|(name, node)| (name == key).then_some(node))
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Content::Scalar(value, _) = &self.content { value.as_str() } else { None }
    }

    pub(super) fn to_value(&self) -> Value {
        match &self.content {
            Content::Scalar(value, _) => value.clone(),
            Content::List(items) => items.iter().map(Self::to_value).collect(),
            Content::Map(entries) => {
                entries.iter().map(|(key, node)| (key.clone(), node.to_value())).collect()
            }
        }
    }

    /// Removes the map entry at `path` if it has no value.
    pub(super) fn remove_if_null(&mut self, path: &[&str]) {
        let (Content::Map(entries), [first, rest @ ..]) = (&mut self.content, path) else { return };
        entries.retain_mut(|(key, node)| {
            if key != first {
                return true;
            }
            node.remove_if_null(rest);
            !(rest.is_empty() && matches!(node.content, Content::Scalar(Value::Null, _)))
        });
    }

    /// Calls `edit` for each scalar at `path`, in which `*` matches any key or index. A final
    /// `**` matches any number of them.
    pub(super) fn edit(&mut self, path: &[&str], edit: &impl Fn(&mut Value, Range<usize>)) {
        match (&mut self.content, path) {
            (Content::Scalar(value, span), [] | ["**"]) => edit(value, span.clone()),
            (_, ["**"]) => self.edit(&["*", "**"], edit),
            (Content::List(items), ["*", rest @ ..]) => {
                for item in items {
                    item.edit(rest, edit);
                }
            }
            (Content::Map(entries), [first, rest @ ..]) => {
                for (_, node) in entries.iter_mut().filter(|(key, _)| *first == "*" || key == first)
                {
                    node.edit(rest, edit);
                }
            }
            _ => {}
        }
    }
}

/// Parses `raw`, which is a slice of `text`.
fn json_node(raw: &str, text: &str) -> serde_json::Result<Node> {
    let offset = raw.as_ptr().addr() - text.as_ptr().addr();
    let content = if raw.starts_with('[') {
        let items = serde_json::from_str::<Vec<&RawValue>>(raw)?.into_iter();
        Content::List(items.map(|item| json_node(item.get(), text)).collect::<Result<_, _>>()?)
    } else if raw.starts_with('{') {
        let entries = serde_json::from_str::<BTreeMap<String, &RawValue>>(raw)?.into_iter();
        let entries = entries.map(|(key, value)| Ok((key, json_node(value.get(), text)?)));
        Content::Map(entries.collect::<serde_json::Result<_>>()?)
    } else {
        Content::Scalar(serde_json::from_str(raw)?, offset..offset + raw.len())
    };
    Ok(Node { offset, content })
}

fn toml_node(value: Value, spans: &Spanned<DeValue<'_>>) -> Node {
    let content = match value {
        Value::Array(items) => {
            let node = |(index, item)| toml_node(item, spans.get_ref().get(index).unwrap_or(spans));
            Content::List(items.into_iter().enumerate().map(node).collect())
        }
        Value::Object(entries) => {
            let entries = entries.into_iter().map(|(key, value)| {
                let node = toml_node(value, spans.get_ref().get(key.as_str()).unwrap_or(spans));
                (key, node)
            });
            Content::Map(entries.collect())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            Content::Scalar(value, spans.span())
        }
    };
    Node { offset: spans.span().start, content }
}

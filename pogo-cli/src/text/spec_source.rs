//! One spec in a file: reads its values as they were written, and locates errors in it.

use std::{
    cmp::Reverse,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use pogo::Child;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serde_path_to_error::Segment;

use super::{
    document::{Content, Node},
    replicas::Template,
};
use crate::kinds::{
    command::{Command, Program},
    idle::Idle,
    service_monitor::{Service, ServiceMonitor},
};

/// Paths of values that must be strings.
type Strings = &'static [&'static [&'static str]];

const SPEC_STRINGS: Strings = &[
    &["id"],
    &["kind"],
    &["grace"],
    &["labels", "*"],
    &["require", "*"],
    &["prefer", "*"],
    &["placement", "*", "*"],
];
const COMMAND_STRINGS: Strings = &[
    &["args", "args", "*"],
    &["args", "env", "*"],
    &["args", "user"],
    &["args", "health", "args", "*"],
];
const MONITOR_STRINGS: Strings = &[&["args", "name"]];

/// Paths of optional maps and lists. In YAML, one without entries is null.
const SPEC_COLLECTIONS: &[&[&str]] = &[
    &["labels"],
    &["require"],
    &["prefer"],
    &["placement"],
    &["placement", "require"],
    &["placement", "prefer"],
];
const COMMAND_COLLECTIONS: &[&[&str]] =
    &[&["args", "args"], &["args", "env"], &["args", "env_files"], &["args", "health", "args"]];

/// The path of a file and the positions of its lines.
#[derive(Debug)]
pub(super) struct SourceFile {
    path: PathBuf,
    line_ends: Vec<usize>,
}

impl SourceFile {
    pub(super) fn new(path: &Path, text: &str) -> Self {
        let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Self { path: path.to_owned(), line_ends }
    }

    /// Returns the 1-based line of `node`.
    pub(super) fn line(&self, node: &Node) -> usize {
        self.line_ends.partition_point(|end| *end < node.offset) + 1
    }
}

/// The definition of a child, or of a group of replicas.
#[derive(Debug)]
pub(crate) struct SpecSource {
    file: Arc<SourceFile>,
    node: Node,
}

impl SpecSource {
    /// Wraps `node`. If a string is expected, a number or boolean is replaced by its source `text`.
    pub(super) fn new(file: Arc<SourceFile>, mut node: Node, text: &str) -> Self {
        let of_kind = if kind(&node) == Command::KIND { COMMAND_COLLECTIONS } else { &[] };
        for path in SPEC_COLLECTIONS.iter().chain(of_kind) {
            node.remove_if_null(path);
        }
        let argument_strings = match kind(&node) {
            Command::KIND => {
                node.edit(&["args", "retry"], &|value, _| read_as_boolean(value));
                COMMAND_STRINGS
            }
            ServiceMonitor::KIND => MONITOR_STRINGS,
            Idle::KIND => &[],
            _ => {
                node.edit(&["args", "**"], &|value, span| infer_type(value, text, span));
                &[]
            }
        };
        for path in SPEC_STRINGS.iter().chain(argument_strings) {
            node.edit(path, &|value, span| {
                if value.is_number() || value.is_boolean() {
                    *value = text.get(span).into();
                }
            });
        }
        Self { file, node }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.file.path
    }

    pub(super) fn parse(&self) -> Result<Template, String> {
        Template::parse(self.node.to_value()).map_err(|error| self.describe(&error))
    }

    /// Prefixes `error` with its line, its key and the child's id.
    pub(super) fn describe(&self, error: &str) -> String {
        let id = self.node.get("id").and_then(Node::as_str).map(|id| format!("child {id:?}: "));
        format!("{}: {}{error}", self.locate(error), id.unwrap_or_default())
    }

    /// Returns the line and, if it can be determined, the key that `error` is about.
    pub(crate) fn locate(&self, error: &str) -> String {
        let keys = self.invalid_key(error).or_else(|| self.invalid_argument(error));
        let mut keys = keys.unwrap_or_default();
        let mut node = keys.iter().fold(&self.node, |node, key| node.get(key).unwrap_or(node));
        // A list of expected keys names only valid ones.
        let cause = error.split_once(", expected").map_or(error, |(cause, _)| cause);
        if let Some((path, quoted)) = quoted_in(cause, node) {
            keys.extend(path);
            node = quoted;
        }
        let line = self.file.line(node);
        if keys.is_empty() {
            format!("line {line}")
        } else {
            format!("line {line}, key `{}`", keys.join("."))
        }
    }

    /// Returns the top-level key that causes `error` in an otherwise valid spec.
    fn invalid_key(&self, error: &str) -> Option<Vec<String>> {
        let (key, _) = self.node.entries().iter().find(|(key, node)| {
            let spec = json!({"id": "-", "kind": "-", key: node.to_value()});
            Template::parse(spec).is_err_and(|cause| cause == error)
        })?;
        Some(vec![key.clone()])
    }

    /// Returns the path of the argument that causes `error`, if the kind is built in.
    fn invalid_argument(&self, error: &str) -> Option<Vec<String>> {
        let args = self.node.get("args")?.to_value();
        match kind(&self.node) {
            Command::KIND => argument_path::<Program>(args, error),
            ServiceMonitor::KIND => argument_path::<Service>(args, error),
            _ => None,
        }
    }
}

fn kind(spec: &Node) -> &str {
    spec.get("kind").and_then(Node::as_str).unwrap_or_default().trim()
}

/// Infers the type of an unquoted YAML value such as `yes` or `08`, for a kind with unknown argument types.
///
/// Single letters and upper-case words are more often codes, such as `NO` for Norway, so they stay strings.
fn infer_type(value: &mut Value, text: &str, span: Range<usize>) {
    let before = text.get(..span.start).unwrap_or_default().trim_end();
    let is_marked = ["!!str", "|-", ">-"].iter().any(|marker| before.ends_with(marker));
    let Some(word) = text.get(span).filter(|it| !is_marked && value.as_str() == Some(*it)) else {
        return;
    };
    if matches!(word, "yes" | "Yes" | "no" | "No" | "on" | "On" | "off" | "Off") {
        read_as_boolean(value);
    } else if let Ok(number) = word.parse::<i64>() {
        *value = number.into();
    }
}

/// Accepts the booleans of YAML 1.1 for a value that must be a boolean.
fn read_as_boolean(value: &mut Value) {
    match value.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("y" | "yes" | "on" | "true") => *value = true.into(),
        Some("n" | "no" | "off" | "false") => *value = false.into(),
        _ => {}
    }
}

fn argument_path<A: DeserializeOwned>(args: Value, error: &str) -> Option<Vec<String>> {
    let cause = serde_path_to_error::deserialize::<_, A>(args).err()?;
    let keys = cause.path().iter().filter_map(|segment| match segment {
        Segment::Map { key } => Some(key.clone()),
        Segment::Seq { index } => Some(index.to_string()),
        Segment::Enum { .. } | Segment::Unknown => None,
    });
    let path = std::iter::once("args".to_owned()).chain(keys).collect();
    error.contains(&cause.inner().to_string()).then_some(path)
}

/// Finds the entry below `node` that `error` quotes.
///
/// A quoted key takes precedence over a quoted value, and a nested key over its parent. Among values,
/// the one quoted last wins, because a message ends with its cause.
fn quoted_in<'a>(error: &str, node: &'a Node) -> Option<(Vec<String>, &'a Node)> {
    let position = |text: &str| {
        error.rfind(&format!("`{text}`")).or_else(|| error.rfind(&format!("{text:?}")))
    };
    let ranked = descendants(node).into_iter().filter_map(|(path, node)| {
        let rank = if position(path.last()?).is_some() {
            (path.len(), 0)
        } else {
            (0, position(node.as_str().filter(|_| path != ["id"])?)?)
        };
        Some((rank, (path, node)))
    });
    ranked.min_by_key(|(rank, _)| Reverse(*rank)).map(|(_, found)| found)
}

/// Returns the values below `node` with their paths. A list item has the path of its list.
fn descendants(node: &Node) -> Vec<(Vec<String>, &Node)> {
    if let Content::List(items) = &node.content {
        return items.iter().map(|item| (Vec::new(), item)).collect();
    }
    let mut all = Vec::new();
    for (key, value) in node.entries() {
        all.push((vec![key.clone()], value));
        for (mut path, nested) in descendants(value) {
            path.insert(0, key.clone());
            all.push((path, nested));
        }
    }
    all
}

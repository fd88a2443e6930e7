//! Reads child specs from JSON, YAML or TOML files and from directories of such files.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use pogo::{ChildId, ChildSpec};
use serde_json::Value;

use super::{from_toml, limits, position, read, spec, spec_files::specs_of};

/// The path of an invalid file and the error message.
pub type FileFault = (PathBuf, String);

/// Reads specs from a file, or recursively from all JSON, YAML and TOML files in a directory. The
/// path `-` means standard input.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or if a child id appears twice.
pub fn read_folder(path: &Path) -> Result<Vec<ChildSpec>, FileFault> {
    let mut files = Vec::new();
    find(path, &mut files).map_err(|error| (path.to_owned(), error.to_string()))?;
    let mut found: BTreeMap<ChildId, PathBuf> = BTreeMap::new();
    let mut specs = Vec::new();
    for file in files {
        for value in read_file(&file).map_err(|reason| (file.clone(), reason))? {
            let id = value.get("id").map(ToString::to_string).unwrap_or_default();
            let spec =
                spec(value).map_err(|reason| (file.clone(), format!("child {id}: {reason}")))?;
            if let Some(other) = found.insert(spec.id.clone(), file.clone()) {
                let reason = format!(
                    "duplicate child id {}: it is defined in {} as well",
                    spec.id,
                    other.display()
                );
                return Err((file, reason));
            }
            specs.push(spec);
        }
    }
    Ok(specs)
}

fn find(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if path == Path::new("-") || !fs::metadata(path)?.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
    entries.sort();
    for entry in entries {
        // Skip hidden files, such as those of editors and version control.
        let is_hidden = entry.file_name().is_some_and(|it| it.to_string_lossy().starts_with('.'));
        if !is_hidden && (entry.is_dir() || form(&entry).is_some()) {
            find(&entry, files)?;
        }
    }
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Yaml,
    Toml,
}

fn form(path: &Path) -> Option<Format> {
    match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "json" | "jsonl" | "ndjson" => Some(Format::Json),
        "yaml" | "yml" => Some(Format::Yaml),
        "toml" => Some(Format::Toml),
        _ => None,
    }
}

/// Guesses the format from the contents, for input without a known file extension.
fn guess(text: &str) -> Format {
    let text = text.trim_start();
    let is_table = |line: &str| line.starts_with("[[") && line.ends_with("]]");
    if text.lines().any(|line| is_table(line.trim())) {
        Format::Toml
    } else if text.starts_with(['[', '{']) {
        Format::Json
    } else {
        Format::Yaml
    }
}

fn read_file(path: &Path) -> Result<Vec<Value>, String> {
    let text = read(path, limits::SPECS).map_err(|error| error.to_string())?;
    match form(path).unwrap_or_else(|| guess(&text)) {
        Format::Json => specs_of(&text),
        Format::Yaml => {
            let mut options = serde_saphyr::Options::default();
            options.budget = None;
            options.with_snippet = false;
            let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(&text, options)
                .map_err(|error| error.to_string())?;
            children(documents)
        }
        Format::Toml => {
            let table: Value = from_toml(&text).map_err(|(at, reason)| {
                let (line, column) = position(&text, at);
                format!("{line}:{column}: {reason}")
            })?;
            children(vec![table])
        }
    }
}

/// Returns the key under which a document lists its specs: `child` or `children`.
fn named(fields: &serde_json::Map<String, Value>) -> Option<&'static str> {
    ["child", "children"].into_iter().find(|name| fields.contains_key(*name))
}

/// Flattens documents into specs. Each is a spec, a list, or a table with `child` or `children`.
fn children(values: Vec<Value>) -> Result<Vec<Value>, String> {
    let mut specs = Vec::new();
    for value in values {
        match value {
            Value::Null => {}
            Value::Array(more) => specs.extend(more),
            Value::Object(mut fields) if !fields.contains_key("id") && named(&fields).is_some() => {
                let listed = named(&fields).and_then(|it| fields.remove(it)).unwrap_or_default();
                if let Some(other) = fields.keys().next() {
                    return Err(format!(
                        "unexpected key `{other}`: `child` or `children` must be the only top-level key"
                    ));
                }
                specs.extend(children(vec![listed])?);
            }
            Value::Object(fields) => specs.push(Value::Object(fields)),
            other @ (Value::Bool(_) | Value::Number(_) | Value::String(_)) => {
                return Err(format!(
                    "{other} is not a child spec: expected `id` and `kind` fields"
                ));
            }
        }
    }
    Ok(specs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    fn ids(dir: &Path) -> Vec<String> {
        read_folder(dir).unwrap().iter().map(|spec| spec.id.to_string()).collect()
    }

    #[test]
    fn all_formats_are_read_recursively() {
        let dir = written(&[
            (
                "a.toml",
                "[[child]]\nid = \"t1\"\nkind = \"idle\"\n[child.args]\nx = 1\n[[child]]\nid = \"t2\"\nkind = \"idle\"\n",
            ),
            ("b.yaml", "id: y1\nkind: idle\n---\n- id: y2\n  kind: idle\n  grace: 2s\n"),
            ("c/d.json", r#"[{"id": "j1", "kind": "idle"}]"#),
            ("more.toml", "[[children]]\nid = \"t4\"\nkind = \"idle\"\n"),
            ("one.toml", "id = \"t3\"\nkind = \"idle\"\nlabels = { team = \"net\" }\n"),
            (".hidden.json", "no"),
            ("notes.txt", "no"),
        ]);
        assert_eq!(ids(dir.path()), ["t1", "t2", "y1", "y2", "j1", "t4", "t3"]);
        assert_eq!(ids(&dir.path().join("b.yaml")), ["y1", "y2"]);
    }

    #[test]
    fn error_names_the_file_and_position() {
        for (name, text, expected) in [
            ("a.toml", "[[child]]\nid = \"a\"\nkind = b\n", "3:"),
            ("a.yaml", "id: a\n", "kind"),
            ("a.yaml", "- id: a\n  kind: idle\n - x", "line"),
            (
                "a.json",
                r#"[{"id": "a", "kind": "idle", "arg": 1}]"#,
                "child \"a\": unknown field `arg`",
            ),
            ("a.toml", "x = 1\n[[child]]\nid = \"a\"\nkind = \"idle\"\n", "unexpected key `x`"),
            ("a.yaml", "hello", "not a child spec"),
        ] {
            let dir = written(&[(name, text)]);
            let (file, reason) = read_folder(dir.path()).unwrap_err();
            assert!(file.ends_with(name) && reason.contains(expected), "{text}: {reason}");
        }
        let spec = r#"{"id": "a", "kind": "idle"}"#;
        let dir = written(&[("a.json", spec), ("b.json", spec)]);
        let (file, reason) = read_folder(dir.path()).unwrap_err();
        assert!(file.ends_with("b.json") && reason.contains("a.json as well"), "{reason}");
        assert!(read_folder(Path::new("no-such-folder")).is_err());
    }

    #[test]
    fn format_is_guessed_from_contents() {
        for (text, form) in [
            ("[[child]]\nid = 1", Format::Toml),
            ("[{\"id\": \"a\"}]", Format::Json),
            ("id: a", Format::Yaml),
        ] {
            assert_eq!(guess(text), form, "{text}");
        }
    }
}

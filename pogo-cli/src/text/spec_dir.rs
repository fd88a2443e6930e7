//! Reads child specs from JSON, YAML or TOML files and from directories of such files.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use pogo::{ChildId, ChildSpec};
use serde_json::Value;

use super::{
    document::{Content, Format, Node},
    limits, read,
    replicas::{ReplicaTotal, Template},
    spec_source::{SourceFile, SpecSource},
    toml::with_line_feeds,
};

/// The path of an invalid file and the error message.
pub(crate) type FileFault = (PathBuf, String);

/// Reads specs from a file, or recursively from all JSON, YAML and TOML files in a directory. The
/// path `-` means standard input. A spec with `replicas` yields one spec per replica.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or if a child id appears twice.
pub(crate) fn read_folder(path: &Path) -> Result<Vec<ChildSpec>, FileFault> {
    Ok(SpecFiles::read(&[path.to_owned()])?.specs)
}

/// The contents of spec files.
#[derive(Debug, Default)]
pub(crate) struct SpecFiles {
    /// The children, in the order of the files.
    pub(crate) specs: Vec<ChildSpec>,
    pub(crate) sources: BTreeMap<ChildId, Arc<SpecSource>>,
    /// The ids of the specs that have `replicas`, even if the number is 0.
    pub(crate) replicated: BTreeSet<String>,
    /// The files and given directories that contain no spec.
    pub(crate) empty: Vec<PathBuf>,
}

impl SpecFiles {
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, FileFault> {
        let mut all = Self::default();
        let mut templates = Vec::new();
        let mut total = ReplicaTotal::default();
        for path in paths {
            let mut files = Vec::new();
            find(path, &mut files).map_err(|error| (path.clone(), error.to_string()))?;
            if files.is_empty() {
                all.empty.push(path.clone());
            }
            for file in files {
                let in_file = |reason| (file.clone(), reason);
                for source in all.read_file(&file).map_err(in_file)? {
                    let template = source.parse().map_err(in_file)?;
                    total.add(&template).map_err(|error| in_file(source.describe(&error)))?;
                    templates.push((Arc::new(source), template));
                }
            }
        }
        for (source, template) in templates {
            all.add(&source, template).map_err(|reason| (source.path().to_owned(), reason))?;
        }
        Ok(all)
    }

    fn read_file(&mut self, path: &Path) -> Result<Vec<SpecSource>, String> {
        let text = read(path, limits::SPECS).map_err(|error| error.to_string())?;
        let text = with_line_feeds(&text);
        let format = Format::from_extension(path).unwrap_or_else(|| Format::guess(&text));
        let file = Arc::new(SourceFile::new(path, &text));
        let mut specs = Vec::new();
        for document in format.parse(&text)? {
            specs.extend(specs_in(document, &file)?);
        }
        if specs.is_empty() {
            self.empty.push(path.to_owned());
        }
        Ok(specs.into_iter().map(|node| SpecSource::new(Arc::clone(&file), node, &text)).collect())
    }

    fn add(&mut self, source: &Arc<SpecSource>, template: Template) -> Result<(), String> {
        if template.replicas.is_some() {
            self.replicated.insert(template.spec.id.to_string());
        }
        for spec in template.expand().map_err(|error| source.describe(&error))? {
            if let Some(other) = self.sources.insert(spec.id.clone(), Arc::clone(source)) {
                let id = spec.id;
                let other = other.path().display();
                let error = format!("duplicate child id {id}: it is defined in {other} as well");
                return Err(source.describe(&error));
            }
            self.specs.push(spec);
        }
        Ok(())
    }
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
        if !is_hidden && (entry.is_dir() || Format::from_extension(&entry).is_some()) {
            find(&entry, files)?;
        }
    }
    Ok(())
}

/// Returns the specs of a document, which is a spec, a list, or a table with `child` or `children`.
fn specs_in(document: Node, file: &SourceFile) -> Result<Vec<Node>, String> {
    let list_key = ["child", "children"].into_iter().find(|key| document.get(key).is_some());
    let list_key = list_key.filter(|_| document.get("id").is_none());
    let line = file.line(&document);
    match document.content {
        Content::Scalar(Value::Null, _) => Ok(Vec::new()),
        Content::Scalar(..) => {
            Err(format!("line {line}: this is not a child spec: expected `id` and `kind` fields"))
        }
        Content::List(specs) => Ok(specs),
        Content::Map(mut entries) if list_key.is_some() || entries.is_empty() => {
            if let Some((key, node)) =
                entries.iter().find(|(key, _)| Some(key.as_str()) != list_key)
            {
                return Err(format!(
                    "line {}: unexpected key `{key}`: `child` or `children` must be the only top-level key",
                    file.line(node)
                ));
            }
            entries.pop().map_or_else(|| Ok(Vec::new()), |(_, list)| specs_in(list, file))
        }
        Content::Map(_) => Ok(vec![document]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
            assert_eq!(Format::guess(text), form, "{text}");
        }
    }

    fn read_one(name: &str, text: &str) -> Result<SpecFiles, String> {
        SpecFiles::read(&[written(&[(name, text)]).path().to_owned()]).map_err(|(_, error)| error)
    }

    fn last_args(name: &str, text: &str) -> Value {
        read_one(name, text).unwrap().specs.last().unwrap().args.decode().unwrap()
    }

    #[test]
    fn unquoted_strings_arrive_as_written() {
        let long = "123456789012345678901234567890";
        for value in
            ["8080", "Y", "NO", "True", "1.10", "007", "0x1F", "+49", "1_000", "12e4567", long]
        {
            let text = format!(
                "# größe\r\n- id: 1\n  kind: command\n  labels: {{rack: 7}}\n  args: &shared\n    \
                 user: &v {value} # comment\n    env: {{A: {value} , 1: *v}}\n\
                 - id: b\n  args:\n    <<: *shared\n    retry: yes\n    args:\n      - {value}\n  kind: command\n"
            );
            let env = json!({"A": value, "1": value});
            let expected = json!({"user": value, "env": env, "args": [value], "retry": true});
            assert_eq!(last_args("a.yaml", &text), expected);
        }
        for (name, text) in [
            ("a.json", r#"{"id": "a", "kind": "command", "args": {"env": {"V": 1.10 }}}"#),
            ("a.toml", "id = 'a'\nkind = 'command'\nargs.env.V = 1.10 # comment"),
        ] {
            assert_eq!(last_args(name, text), json!({"env": {"V": "1.10"}}));
        }
    }

    #[test]
    fn custom_kinds_keep_the_booleans_and_numbers_of_earlier_files() {
        let text = "id: a\nkind: k\nargs:\n  on: [yes, {b: Off}, 'no', !!str on, NO, y, 08, '08']\n  c: |-\n    no";
        let expected =
            json!({"on": [true, {"b": false}, "no", "on", "NO", "y", 8, "08"], "c": "no"});
        assert_eq!(last_args("a.yaml", text), expected);
        assert_eq!(last_args("a.json", r#"{"id": "a", "kind": "k", "args": "no"}"#), "no");
        assert_eq!(last_args("a.toml", "id = 'a'\nkind = 'k'\nargs = 'no'"), "no");
    }

    #[test]
    fn untyped_arguments_of_built_in_kinds_have_the_types_of_yaml_1_2() {
        let text =
            "id: a\nkind: idle\nargs: {country: NO, y: on, zip: 01234, user: 1, b: true, c: ~}";
        let expected =
            json!({"country": "NO", "y": "on", "zip": "01234", "user": 1, "b": true, "c": null});
        assert_eq!(last_args("a.yaml", text), expected);
    }

    #[test]
    fn invalid_value_is_reported_with_line_and_key() {
        for (name, text, expected) in [
            ("a.yaml", "id: a\nkind: k\n---\nid: b\nkind: k\nrestart: 3", "line 6, key `restart`"),
            ("a.yaml", "id: a\nkind: k\nlables:\n  a: b", "line 3, key `lables`"),
            ("a.yaml", "id: a\nkind: k\nlabels:\n  x: [b]", "line 4, key `labels.x`"),
            ("a.yaml", "id: a\nkind: k\nreplicas: -1", "line 3, key `replicas`"),
            ("a.yaml", "id: a\nkind: k\nreplicas:", "line 3, key `replicas`"),
            ("a.yaml", "id: a\nkind: k\nreplicas: 100001", "from 0 to 100000"),
            ("a.yaml", "id:\u{a0}a\nkind: k", "non-breaking"),
            ("a.yaml", "id: a\rkind: k\rrestart: 3", "line 3, key `restart`"),
            ("a.yaml", "id: a\nkind: k\nreplica: 1", "`replicas`"),
            ("a.yaml", "id: a\nkind: k\nkind: l", "line 3"),
            ("a.yaml", "- {id: a, kind: k, replicas: 2}\n- {id: a-1, kind: k}", "duplicate"),
            ("a.json", "{\"id\": \"a\",\n\"kind\": \"k\",\n\"grace\": 5}", "line 3, key `grace`"),
            ("a.toml", "[[child]]\nid = 'a'\nkind = 'k'\nhandover = 1", "line 4, key `handover`"),
        ] {
            let error = read_one(name, text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn replicas_are_numbered_and_spread() {
        let specs =
            |more: &str| read_one("a.yaml", &format!("id: w\nkind: k\n{more}")).unwrap().specs;
        let three = specs("replicas: 3");
        assert_eq!((three[2].id.as_str(), three[2].placement.spread()), ("w-2", Some("w")));
        assert_eq!(
            json!(three[2].labels),
            json!({"pogo.replica-of": "w", "pogo.replica-index": "2"})
        );
        assert_eq!(specs("replicas: '2'"), three[..2]);
        assert_eq!(specs("replicas: 0"), []);
        for (rule, expected) in [
            ("spread-by: zone", json!({"spread": "w", "spread-by": "zone"})),
            ("spread: other", json!({"spread": "other"})),
            ("colocate: shop", json!({"colocate": "shop"})),
        ] {
            assert_eq!(json!(specs(&format!("replicas: 1\n{rule}"))[0].placement), expected);
        }
    }

    #[test]
    fn replicas_have_a_total_limit() {
        let spec = |id, args| json!({"id": id, "kind": "k", "args": args, "replicas": 100_000});
        let many = json!([spec("a", ""), spec("b", ""), spec("c", "")]);
        for specs in [many, spec("a", &"x".repeat(2_000))] {
            let dir = written(&[("a.json", &specs.to_string())]);
            let (_, error) = read_folder(dir.path()).unwrap_err();
            assert!(error.contains("key `replicas`") && error.contains("total"), "{error}");
            let error = crate::text::read_specs(&dir.path().join("a.json")).unwrap_err();
            assert!(error.contains("total"), "{error}");
        }
    }

    #[test]
    fn file_without_specs_is_listed_as_empty() {
        for (name, text) in [
            ("a.yaml", ""),
            ("a.yaml", "---\n# x"),
            ("a.yaml", "children:"),
            ("a.toml", ""),
            ("a.json", "[]"),
        ] {
            assert_eq!(read_one(name, text).unwrap().empty.len(), 1, "{text}");
        }
    }

    #[test]
    fn empty_collections_and_cr_line_endings_do_not_change_a_spec() {
        let plain = "id: p\nkind: command\nargs:\n  program: /a\n";
        let empty =
            format!("{plain}  env:\n  args:\n  env_files:\nlabels:\nrequire:\nplacement:\n");
        let toml = "[[child]]\rid = 'p'\rkind = 'command'\rargs.program = '/a'\r";
        let dir = written(&[("plain", plain), ("empty", &empty), ("toml", toml)]);
        let read = |name| read_folder(&dir.path().join(name)).unwrap();
        assert_eq!([read("empty"), read("toml")], [read("plain"), read("plain")]);
    }
}

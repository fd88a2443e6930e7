//! Checks the imports and calls between the modules of `pogo-runtime/src`, as `architecture.md` describes them.

use std::{collections::BTreeSet, fs, path::Path};

use crate::imports::{RUNTIME, imports, root};

/// The modules of the runtime, lowest layer first. Each may import only its own layer and earlier ones.
const LAYERS: &[&[&str]] = &[
    &["host"],
    &["primitives", "error", "metrics"],
    &["messages"],
    &["child"],
    &["calls"],
    &["handle"],
    &["operations"],
    &["driver"],
    &["builder", "simulation"],
    &["internal", "fuzz"],
];

/// The imports that point upwards, each with the importing module. `architecture.md` gives the reasons.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("child::context", "handle::supervisor::Supervisor"),
    ("child::run", "handle::supervisor::Supervisor"),
];

/// A re-export of the crate is in no layer, so importing one fails this test too.
#[test]
fn only_the_exceptions_import_a_higher_layer() {
    let mut allowed = vec!["LOG", "JOIN_LOG"];
    let mut upwards = BTreeSet::new();
    for layer in LAYERS {
        allowed.extend_from_slice(layer);
        let all = layer.iter().flat_map(|it| imports(RUNTIME, it));
        upwards
            .extend(all.filter(|(_, path)| !allowed.contains(&path.split("::").next().unwrap())));
    }
    let upwards: Vec<_> = upwards.iter().map(|(from, path)| (&**from, &**path)).collect();
    assert_eq!(upwards, EXCEPTIONS);
}

#[test]
fn every_module_is_in_a_layer() {
    let mut entries = BTreeSet::new();
    for entry in fs::read_dir(root(RUNTIME)).unwrap() {
        entries.insert(entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned());
    }
    let listed = LAYERS.concat().into_iter().chain(["lib"]).map(str::to_owned).collect();
    assert_eq!(entries, listed);
    assert!(entries.len() <= 15, "put the new module in one of the groups");
}

/// A method needs no import, so a private one would hide its callers from the test of the imports.
#[test]
fn operations_add_only_public_methods_to_the_handle() {
    for (file, source) in sources(&root(RUNTIME).join("operations")) {
        let methods = methods_of("Supervisor", &source).into_iter();
        let private: Vec<_> = methods.filter(|method| !method.is_public).collect();

        assert_eq!(private, [], "{file}: write a function that takes an `Access`");
        assert_eq!(methods_of("Access", &source), [], "{file}: write a function");
        assert_eq!(methods_of("Inner", &source), [], "{file}: write a function");
    }
}

#[test]
fn the_handle_calls_no_method_of_the_operations() {
    let operations = sources(&root(RUNTIME).join("operations"));
    let methods: Vec<_> =
        operations.iter().flat_map(|(_, source)| methods_of("Supervisor", source)).collect();
    assert!(methods.contains(&Method { name: "restore_snapshot", is_public: true }));

    for (file, source) in sources(&root(RUNTIME).join("handle")) {
        let called: Vec<_> = methods.iter().filter(|method| calls(&source, method.name)).collect();
        assert!(called.is_empty(), "{file} calls up into `operations`: {called:?}");
    }
}

#[test]
fn methods_and_calls_are_found() {
    let source = "impl<B> Supervisor<B> {
    pub async fn save<T>(&self) {
        fn nested() {}
    }

    pub(super) async fn step(&self) {}
}

impl Target {
    fn other(member: Supervisor<()>) {}
}";
    let save = Method { name: "save", is_public: true };
    let step = Method { name: "step", is_public: false };
    assert_eq!(methods_of("Supervisor", source), [save, step]);

    assert!(calls("self.save().await", "save"));
    assert!(calls("Self::save(self)", "save"));
    assert!(calls("self.save::<u8>()", "save"));
    assert!(!calls("self.save_all()", "save"));
}

#[derive(Debug, PartialEq)]
struct Method<'a> {
    name: &'a str,
    is_public: bool,
}

/// Returns the path and the code of each file below `directory`, without comment lines.
fn sources(directory: &Path) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(sources(&path));
            continue;
        }

        let source = fs::read_to_string(&path).unwrap();
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
        files.push((path.display().to_string(), code.collect::<Vec<_>>().join("\n")));
    }
    files
}

/// Returns the methods that `source` implements for a type. This relies on the indentation of rustfmt.
fn methods_of<'a>(type_name: &str, source: &'a str) -> Vec<Method<'a>> {
    let mut methods = Vec::new();
    let mut is_in_block = false;

    for line in source.lines() {
        if line.starts_with("impl") {
            let implementor = line.rsplit(" for ").next().unwrap();
            is_in_block = implementor.split([' ', '<', ':']).any(|word| word == type_name);
        } else if line == "}" {
            is_in_block = false;
        } else if is_in_block
            && let Some(item) = line.strip_prefix("    ").filter(|item| !item.starts_with(' '))
            && let Some((qualifiers, signature)) = item.split_once("fn ")
        {
            let name = signature.split(['(', '<']).next().unwrap();
            methods.push(Method { name, is_public: qualifiers.starts_with("pub ") });
        }
    }
    methods
}

/// Returns whether `source` calls a method of this name, on any receiver.
fn calls(source: &str, name: &str) -> bool {
    let forms = [format!(".{name}("), format!(".{name}::<"), format!("::{name}(")];
    forms.iter().any(|form| source.contains(form))
}

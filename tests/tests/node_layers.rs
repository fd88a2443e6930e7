//! Checks the imports between the modules of `pogo-core/src/node`, as `architecture.md` describes them.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The modules below the node, lowest layer first. Each may import only its own layer and earlier ones.
const LAYERS: &[&[&str]] = &[
    &["wire", "history"],
    &["cluster"],
    &["register"],
    &["outbox"],
    &["disruption"],
    &["child"],
    &["table"],
    &["balance"],
    &["sets"],
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../pogo-core/src/node")
}

/// Returns every path that begins with `crate`, `super` or `self`. Expands the braces of `use` declarations.
fn paths_in(source: &str) -> Vec<Vec<String>> {
    let lines = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let (mut paths, mut prefixes) = (Vec::new(), Vec::<String>::new());
    let mut path = String::new();
    for character in code.chars() {
        if character.is_alphanumeric() || "_:*".contains(character) {
            path.push(character);
            continue;
        }
        let full = prefixes.concat() + path.as_str();
        if character == '{' && path.ends_with("::") {
            prefixes.push(path.clone());
        } else if !path.is_empty()
            && ["crate::", "super::", "self::"].iter().any(|it| full.starts_with(it))
        {
            paths.push(full.split("::").map(str::to_owned).collect());
        }
        if character == '}' {
            prefixes.pop();
        }
        path.clear();
    }
    paths
}

/// Returns a path in the module `from` relative to `node`, or `None` if it leads elsewhere.
fn resolve(from: &str, path: &[String]) -> Option<String> {
    let mut resolved: Vec<&str> = ["node"].into_iter().chain(from.split("::")).collect();
    for segment in path {
        match segment.as_str() {
            "crate" => resolved.clear(),
            "super" => _ = resolved.pop(),
            "self" => {}
            name => resolved.push(name),
        }
    }
    resolved.join("::").strip_prefix("node::").map(str::to_owned)
}

/// Returns each import of a module and its submodules, with the importer. Skips tests.
fn imports(module: &str) -> Vec<(String, String)> {
    let directory = root().join(module.replace("::", "/"));
    let file =
        if directory.is_dir() { directory.join("mod.rs") } else { directory.with_extension("rs") };
    let source = fs::read_to_string(file).expect(module);
    let paths = paths_in(source.split("\nmod tests {").next().unwrap());
    let mut all: Vec<_> =
        paths.iter().filter_map(|it| Some((module.to_owned(), resolve(module, it)?))).collect();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let name = entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned();
        if name != "mod" && name != "tests" {
            all.extend(imports(&format!("{module}::{name}")));
        }
    }
    all
}

/// Returns the data types of the public interface, such as `Output`. Every layer may use them.
fn public_types() -> Vec<String> {
    let source = fs::read_to_string(root().join("mod.rs")).unwrap();
    let exports =
        source.split("\npub use ").skip(1).map(|it| it.split_inclusive(';').next().unwrap());
    exports.flat_map(paths_in).filter_map(|mut it| it.pop()).filter(|it| it != "Inspect").collect()
}

#[test]
fn modules_below_the_node_import_no_higher_layer() {
    let mut allowed = public_types();
    for layer in LAYERS {
        allowed.extend(layer.iter().map(ToString::to_string));
        for (module, path) in layer.iter().flat_map(|it| imports(it)) {
            let target = path.split("::").next().unwrap().to_owned();
            assert!(allowed.contains(&target), "{module} imports {path}");
        }
    }
    assert!(!allowed.contains(&"Node".to_owned()));
}

#[test]
fn state_and_stop_call_no_other_machine() {
    for (machine, other) in [("child::state", "child::stop"), ("child::stop", "child::state")] {
        for (module, path) in imports(machine) {
            let is_machine = ["child::run", "child::responses", "child::*", other]
                .iter()
                .any(|it| path.starts_with(it));
            assert!(!is_machine, "{module} imports {path}");
        }
    }
}

#[test]
fn nested_relative_and_inline_paths_are_found() {
    let source = "use crate::{id::Kind, node::{Node, table::{self, Children}}};\n\
        // crate::node::comment\n\
        fn f() { super::super::session::flush(); }";
    let found: Vec<_> =
        paths_in(source).iter().filter_map(|it| resolve("child::view", it)).collect();
    assert_eq!(found, ["Node", "table", "table::Children", "session::flush"]);
}
